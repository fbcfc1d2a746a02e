//! What a replica reports about its master's commands.

use super::ours;
use crate::client::Conn;
use crate::info;
use crate::wait::wait_until;

#[test]
fn a_replica_shows_and_times_the_commands_of_its_master() {
    let master = ours(&[]);
    let replica = ours(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
    let mut on_master = Conn::to(&master);
    let mut on_replica = Conn::to(&replica);
    wait_until("the sync", || on_replica.ask_inline("INFO replication").contains("master_link_status:up"));
    let mut monitor = Conn::to(&replica);
    assert_eq!(monitor.ask_inline("MONITOR"), "+OK");
    for request in ["MULTI", "SETRANGE key 5000000 x", "DEL key", "EXEC"] {
        on_master.ask_inline(request);
    }
    let address = format!("127.0.0.1:{}] ", master.port());
    let mut commands = Vec::new();
    while commands.last().is_none_or(|command| command != "\"EXEC\"") {
        let line = monitor.line().expect("a line");
        let (_, command) = line.trim_end().split_once(&address).expect("the master's address");
        commands.push(command.to_owned());
    }
    commands.retain(|command| !command.starts_with("\"SELECT") && !command.starts_with("\"PING"));
    assert_eq!(commands, ["\"MULTI\"", "\"SETRANGE\" \"key\" \"5000000\" \"x\"", "\"DEL\" \"key\"", "\"EXEC\""]);
    let report = on_replica.ask_inline("INFO commandstats");
    assert!(report.contains("cmdstat_multi:calls=1,"), "{report}");
    for field in ["cmdstat_setrange", "cmdstat_exec"] {
        let statistics: String = info::field(&report, field);
        assert!(statistics.starts_with("calls=1,") && !statistics.contains(",usec=0,"), "{field}: {statistics}");
    }
}
