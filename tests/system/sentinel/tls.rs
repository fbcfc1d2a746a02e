//! Sentinels and servers that use TLS between each other.

use rcgen::{CertificateParams, KeyPair};

use super::*;

/// A directory with a self-signed certificate that all processes share.
pub(super) struct Certificate(PathBuf);

impl Certificate {
    pub(super) fn new() -> Certificate {
        let dir = std::env::temp_dir().join(format!("russet-sentinel-tls-{}-{}", std::process::id(), free_port()));
        std::fs::create_dir_all(&dir).expect("a folder");
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
        let certificate = params.self_signed(&key).expect("a certificate");
        std::fs::write(dir.join("all.crt"), certificate.pem()).expect("a file");
        std::fs::write(dir.join("all.key"), key.serialize_pem()).expect("a file");
        Certificate(dir)
    }

    /// The configuration of a process that uses TLS on this port.
    pub(super) fn lines(&self, port: u16, others: &[String]) -> Vec<String> {
        let dir = self.0.display();
        let own = [
            format!("tls-port {port}"),
            "tls-replication yes".to_owned(),
            format!("tls-cert-file {dir}/all.crt"),
            format!("tls-key-file {dir}/all.key"),
            format!("tls-ca-cert-file {dir}/all.crt"),
        ];
        [&own, others].concat()
    }

    /// The options of a tool that uses this certificate.
    pub(super) fn options(&self) -> [String; 3] {
        let dir = self.0.display();
        [format!("--cacert={dir}/all.crt"), format!("--cert={dir}/all.crt"), format!("--key={dir}/all.key")]
    }
}

impl Drop for Certificate {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[test]
fn sentinels_use_tls_if_replication_does() {
    let certificate = Certificate::new();
    let [master_port, replica_port] = [free_port(), free_port()];
    let mut master = Process::start(OURS, false, &certificate.lines(master_port, &[]));
    let follows = [format!("replicaof 127.0.0.1 {master_port}"), "repl-diskless-sync-delay 0".to_owned()];
    let replica = Process::start(OURS, false, &certificate.lines(replica_port, &follows));
    replica.until("it is in step", |replica| replica.has_info("replication", "master_link_status:up"));
    let watches = [
        format!("sentinel monitor mymaster 127.0.0.1 {master_port} 2"),
        "sentinel down-after-milliseconds mymaster 1000".to_owned(),
    ];
    // A failover needs both sentinels, and therefore the link between them.
    let sentinels = [(); 2].map(|()| Process::start(OURS, true, &certificate.lines(free_port(), &watches)));
    for sentinel in &sentinels {
        let known = format!("status=ok,address=127.0.0.1:{master_port},slaves=1,sentinels=2");
        sentinel.until("it knows all others", |sentinel| sentinel.has_info("sentinel", &known));
    }
    master.kill();
    for sentinel in &sentinels {
        sentinel.until("it tells of the new master", |sentinel| sentinel.master() == Some(replica_port));
    }
    replica.until("it takes writes", |replica| replica.ask::<String>("SET key value").is_ok());
}

#[test]
fn a_sentinel_verifies_the_name_in_a_certificate_if_asked_to() {
    let certificate = Certificate::new();
    let port = free_port();
    let _master = Process::start(OURS, false, &certificate.lines(port, &[]));
    let start = |host: &str, other_line: &str| {
        let lines = [
            "sentinel tls-verify-hostnames yes".to_owned(),
            "sentinel resolve-hostnames yes".to_owned(),
            format!("sentinel monitor mymaster {host} {port} 9"),
            "sentinel down-after-milliseconds mymaster 1000".to_owned(),
            other_line.to_owned(),
        ];
        Process::start(OURS, true, &certificate.lines(free_port(), &lines))
    };
    let knows_master = |sentinel: &Process| {
        let fields = sentinel.ask::<std::collections::BTreeMap<String, String>>("SENTINEL MASTER mymaster");
        fields.is_ok_and(|fields| !fields["runid"].is_empty())
    };
    for sentinel in [start("localhost", ""), start("127.0.0.1", "tls-expected-peer-name localhost")] {
        sentinel.until("it accepts the certificate", knows_master);
    }

    let sentinel = start("127.0.0.1", "");
    sentinel.until("it refuses the certificate", |sentinel| sentinel.has_info("sentinel", "status=sdown"));
    assert!(!knows_master(&sentinel));
    sentinel.ask::<()>("SENTINEL CONFIG SET tls-verify-hostnames no").expect("a setting");
    sentinel.until("it accepts the certificate", knows_master);
    let saved = std::fs::read_to_string(sentinel.dir.join("node.conf")).expect("the configuration");
    assert!(saved.contains("sentinel tls-verify-hostnames no"), "{saved}");
}
