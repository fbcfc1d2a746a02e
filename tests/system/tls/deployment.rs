//! Clusters and configurations with the certificates that OpenSSL writes by default.

use std::fs;
use std::process::{Command, Stdio};

use rustix::process::Signal;

use crate::cluster_tool::harness::{Lab, RUSSET, Writes, expect};
use crate::environment;
use crate::upgrade::released_binary;
use crate::wait::wait_until;

const TOOL_FILES: &str = "--cacert ca.crt --cert modern.crt --key modern.key";
const LEGACY_CERTS: &str = "tls-cluster-allow-legacy-certs";

/// A lab with two lone leaves below an intermediate. ca.crt has that intermediate and its root.
fn lab_with_certificates() -> Lab {
    let lab = Lab::new();
    let script = "set -e
        new() {
            name=$1; shift
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$name \
                -keyout $name.key -out $name.crt $*
        }
        new root; new other
        new middle -CA root.crt -CAkey root.key
        new legacy -CA middle.crt -CAkey middle.key
        new modern -CA middle.crt -CAkey middle.key -addext basicConstraints=CA:FALSE
        cat root.crt middle.crt >ca.crt
        cat other.crt middle.crt >mixed.crt";
    let output = Command::new("sh").args(["-c", script]).current_dir(&lab.dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    lab
}

/// Node N has its TLS port at N + 6.
fn tls_options(node: u16, leaf: &str) -> String {
    let files = format!("--tls-cert-file ../{leaf}.crt --tls-key-file ../{leaf}.key --tls-ca-cert-file ../ca.crt");
    format!("--tls-port @{} --tls-cluster yes --tls-replication yes {files}", node + 6)
}

/// Restarts each node with this build and `options`, while a client writes.
fn roll(lab: &mut Lab, options: impl Fn(u16) -> String) {
    let writes = Writes::start(lab, "key");
    for node in (0..6).rev() {
        lab.stop(node, Signal::TERM);
        lab.start(node, RUSSET, &options(node));
        lab.ok(&format!("ping @{node} --wait 60"));
        wait_until("all nodes are linked", || (0..6).all(|node| is_linked(lab, node)));
    }
    writes.verify();
}

fn is_linked(lab: &Lab, node: u16) -> bool {
    let nodes: String = lab.call(node, "CLUSTER NODES");
    let replication: String = lab.call(node, "INFO replication");
    let has_partner = replication.contains("master_link_status:up") || replication.contains("state=online");
    has_partner && !nodes.contains("disconnected") && !nodes.contains(",fail")
}

#[test]
fn a_rolling_upgrade_keeps_a_cluster_with_tls_connected() {
    let mut lab = lab_with_certificates();
    // Some builds of 0.9.0 lack the first group.
    let options = |node| tls_options(node, "modern") + " --tls-groups X25519MLKEM768:X25519";
    let released = released_binary();
    for node in 0..6 {
        lab.start(node, released.as_deref().unwrap_or(RUSSET), &tls_options(node, "modern"));
    }
    lab.ok(&format!("cluster create @6 @7 @8 @9 @10 @11 --replicas 1 --yes --wait 60 {TOOL_FILES}"));
    roll(&mut lab, options);
}

#[test]
fn a_rolling_upgrade_keeps_a_cluster_with_a_bus_secret_connected() {
    const OPTIONS: &str = "--cluster-bus-secret 0123456789abcdef --cluster-bus-require-auth yes";
    let mut lab = Lab::new();
    let released = released_binary();
    for node in 0..6 {
        lab.start(node, released.as_deref().unwrap_or(RUSSET), OPTIONS);
    }
    lab.ok("cluster create @0 @1 @2 @3 @4 @5 --replicas 1 --yes --wait 60");
    roll(&mut lab, |_| OPTIONS.to_owned());
}

#[test]
fn legacy_certificates_are_renewed_node_by_node() {
    let mut lab = lab_with_certificates();
    for node in 0..6 {
        lab.start(node, RUSSET, &format!("{} --{LEGACY_CERTS} yes", tls_options(node, "legacy")));
    }
    lab.ok(&format!("cluster create @6 @7 @8 @9 @10 @11 --replicas 1 --yes --wait 60 {TOOL_FILES}"));
    for node in 0..6 {
        lab.call::<()>(node, "CONFIG SET tls-cert-file ../modern.crt tls-key-file ../modern.key");
        let peer: String = lab.call((node + 1) % 6, "CLUSTER MYID");
        lab.call::<()>(node, &format!("DEBUG CLUSTERLINK KILL ALL {peer}"));
        wait_until("all nodes are linked", || (0..6).all(|node| is_linked(&lab, node)));
    }
    roll(&mut lab, |node| tls_options(node, "modern"));
}

#[test]
fn the_plan_of_a_migration_names_the_directive_for_legacy_certificates() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    let mut lab = lab_with_certificates();
    lab.start(0, &redis, &(tls_options(0, "legacy") + " --cluster-announce-ip 127.0.0.1"));
    lab.start(1, RUSSET, &tls_options(1, "modern"));
    for node in 0..2 {
        lab.ok(&format!("ping @{node} --live --wait 60"));
    }
    lab.call::<()>(0, "CLUSTER ADDSLOTSRANGE 0 16383");
    wait_until("the source serves", || lab.call::<String>(0, "CLUSTER INFO").contains("cluster_state:ok"));
    let plan = format!("migrate @6 @7 --dry-run --no-persist {TOOL_FILES}");
    lab.fails(&plan, &format!("needs {LEGACY_CERTS} yes, because"));
    lab.call::<()>(1, &format!("CONFIG SET {LEGACY_CERTS} yes"));
    lab.ok(&plan);
}

#[test]
fn check_config_warns_only_of_certificates_that_need_attention() {
    let lab = lab_with_certificates();
    for (leaf, ca, directive, warning) in [
        ("modern", "ca", "", ""),
        ("modern", "middle", "", ""),
        ("legacy", "ca", "tls-replication yes", ""),
        ("legacy", "ca", "tls-cluster yes", LEGACY_CERTS),
        ("legacy", "ca", &format!("tls-cluster yes\n{LEGACY_CERTS} yes"), ""),
        ("modern", "ca", "tls-groups X25519:P-256", ""),
        ("modern", "ca", "tls-groups X25519:X448", "unsupported group 'X448'"),
        ("modern", "ca", "tls-groups X25519MLKEM768", ""),
        ("modern", "ca", "tls-groups X448", "using the default groups"),
        ("modern", "ca", "tls-groups X25519MLKEM768\ntls-protocols TLSv1.2", "using the default groups"),
        ("modern", "ca", "tls-groups X25519 P-256", "no effect"),
    ] {
        let files = format!("tls-cert-file {leaf}.crt\ntls-key-file {leaf}.key\ntls-ca-cert-file {ca}.crt");
        fs::write(lab.dir.join("russet.conf"), format!("tls-port 1\n{files}\n{directive}\n")).unwrap();
        let warnings = lab.json("check-config russet.conf")["warnings"].to_string();
        assert!(warnings.contains(warning) && (warnings == "[]") == warning.is_empty(), "{directive}: {warnings}");
    }
}

const LONE_INTERMEDIATE: &str = "move it from the CA file to the end of tls-cert-file";

/// Writes the concatenation of some certificates to `{name}.crt`.
fn concatenate(lab: &Lab, name: &str, parts: &[&str]) {
    let read = |part: &&str| fs::read_to_string(lab.dir.join(format!("{part}.crt"))).unwrap();
    fs::write(lab.dir.join(format!("{name}.crt")), parts.iter().map(read).collect::<String>()).unwrap();
}

#[test]
fn check_config_refuses_a_lone_intermediate_only_if_it_would_admit_strangers() {
    let lab = lab_with_certificates();
    let cross_sign = "req -x509 -key middle.key -subj /CN=middle -CA other.crt -CAkey other.key -out cross.crt";
    expect(Command::new("openssl").args(cross_sign.split(' ')).current_dir(&lab.dir), 0, "");
    let no_clients = "tls-auth-clients no";
    for (own, trusted, directives, is_refused) in [
        (&["modern"][..], &["other", "middle"][..], "", true),
        (&["modern"], &["other", "middle"], "tls-auth-clients optional", true),
        (&["modern"], &["other", "middle"], "tls-expected-peer-name modern", true),
        (&["modern"], &["other", "middle"], &format!("{no_clients}\ntls-replication yes"), true),
        (&["modern"], &["other", "middle"], &format!("{no_clients}\ntls-cluster yes"), true),
        (&["modern", "middle"], &["other", "middle"], "", true),
        // The two remedies.
        (&["modern", "middle"], &["other"], "", false),
        (&["modern"], &["other", "middle", "root"], "", false),
        (&["modern"], &["middle"], "", false),
        (&["modern"], &["middle", "cross", "other"], "", false),
        (&["modern"], &["other", "middle"], no_clients, false),
        (&["modern"], &["mixed"], &format!("{no_clients}\ntls-cluster yes\ntls-expected-peer-name modern"), false),
    ] {
        concatenate(&lab, "own", own);
        concatenate(&lab, "trusted", trusted);
        let files = "tls-cert-file own.crt\ntls-key-file modern.key\ntls-ca-cert-file trusted.crt";
        fs::write(lab.dir.join("russet.conf"), format!("tls-port 1\n{files}\n{directives}\n")).unwrap();
        let output = lab.tool("check-config russet.conf").output().unwrap();
        let names_remedy = String::from_utf8_lossy(&output.stderr).contains(LONE_INTERMEDIATE);
        let verdict = (!output.status.success(), names_remedy);
        assert_eq!(verdict, (is_refused, is_refused), "{own:?} {trusted:?} {directives}: {output:?}");
    }
}

#[test]
fn a_lone_intermediate_stops_the_start_before_any_file_is_written() {
    let lab = lab_with_certificates();
    let dir = lab.dir.join("0");
    fs::create_dir(&dir).unwrap();
    let options = tls_options(0, "modern") + " --tls-ca-cert-file ../mixed.crt --logfile log --pidfile pid";
    // Without the refusal, the server would exit only later, because it cannot create this socket.
    let line = format!("--port @0 --bind 127.0.0.1 {options} --unixsocket missing/socket");
    expect(lab.tool(&line).current_dir(&dir), 1, LONE_INTERMEDIATE);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
}

#[test]
fn a_running_server_keeps_its_cas_instead_of_loading_a_lone_intermediate() {
    let mut lab = lab_with_certificates();
    concatenate(&lab, "trusted", &["other"]);
    concatenate(&lab, "own", &["modern", "middle"]);
    let files = "--tls-cert-file ../own.crt --tls-key-file ../modern.key --tls-ca-cert-file ../trusted.crt";
    lab.start(0, RUSSET, &format!("--tls-port @6 {files} --tls-auto-reload-interval 1"));
    lab.ok("ping @0 --wait 60");
    let assert_only_the_own_client_is_admitted = || {
        lab.ok("ping @6 --cacert root.crt --cert other.crt --key other.key");
        lab.fails("ping @6 --cacert root.crt --cert legacy.crt --key legacy.key", "");
    };
    lab.fails("cli @0 -e CONFIG SET tls-ca-cert-file ../mixed.crt", LONE_INTERMEDIATE);
    assert_only_the_own_client_is_admitted();

    concatenate(&lab, "renewed", &["other", "middle"]);
    fs::rename(lab.dir.join("renewed.crt"), lab.dir.join("trusted.crt")).unwrap();
    let log = || fs::read_to_string(lab.dir.join("0/log")).unwrap();
    wait_until("the reload is refused", || log().contains("keeping the previous configuration"));
    assert_only_the_own_client_is_admitted();

    lab.ok("cli @0 -e CONFIG SET tls-auth-clients no");
    lab.fails("cli @0 -e CONFIG SET tls-auth-clients yes", LONE_INTERMEDIATE);
}

/// The client is the OpenSSL that comes with Valkey, because Debian's lacks ML-KEM.
#[test]
fn tls_groups_selects_the_key_exchange() {
    let Some(valkey) = environment::reference_server("RUSSET_TEST_VALKEY") else { return };
    let mut lab = lab_with_certificates();
    lab.start(0, RUSSET, &(tls_options(0, "modern") + " --tls-auth-clients no"));
    lab.ok("ping @0 --live --wait 60");
    for (groups, offered, connects) in [
        ("DEFAULT", "X25519MLKEM768", true),
        ("P-384", "X25519MLKEM768:X25519", false),
        ("P-384", "X25519:P-384", true),
        ("X25519MLKEM768", "X25519MLKEM768", true),
        ("X25519MLKEM768", "X25519", false),
        ("X25519MLKEM768", "X25519:P-256 -tls1_2", false),
        ("X448", "P-256", true),
        ("X25519MLKEM768", "P-256", false),
    ] {
        lab.call::<()>(0, &format!("CONFIG SET tls-groups {groups}"));
        let line = format!("s_client -connect 127.0.0.1:@6 -CAfile root.crt -verify_return_error -groups {offered}");
        let mut client = Command::new(std::path::Path::new(&valkey).with_file_name("openssl"));
        let output = client.args(lab.words(&line)).current_dir(&lab.dir).stdin(Stdio::null()).output().unwrap();
        assert_eq!(output.status.success(), connects, "{groups} and {offered}: {output:?}");
    }
}

#[test]
fn the_key_exchange_is_the_one_that_the_client_prefers() {
    let mut lab = lab_with_certificates();
    lab.start(0, RUSSET, &(tls_options(0, "modern") + " --tls-auth-clients no"));
    lab.ok("ping @0 --live --wait 60");
    for (offered, expected) in [("X25519:P-384", "Temp Key: X25519"), ("P-384:X25519", "Temp Key: ECDH, secp384r1")] {
        let line = format!("s_client -connect 127.0.0.1:@6 -CAfile root.crt -groups {offered}");
        let mut client = Command::new("openssl");
        let output = client.args(lab.words(&line)).current_dir(&lab.dir).stdin(Stdio::null()).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{offered}: {output:?}");
    }
}

#[test]
fn tls_groups_does_not_break_replication_from_an_ecdsa_master_under_tls_1_2() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    let mut lab = lab_with_certificates();
    lab.start(0, &redis, &(tls_options(0, "modern") + " --cluster-enabled no --tls-protocols TLSv1.2"));
    let options = " --cluster-enabled no --tls-groups X25519 --replicaof 127.0.0.1 @6";
    lab.start(1, RUSSET, &(tls_options(1, "modern") + options));
    lab.ok("ping @1 --live --wait 60");
    wait_until("the link is up", || lab.call::<String>(1, "INFO replication").contains("master_link_status:up"));
}
