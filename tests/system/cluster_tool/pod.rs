//! `russet pod` with stale DNS. Loopback addresses stand for host names: pod N is called 127.0.0.1N.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use super::harness::{Lab, RUSSET, wait_until};

#[test]
fn join_waits_while_its_name_leads_to_another_pod() {
    let lab = Lab::cluster(3, 0, "--bind 127.0.0.1 127.0.0.10");
    let announce = |name: &str| lab.call::<()>(0, &format!("CONFIG SET cluster-announce-hostname {name}"));
    let line = "pod join --myself 127.0.0.10:@0 --pods 127.0.0.1%:@0 --shards 1 --replicas 0 --yes";
    announce("127.0.0.11");
    let mut join = lab.tool(line).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the tool starts");
    let mut notes = BufReader::new(join.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    let has_waited = notes.any(|note| note.contains("still resolves to the IP address of 127.0.0.11"));
    announce("127.0.0.10");
    assert!(join.wait().expect("a status").success() && has_waited);
    announce("localhost");
    assert!(lab.ok(line).contains("is a member"), "a name outside the pattern is no evidence");
}

#[test]
fn find_master_counts_each_pod_once_and_under_its_own_name() {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no --bind 127.0.0.1 127.0.0.10");
    // One sentinel of two answers under two names, and is no majority.
    let config = format!("sentinel monitor m 127.0.0.1 {} 2\nsentinel announce-ip 127.0.0.10\n", lab.port(0));
    std::fs::write(lab.dir.join("sentinel.conf"), config).expect("a configuration");
    lab.launch(1, lab.tool("sentinel.conf --sentinel --port @1 --bind 127.0.0.10 127.0.0.11 --logfile log"));
    wait_until(|| {
        [("127.0.0.10", lab.port(0)), ("127.0.0.11", lab.port(1))]
            .iter()
            .all(|at| std::net::TcpStream::connect(at).is_ok())
    });
    let line = "pod find-master --master-name m --sentinels 127.0.0.1%:@1 --sentinel-count 2 \
                --servers 127.0.0.1%:@0 --server-count 1";
    for (announced, master) in [("127.0.0.11", "127.0.0.11"), ("127.0.0.10", "127.0.0.10"), ("localhost", "127.0.0.10")]
    {
        lab.call::<()>(0, &format!("CONFIG SET replica-announce-ip {announced}"));
        assert_eq!(lab.ok(line).trim(), master);
    }
}
