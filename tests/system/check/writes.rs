//! The write that the check sends to each master.

use rustix::process::Signal;

use super::group::{Group, MASTER, PLAIN, REPLICA};
use super::{await_finding, await_ok, follow_remedy, for_each_product, remedy, start_server};
use crate::cluster_tool::harness::{Lab, RUSSET};
use crate::info;

fn field(lab: &Lab, node: u16, name: &str) -> String {
    info::find(&lab.call::<String>(node, "INFO all"), name).unwrap_or_default().to_owned()
}

#[test]
fn a_master_that_is_stuck_in_failover_is_critical_but_a_planned_pause_is_not() {
    for_each_product(|program| {
        let mut lab = Lab::new();
        start_server(&mut lab, 0, program, "");
        start_server(&mut lab, 1, program, "--replicaof 127.0.0.1 @0");
        await_ok(&lab, "@0", 2);
        lab.signal(1, Signal::STOP);
        lab.call::<()>(0, "SET key value");
        let arguments = "@0 --timeout 1 --ignore unreachable";

        lab.call::<()>(0, "FAILOVER TIMEOUT 4000");
        await_ok(&lab, arguments, 2);

        lab.call::<()>(0, "FAILOVER");
        let report = await_finding(&lab, arguments, "critical write-failed", "a FAILOVER waits for a replica");
        follow_remedy(&lab, &report, "write-failed");
        lab.signal(1, Signal::CONT);
        await_ok(&lab, "@0", 2);
        assert_eq!(lab.call::<u64>(0, "DBSIZE"), 1);
    });
}

#[test]
fn the_write_changes_nothing_and_is_sent_only_by_a_user_that_may_send_it() {
    for_each_product(|program| {
        let mut lab = Lab::new();
        start_server(&mut lab, 0, program, "--appendonly yes");
        let traces =
            || ["rdb_changes_since_last_save", "aof_current_size", "keyspace_misses"].map(|name| field(&lab, 0, name));
        let traces_before = traces();
        let reader = "on >look +info +config|get +acl|list +slowlog|get +pubsub|numsub %R~*";
        let arguments = "@0 --user monitor -a look";
        let mut report = serde_json::Value::Null;
        for rules in ["", "+set", "(+set ~shop:*) (+get ~*)"] {
            lab.call::<()>(0, &format!("ACL SETUSER monitor reset {reader} {rules}"));
            report = await_finding(&lab, arguments, "notice not-checked", "no write was tested on 127.0.0.1:@0");
            assert_eq!(report["state"], "ok");
        }
        assert_eq!(field(&lab, 0, "cmdstat_set"), "");

        let (_, rules) = remedy(&report, "not-checked").trim_end_matches('.').split_once("with ").expect("rules");
        lab.call::<()>(0, &format!("ACL SETUSER monitor {rules}"));
        assert!(!lab.ok(&format!("check {arguments}")).contains("no write was tested"));
        assert!(field(&lab, 0, "cmdstat_set").starts_with("calls=1,"));
        assert_eq!(lab.call::<Vec<redis::Value>>(0, "ACL LOG"), []);
        assert_eq!(traces(), traces_before);
    });
}

#[test]
fn a_refusal_is_found_although_the_settings_are_hidden() {
    for_each_product(|program| {
        let mut lab = Lab::new();
        start_server(&mut lab, 0, program, "--rename-command CONFIG hidden");
        await_ok(&lab, "@0", 1);
        lab.call::<()>(0, "hidden SET min-replicas-to-write 1");
        await_finding(&lab, "@0", "critical min-replicas", "refuses writes: NOREPLICAS");
        lab.call::<()>(0, "hidden SET min-replicas-to-write 0 maxmemory 1");
        let report = await_finding(&lab, "@0", "warning memory", "cannot evict");
        assert_eq!(report["state"], "warning");
        assert!(!report.to_string().contains("OOM"), "the cause is reported twice: {report}");
    });
}

#[test]
fn a_renamed_set_is_only_unchecked() {
    let mut lab = Lab::new();
    start_server(&mut lab, 0, RUSSET, "--rename-command SET hidden");
    assert_eq!(await_finding(&lab, "@0", "notice not-checked", "cannot test a write")["state"], "ok");
}

#[test]
fn each_master_of_a_cluster_gets_a_write_in_a_slot_that_is_not_migrating() {
    let lab = Lab::cluster(3, 0, "");
    let target: String = lab.call(1, "CLUSTER MYID");
    lab.call::<()>(0, &format!("CLUSTER SETSLOT 0 MIGRATING {target}"));
    lab.ok("cluster check @0 --ignore no-replica,open-slots");
    for node in 0..3 {
        let calls = field(&lab, node, "cmdstat_set");
        assert!(calls.starts_with("calls=1,") && calls.contains("rejected_calls=0"), "{calls}");
    }
}

#[test]
fn only_the_master_of_a_sentinel_group_gets_a_write() {
    let group = Group::healthy(&PLAIN, "");
    assert!(group.call::<String>(MASTER, "INFO commandstats").contains("cmdstat_set:"));
    assert!(!group.call::<String>(REPLICA, "INFO commandstats").contains("cmdstat_set:"));
}
