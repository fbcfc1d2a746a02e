//! Encrypted connections: real handshakes with the program, by clients of rustls.

mod algorithms;
mod chains;
mod deployment;
mod failures;
mod legacy;
mod memory;
mod sessions;

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, SanType};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion, version};

use crate::server::Server;
use crate::{environment, server};
use russet_core::config::{Config, Text};
use russet_protocols::cluster::wire::HEADER_BYTES;
use russet_reactor::{TlsSettings, TlsStream};

use crate::wait::wait_until;

/// The certificates that are written field by field name the algorithm of these keys.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key")
}

/// A certificate authority, and the directory of its certificates.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    name: DistinguishedName,
    certificate: CertificateDer<'static>,
    dir: PathBuf,
}

impl Authority {
    pub(crate) fn new() -> Authority {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("russet-tls-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a folder for certificates");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, format!("authority {number}"));
        let key = new_key();
        let certificate = params.self_signed(&key).expect("a certificate");
        std::fs::write(dir.join("ca.crt"), certificate.pem()).expect("a file");
        let name = params.distinguished_name.clone();
        Authority { certificate: certificate.der().clone(), name, issuer: Issuer::new(params, key), dir }
    }

    /// Writes a certificate for this name, and its key, as `{file}.crt` and `{file}.key`.
    pub(crate) fn sign(&self, file: &str, common_name: &str) {
        self.sign_with(file, common_name, &new_key());
    }

    /// Writes a certificate of this key. An empty name is none.
    fn sign_with(&self, file: &str, common_name: &str, key: &KeyPair) {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a name");
        params.distinguished_name = DistinguishedName::new();
        if !common_name.is_empty() {
            params.distinguished_name.push(DnType::CommonName, common_name);
            let uri = format!("urn:{common_name}").as_str().try_into().expect("an URI");
            params.subject_alt_names.push(SanType::URI(uri));
        }
        params.serial_number = Some(vec![0x8a, 1, 0, 0xff].into());
        let certificate = params.signed_by(key, &self.issuer).expect("a certificate");
        std::fs::write(self.path(&format!("{file}.crt")), certificate.pem()).expect("a file");
        std::fs::write(self.path(&format!("{file}.key")), key.serialize_pem()).expect("a file");
    }

    pub(crate) fn path(&self, file: &str) -> String {
        self.dir.join(file).display().to_string()
    }

    /// A TLS-only server with a certificate of this authority.
    pub(crate) fn start(&self, options: &[&str]) -> Server {
        let own = ["--max-new-tls-connections-per-cycle", "100"];
        self.start_program(env!("CARGO_BIN_EXE_russet"), &[&own, options].concat())
    }

    fn start_program(&self, program: &str, options: &[&str]) -> Server {
        self.sign("server", "server");
        let files = [self.path("server.crt"), self.path("server.key"), self.path("ca.crt")];
        let own = [
            ["--port", "0"],
            ["--tls-port", "{port}"],
            ["--tls-cert-file", &files[0]],
            ["--tls-key-file", &files[1]],
            ["--tls-ca-cert-file", &files[2]],
        ];
        Server::start(program, &[own.as_flattened(), options].concat())
    }

    pub(crate) fn client(&self) -> Client<'_> {
        Client { authority: self, identity: None, version: None }
    }
}

impl Drop for Authority {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// How a client connects.
pub(crate) struct Client<'a> {
    authority: &'a Authority,
    identity: Option<CertifiedKey>,
    version: Option<&'static SupportedProtocolVersion>,
}

impl<'a> Client<'a> {
    pub(crate) fn with(self, file: &str) -> Client<'a> {
        let path = |end: &str| self.authority.path(&format!("{file}.{end}"));
        let chain = CertificateDer::pem_file_iter(path("crt")).expect("a file").flatten().collect();
        let key = PrivateKeyDer::from_pem_file(Path::new(&path("key"))).expect("a key");
        // Unlike `with_client_auth_cert`, this presents any certificate with any key.
        let key = aws_lc_rs::sign::any_supported_type(&key).expect("a supported key");
        self.presenting(CertifiedKey::new(chain, key))
    }

    fn presenting(self, identity: CertifiedKey) -> Client<'a> {
        Client { identity: Some(identity), ..self }
    }

    fn speaking(self, version: &'static SupportedProtocolVersion) -> Client<'a> {
        Client { version: Some(version), ..self }
    }

    fn connect(&self, server: &Server) -> Connection {
        self.connect_on(server.connect())
    }

    pub(crate) fn connect_on(&self, stream: TcpStream) -> Connection {
        Connection::new(self.config(), stream)
    }

    /// Connections that share a configuration resume its sessions.
    fn config(&self) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.authority.certificate.clone()).expect("a root");
        let provider = Arc::new(aws_lc_rs::default_provider());
        let versions = self.version.map_or_else(|| vec![&version::TLS12, &version::TLS13], |only| vec![only]);
        let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&versions);
        let builder = builder.expect("versions").with_root_certificates(roots);
        let config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.clone()))),
        };
        Arc::new(config)
    }
}

/// An encrypted connection.
pub(crate) struct Connection(BufReader<StreamOwned<ClientConnection, TcpStream>>);

impl Connection {
    fn new(config: Arc<ClientConfig>, stream: TcpStream) -> Connection {
        let name = ServerName::try_from("localhost").expect("a name");
        let session = ClientConnection::new(config, name).expect("a session");
        Connection(BufReader::new(StreamOwned::new(session, stream)))
    }

    pub(crate) fn try_ask(&mut self, request: &str) -> std::io::Result<String> {
        self.0.get_mut().write_all(format!("{request}\r\n").as_bytes())?;
        self.line()
    }

    pub(crate) fn ask(&mut self, request: &str) -> String {
        self.try_ask(request).expect("a reply")
    }

    /// The strings and numbers of the only array in the reply's array.
    fn ask_fields(&mut self, request: &str) -> Vec<String> {
        assert_eq!(self.ask(request), "*1", "{request}");
        let head = self.line().expect("an array");
        let count: usize = head.strip_prefix('*').and_then(|count| count.parse().ok()).expect("a length");
        (0..count).map(|_| self.line().expect("a field")).collect()
    }

    fn send(&mut self, bytes: &[u8]) {
        self.0.get_mut().write_all(bytes).expect("the server reads");
    }

    /// A line, or the content of a bulk string.
    fn line(&mut self) -> std::io::Result<String> {
        let mut line = String::new();
        if self.0.read_line(&mut line)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        match line.strip_prefix('$').map(|len| len.trim_end().parse::<usize>()) {
            Some(Ok(len)) => Ok(String::from_utf8_lossy(&self.bytes(len + 2)[..len]).into_owned()),
            _ => Ok(line.trim_end().to_owned()),
        }
    }

    fn bytes(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.0.read_exact(&mut bytes).expect("the whole reply");
        bytes
    }

    fn shown_certificate(&self) -> Vec<u8> {
        let chain = self.0.get_ref().conn.peer_certificates().expect("a handshake");
        chain[0].to_vec()
    }
}

#[test]
fn a_server_that_speaks_tls_only_serves_pipelines_and_long_values() {
    let authority = Authority::new();
    let server = authority.start(&["--tls-auth-clients", "no"]);
    for version in [&version::TLS12, &version::TLS13] {
        let mut conn = authority.client().speaking(version).connect(&server);
        assert_eq!(conn.ask("PING"), "+PONG");
        let info = conn.ask("INFO server");
        assert!(info.contains(&format!("tcp_port:{}\r\nserver_time", server.port())), "{info}");
        assert!(info.contains("listener0:name=tls,bind="), "{info}");
        let many: String = (0..10_000).map(|number| format!("ECHO {number}\r\n")).collect();
        conn.send(many.as_bytes());
        for number in 0..10_000 {
            assert_eq!(conn.line().expect("a reply"), number.to_string());
        }
        let value: Vec<u8> = (0..20_000_000u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        conn.send(format!("*3\r\n$3\r\nSET\r\n$3\r\nbig\r\n${}\r\n", value.len()).as_bytes());
        conn.send(&value);
        conn.send(b"\r\n");
        assert_eq!(conn.line().expect("a reply"), "+OK");
        conn.send(b"GET big\r\n");
        assert_eq!(conn.bytes(11), b"$20000000\r\n");
        assert!(conn.bytes(value.len()) == value, "the value comes back as it was sent");
        assert_eq!(conn.bytes(2), b"\r\n");
        // Many long replies at once: more than the session holds, and more than one turn sends.
        conn.send("GETRANGE big 0 99999\r\n".repeat(100).as_bytes());
        for _ in 0..100 {
            assert_eq!(conn.bytes(9), b"$100000\r\n");
            assert!(conn.bytes(100_000) == value[..100_000]);
            assert_eq!(conn.bytes(2), b"\r\n");
        }
        conn.send(b"QUIT\r\n");
        assert_eq!(conn.line().expect("a reply"), "+OK");
        // The server sends close_notify before it closes; otherwise this read would fail.
        assert_eq!(conn.0.read(&mut [0; 8]).expect("a proper end"), 0);
    }
}

#[test]
fn messages_are_pushed_to_waiting_clients() {
    let authority = Authority::new();
    let server = authority.start(&["--tls-auth-clients", "no"]);
    let (mut one, mut other) = (authority.client().connect(&server), authority.client().connect(&server));
    one.send(b"SUBSCRIBE news\r\n");
    assert_eq!(one.bytes(33), b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n");
    assert_eq!(other.ask("PUBLISH news hello"), ":1");
    assert_eq!(one.bytes(38), b"*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$5\r\nhello\r\n");
}

#[test]
fn client_certificates_are_required_as_configured() {
    let authority = Authority::new();
    authority.sign("client", "somebody");
    let stranger = Authority::new();
    stranger.sign("client", "somebody");
    let server = authority.start(&[]);
    // A client that trusts the server, but whose certificate is from another authority.
    std::fs::copy(stranger.path("client.crt"), authority.path("stranger.crt")).expect("a copy");
    std::fs::copy(stranger.path("client.key"), authority.path("stranger.key")).expect("a copy");
    let mut conn = authority.client().with("client").connect(&server);
    assert_eq!(conn.ask("PING"), "+PONG");
    let asks = |identity: Option<&str>| {
        let client = identity.map_or(authority.client(), |file| authority.client().with(file));
        client.connect(&server).try_ask("PING").ok()
    };
    assert_eq!(asks(None), None);
    assert_eq!(asks(Some("stranger")), None);
    assert_eq!(conn.ask("CONFIG SET tls-auth-clients optional"), "+OK");
    assert_eq!(asks(None).as_deref(), Some("+PONG"));
    assert_eq!(asks(Some("client")).as_deref(), Some("+PONG"));
    assert_eq!(asks(Some("stranger")), None);
    assert_eq!(conn.ask("CONFIG SET tls-auth-clients no"), "+OK");
    assert_eq!(asks(None).as_deref(), Some("+PONG"));
    // No rejected client remains connected.
    wait_until("only one is connected", || conn.ask("INFO clients").contains("connected_clients:1\r\n"));
}

#[test]
fn a_certificate_logs_its_user_in() {
    let authority = Authority::new();
    authority.sign("alice", "alice");
    authority.sign("bob", "bob");
    let server = authority.start(&["--tls-auth-clients-user", "CN"]);
    let mut alice = authority.client().with("alice").connect(&server);
    assert_eq!(alice.ask("ACL WHOAMI"), "default");
    assert!(alice.ask("INFO stats").contains("acl_access_denied_tls_cert:1\r\n"));
    assert_eq!(alice.ask("ACL SETUSER alice on nopass ~* +@all"), "+OK");
    assert_eq!(alice.ask("ACL SETUSER bob off nopass ~* +@all"), "+OK");
    assert_eq!(alice.ask("ACL SETUSER urn:bob on nopass ~* +acl"), "+OK");
    assert_eq!(authority.client().with("alice").connect(&server).ask("ACL WHOAMI"), "alice");
    assert_eq!(alice.ask("ACL LOG RESET"), "+OK");
    assert_eq!(authority.client().with("bob").connect(&server).ask("ACL WHOAMI"), "default");
    assert!(alice.ask("INFO stats").contains("acl_access_denied_tls_cert:2\r\n"));
    let entry = alice.ask_fields("ACL LOG");
    for (name, value) in
        [("reason", "tls-cert"), ("context", "toplevel"), ("object", ""), ("username", "bob"), ("count", ":1")]
    {
        let at = entry.iter().position(|field| field == name).expect("a field");
        assert_eq!(entry[at + 1], value, "{name}");
    }
    // A certificate without a name is not an attempt to authenticate as a user.
    authority.sign("nobody", "");
    for field in ["CN", "URI"] {
        assert_eq!(alice.ask(&format!("CONFIG SET tls-auth-clients-user {field}")), "+OK");
        assert_eq!(authority.client().with("nobody").connect(&server).ask("ACL WHOAMI"), "default");
    }
    assert!(alice.ask("INFO stats").contains("acl_access_denied_tls_cert:2\r\n"));
    assert_eq!(alice.ask("CONFIG SET tls-auth-clients-user URI"), "+OK");
    let mut bob = authority.client().with("bob").connect(&server);
    assert_eq!(bob.ask("ACL WHOAMI"), "urn:bob");
    assert_eq!(bob.ask("PING"), "-NOPERM User urn:bob has no permissions to run the 'ping' command");
}

/// Writes an administrator's certificate that `issuer` signs.
fn forge(authority: &Authority, file: &str, issuer: &Issuer<'_, KeyPair>) {
    let mut params = CertificateParams::default();
    params.distinguished_name = named("admin");
    let key = new_key();
    let certificate = params.signed_by(&key, issuer).expect("a certificate");
    std::fs::write(authority.path(&format!("{file}.crt")), certificate.pem()).expect("a file");
    std::fs::write(authority.path(&format!("{file}.key")), key.serialize_pem()).expect("a file");
}

fn named(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

#[test]
fn only_valid_authorities_sign_for_others() {
    let authority = Authority::new();
    authority.sign("client", "client");
    let trusted = authority.path("trusted");
    std::fs::create_dir(&trusted).expect("a folder");
    let put = |name: &str, pem: &str| std::fs::write(format!("{trusted}/{name}"), pem).expect("a file");
    put("ca.pem", &std::fs::read_to_string(authority.path("ca.crt")).expect("the authority"));
    // The issuers: a client of the authority, a self-signed certificate, an expired authority, one that is not yet
    // valid, and one that may sign only revocation lists.
    let made = |name: &str, change: &dyn Fn(&mut CertificateParams)| {
        let mut params = CertificateParams::default();
        params.distinguished_name = named(name);
        change(&mut params);
        params
    };
    let is_ca = |params: &mut CertificateParams| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let params = made("ordinary", &|_| {});
    let ordinary = new_key();
    put("ordinary.pem", &params.signed_by(&ordinary, &authority.issuer).expect("a certificate").pem());
    forge(&authority, "by-ordinary", &Issuer::new(params, ordinary));
    let own: [(&str, CertificateParams); 4] = [
        ("alone", made("alone", &|_| {})),
        (
            "expired",
            made("expired", &|params| {
                is_ca(params);
                params.not_after = rcgen::date_time_ymd(2020, 1, 1);
            }),
        ),
        (
            "early",
            made("early", &|params| {
                is_ca(params);
                params.not_before = rcgen::date_time_ymd(2999, 1, 1);
            }),
        ),
        (
            "lists",
            made("lists", &|params| {
                is_ca(params);
                params.key_usages = vec![rcgen::KeyUsagePurpose::CrlSign];
            }),
        ),
    ];
    for (name, params) in own {
        let key = new_key();
        let certificate = params.self_signed(&key).expect("a certificate");
        put(&format!("{name}.pem"), &certificate.pem());
        std::fs::write(authority.path(&format!("{name}.crt")), certificate.pem()).expect("a file");
        std::fs::write(authority.path(&format!("{name}.key")), key.serialize_pem()).expect("a file");
        forge(&authority, &format!("by-{name}"), &Issuer::new(params, key));
    }
    let all: String = ["ca", "ordinary", "alone", "expired", "early", "lists"]
        .map(|name| std::fs::read_to_string(format!("{trusted}/{name}.pem")).expect("a certificate"))
        .concat();
    std::fs::write(authority.path("all.pem"), all).expect("a file");
    for options in [["--tls-ca-cert-dir", &trusted], ["--tls-ca-cert-file", &authority.path("all.pem")]] {
        let server = authority.start(&[&["--tls-auth-clients-user", "CN"], options.as_slice()].concat());
        let asks = |identity: &str| authority.client().with(identity).connect(&server).try_ask("PING").ok();
        assert_eq!(asks("client").as_deref(), Some("+PONG"));
        // It is trusted itself, as it is one of those in the file.
        assert_eq!(asks("alone").as_deref(), Some("+PONG"));
        for identity in ["by-ordinary", "by-alone", "by-expired", "by-early", "by-lists"] {
            assert_eq!(asks(identity), None, "{identity} with {options:?}");
        }
    }
}

/// An address in the tests' own network that is none of the loopback's.
const OUTSIDE: &str = "192.0.2.1";
/// Set for a test that runs in that network.
const IN_NAMESPACE: &str = "RUSSET_TEST_IN_NAMESPACE";

/// Does the test run in a network of its own, which has an outside address that leads nowhere? If not, it is run in one from here.
/// Where the system lets nobody make networks, the test is reported as skipped.
fn is_in_namespace() -> bool {
    if std::env::var_os(IN_NAMESPACE).is_some() {
        return true;
    }
    const FAILED: i32 = 101;
    let test = std::thread::current().name().expect("the test's name").to_owned();
    let script = format!("ip link set lo up && ip address add {OUTSIDE}/32 dev lo && exec \"$0\" --exact {test}");
    let program = std::env::current_exe().expect("the test's own program");
    for rights in [["--net"].as_slice(), &["--net", "--map-root-user"]] {
        let mut command = std::process::Command::new("unshare");
        command.args(rights).args(["sh", "-c", &script]).arg(&program).env(IN_NAMESPACE, "1");
        let Ok(output) = command.output() else { break };
        let told = String::from_utf8_lossy(&output.stdout);
        assert_ne!(output.status.code(), Some(FAILED), "{told}");
        if output.status.success() {
            assert!(told.contains("1 passed"), "{told}");
            return false;
        }
    }
    environment::skip("cannot create a network namespace: this needs unshare, ip, and root or user namespaces");
    false
}

#[test]
fn a_client_refused_by_protected_mode_gets_the_error() {
    if !is_in_namespace() {
        return;
    }
    let authority = Authority::new();
    let server = authority.start(&["--tls-auth-clients", "no", "--bind", "*", "--protected-mode", "no"]);
    let mut local = authority.client().connect(&server);
    let elsewhere = || {
        let stream = TcpStream::connect((OUTSIDE, server.port())).expect("a connection");
        authority.client().connect_on(stream)
    };
    assert_eq!(elsewhere().ask("PING"), "+PONG");
    assert_eq!(local.ask("CONFIG SET protected-mode yes"), "+OK");
    let before = local.ask("INFO stats");
    let mut refused = elsewhere();
    while refused.0.get_ref().conn.is_handshaking() {
        let stream = refused.0.get_mut();
        stream.conn.complete_io(&mut stream.sock).expect("a handshake");
    }
    let line = refused.line().expect("a line");
    assert!(line.starts_with("-DENIED Redis is running in protected mode"), "{line}");
    assert_eq!(refused.line().map_err(|error| error.kind()), Err(ErrorKind::UnexpectedEof));
    let after = local.ask("INFO stats");
    let count = |info: &str, name: &str| -> u32 {
        let line = info.lines().find_map(|line| line.strip_prefix(name)).expect("a field");
        line.parse().expect("a number")
    };
    for (name, more) in [("rejected_connections:", 1), ("total_connections_received:", 0)] {
        assert_eq!(count(&after, name), count(&before, name) + more, "{name}");
    }
    assert_eq!(local.ask("CONFIG SET requirepass secret"), "+OK");
    assert_eq!(elsewhere().ask("AUTH secret"), "+OK");
}

#[test]
fn a_plaintext_client_is_disconnected() {
    let authority = Authority::new();
    let server = authority.start(&["--tls-auth-clients", "no"]);
    for bytes in [b"PING\r\n".as_slice(), b"*1\r\n$4\r\nPING\r\n", &[22, 3, 1, 0xff, 0xff, 1, 2, 3], &[0; 100]] {
        let mut plain = server.connect();
        plain.write_all(bytes).expect("the server reads");
        plain.shutdown(std::net::Shutdown::Write).expect("a socket");
        let mut reply = Vec::new();
        // The connection may be reset, because the server may close it with unread input.
        let _ = plain.read_to_end(&mut reply);
        // Only a client that began with a TLS handshake record gets an alert.
        assert!(reply.is_empty() || bytes[0] == 22, "{bytes:?}: {reply:?}");
    }
    let mut conn = authority.client().connect(&server);
    wait_until("only one is connected", || conn.ask("INFO clients").contains("connected_clients:1\r\n"));
}

#[test]
fn a_stalled_handshake_is_aborted_only_near_maxclients() {
    let authority = Authority::new();
    let [idle, full] = [(); 2].map(|()| authority.start(&["--tls-auth-clients", "no"]));
    let slow = idle.connect();
    let mut observer = authority.client().connect(&idle);
    assert_eq!(observer.ask("PING"), "+PONG");
    let mut operator = authority.client().connect(&full);
    assert_eq!(operator.ask("CONFIG SET maxclients 2"), "+OK");
    let mut stalled = full.connect();
    stalled.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket");
    assert_eq!(stalled.read(&mut [0]).expect("a close"), 0);
    assert!(operator.ask("INFO stats").contains("rejected_connections:0"));
    // The earlier deadline of the other server has passed too, and this request makes it check.
    assert_eq!(observer.ask("PING"), "+PONG");
    assert_eq!(authority.client().connect_on(slow).ask("PING"), "+PONG");
}

#[test]
fn versions_and_suites_are_those_of_the_configuration() {
    let authority = Authority::new();
    let server = authority.start(&["--tls-auth-clients", "no", "--tls-protocols", "TLSv1.2"]);
    let mut conn = authority.client().speaking(&version::TLS12).connect(&server);
    assert_eq!(conn.ask("PING"), "+PONG");
    assert!(authority.client().speaking(&version::TLS13).connect(&server).try_ask("PING").is_err());
    assert_eq!(conn.ask("CONFIG SET tls-ciphers ECDHE-ECDSA-AES128-GCM-SHA256"), "+OK");
    let mut other = authority.client().connect(&server);
    assert_eq!(other.ask("PING"), "+PONG");
    let suite = other.0.get_ref().conn.negotiated_cipher_suite().map(|suite| suite.suite());
    assert_eq!(suite, Some(rustls::CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256));
    for refused in ["tls-protocols TLSv1", "tls-ciphers nothing", "tls-ciphersuites nothing"] {
        let name = refused.split(' ').next().expect("a name");
        assert_eq!(conn.ask(&format!("CONFIG SET {refused}")), refusal(name));
    }
    assert_eq!(conn.ask("CONFIG SET tls-protocols \"TLSv1.2 TLSv1.3\""), "+OK");
    assert_eq!(authority.client().speaking(&version::TLS13).connect(&server).ask("PING"), "+PONG");
}

fn refusal(name: &str) -> String {
    format!(
        "-ERR CONFIG SET failed (possibly related to argument '{name}') - Unable to update TLS configuration. Check server logs."
    )
}

#[test]
fn the_port_is_closed_before_clients_see_the_shutdown() {
    let authority = Authority::new();
    let server = authority.start(&["--tls-auth-clients", "no"]);
    let mut client = authority.client().connect(&server);
    assert_eq!(client.ask("PING"), "+PONG");
    client.send(b"SHUTDOWN NOSAVE\r\n");
    assert!(client.line().is_err());
    let refused = TcpStream::connect(("127.0.0.1", server.port())).expect_err("nobody listens");
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
}

#[test]
fn a_renewed_certificate_is_taken_while_old_connections_go_on() {
    let authority = Authority::new();
    let server = authority.start(&["--tls-auth-clients", "no"]);
    let mut old = authority.client().connect(&server);
    assert_eq!(old.ask("PING"), "+PONG");
    let shown = || {
        let mut conn = authority.client().connect(&server);
        assert_eq!(conn.ask("PING"), "+PONG");
        conn.shown_certificate()
    };
    let first = shown();
    assert!(first == old.shown_certificate());
    // The same paths, other files.
    authority.sign("server", "renewed");
    let path = authority.path("server.crt");
    assert!(shown() == first);
    assert_eq!(old.ask(&format!("CONFIG SET tls-cert-file {path}")), "+OK");
    let second = shown();
    assert!(second != first);
    // A certificate and key that do not match are rejected, and the old pair stays in use.
    authority.sign("other", "other");
    let (certificate, key) = (authority.path("other.crt"), authority.path("other.key"));
    assert_eq!(old.ask(&format!("CONFIG SET tls-cert-file {certificate}")), refusal("tls-cert-file"));
    assert_eq!(old.ask("CONFIG SET tls-key-file /nowhere"), refusal("tls-key-file"));
    assert!(shown() == second);
    assert_eq!(old.ask(&format!("CONFIG SET tls-cert-file {certificate} tls-key-file {key}")), "+OK");
    let third = shown();
    assert!(third != second);
    assert_eq!(old.ask("CONFIG SET tls-auto-reload-interval 1"), "+OK");
    wait_until("the new certificate is found", || {
        authority.sign("other", "other");
        shown() != third
    });
    assert_eq!(old.ask("PING"), "+PONG");
}

#[test]
fn a_slow_reader_is_cut_off_at_its_limit() {
    let authority = Authority::new();
    let server = authority.start(&["--tls-auth-clients", "no", "--client-output-buffer-limit", "pubsub 1mb 0 0"]);
    let mut slow = authority.client().connect(&server);
    slow.send(b"SUBSCRIBE news\r\n");
    assert_eq!(slow.bytes(33), b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n");
    let mut conn = authority.client().connect(&server);
    let request = format!("PUBLISH news {}", "x".repeat(60_000));
    wait_until("the slow reader is cut off", || conn.ask(&request) == ":0");
    assert!(conn.ask("INFO stats").contains("client_output_buffer_limit_disconnections:1\r\n"));
}

#[test]
fn ports_change_between_plain_and_encrypted() {
    let authority = Authority::new();
    let server = authority.start(&["--tls-auth-clients", "no"]);
    let port = server.port();
    let mut conn = authority.client().connect(&server);
    assert_eq!(conn.ask("CONFIG SET tls-port 0"), "+OK");
    assert_eq!(conn.ask(&format!("CONFIG SET port {port}")), "+OK");
    let mut plain = BufReader::new(server.connect());
    let mut ask_plain = |request: String| {
        plain.get_mut().write_all(request.as_bytes()).expect("the server reads");
        let mut line = String::new();
        plain.read_line(&mut line).expect("a reply");
        line
    };
    assert_eq!(ask_plain("PING\r\n".to_owned()), "+PONG\r\n");
    assert_eq!(ask_plain("CONFIG SET port 0\r\n".to_owned()), "+OK\r\n");
    assert_eq!(ask_plain(format!("CONFIG SET tls-port {port}\r\n")), "+OK\r\n");
    assert_eq!(authority.client().connect(&server).ask("PING"), "+PONG");
    assert_eq!(conn.ask("PING"), "+PONG");
}

#[test]
fn a_key_may_be_encrypted() {
    let authority = Authority::new();
    let key_file = |name: &str| format!("{}/tests/data/keys/{name}.pem", env!("CARGO_MANIFEST_DIR"));
    let plain = std::fs::read_to_string(key_file("plain")).expect("a file of the tests");
    authority.sign_with("encrypted", "encrypted", &KeyPair::from_pem(&plain).expect("a key"));
    let certificate = authority.path("encrypted.crt");
    let server = authority.start(&["--tls-auth-clients", "no"]);
    let mut conn = authority.client().connect(&server);
    for name in ["aes", "old-aes256"] {
        let files = format!("tls-cert-file {certificate} tls-key-file {}", key_file(name));
        assert_eq!(conn.ask("CONFIG SET tls-key-file-pass \"\""), "+OK");
        assert_eq!(conn.ask(&format!("CONFIG SET {files}")), refusal("tls-cert-file"));
        assert_eq!(conn.ask("CONFIG SET tls-key-file-pass closed"), "+OK");
        assert_eq!(conn.ask(&format!("CONFIG SET {files}")), refusal("tls-cert-file"));
        assert_eq!(conn.ask("CONFIG SET tls-key-file-pass open"), "+OK");
        assert_eq!(conn.ask(&format!("CONFIG SET {files}")), "+OK");
        assert_eq!(authority.client().connect(&server).ask("PING"), "+PONG");
        let own =
            format!("tls-cert-file {} tls-key-file {}", authority.path("server.crt"), authority.path("server.key"));
        assert_eq!(conn.ask(&format!("CONFIG SET {own}")), "+OK");
    }
    // The client key has its own passphrase.
    let files = format!("tls-client-cert-file {certificate} tls-client-key-file {}", key_file("aes"));
    assert_eq!(conn.ask(&format!("CONFIG SET {files}")), refusal("tls-client-cert-file"));
    assert_eq!(conn.ask("CONFIG SET tls-client-key-file-pass open"), "+OK");
    assert_eq!(conn.ask(&format!("CONFIG SET {files}")), "+OK");
    let options =
        ["--tls-cert-file", &certificate, "--tls-key-file", &key_file("scrypt"), "--tls-key-file-pass", "open"];
    let server = authority.start(&[&options[..], &["--tls-auth-clients", "no"]].concat());
    assert_eq!(authority.client().connect(&server).ask("PING"), "+PONG");
}

#[test]
fn info_reports_the_certificates() {
    let authority = Authority::new();
    let server = authority.start(&["--tls-auth-clients", "no"]);
    let mut conn = authority.client().connect(&server);
    let mut line = |name: &str| {
        let info = conn.ask("INFO tls");
        let found = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        found.unwrap_or_else(|| panic!("{name}: {info}")).to_owned()
    };
    assert_eq!(line("tls_server_cert_serial"), "8A0100FF");
    // Without a client certificate, outgoing connections use the server certificate.
    assert_eq!(line("tls_client_cert_serial"), "8A0100FF");
    assert_ne!(line("tls_ca_cert_serial"), "none");
    for name in ["server", "client", "ca"] {
        let seconds: i64 = line(&format!("tls_{name}_cert_expires_in_seconds")).parse().expect("a number");
        // Certificates of these tests last until the year 4096.
        assert!(seconds > 60_000_000_000, "{seconds}");
    }
    assert!(!conn.ask("INFO").contains("# TLS"));
    assert!(conn.ask("INFO everything").contains("# TLS"));
}

/// Connects to a server as Russet's outgoing connections do. The request completes the handshake on both sides.
fn connect_out(config: &Config, server: &Server, request: &str) -> std::io::Result<String> {
    let settings = TlsSettings::read(config).expect("settings");
    let address = SocketAddr::from(([127, 0, 0, 1], server.port()));
    let stream = mio::net::TcpStream::connect(address)?;
    let mut stream = TlsStream::connect(stream, settings.client().expect("settings"), "127.0.0.1").expect("a session");
    let (mut poll, mut events) = (mio::Poll::new()?, mio::Events::with_capacity(8));
    let both = mio::Interest::READABLE.add(mio::Interest::WRITABLE);
    poll.registry().register(stream.stream(), mio::Token(0), both)?;
    let mut goes_on = |result: std::io::Result<usize>| match result {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::NotConnected) => {
            poll.poll(&mut events, Some(Duration::from_secs(20)))?;
            assert!(!events.is_empty(), "nothing comes");
            Ok(0)
        }
        other => other,
    };
    loop {
        goes_on(stream.handshake().map(|()| 1))?;
        if !stream.is_handshaking() {
            break;
        }
    }
    let slices = [std::io::IoSlice::new(request.as_bytes()), std::io::IoSlice::new(b"\r\n")];
    assert_eq!(stream.write_vectored(&slices)?, request.len() + 2);
    let mut reply = Vec::new();
    while !reply.ends_with(b"\r\n") {
        let mut part = [0; 100];
        let result = stream.read(&mut part);
        let is_end = matches!(result, Ok(0));
        let count = goes_on(result)?;
        reply.extend_from_slice(&part[..count]);
        if is_end {
            return Err(ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(String::from_utf8_lossy(&reply).into_owned())
}

#[test]
fn outgoing_connections_present_a_certificate_and_verify_the_peer() {
    let (authority, stranger) = (Authority::new(), Authority::new());
    authority.sign("node", "alice");
    let server = authority.start(&["--tls-auth-clients-user", "CN"]);
    let mut conn = authority.client().with("server").connect(&server);
    assert_eq!(conn.ask("ACL SETUSER alice on nopass ~* +@all"), "+OK");
    let trusting = |authority: &Authority| Config {
        tls_ca_cert_file: Text::from(&*authority.path("ca.crt")),
        ..Config::default()
    };
    let file = |name: &str| Text::from(&*authority.path(name));
    let nobody = trusting(&authority);
    let alice =
        Config { tls_client_cert_file: file("node.crt"), tls_client_key_file: file("node.key"), ..nobody.clone() };
    let whoami = "$5\r\nalice\r\n";
    assert_eq!(connect_out(&alice, &server, "ACL WHOAMI").expect("a reply"), whoami);
    // Without a client certificate, the server certificate is used.
    let by_default = Config { tls_cert_file: file("node.crt"), tls_key_file: file("node.key"), ..nobody.clone() };
    assert_eq!(connect_out(&by_default, &server, "ACL WHOAMI").expect("a reply"), whoami);
    assert!(connect_out(&nobody, &server, "PING").is_err());
    let without_key = Config { tls_client_cert_file: file("node.crt"), ..by_default.clone() };
    assert!(connect_out(&without_key, &server, "PING").is_err());
    // The peer's certificate must be from a trusted authority, and have one of the expected names if any are set.
    let of_stranger = Config { tls_ca_cert_file: Text::from(&*stranger.path("ca.crt")), ..alice.clone() };
    let error = connect_out(&of_stranger, &server, "PING").expect_err("nobody knows the server");
    assert!(error.to_string().contains("UnknownIssuer"), "{error}");
    let named = |names: &str| Config { tls_expected_peer_name: Text::from(names), ..alice.clone() };
    assert_eq!(connect_out(&named("elsewhere localhost"), &server, "PING").expect("a reply"), "+PONG\r\n");
    for names in ["elsewhere", "127.0.0.1 elsewhere"] {
        assert!(connect_out(&named(names), &server, "PING").is_err(), "{names}");
    }
    let old = Config { tls_protocols: Text::from("TLSv1.2"), ..alice };
    assert_eq!(connect_out(&old, &server, "ACL WHOAMI").expect("a reply"), whoami);
}

#[test]
fn one_read_consumes_a_bounded_part_of_the_input() {
    let authority = Authority::new();
    let server = authority.start(&["--tls-auth-clients", "no"]);
    assert_eq!(authority.client().connect(&server).ask("SETRANGE big 3999999 x"), ":4000000");
    let config = Config { tls_ca_cert_file: Text::from(&*authority.path("ca.crt")), ..Config::default() };
    let settings = TlsSettings::read(&config).expect("settings");
    let stream = server.connect();
    // The buffer must hold this much unread input.
    socket2::SockRef::from(&stream).set_recv_buffer_size(400_000).expect("a longer buffer");
    stream.set_nonblocking(true).expect("a socket that does not wait");
    let stream = mio::net::TcpStream::from_std(stream);
    let mut stream = TlsStream::connect(stream, settings.client().expect("settings"), "127.0.0.1").expect("a session");
    wait_until("the handshake is over", || stream.handshake().is_ok());
    let request = [std::io::IoSlice::new(b"GET big\r\n")];
    assert_eq!(stream.write_vectored(&request).expect("a request"), 9);
    let mut seen = vec![0; 300_000];
    wait_until("much has come", || stream.stream().peek(&mut seen).is_ok_and(|count| count > 180_000));
    let count = stream.read(&mut vec![0; 4_000_000]).expect("a part");
    assert!((1..160_000).contains(&count), "{count}");
}

/// The program's output when it refuses to start with these options.
fn refusal_to_start(options: &[&str]) -> String {
    let output = std::process::Command::new(env!("CARGO_BIN_EXE_russet"))
        .args(["--port", "0", "--tls-port", "1"])
        .args(options)
        .output()
        .expect("the program runs");
    assert_eq!(output.status.code(), Some(1), "{options:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn incomplete_tls_settings_prevent_startup_with_an_error() {
    let authority = Authority::new();
    authority.sign("one", "one");
    authority.sign("two", "two");
    let paths = ["one.crt", "one.key", "two.key", "ca.crt"].map(|file| authority.path(file));
    let encrypted = authority.path("encrypted.key");
    let begin = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    std::fs::write(&encrypted, begin).expect("a file");
    let certificate = ["--tls-cert-file", paths[0].as_str()];
    let with_key = |key| [certificate.as_slice(), &["--tls-key-file", key, "--tls-auth-clients", "no"]].concat();
    let cases = [
        (vec![], "No tls-cert-file configured!"),
        (certificate.to_vec(), "No tls-key-file configured!"),
        (
            [certificate.as_slice(), &["--tls-key-file", &paths[1]]].concat(),
            "Either tls-ca-cert-file or tls-ca-cert-dir must be specified when tls-cluster, tls-replication or \
             tls-auth-clients are enabled!",
        ),
        (with_key(&paths[2]), "it does not match the certificate"),
        (with_key(&paths[3]), "no private key in it"),
        (with_key(&encrypted), "it is encrypted, and no pass phrase is given"),
        (with_key("/nowhere"), "Failed to load private key: /nowhere: No such file or directory"),
        (vec!["--tls-protocols", "TLSv1.1"], "TLSv1.1 is too old: tls-protocols takes 'TLSv1.2' and 'TLSv1.3'."),
    ];
    for (options, why) in cases {
        let said = refusal_to_start(&options);
        assert!(said.contains(why), "{why}: {said}");
        assert!(said.contains("Failed to configure TLS. Check logs for more info."), "{said}");
    }
}

#[test]
fn files_too_long_for_certificates_are_not_read_to_their_end() {
    let authority = Authority::new();
    authority.sign("client", "client");
    let folder = authority.path("authorities");
    std::fs::create_dir(&folder).expect("a folder");
    std::fs::copy(authority.path("ca.crt"), format!("{folder}/ca.pem")).expect("a copy");
    let sparse = std::fs::File::create(format!("{folder}/image")).expect("a file");
    sparse.set_len(1 << 40).expect("a long file");
    let server = authority.start(&["--tls-ca-cert-dir", &folder]);
    let mut client = authority.client().with("client").connect(&server);
    assert_eq!(client.ask("CONFIG SET tls-ca-cert-file \"\""), "+OK");
    let mut client = authority.client().with("client").connect(&server);
    assert_eq!(client.ask("PING"), "+PONG");
    let refused = "-ERR CONFIG SET failed (possibly related to argument";
    for file in ["tls-cert-file", "tls-key-file", "tls-ca-cert-file"] {
        let said = client.ask(&format!("CONFIG SET {file} /dev/zero"));
        assert!(said.starts_with(&format!("{refused} '{file}')")), "{said}");
    }
    for part in 0..20 {
        let file = std::fs::File::create(format!("{folder}/part-{part}")).expect("a file");
        file.set_len(1 << 20).expect("a long file");
    }
    let said = client.ask(&format!("CONFIG SET tls-ca-cert-dir {folder}"));
    assert!(said.starts_with(&format!("{refused} 'tls-ca-cert-dir')")), "{said}");
    assert_eq!(client.ask("PING"), "+PONG");
}

/// Does the server answer a PING on its bus port from this client?
fn is_admitted_to_bus(server: &Server, client: &Client<'_>) -> bool {
    let mut ping = [b"RCmb", &(HEADER_BYTES as u32).to_be_bytes()[..], &[0, 1]].concat();
    ping.resize(HEADER_BYTES, 0);
    let stream = TcpStream::connect(("127.0.0.1", server.port() + 10_000)).expect("the bus port");
    stream.set_nodelay(true).expect("TCP_NODELAY");
    let Connection(mut link) = client.connect_on(stream);
    link.get_mut().write_all(&ping).and_then(|()| link.read_exact(&mut [0; HEADER_BYTES])).is_ok()
}

#[test]
fn the_bus_demands_a_certificate_with_the_expected_name() {
    let authority = Authority::new();
    authority.sign("peer", "peer");
    for mode in ["no", "optional"] {
        let server = authority.start(&["--cluster-enabled", "yes", "--tls-cluster", "yes", "--tls-auth-clients", mode]);
        let mut admin = authority.client().connect(&server);
        // The common name does not count beside a DNS name.
        for (names, is_admitted) in [("", true), ("other.example localhost", true), ("peer", false)] {
            assert_eq!(admin.ask(&format!("CONFIG SET tls-expected-peer-name '{names}'")), "+OK");
            assert_eq!(authority.client().with("peer").connect(&server).ask("PING"), "+PONG");
            assert_eq!(is_admitted_to_bus(&server, &authority.client().with("peer")), is_admitted, "{names}");
            assert!(!is_admitted_to_bus(&server, &authority.client()), "{mode}");
        }
    }
}

fn ask_in_plain(port: u16, request: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
    stream.write_all(format!("{request}\r\nQUIT\r\n").as_bytes()).expect("the server reads");
    std::io::read_to_string(stream).expect("a reply")
}

#[test]
fn one_self_signed_certificate_is_ca_and_identity_for_the_bus_and_replication() {
    let authority = Authority::new();
    let mut params = CertificateParams::default();
    (params.is_ca, params.distinguished_name) = (IsCa::Ca(BasicConstraints::Unconstrained), named("node.example"));
    let (key, file) = (new_key(), authority.path("one.pem"));
    std::fs::write(&file, params.self_signed(&key).expect("a certificate").pem() + &key.serialize_pem())
        .expect("a file");
    let [(master, tls_port), (replica, _)] = [(); 2].map(|()| {
        let tls_port = server::free_port();
        let options = format!(
            "--tls-port {tls_port} --tls-replication yes --tls-cluster yes --tls-expected-peer-name node.example \
             --cluster-enabled yes --cluster-bus-secret 0123456789abcdef --cluster-bus-require-auth yes \
             --repl-diskless-sync-delay 0"
        );
        let files = ["--tls-cert-file", &file, "--tls-key-file", &file, "--tls-ca-cert-file", &file];
        let options: Vec<&str> = options.split(' ').chain(files).collect();
        (Server::start(env!("CARGO_BIN_EXE_russet"), &options), tls_port)
    });
    let ask = |server: &Server, request: &str| ask_in_plain(server.port(), request);
    let id = ask(&master, "CLUSTER MYID").lines().nth(1).expect("an id").to_owned();
    ask(&replica, &format!("CLUSTER MEET 127.0.0.1 {tls_port}"));
    wait_until("the nodes meet", || ask(&replica, &format!("CLUSTER REPLICATE {id}")).starts_with("+OK"));
    wait_until("the replica is in sync", || ask(&replica, "INFO replication").contains("master_link_status:up"));
}

#[test]
fn cluster_nodes_shows_the_port_that_matches_the_connection() {
    let authority = Authority::new();
    for tls_cluster in ["no", "yes"] {
        let port = server::free_port();
        let options = format!("--port {port} --cluster-enabled yes --tls-cluster {tls_cluster} --tls-auth-clients no");
        let server = authority.start(&options.split(' ').collect::<Vec<_>>());
        assert!(authority.client().connect(&server).ask("CLUSTER NODES").contains(&format!(":{}@", server.port())));
        assert!(ask_in_plain(port, "CLUSTER NODES").contains(&format!(":{port}@")));
    }
}
