//! Kinds of keys, on the client port and on a replication link. OpenSSL makes them, and redis-cli is the client.

use std::process::Command;

use super::{Authority, refusal_to_start};
use crate::server::Server;
use crate::six::RUSSET;
use crate::wait::wait_until;

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

#[test]
fn rsa_ed25519_and_ecdsa_keys_authenticate_clients_and_replicas() {
    for key in ["rsa:2048", "ed25519", P256, "ec -pkeyopt ec_paramgen_curve:P-384"] {
        check_links(&issue(key, key));
    }
}

#[test]
fn p521_keys_and_sha512_signatures_authenticate_clients_and_replicas() {
    for key in ["ec -pkeyopt ec_paramgen_curve:P-521", &format!("{P256} -sha512")] {
        check_links(&issue(key, key));
    }
}

#[test]
fn the_log_names_an_rsa_key_that_is_one_bit_short() {
    let authority = issue("rsa:2047", "rsa:2047");
    let [certificate, key, ca] = ["server.crt", "server.key", "root.crt"].map(|file| authority.path(file));
    let log = refusal_to_start(&["--tls-cert-file", &certificate, "--tls-key-file", &key, "--tls-ca-cert-file", &ca]);
    assert!(log.contains("cannot verify any peer: an RSA key of 2047 bits is not supported"), "{log}");
    assert!(log.contains("server.crt: an RSA key of 2047 bits is not supported"), "{log}");
}

#[test]
fn the_log_names_explicit_curve_parameters() {
    let authority = issue(&format!("{P256} -pkeyopt ec_param_enc:explicit"), P256);
    let [certificate, key, ca] = ["server.crt", "server.key", "root.crt"].map(|file| authority.path(file));
    let log = refusal_to_start(&["--tls-cert-file", &certificate, "--tls-key-file", &key, "--tls-ca-cert-file", &ca]);
    assert!(log.contains("explicit curve parameters are not supported"), "{log}");
}

#[test]
fn a_key_that_cannot_sign_is_refused_at_the_start() {
    // The private exponent of this key is larger than its modulus.
    let key = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/keys/rsa-unreduced-exponent.pem");
    let authority = issue(P256, P256);
    let [certificate, ca] = ["server.crt", "root.crt"].map(|file| authority.path(file));
    let log = refusal_to_start(&["--tls-cert-file", &certificate, "--tls-key-file", key, "--tls-ca-cert-file", &ca]);
    assert!(log.contains("failed to parse private key"), "{log}");
}

/// Writes the certificates of a server, and of its CA and a client. The keys are given as for `openssl req -newkey`.
fn issue(server_key: &str, other_keys: &str) -> Authority {
    const LEAF: &str = "-CA root.crt -CAkey root.key -addext basicConstraints=CA:FALSE";
    println!("the server has {server_key}; the others have {other_keys}");
    let authority = Authority::new();
    for (name, key, options) in [("root", other_keys, ""), ("server", server_key, LEAF), ("client", other_keys, LEAF)] {
        let line =
            format!("req -x509 -newkey {key} -nodes -subj /CN={name} -out {name}.crt -keyout {name}.key {options}");
        let output = Command::new("openssl").current_dir(&authority.dir).args(line.split_whitespace()).output();
        assert!(output.expect("openssl runs; install it with: apt install openssl").status.success(), "{line}");
    }
    authority
}

/// Writes a key to a master, and reads it from a replica, under each version of TLS.
fn check_links(authority: &Authority) {
    let ask = |server: &Server, request: &str| {
        let mut client = Command::new("redis-cli");
        client.current_dir(&authority.dir).args(["-h", "127.0.0.1", "-p", &server.port().to_string()]);
        client.args("--tls --cert client.crt --key client.key --cacert root.crt".split(' '));
        let output = client.args(request.split(' ')).output().expect("redis-cli runs: apt install redis-tools");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    };
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let options = [
            ["--port", "0"],
            ["--tls-port", "{port}"],
            ["--tls-cert-file", &authority.path("server.crt")],
            ["--tls-key-file", &authority.path("server.key")],
            ["--tls-ca-cert-file", &authority.path("root.crt")],
            ["--tls-protocols", protocol],
            ["--tls-replication", "yes"],
            ["--repl-diskless-sync-delay", "0"],
        ];
        let master = Server::start(RUSSET, options.as_flattened());
        let replica = Server::start(RUSSET, options.as_flattened());
        assert_eq!(ask(&master, "SET key value"), "OK");
        assert_eq!(ask(&replica, &format!("REPLICAOF 127.0.0.1 {}", master.port())), "OK");
        wait_until(&format!("the replica syncs under {protocol}"), || ask(&replica, "GET key") == "value");
    }
}
