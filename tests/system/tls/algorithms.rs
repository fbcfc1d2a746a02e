//! Keys as OpenSSL writes them, on the client port and on a replication link.

use std::process::Command;

use super::Authority;
use crate::server::Server;
use crate::six::RUSSET;
use crate::wait::wait_until;

#[test]
fn the_keys_that_ring_supports_authenticate_clients_and_replicas() {
    for key in ["rsa:2048", "ed25519", "ec -pkeyopt ec_paramgen_curve:P-256", "ec -pkeyopt ec_paramgen_curve:P-384"] {
        check_links(key);
    }
}

#[cfg(feature = "aws-lc-rs")]
#[test]
fn p521_keys_and_sha512_signatures_authenticate_clients_and_replicas() {
    for key in ["ec -pkeyopt ec_paramgen_curve:P-521", "ec -pkeyopt ec_paramgen_curve:P-256 -sha512"] {
        check_links(key);
    }
}

/// Gives a CA, a master, its replica and redis-cli this kind of key, which is written as for `openssl req -newkey`.
fn check_links(key: &str) {
    let authority = Authority::new();
    let issue = |name: &str, options: &str| {
        let line =
            format!("req -x509 -newkey {key} -nodes -subj /CN={name} -out {name}.crt -keyout {name}.key {options}");
        let output = Command::new("openssl").current_dir(&authority.dir).args(line.split_whitespace()).output();
        assert!(output.expect("openssl runs; install it with: apt install openssl").status.success(), "{line}");
    };
    issue("root", "");
    issue("leaf", "-CA root.crt -CAkey root.key -addext basicConstraints=CA:FALSE");
    let [certificate, private_key, ca] = ["leaf.crt", "leaf.key", "root.crt"].map(|file| authority.path(file));

    let ask = |server: &Server, request: &str| {
        let mut client = Command::new("redis-cli");
        client.args(["-h", "127.0.0.1", "-p", &server.port().to_string()]);
        client.args(["--tls", "--cert", &certificate, "--key", &private_key, "--cacert", &ca]);
        let output = client.args(request.split(' ')).output().expect("redis-cli runs: apt install redis-tools");
        assert!(output.status.success(), "{key}: {output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    };
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let options = [
            ["--port", "0"],
            ["--tls-port", "{port}"],
            ["--tls-cert-file", &certificate],
            ["--tls-key-file", &private_key],
            ["--tls-ca-cert-file", &ca],
            ["--tls-protocols", protocol],
            ["--tls-replication", "yes"],
            ["--repl-diskless-sync-delay", "0"],
        ];
        let master = Server::start(RUSSET, options.as_flattened());
        let replica = Server::start(RUSSET, options.as_flattened());
        assert_eq!(ask(&master, "SET key value"), "OK");
        assert_eq!(ask(&replica, &format!("REPLICAOF 127.0.0.1 {}", master.port())), "OK");
        wait_until(&format!("the replica syncs with {key} under {protocol}"), || ask(&replica, "GET key") == "value");
    }
}
