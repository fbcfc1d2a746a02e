//! The relay's limits, its refusals and its shutdown.

use super::*;
use crate::environment;
use crate::server::signal;

#[test]
fn at_the_limit_of_descriptors_clients_are_refused_and_a_failover_is_still_followed() {
    let setup = Setup::after("ulimit -n 57", &[]);
    setup.relay.until_logged("allows only 10 clients");
    let mut links: Vec<_> = (0..10).map(|_| setup.link()).collect();
    for _ in 0..100 {
        assert_eq!(rest(&mut setup.relay.connect()), b"-ERR max number of clients reached\r\n");
    }
    assert!(setup.relay.log().matches("Refused").count() < 20);
    let (client, server) = &mut links[0];
    assert_copied(server, client);

    // The relay needs new connections to these sentinels.
    for sentinel in &setup.sentinels {
        sentinel.stop();
    }
    setup.relay.until_logged("No majority");
    let successor = Master::new();
    setup.fail_over(successor.port, 6);
    for (client, _) in &mut links {
        assert_eq!(rest(client), b"");
    }
    setup.link_to(&successor);
}

#[cfg(target_os = "linux")]
#[test]
fn a_relay_that_cannot_accept_serves_its_clients_and_recovers() {
    use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

    let setup = Setup::new(&[]);
    let (mut client, mut server) = setup.link();
    let pid = Pid::from_raw(setup.relay.process.id() as i32);
    let none = Rlimit { current: Some(0), ..getrlimit(Resource::Nofile) };
    let original = prlimit(pid, Resource::Nofile, none).expect("a lower limit");
    let mut queued = setup.relay.connect();
    setup.relay.until_logged("Cannot accept a client");
    assert_copied(&mut client, &mut server);
    prlimit(pid, Resource::Nofile, original).expect("the original limit");
    assert_copied(&mut queued, &mut setup.master.accept());
}

#[test]
fn sigterm_stops_accepting_and_drains_for_a_bounded_time() {
    let mut setup = Setup::new(&[]);
    let (mut client, mut server) = setup.link();
    signal("HUP", setup.relay.process.id());
    signal("TERM", setup.relay.process.id());
    setup.relay.until_logged("draining 1 client");
    assert_copied(&mut server, &mut client);
    assert!(TcpStream::connect(("127.0.0.1", setup.relay.port)).is_err());
    assert!(setup.relay.process.wait_for_exit().success());
    assert_eq!(rest(&mut client), b"");
}

#[test]
fn bad_arguments_are_refused() {
    let taken = Master::new();
    let sentinel = free_port();
    for (arguments, cause) in [
        (format!("--listen {} {sentinel}", taken.port), "cannot listen on 127.0.0.1:"),
        (format!("--listen {} {sentinel} 127.0.0.1:{sentinel}", taken.port), "is given twice"),
        (format!("--listen {} --dry-run {sentinel}", taken.port), "does not support --dry-run"),
    ] {
        let mut command = Command::new(OURS);
        command.args(["sentinel", "relay", "--master-name", "mymaster"]).args(arguments.split(' '));
        let output = command.output().expect("the tool runs");
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
    }
}

#[test]
fn an_outside_client_reaches_a_master_on_loopback_only_with_the_option() {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "--pid", "--mount-proc", "--kill-child"]);
        command
    };
    if !unshare().args(["ip", "link"]).output().is_ok_and(|output| output.status.success()) {
        environment::skip("network namespaces need root, unshare and ip");
        return;
    }
    let script = r#"
        mount -t tmpfs tmpfs /run && cd /run
        ip link set lo up
        ip address add 198.18.0.1/32 dev lo
        printf 'port 26379\nsentinel monitor mymaster 127.0.0.1 6379 1\n' >sentinel.conf
        {
          "$0" --port 6379 &
          "$0" --sentinel sentinel.conf &
          "$0" sentinel relay --master-name mymaster --listen 0.0.0.0:7001 26379 &
          "$0" sentinel relay --master-name mymaster --listen 0.0.0.0:7002 --allow-loopback-master 26379 &
          "$0" ping 127.0.0.1:7001 --wait 50 && "$0" ping 127.0.0.1:7002 --wait 50
        } >&2
        "$0" cli -h 198.18.0.1 -p 7001 PING 2>&1
        "$0" cli -h 198.18.0.1 -p 7002 PING"#;
    let output = unshare().args(["sh", "-c", script, OURS]).output().expect("a shell");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("DENIED The master is on the relay's loopback") && text.ends_with("PONG\n"), "{output:?}");
    assert_eq!(text.matches("PONG").count(), 1, "{text}");
}
