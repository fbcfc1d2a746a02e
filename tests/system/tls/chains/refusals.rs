//! Refused chains as an operator sees them: in logins, the log, `check-config` and the tools.

use std::fs;
use std::process::Command;

use super::cases::{
    Chain, DIGITAL_SIGNATURE, SERVER_AUTH, alternative_name, dns, excluded, extended_key_usage, key_usage,
};
use super::certificates::{Edit, Template};
use super::{Link, RUSSET, Subject};
use crate::tls::Authority;
use crate::wait::wait_until;

/// A chain of `leaf` and an issuer with one restriction, below a trusted root.
fn issued_under(restriction: &Edit, leaf: &Template) -> Chain {
    let root = Template::ca("root");
    let issuer = Template::ca("issuer").with(restriction);
    Chain::new("", leaf, &[leaf.signed_by(&issuer), issuer.signed_by(&root)], &[root.signed_by(&root)])
}

/// Writes the chain's files, and returns the directives that make it a server's own.
fn write(authority: &Authority, chain: &Chain) -> String {
    let [certificate, key, ca] = ["own.crt", "own.key", "own-ca.crt"].map(|file| authority.path(file));
    fs::write(&certificate, &chain.sent).unwrap();
    fs::write(&key, &chain.key).unwrap();
    fs::write(&ca, &chain.trusted).unwrap();
    format!("tls-cert-file {certificate}\ntls-key-file {key}\ntls-ca-cert-file {ca}\n")
}

fn log_of(authority: &Authority) -> String {
    fs::read_to_string(authority.path("log")).unwrap_or_default()
}

#[test]
fn a_client_without_key_cert_sign_cannot_issue_a_login_or_a_node_name() {
    let mut subject = Subject::start(RUSSET, Link::Bus);
    subject.run("CONFIG SET tls-auth-clients-user CN tls-expected-peer-name admin hide-user-data-from-log no");
    subject.run("ACL SETUSER admin on +@all");
    for (restriction, expected_user) in [(Edit::Nothing, Some("admin")), (key_usage(DIGITAL_SIGNATURE), None)] {
        let chain = issued_under(&restriction, &Template::leaf("admin"));
        subject.trust(&chain.trusted);
        write(&subject.authority, &chain);
        let user = subject.authority.client().with("own").connect(&subject.server).try_ask("ACL WHOAMI").ok();
        let is_on_bus = subject.admits(&chain, Link::Bus);
        assert_eq!((user.as_deref(), is_on_bus), (expected_user, expected_user.is_some()));
    }
    let rule = "at depth 1: it signed a certificate, but its keyUsage lacks keyCertSign";
    wait_until("the refusal is logged", || log_of(&subject.authority).contains(rule));
    let log = log_of(&subject.authority);
    assert!(log.contains("Refusing the TLS certificate of a peer: certificate 'CN=issuer'"), "{log}");
}

#[test]
fn a_wildcard_does_not_match_an_expected_name_that_its_ca_excludes() {
    let mut subject = Subject::start(RUSSET, Link::Bus);
    let leaf = Template::leaf("node").with(&alternative_name(&dns("*.good.example")));
    let chain = issued_under(&excluded(&dns("bus.good.example")), &leaf);
    subject.trust(&chain.trusted);
    subject.run("CONFIG SET tls-expected-peer-name other.good.example");
    assert!(subject.admits(&chain, Link::Bus));
    subject.run("CONFIG SET tls-expected-peer-name bus.good.example");
    assert!(!subject.admits(&chain, Link::Bus));
}

#[test]
fn check_config_warns_only_if_the_own_chain_fails_a_purpose_that_it_serves() {
    let authority = Authority::new();
    let other_ca = format!("tls-ca-cert-file {}", authority.path("ca.crt"));
    for (restriction, directive, warning) in [
        (Edit::Nothing, "tls-cluster yes", None),
        (Edit::Nothing, &other_ca, None),
        (Edit::Expired, "", Some("tls-cert-file as a server certificate: certificate 'CN=issuer'")),
        (extended_key_usage(SERVER_AUTH), "", None),
        (extended_key_usage(SERVER_AUTH), "tls-replication yes", Some("its extendedKeyUsage lacks clientAuth")),
    ] {
        let files = write(&authority, &issued_under(&restriction, &Template::leaf("node")));
        let config = authority.path("russet.conf");
        fs::write(&config, format!("tls-port 6380\n{files}{directive}\n")).unwrap();
        let output = Command::new(RUSSET).args(["check-config", &config]).output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{output:?}");
        assert_eq!(report.contains("would refuse"), warning.is_some(), "{report}");
        assert!(warning.is_none_or(|warning| report.contains(warning)), "{report}");
    }
}

#[test]
fn the_tools_refuse_the_chain_of_which_the_server_warns_at_start_up() {
    let authority = Authority::new();
    let leaf = Template::leaf("node").with(&alternative_name(&dns("node.example")));
    write(&authority, &issued_under(&key_usage(DIGITAL_SIGNATURE), &leaf));
    let [certificate, key, ca, log] = ["own.crt", "own.key", "own-ca.crt", "log"].map(|file| authority.path(file));
    let files = ["--tls-cert-file", &certificate, "--tls-key-file", &key, "--tls-ca-cert-file", &ca];
    let server = authority.start(&[&files[..], &["--logfile", &log, "--tls-auth-clients", "no"]].concat());
    wait_until("the server warns", || log_of(&authority).contains("would refuse tls-cert-file"));
    // Without `--cacert`, the tool uses the system's store.
    for options in [["--cacert", &ca], ["--sni", "node.example"]] {
        let mut ping = Command::new(RUSSET);
        ping.args(["ping", &format!("127.0.0.1:{}", server.port()), "--tls"]).args(options);
        let output = ping.env("SSL_CERT_FILE", &ca).env_remove("SSL_CERT_DIR").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains("lacks keyCertSign"), "{output:?}");
    }
}

/// Russet cannot verify a signature by a secp256k1 key, but need not for an intermediate that is itself trusted.
#[test]
fn a_root_with_an_unsupported_key_still_restricts_its_trusted_intermediate() {
    let mut subject = Subject::start(RUSSET, Link::ClientPort);
    let dir = subject.authority.dir.clone();
    let issue = |name: &str, curve: &str, options: &str| {
        let arguments = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes -subj /CN={name} -out {name}.crt -keyout {name}.key {options}"
        );
        let output = Command::new("openssl").current_dir(&dir).args(arguments.split(' ')).output();
        assert!(output.expect("openssl runs; install it with: apt install openssl").status.success());
        fs::read_to_string(dir.join(format!("{name}.crt"))).unwrap()
    };
    for (purpose, is_admitted) in [("clientAuth", true), ("serverAuth", false)] {
        let root = issue("root", "secp256k1", &format!("-addext extendedKeyUsage={purpose}"));
        let issuer = issue("issuer", "P-256", "-CA root.crt -CAkey root.key");
        issue("leaf", "P-256", "-CA issuer.crt -CAkey issuer.key");
        subject.trust(&(root + &issuer));
        let reply = subject.authority.client().with("leaf").connect(&subject.server).try_ask("PING");
        assert_eq!(reply.is_ok(), is_admitted, "{purpose}");
    }
}
