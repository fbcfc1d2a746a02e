//! TLS: builds the rustls configurations from the directives, for connections from clients and to other servers.
//! Sockets are in `stream`, key formats in `private_key`, and certificate logins in `server/permission.rs`.
//! Every peer's certificate passes through `verifier`.
//!
//! All files are read again whenever a `tls-*` directive is set, even to its current value; that is how a certificate
//! is renewed. Existing connections keep the configuration that they started with.

pub(super) mod certificate;
mod chain_certificate;
mod extensions;
mod name_constraints;
mod names;
mod own_chain;
mod path;
mod private_key;
mod refusal;
mod restrictions;
pub(super) mod stream;
mod trust;
mod verifier;

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::io::Read;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::{NoServerSessionStorage, StoresServerSessions};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion, version};

use crate::base::disk::reason;
use crate::base::log;
use crate::base::text::without_mark;
use crate::config::{Config, Text, TlsAuthClients, TlsAuthClientsUser};
use crate::server::certificates::{Certificate, Certificates};

use trust::{Source, Trusted};
use verifier::{Peer, Verifier};

/// The maximum number of cached TLS sessions if `tls-session-cache-size` sets no limit.
const SESSIONS_MAX: usize = 1 << 20;
/// The maximum size of a certificate or key file. It is limited because no client is served while a file is read.
pub(super) const FILE_BYTES_MAX: u64 = 1 << 20;

/// Cipher suites of TLS 1.2 by the names that OpenSSL gives them, the strongest first.
const TLS12_SUITES: [(&str, SupportedCipherSuite); 6] = [
    ("ECDHE-ECDSA-AES256-GCM-SHA384", ring::cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
    ("ECDHE-RSA-AES256-GCM-SHA384", ring::cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    ("ECDHE-ECDSA-CHACHA20-POLY1305", ring::cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ("ECDHE-RSA-CHACHA20-POLY1305", ring::cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
    ("ECDHE-ECDSA-AES128-GCM-SHA256", ring::cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ("ECDHE-RSA-AES128-GCM-SHA256", ring::cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
];

/// Cipher suites of TLS 1.3.
const TLS13_SUITES: [(&str, SupportedCipherSuite); 3] = [
    ("TLS_AES_256_GCM_SHA384", ring::cipher_suite::TLS13_AES_256_GCM_SHA384),
    ("TLS_CHACHA20_POLY1305_SHA256", ring::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256),
    ("TLS_AES_128_GCM_SHA256", ring::cipher_suite::TLS13_AES_128_GCM_SHA256),
];

/// The settings that inbound and outbound TLS configurations share, read from the files that the directives name.
pub struct TlsSettings<'a> {
    config: &'a Config,
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    trusted: Arc<Trusted>,
}

impl<'a> TlsSettings<'a> {
    /// Reads the settings that all connections share.
    ///
    /// # Errors
    /// A description of the problem, for the log.
    pub fn read(config: &'a Config) -> Result<TlsSettings<'a>, String> {
        let versions = parse_protocols(&config.tls_protocols.display())?;
        let mut provider = ring::default_provider();
        provider.cipher_suites = tls13_suites(&config.tls_ciphersuites.display())?;
        provider.cipher_suites.extend(tls12_suites(&config.tls_ciphers.display())?);
        let trusted = Arc::new(Trusted::read(config)?);
        Ok(TlsSettings { config, provider: Arc::new(provider), versions, trusted })
    }

    /// Also trusts the certificates of the system's store. Those that cannot be parsed are skipped.
    pub fn trusting(mut self, certificates: &[CertificateDer<'static>]) -> TlsSettings<'a> {
        if let Some(trusted) = Arc::get_mut(&mut self.trusted) {
            for certificate in certificates {
                let _ = trusted.add(Source::SystemStore, certificate);
            }
        }
        self
    }

    /// The configuration for connections from clients and other servers.
    ///
    /// # Errors
    /// A description of the problem, for the log.
    pub fn server(&self) -> Result<Arc<ServerConfig>, String> {
        self.server_with(self.server_identity()?, self.config.tls_auth_clients)
    }

    /// The configuration for connections to other servers: masters, nodes of the cluster, and servers that a sentinel
    /// watches. One of the trusted authorities must have signed the other server's certificate.
    ///
    /// # Errors
    /// A description of the problem, for the log.
    pub fn client(&self) -> Result<Arc<ClientConfig>, String> {
        self.client_with(self.client_identity()?, Peer::Server)
    }

    /// Builds the inbound and outbound TLS configurations, and the certificates for INFO.
    fn sides(&self, times: Vec<Option<SystemTime>>) -> Result<Configured, String> {
        let (server, client) = (self.server_identity()?, self.client_identity()?);
        let shown = |identity: &CertifiedKey| identity.cert.first().and_then(|first| facts(first));
        let of_server = shown(&server);
        let certificates = Certificates {
            client: client.as_ref().map_or_else(|| of_server.clone(), shown),
            server: of_server,
            ca: self.trusted.authorities().filter_map(|trusted| facts(trusted)).min_by_key(|facts| facts.not_after),
        };
        own_chain::warn_if_refused(self, &server, client.as_ref());
        let bus = self.bus_with(server.clone())?;
        // A client certificate is optional for HTTPS, because health probes have none. The console itself checks for
        // one if clients need it.
        let http_auth = match self.config.tls_auth_clients {
            TlsAuthClients::Yes => TlsAuthClients::Optional,
            _ => TlsAuthClients::No,
        };
        if !self.config.tls_dh_params_file.is_empty() {
            log::warning("tls-dh-params-file has no effect: key exchange is by elliptic curves only.");
        }
        Ok(Configured {
            http: self.server_with(server.clone(), http_auth)?,
            server: self.server_with(server, self.config.tls_auth_clients)?,
            client: self.client_with(client, Peer::Server)?,
            bus,
            certificates,
            times,
        })
    }

    fn server_identity(&self) -> Result<CertifiedKey, String> {
        let config = self.config;
        if config.tls_cert_file.is_empty() {
            return Err("No tls-cert-file configured!".to_owned());
        }
        if config.tls_key_file.is_empty() {
            return Err("No tls-key-file configured!".to_owned());
        }
        let verifies = config.tls_auth_clients != TlsAuthClients::No || config.tls_replication || config.tls_cluster;
        if verifies && config.tls_ca_cert_file.is_empty() && config.tls_ca_cert_dir.is_empty() {
            return Err(
                "Either tls-ca-cert-file or tls-ca-cert-dir must be specified when tls-cluster, tls-replication \
                        or tls-auth-clients are enabled!"
                    .to_owned(),
            );
        }
        read_identity(&config.tls_cert_file, &config.tls_key_file, &config.tls_key_file_pass, &self.provider)
    }

    /// The certificate for connections to other servers: the client certificate if one is configured, or else the
    /// server's. None if the key is missing.
    fn client_identity(&self) -> Result<Option<CertifiedKey>, String> {
        let config = self.config;
        let files = match config.tls_client_cert_file.is_empty() {
            true => [&config.tls_cert_file, &config.tls_key_file, &config.tls_key_file_pass],
            false => [&config.tls_client_cert_file, &config.tls_client_key_file, &config.tls_client_key_file_pass],
        };
        let [certificate, key, pass] = files;
        if certificate.is_empty() || key.is_empty() {
            return Ok(None);
        }
        read_identity(certificate, key, pass, &self.provider).map(Some)
    }

    fn verifier(&self, peer: Peer, expected_names: Vec<ServerName<'static>>) -> Verifier {
        let algorithms = self.provider.signature_verification_algorithms;
        Verifier { trusted: self.trusted.clone(), algorithms, peer, expected_names }
    }

    fn client_with(&self, identity: Option<CertifiedKey>, peer: Peer) -> Result<Arc<ClientConfig>, String> {
        let names = expected_names(&self.config.tls_expected_peer_name.display())?;
        let verifier = self.verifier(peer, names);
        let builder = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&self.versions)
            .map_err(|error| format!("Failed to configure ciphers: {error}"))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut client = match identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
            None => builder.with_no_client_auth(),
        };
        // Nodes know each other by address, so no host name is sent.
        client.enable_sni = false;
        Ok(Arc::new(client))
    }

    /// The configuration for incoming bus links. No password protects the bus, so a certificate is always mandatory.
    /// Sessions are not resumed, so that the certificate of every link is verified.
    fn bus_with(&self, identity: CertifiedKey) -> Result<Arc<ServerConfig>, String> {
        let names = expected_names(&self.config.tls_expected_peer_name.display())?;
        let verifier = self.verifier(Peer::BusNode, names);
        let mut bus = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&self.versions)
            .map_err(|error| format!("Failed to configure ciphers: {error}"))?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        bus.ignore_client_order = self.config.tls_prefer_server_ciphers;
        bus.session_storage = Arc::new(NoServerSessionStorage {});
        bus.send_tls13_tickets = 0;
        Ok(Arc::new(bus))
    }

    fn server_with(&self, identity: CertifiedKey, auth_clients: TlsAuthClients) -> Result<Arc<ServerConfig>, String> {
        let config = self.config;
        let builder = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&self.versions)
            .map_err(|error| format!("Failed to configure ciphers: {error}"))?;
        let builder = match auth_clients {
            TlsAuthClients::No => builder.with_no_client_auth(),
            asked => {
                if self.trusted.is_empty() {
                    let why = "it contains no CA certificate";
                    return Err(format!("Failed to configure CA certificate(s) file/directory: {why}"));
                }
                let peer = if asked == TlsAuthClients::Optional { Peer::OptionalClient } else { Peer::Client };
                let verifier = self.verifier(peer, Vec::new());
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
        };
        let mut server = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        server.ignore_client_order = config.tls_prefer_server_ciphers;
        if config.tls_session_caching {
            server.session_storage = Arc::new(SessionCache::new(
                usize::try_from(config.tls_session_cache_size).unwrap_or(0),
                Duration::from_secs(u64::try_from(config.tls_session_cache_timeout).unwrap_or(0)),
            ));
        } else {
            server.session_storage = Arc::new(NoServerSessionStorage {});
            server.send_tls13_tickets = 0;
        }
        Ok(Arc::new(server))
    }
}

/// Like [`TlsSettings::client`], but the server's certificate must have the name that was dialed.
///
/// # Errors
/// A description of the problem, for the log.
pub fn public_server_client(settings: &TlsSettings<'_>) -> Result<Arc<ClientConfig>, String> {
    settings.client_with(settings.client_identity()?, Peer::PublicServer)
}

/// Whether any directive enables TLS.
pub(super) fn is_wanted(config: &Config) -> bool {
    config.tls_port != 0
        || config.tls_proxy_port != 0
        || config.tls_replication
        || config.tls_cluster
        || config.http_tls
}

/// The inbound and outbound TLS configurations, the certificates for INFO, and the modification times of the files.
pub(super) struct Configured {
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
    pub(super) bus: Arc<ServerConfig>,
    pub(super) http: Arc<ServerConfig>,
    pub(super) certificates: Certificates,
    pub(super) times: Vec<Option<SystemTime>>,
}

/// Builds the inbound and outbound TLS configurations. Returns None if TLS is not enabled. Errors are logged.
pub(super) fn configure(config: &Config) -> Result<Option<Configured>, ()> {
    if !is_wanted(config) {
        return Ok(None);
    }
    // The times are read before the files: a file that changes while it is read will then show as changed.
    let times = file_times(config);
    TlsSettings::read(config).and_then(|settings| settings.sides(times)).map(Some).map_err(|why| log::warning(&why))
}

/// Parses a space-separated list of names and addresses.
fn expected_names(list: &str) -> Result<Vec<ServerName<'static>>, String> {
    let names = list.split(' ').filter(|name| !name.is_empty());
    let parse = |name: &str| {
        let parsed = ServerName::try_from(name.to_owned());
        parsed.map_err(|_| format!("tls-expected-peer-name: '{name}' is neither a host name nor an address"))
    };
    names.map(parse).collect()
}

/// The fields of a certificate that INFO shows.
fn facts(of: &CertificateDer<'_>) -> Option<Certificate> {
    Some(Certificate { serial: certificate::serial(of)?, not_after: certificate::not_after(of)? })
}

/// The user names in a client's certificate, taken from the field that `tls-auth-clients-user` selects. None if that
/// directive is off.
pub(super) fn user_names(field: TlsAuthClientsUser, certificate: &[u8]) -> Option<Vec<Vec<u8>>> {
    match field {
        TlsAuthClientsUser::Off => None,
        TlsAuthClientsUser::CommonName => Some(certificate::common_name(certificate).into_iter().collect()),
        TlsAuthClientsUser::Uri => Some(certificate::uris(certificate)),
    }
}

/// The modification times of the certificate, key and CA files, which show whether a certificate was renewed.
pub(super) fn file_times(config: &Config) -> Vec<Option<SystemTime>> {
    let files = [
        &config.tls_cert_file,
        &config.tls_key_file,
        &config.tls_client_cert_file,
        &config.tls_client_key_file,
        &config.tls_ca_cert_file,
        &config.tls_ca_cert_dir,
    ];
    let time = |file: &&Text| fs::metadata(file.display().as_ref()).and_then(|facts| facts.modified()).ok();
    files.iter().map(time).collect()
}

fn parse_protocols(words: &str) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let mut versions: Vec<&'static SupportedProtocolVersion> = Vec::new();
    for word in words.split_ascii_whitespace() {
        match word.to_ascii_lowercase().as_str() {
            "tlsv1.2" => versions.push(&version::TLS12),
            "tlsv1.3" => versions.push(&version::TLS13),
            "tlsv1" | "tlsv1.1" => {
                return Err(format!("{word} is too old: tls-protocols takes 'TLSv1.2' and 'TLSv1.3'."));
            }
            _ => {
                let text = "Invalid tls-protocols specified. Use a combination of 'TLSv1.2' and 'TLSv1.3'.";
                return Err(text.to_owned());
            }
        }
    }
    if versions.is_empty() {
        versions = vec![&version::TLS13, &version::TLS12];
    }
    Ok(versions)
}

fn words_of(list: &str) -> impl Iterator<Item = &str> {
    list.split([':', ',', ' ']).filter(|word| !word.is_empty())
}

/// The suites of TLS 1.2 that a list in OpenSSL's format selects: plain words add suites, `-` and `!` remove them, `+`
/// moves them to the end. Unknown suites are ignored.
fn tls12_suites(list: &str) -> Result<Vec<SupportedCipherSuite>, String> {
    let mut chosen: Vec<(&str, SupportedCipherSuite)> = Vec::new();
    let list_or_default = if words_of(list).next().is_none() { "DEFAULT" } else { list };
    for word in words_of(list_or_default).filter(|word| !word.starts_with('@')) {
        let (sign, word) = match word.split_at_checked(1) {
            Some((sign @ ("-" | "!" | "+"), rest)) => (sign, rest),
            _ => ("", word),
        };
        let is_meant = |name: &str| word.split('+').all(|part| is_of_group(name, part));
        let (meant, others): (Vec<_>, Vec<_>) = chosen.iter().partition(|(name, _)| is_meant(name));
        match sign {
            "-" | "!" => chosen = others,
            "+" => chosen = others.into_iter().chain(meant).collect(),
            _ => {
                let added = TLS12_SUITES.into_iter().filter(|(name, _)| is_meant(name));
                let added: Vec<_> = added.filter(|(name, _)| !chosen.iter().any(|(known, _)| known == name)).collect();
                chosen.extend(added);
            }
        }
    }
    if chosen.is_empty() {
        return Err(format!("Failed to configure ciphers: {list}"));
    }
    Ok(chosen.into_iter().map(|(_, suite)| suite).collect())
}

/// Is `word` the name of this suite, or of a group that contains it?
fn is_of_group(name: &str, word: &str) -> bool {
    let part = match word {
        "DEFAULT" | "ALL" | "HIGH" | "COMPLEMENTOFDEFAULT" | "TLSv1.2" | "AEAD" => return true,
        "kECDHE" | "kEECDH" | "EECDH" | "ECDH" => "ECDHE",
        // This server has no suites with RSA key exchange or with a separate digest.
        "RSA" | "kRSA" | "SHA" | "SHA1" | "SHA256" | "SHA384" => return false,
        "aRSA" => "RSA",
        "aECDSA" => "ECDSA",
        "AESGCM" => "GCM",
        "AES" => return name.contains("-AES"),
        _ => word,
    };
    name == part || name.split('-').any(|of_name| of_name == part)
}

/// The suites of TLS 1.3 that a list names.
fn tls13_suites(list: &str) -> Result<Vec<SupportedCipherSuite>, String> {
    let all = TLS13_SUITES.into_iter();
    if words_of(list).all(|word| word == "DEFAULT") {
        return Ok(all.map(|(_, suite)| suite).collect());
    }
    let find = |word: &str| TLS13_SUITES.iter().find(|(name, _)| *name == word).map(|(_, suite)| *suite);
    let chosen: Vec<SupportedCipherSuite> = words_of(list).filter_map(find).collect();
    if chosen.is_empty() {
        return Err(format!("Failed to configure ciphersuites: {list}"));
    }
    Ok(chosen)
}

/// The content of a PEM file.
fn content_of(path: &str) -> Result<Vec<u8>, String> {
    let mut content = Vec::new();
    let file = fs::File::open(path).map_err(|error| reason(&error))?;
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content).map_err(|error| reason(&error))?;
    if content.len() as u64 > FILE_BYTES_MAX {
        return Err("it is larger than 1 MiB".to_owned());
    }
    Ok(without_mark(&content)?.to_vec())
}

/// The certificates in a PEM file.
pub(super) fn certificates(path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let content = content_of(path)?;
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&content).collect();
    match read {
        Ok(found) if found.is_empty() => Err("no certificate in it".to_owned()),
        Ok(found) => Ok(found),
        Err(error) => Err(error.to_string()),
    }
}

fn read_identity(
    certificate_file: &Text,
    key_file: &Text,
    pass: &Text,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, String> {
    let path = certificate_file.display();
    let chain = certificates(&path).map_err(|why| format!("Failed to load certificate: {path}: {why}"))?;
    if let Some(why) = chain.first().and_then(|first| certificate::unsupported_curve(first)) {
        return Err(format!("Failed to load certificate: {path}: {why}"));
    }
    let path = key_file.display();
    let failed = |why: &str| format!("Failed to load private key: {path}: {why}");
    let content = content_of(&path).map_err(|why| failed(&why))?;
    let key = private_key::parse(&content, pass).map_err(|why| failed(&why))?;
    let key = provider.key_provider.load_private_key(key).map_err(|error| failed(&error.to_string()))?;
    let of_certificate = chain.first().and_then(|first| certificate::public_key(first));
    let of_key = key.public_key();
    if of_key.as_ref().is_some_and(|of_key| Some(of_key) != of_certificate.as_ref()) {
        return Err(failed("it does not match the certificate"));
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Sessions that clients may resume. Their number and age are limited.
#[derive(Debug)]
struct SessionCache {
    sessions: Mutex<Sessions>,
    count_max: usize,
    timeout: Duration,
}

#[derive(Debug, Default)]
struct Sessions {
    by_id: BTreeMap<Vec<u8>, (Instant, Vec<u8>)>,
    /// The session IDs in insertion order. Some of the sessions may have been removed since.
    order: VecDeque<Vec<u8>>,
}

impl SessionCache {
    fn new(count_max: usize, timeout: Duration) -> SessionCache {
        let count_max = if count_max == 0 { SESSIONS_MAX } else { count_max };
        SessionCache { sessions: Mutex::default(), count_max, timeout }
    }

    fn fresh(&self, (since, value): (Instant, Vec<u8>)) -> Option<Vec<u8>> {
        (since.elapsed() < self.timeout).then_some(value)
    }
}

impl StoresServerSessions for SessionCache {
    fn put(&self, id: Vec<u8>, value: Vec<u8>) -> bool {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        while sessions.order.len() >= self.count_max {
            let Some(oldest) = sessions.order.pop_front() else { break };
            sessions.by_id.remove(&oldest);
        }
        if sessions.by_id.insert(id.clone(), (Instant::now(), value)).is_none() {
            sessions.order.push_back(id);
        }
        true
    }

    fn get(&self, id: &[u8]) -> Option<Vec<u8>> {
        let sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        sessions.by_id.get(id).cloned().and_then(|found| self.fresh(found))
    }

    fn take(&self, id: &[u8]) -> Option<Vec<u8>> {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        sessions.by_id.remove(id).and_then(|found| self.fresh(found))
    }

    fn can_cache(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tls12(list: &str) -> Vec<&'static str> {
        let chosen = tls12_suites(list).unwrap_or_default();
        let name =
            |suite: &SupportedCipherSuite| TLS12_SUITES.iter().find(|(_, known)| known == suite).map(|found| found.0);
        chosen.iter().filter_map(name).collect()
    }

    #[test]
    fn lists_of_ciphers_are_read_as_openssl_reads_them() {
        let all = TLS12_SUITES.map(|(name, _)| name);
        for list in ["", "DEFAULT", "ALL:!aNULL:@STRENGTH", "HIGH:!MD5", "DEFAULT:-AES128-SHA256"] {
            assert_eq!(tls12(list), all, "{list}");
        }
        assert_eq!(tls12("ECDHE-RSA-AES128-GCM-SHA256"), ["ECDHE-RSA-AES128-GCM-SHA256"]);
        assert_eq!(tls12("ECDHE+AESGCM:!ECDSA"), ["ECDHE-RSA-AES256-GCM-SHA384", "ECDHE-RSA-AES128-GCM-SHA256"]);
        assert_eq!(
            tls12("CHACHA20 AES128-SHA,AES256:+CHACHA20:-aRSA"),
            ["ECDHE-ECDSA-AES256-GCM-SHA384", "ECDHE-ECDSA-CHACHA20-POLY1305"]
        );
        assert_eq!(tls12("HIGH:!RSA:!SHA256:!SHA384:!kRSA"), all);
        assert_eq!(tls12("ECDH+AESGCM"), tls12("AESGCM"));
        assert_eq!(tls12("aRSA").len(), 3);
        assert_eq!(tls12_suites("AES128-SHA256").err().as_deref(), Some("Failed to configure ciphers: AES128-SHA256"));
        assert!(tls12_suites("ALL:-ALL").is_err());
    }

    #[test]
    fn suites_of_tls_1_3_are_found_by_name() {
        assert_eq!(tls13_suites("").map(|suites| suites.len()), Ok(3));
        let two = tls13_suites("TLS_AES_128_GCM_SHA256:TLS_AES_128_CCM_SHA256:TLS_AES_256_GCM_SHA384");
        assert_eq!(two, Ok(vec![TLS13_SUITES[2].1, TLS13_SUITES[0].1]));
        assert!(tls13_suites("foo").is_err());
    }

    #[test]
    fn versions_are_those_that_are_named() {
        assert_eq!(parse_protocols(""), Ok(vec![&version::TLS13, &version::TLS12]));
        assert_eq!(parse_protocols("tlsv1.2"), Ok(vec![&version::TLS12]));
        assert!(parse_protocols("TLSv1.2 TLSv1.1").is_err_and(|why| why.contains("too old")));
        assert!(parse_protocols("SSLv3").is_err());
    }

    #[test]
    fn sessions_are_forgotten_by_number_and_by_time() {
        let cache = SessionCache::new(2, Duration::from_secs(3600));
        for id in [b"one", b"two", b"six"] {
            assert!(cache.put(id.to_vec(), b"state".to_vec()));
        }
        assert_eq!(cache.get(b"one"), None);
        assert_eq!(cache.take(b"two").as_deref(), Some(b"state".as_slice()));
        assert_eq!(cache.take(b"two"), None);
        assert_eq!(cache.get(b"six").as_deref(), Some(b"state".as_slice()));
        let cache = SessionCache::new(2, Duration::ZERO);
        cache.put(b"one".to_vec(), Vec::new());
        assert_eq!(cache.get(b"one"), None);
    }
}
