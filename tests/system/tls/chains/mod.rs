//! The restrictions in certificate chains: the verdicts of real servers, compared with `openssl verify -purpose`.

mod cases;
mod certificates;
mod refusals;

use std::fs;
use std::io::Read;
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::{Authority, Connection, is_admitted_to_bus};
use crate::environment;
use crate::server::Server;
use crate::wait::TIMEOUT;
use cases::Chain;

const RUSSET: &str = env!("CARGO_BIN_EXE_russet");

/// How many chains share a CA file and a run of `openssl`.
const BATCH_LEN: usize = 60;

/// A sample takes every seventh chain. The 18 chains of a restriction are no multiple of that, so the positions rotate.
const SAMPLE_STEP: usize = 7;

/// Where the chain is presented.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Link {
    ClientPort,
    Bus,
    /// By a master, to the server under test as its replica.
    Replication,
}

#[test]
fn russet_agrees_with_openssl_except_as_documented() {
    for link in [Link::ClientPort, Link::Bus, Link::Replication] {
        compare(RUSSET, link, russet_difference);
    }
}

#[test]
fn redis_agrees_with_openssl_but_needs_the_root() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    for link in [Link::ClientPort, Link::Replication] {
        compare(&redis, link, |chain, _| chain.is_partial.then_some(false));
    }
}

/// Whether Russet admits the chain, if docs/internals/tls.md lists it as a difference from OpenSSL.
fn russet_difference(chain: &Chain, link: Link) -> Option<bool> {
    let name = chain.name.as_str();
    let is_legacy_form = name.starts_with("version 1") || name.starts_with("CA:TRUE");
    if is_legacy_form && name.contains("in the leaf") && link == Link::Bus {
        return Some(false);
    }
    let is_only_trusted =
        name.ends_with("root, trusting root") || name.ends_with("intermediate, trusting intermediate");
    if name.starts_with("implicit CA") && is_only_trusted {
        return Some(false);
    }
    (name == "only the second path is valid").then_some(true)
}

fn compare(program: &str, link: Link, difference: fn(&Chain, Link) -> Option<bool>) {
    let is_exhaustive = environment::flag("RUSSET_TEST_ALL_CHAINS") || (program == RUSSET && link == Link::ClientPort);
    let step = if is_exhaustive { 1 } else { SAMPLE_STEP };
    let mut chains = cases::unusual_paths();
    chains.extend(cases::restricted().into_iter().step_by(step));
    let mut subject = Subject::start(program, link);
    let mut mismatches = Vec::new();
    let mut admitted_count = 0;
    let mut difference_count = 0;
    let (partial, complete): (Vec<_>, Vec<_>) = chains.iter().partition(|chain| chain.is_partial);
    for batch in complete.chunks(BATCH_LEN).chain(partial.chunks(BATCH_LEN)) {
        subject.trust(&batch.iter().map(|chain| chain.trusted.as_str()).collect::<String>());
        let verdicts = openssl_verdicts(&subject.authority, batch, link);
        for (chain, openssl_admits) in batch.iter().zip(verdicts) {
            let is_admitted = subject.admits(chain, link);
            admitted_count += usize::from(is_admitted);
            difference_count += usize::from(is_admitted != openssl_admits);
            if is_admitted != difference(chain, link).unwrap_or(openssl_admits) {
                mismatches.push(format!("{link:?} {}: {}", if is_admitted { "admits" } else { "refuses" }, chain.name));
            }
        }
    }
    println!(
        "{program}, {link:?}: admits {admitted_count} of {}; {difference_count} differ from OpenSSL",
        chains.len()
    );
    assert!(mismatches.is_empty(), "{program}:\n{}", mismatches.join("\n"));
    assert!(admitted_count > 0);
}

/// Whether OpenSSL admits each chain, given the CA file that `Subject::trust` wrote.
fn openssl_verdicts(authority: &Authority, batch: &[&Chain], link: Link) -> Vec<bool> {
    let sent: String = batch.iter().map(|chain| chain.sent.as_str()).collect();
    fs::write(authority.path("sent.crt"), sent).unwrap();
    let purpose = if link == Link::Replication { "sslserver" } else { "sslclient" };
    let mut openssl = Command::new("openssl");
    openssl.current_dir(&authority.dir);
    openssl.args(["verify", "-purpose", purpose, "-trusted", "trusted.crt", "-untrusted", "sent.crt"]);
    if batch[0].is_partial {
        openssl.arg("-partial_chain");
    }
    for (index, chain) in batch.iter().enumerate() {
        let file = format!("{index}.crt");
        fs::write(authority.path(&file), &chain.sent).unwrap();
        openssl.arg(file);
    }
    let output = openssl.output().expect("openssl runs; install it with: apt install openssl");
    let report = String::from_utf8_lossy(&output.stdout);
    (0..batch.len()).map(|index| report.lines().any(|line| line == format!("{index}.crt: OK"))).collect()
}

/// The server under test.
struct Subject {
    server: Server,
    /// Stays open when the server no longer trusts `authority`.
    admin: Connection,
    authority: Authority,
}

impl Subject {
    fn start(program: &str, link: Link) -> Subject {
        let authority = Authority::new();
        let log = authority.path("log");
        let mut options = vec!["--logfile", &log, "--bind", "127.0.0.1", "--tls-replication", "yes"];
        if link == Link::Bus {
            options.extend(["--cluster-enabled", "yes", "--tls-cluster", "yes"]);
        }
        let server = authority.start_program(program, &options);
        let admin = authority.client().with("server").connect(&server);
        Subject { server, admin, authority }
    }

    fn run(&mut self, command: &str) {
        assert_eq!(self.admin.ask(command), "+OK", "{command}");
    }

    fn trust(&mut self, certificates: &str) {
        let file = self.authority.path("trusted.crt");
        fs::write(&file, certificates).unwrap();
        self.run(&format!("CONFIG SET tls-ca-cert-file {file}"));
    }

    fn admits(&mut self, chain: &Chain, link: Link) -> bool {
        let certificates = CertificateDer::pem_slice_iter(chain.sent.as_bytes()).flatten().collect();
        let key = PrivateKeyDer::from_pem_slice(chain.key.as_bytes()).unwrap();
        let key = aws_lc_rs::sign::any_supported_type(&key).unwrap();
        let identity = CertifiedKey::new(certificates, key);
        match link {
            Link::ClientPort => {
                let stream = self.server.connect();
                stream.set_nodelay(true).unwrap();
                self.authority.client().presenting(identity).connect_on(stream).try_ask("PING").is_ok()
            }
            Link::Bus => is_admitted_to_bus(&self.server, &self.authority.client().presenting(identity)),
            Link::Replication => self.admits_master(identity),
        }
    }

    /// Whether the server sends a request to a master that presents `identity`.
    fn admits_master(&mut self, identity: CertifiedKey) -> bool {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let mut config = builder.with_no_client_auth().with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        // A ticket would make Redis block until it has a reply.
        config.send_tls13_tickets = 0;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        socket2::SockRef::from(&listener).set_read_timeout(Some(TIMEOUT)).unwrap();
        self.run(&format!("REPLICAOF 127.0.0.1 {}", listener.local_addr().unwrap().port()));
        let (stream, _) = listener.accept().expect("the replica connects");
        stream.set_nodelay(true).unwrap();
        let mut link = StreamOwned::new(ServerConnection::new(Arc::new(config)).unwrap(), stream);
        let is_admitted = link.read_exact(&mut [0]).is_ok();
        self.run("REPLICAOF NO ONE");
        is_admitted
    }
}
