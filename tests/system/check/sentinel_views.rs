//! What only the sentinels know: their addresses of the servers, and their certificates.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use super::group::{Group, MASTER, PLAIN, REPLICA, Setup};
use super::{await_finding, await_ok, follow_remedy, for_each_product, remedy};
use crate::cluster_tool::harness::Lab;

const THREE_ADDRESSES: Setup<'_> = Setup { servers: "bind 127.0.0.1 127.0.0.2 127.0.0.3", ..PLAIN };

fn monitor_at(group: &Group, sentinel: u16, host: &str) {
    group.call::<()>(sentinel, "SENTINEL REMOVE cache");
    group.call::<()>(sentinel, &format!("SENTINEL MONITOR cache {host} @0 2"));
    group.call::<()>(sentinel, "SENTINEL SET cache down-after-milliseconds 600000 failover-timeout 1500");
}

#[test]
#[cfg(target_os = "linux")]
fn sentinels_that_know_the_master_under_different_addresses_do_not_vote() {
    for_each_product(|program| {
        let mut group = Group::healthy(&Setup { program, ..THREE_ADDRESSES }, "");
        monitor_at(&group, 3, "127.0.0.2");
        await_finding(&group.lab, "@2", "warning disagreement", "as 127.0.0.2:@0, so they do not vote");
        monitor_at(&group, 3, "127.0.0.1");
        await_ok(&group.lab, "@2", 5);

        monitor_at(&group, 3, "127.0.0.2");
        monitor_at(&group, 4, "127.0.0.3");
        await_ok(&group.lab, "@2 --ignore disagreement,quorum,single-host", 5);
        await_finding(&group.lab, "@2", "warning quorum", "1 of the 2 votes");
        group.assert_no_failover_starts();
    });
}

#[test]
fn a_hostname_of_the_master_is_the_same_address_only_for_sentinels_that_resolve_it() {
    let mut group = Group::healthy(&Setup { sentinels: "sentinel resolve-hostnames yes", ..PLAIN }, "");
    group.call::<()>(2, "SENTINEL CONFIG SET announce-hostnames yes");
    monitor_at(&group, 2, "localhost");
    await_ok(&group.lab, "@2", 5);
    group.call::<()>(3, "SENTINEL CONFIG SET resolve-hostnames no");
    let report = await_finding(&group.lab, "@2", "warning disagreement", ":@3 does not resolve");
    follow_remedy(&group.lab, &report, "disagreement");
    await_ok(&group.lab, "@2", 5);
    group.assert_fails_over();
}

#[test]
#[cfg(target_os = "linux")]
fn a_replica_that_is_known_under_two_addresses_is_reported() {
    for_each_product(|program| {
        let mut group = Group::healthy(&Setup { program, ..THREE_ADDRESSES }, "");
        group.call::<()>(REPLICA, "CONFIG SET replica-announce-ip 127.0.0.2");
        group.call::<()>(REPLICA, "CLIENT KILL TYPE master");
        let arguments = "@2 --ignore single-host";
        let report = await_finding(&group.lab, arguments, "warning disagreement", "knows one server as both");
        assert!(remedy(&report, "disagreement").contains("SENTINEL RESET"));
        group.call_sentinels("SENTINEL RESET cache");
        await_ok(&group.lab, arguments, 5);
        group.assert_fails_over();
    });
}

#[test]
fn the_expiry_of_a_sentinels_client_certificate_is_reported() {
    let files = Lab::new();
    let now = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().expect("a time after 1970");
    for (name, lifetime_seconds) in [("server", 100_000_000), ("client", 3 * 86_400)] {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(["localhost".to_owned()]).expect("a name");
        params.not_after = now + Duration::from_secs(lifetime_seconds);
        let certificate = params.self_signed(&key).expect("a certificate");
        fs::write(files.dir.join(format!("{name}.crt")), certificate.pem()).expect("a file");
        fs::write(files.dir.join(format!("{name}.key")), key.serialize_pem()).expect("a file");
    }
    let dir = files.dir.display();
    let sentinels = format!(
        "tls-replication yes; tls-ca-cert-file {dir}/server.crt; tls-cert-file {dir}/server.crt; \
         tls-key-file {dir}/server.key; tls-client-cert-file {dir}/client.crt; tls-client-key-file {dir}/client.key"
    );
    let group = Group::start(&Setup { sentinels: &sentinels, ..PLAIN });
    let text = "the client certificate of sentinel 127.0.0.1:@2 expires within a week";
    let report = await_finding(&group.lab, "@2", "notice certificate", text);
    assert!(!report.to_string().contains("the server certificate"), "{report}");
}

#[test]
#[cfg(target_os = "linux")]
fn a_group_must_keep_its_required_replicas_without_the_replicas_host() {
    let setup = Setup { hosts: [2, 3, 1, 2, 3], ..PLAIN };
    let group = Group::healthy(&setup, "--survive host");
    group.call_servers("CONFIG SET min-replicas-to-write 1");
    await_finding(&group.lab, "@2 --survive host", "warning host-loss", "losing host \"127.0.0.3\" stops the writes");
}

#[test]
fn a_replica_that_is_monitored_as_a_master_is_not_promoted() {
    let mut group = Group::healthy(&PLAIN, "");
    let monitor_replica = |group: &Group| {
        group.call_sentinels("SENTINEL MONITOR reads 127.0.0.1 @1 2");
        group.call_sentinels("SENTINEL SET reads down-after-milliseconds 600000");
        await_finding(&group.lab, "@2", "critical disagreement", "reads: 127.0.0.1:@1 should be the master")
    };
    let report = monitor_replica(&group);
    assert!(!report.to_string().contains("REPLICAOF"), "{report}");
    group.call_sentinels(remedy(&report, "disagreement").split('`').nth(1).expect("a command"));
    await_ok(&group.lab, "@2", 5);

    monitor_replica(&group);
    group.kill(MASTER);
    let report = await_finding(&group.lab, "@2 --master-name reads", "critical disagreement", "is a replica of");
    assert!(remedy(&report, "disagreement").contains("Only if it is lost for good"), "{report}");
}

#[test]
fn after_a_failover_without_the_sentinels_the_remedy_restores_the_name() {
    let group = Group::healthy(&PLAIN, "");
    group.call::<()>(MASTER, "FAILOVER");
    group.await_info(REPLICA, "role:master");
    let report = await_finding(&group.lab, "@2", "critical disagreement", ":@0 should be the master");
    let remedy = remedy(&report, "disagreement");
    assert!(remedy.contains("auth-pass"), "{remedy}");
    for command in remedy.split('`').skip(1).step_by(2) {
        group.call_sentinels(command);
    }
    await_ok(&group.lab, "@2 --master-name cache", 5);
    let (_, port): (String, u16) = group.call(2, "SENTINEL GET-MASTER-ADDR-BY-NAME cache");
    assert_eq!(port, group.lab.port(REPLICA));
}

#[test]
fn servers_that_replicate_each_other_need_a_promotion() {
    let group = Group::healthy(&PLAIN, "");
    group.call::<()>(MASTER, "REPLICAOF 127.0.0.1 @1");
    let report = await_finding(&group.lab, "@2", "critical disagreement", ":@0 should be the master");
    assert!(remedy(&report, "disagreement").contains("run REPLICAOF NO ONE"), "{report}");
    group.call::<()>(MASTER, "REPLICAOF NO ONE");
    await_ok(&group.lab, "@2", 5);
}
