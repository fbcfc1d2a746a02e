//! TLS: builds the rustls configurations from the directives, for connections from clients and to other servers.
//! Sockets are in `stream`, key formats in `private_key`, and certificate logins in `state/permission.rs`.
//! Every peer's certificate passes through `verifier`.
//!
//! All files are read again whenever a `tls-*` directive is set, even to its current value; that is how a certificate
//! is renewed. Existing connections keep the configuration that they started with.

mod buffers;
pub(super) mod certificate;
mod chain_certificate;
mod ciphers;
mod extensions;
pub(super) mod failure;
#[cfg(test)]
mod fuzz_tests;
mod groups;
mod name_constraints;
mod names;
mod own_chain;
mod path;
mod pem_file;
mod private_key;
mod provider;
mod refusal;
mod restrictions;
mod session_cache;
mod session_chain;
pub(super) mod stream;
mod trust;
mod verifier;

use std::fs;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};

use crate::base::log;
use crate::config::{Config, Text, TlsAuthClients, TlsAuthClientsUser};
use crate::state::{Certificate, Certificates};

use ciphers::{parse_protocols, tls12_suites, tls13_suites};
pub(super) use session_cache::SessionCache;
use session_chain::ChainCheck;
use trust::{Source, Trusted};
use verifier::{Peer, Verifier};

/// The settings that inbound and outbound TLS configurations share, read from the files that the directives name.
pub struct TlsSettings<'a> {
    config: &'a Config,
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    trusted: Arc<Trusted>,
}

/// A configuration for incoming connections, and its session cache.
struct Inbound {
    config: Arc<ServerConfig>,
    sessions: Option<Arc<SessionCache>>,
}

impl<'a> TlsSettings<'a> {
    /// Reads the settings that all connections share.
    ///
    /// # Errors
    /// A description of the problem, for the log.
    pub fn read(config: &'a Config) -> Result<TlsSettings<'a>, String> {
        let mut versions = parse_protocols(&config.tls_protocols.display())?;
        let mut provider = provider::seeded()?;
        provider.cipher_suites = tls13_suites(&config.tls_ciphersuites.display())?;
        provider.cipher_suites.extend(tls12_suites(&config.tls_ciphers.display())?);
        provider.kx_groups = groups::select(&config.tls_groups.display(), groups::defaults(), &versions);
        // rustls refuses a cipher suite without a usable group.
        versions.retain(|version| groups::can_negotiate(&provider.kx_groups, version));
        provider.cipher_suites.retain(|suite| groups::can_negotiate(&provider.kx_groups, suite.version()));
        let trusted = Arc::new(Trusted::read(config)?);
        Ok(TlsSettings { config, provider: Arc::new(provider), versions, trusted })
    }

    /// Also trusts the certificates of the system's store. Those that cannot be parsed are skipped.
    /// Call this before building a configuration: it does nothing while a verifier shares the trusted certificates.
    pub fn trusting(mut self, certificates: &[CertificateDer<'static>]) -> TlsSettings<'a> {
        if let Some(trusted) = Arc::get_mut(&mut self.trusted) {
            for certificate in certificates {
                let _ = trusted.add(Source::SystemStore, certificate);
            }
        }
        self
    }

    /// The configuration for connections to other servers: masters, nodes of the cluster, and servers that a sentinel
    /// watches. One of the trusted authorities must have signed the other server's certificate.
    ///
    /// # Errors
    /// A description of the problem, for the log.
    pub fn client(&self) -> Result<Arc<ClientConfig>, String> {
        self.client_with(self.client_identity()?, Peer::Server)
    }

    /// Like [`TlsSettings::client`], but the server's certificate must have the name that was dialed.
    ///
    /// # Errors
    /// A description of the problem, for the log.
    pub fn client_of_named_server(&self) -> Result<Arc<ClientConfig>, String> {
        self.client_with(self.client_identity()?, Peer::NamedServer)
    }

    /// Like [`TlsSettings::client_of_named_server`], but a common name does not count, as public CAs require.
    ///
    /// # Errors
    /// A description of the problem, for the log.
    pub fn client_of_public_server(&self) -> Result<Arc<ClientConfig>, String> {
        self.client_with(self.client_identity()?, Peer::PublicServer)
    }

    /// Builds the inbound and outbound TLS configurations, and the certificates for INFO.
    /// `times` is the result of `file_times`.
    fn build_all(&self, times: Vec<Option<SystemTime>>) -> Result<Configured, String> {
        let server = self.server_identity()?;
        let client = self.client_identity()?;
        let certificates = self.summarize_certificates(&server, client.as_ref());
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
        let http = self.server_with(server.clone(), http_auth)?;
        let server = self.server_with(server, self.config.tls_auth_clients)?;
        // `tls-expected-peer-name` takes the place of the dialed name.
        let has_expected_name = !self.config.tls_expected_peer_name.trim_ascii().is_empty();
        let named_peer = if has_expected_name { Peer::Server } else { Peer::NamedServer };
        Ok(Configured {
            http: http.config,
            server: server.config,
            session_caches: [http.sessions, server.sessions].into_iter().flatten().collect(),
            client: self.client_with(client.clone(), Peer::Server)?,
            named_client: self.client_with(client, named_peer)?,
            bus,
            certificates,
            times,
        })
    }

    /// The certificates that INFO shows. Of the CAs, that is the one that expires first.
    fn summarize_certificates(&self, server: &CertifiedKey, client: Option<&CertifiedKey>) -> Certificates {
        let client = client.unwrap_or(server);
        let authorities = self.trusted.authorities().filter_map(summarize);
        Certificates {
            server: server.cert.first().and_then(summarize),
            client: client.cert.first().and_then(summarize),
            ca: authorities.min_by_key(|authority| authority.not_after),
        }
    }

    /// Reads the server's certificate chain and key. Also fails if peers must be verified, but no CA is configured.
    fn server_identity(&self) -> Result<CertifiedKey, String> {
        let config = self.config;
        if config.tls_cert_file.is_empty() {
            return Err("No tls-cert-file configured!".to_owned());
        }
        if config.tls_key_file.is_empty() {
            return Err("No tls-key-file configured!".to_owned());
        }
        let verifies_peers =
            config.tls_auth_clients != TlsAuthClients::No || config.tls_replication || config.tls_cluster;
        let has_ca = !config.tls_ca_cert_file.is_empty() || !config.tls_ca_cert_dir.is_empty();
        if verifies_peers && !has_ca {
            return Err(
                "Either tls-ca-cert-file or tls-ca-cert-dir must be specified when tls-cluster, tls-replication \
                        or tls-auth-clients are enabled!"
                    .to_owned(),
            );
        }
        self.read_identity(&IdentityFiles::of_server(config))
    }

    /// The certificate for connections to other servers: the client certificate if one is configured, or else the
    /// server's. None if the certificate or its key is not configured. An unreadable file is an error.
    fn client_identity(&self) -> Result<Option<CertifiedKey>, String> {
        let files = IdentityFiles::of_client(self.config);
        if files.certificate.is_empty() || files.key.is_empty() {
            return Ok(None);
        }
        self.read_identity(&files).map(Some)
    }

    fn read_identity(&self, files: &IdentityFiles<'_>) -> Result<CertifiedKey, String> {
        let mut identity = files.read(&self.provider)?;
        own_chain::complete(self, &mut identity.cert);
        Ok(identity)
    }

    fn verifier(&self, peer: Peer, expected_names: Vec<ServerName<'static>>) -> Verifier {
        let algorithms = self.provider.signature_verification_algorithms;
        let admits_legacy_leaf = peer != Peer::BusNode || self.config.tls_cluster_allow_legacy_certs;
        Verifier { trusted: self.trusted.clone(), algorithms, peer, expected_names, admits_legacy_leaf }
    }

    /// The configuration for outgoing connections that present `identity`, if any, and verify the server as `peer`.
    fn client_with(&self, identity: Option<CertifiedKey>, peer: Peer) -> Result<Arc<ClientConfig>, String> {
        let names = expected_names(&self.config.tls_expected_peer_name.display())?;
        let verifier = self.verifier(peer, names);
        let mut provider = CryptoProvider::clone(&self.provider);
        if let Some(identity) = &identity
            && self.versions.contains(&&rustls::version::TLS12)
        {
            groups::add_curve_of(&*identity.key, &mut provider.kx_groups);
        }
        // rustls requires `dangerous` for any custom verifier. `Verifier` still checks the whole chain.
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&self.versions)
            .map_err(|error| format!("Failed to configure ciphers: {error}"))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut client = match identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
            None => builder.with_no_client_auth(),
        };
        // Nodes know each other by address, so no host name is sent. The subcommands enable SNI on their copy.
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

    /// The configuration for incoming connections. `auth_clients` decides whether clients need a certificate.
    fn server_with(&self, identity: CertifiedKey, auth_clients: TlsAuthClients) -> Result<Inbound, String> {
        let config = self.config;
        let builder = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&self.versions)
            .map_err(|error| format!("Failed to configure ciphers: {error}"))?;
        let mut chain_check = None;
        let builder = match auth_clients {
            TlsAuthClients::No => builder.with_no_client_auth(),
            asked => {
                if self.trusted.is_empty() {
                    let why = "it contains no CA certificate";
                    return Err(format!("Failed to configure CA certificate(s) file/directory: {why}"));
                }
                let peer = if asked == TlsAuthClients::Optional { Peer::OptionalClient } else { Peer::Client };
                // The list of names is empty, because `tls-expected-peer-name` does not apply to clients.
                let verifier = Arc::new(self.verifier(peer, Vec::new()));
                let expiries = self.trusted.authorities().filter_map(|der| certificate::not_after(der));
                let authorities_not_after = expiries.min().unwrap_or(i64::MAX);
                chain_check = Some(ChainCheck { verifier: verifier.clone(), authorities_not_after });
                builder.with_client_cert_verifier(verifier)
            }
        };
        let mut server = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        server.ignore_client_order = config.tls_prefer_server_ciphers;
        let mut sessions = None;
        if config.tls_session_caching {
            let count_max = usize::try_from(config.tls_session_cache_size).unwrap_or(0);
            let timeout_seconds = u64::try_from(config.tls_session_cache_timeout).unwrap_or(0);
            let cache = Arc::new(SessionCache::new(count_max, Duration::from_secs(timeout_seconds), chain_check));
            server.session_storage = cache.clone();
            sessions = Some(cache);
        } else {
            server.session_storage = Arc::new(NoServerSessionStorage {});
            server.send_tls13_tickets = 0;
        }
        Ok(Inbound { config: Arc::new(server), sessions })
    }
}

/// Whether a node with this certificate is admitted to the bus only under `tls-cluster-allow-legacy-certs`.
pub fn is_legacy_node_certificate(der: &CertificateDer<'_>) -> bool {
    // A trusted self-signed certificate may have any form.
    chain_certificate::ChainCertificate::parse(der).is_some_and(|leaf| leaf.is_legacy_leaf() && !leaf.is_self_issued())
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
    /// Like `client`, for a sentinel with `tls-verify-hostnames`.
    pub(super) named_client: Arc<ClientConfig>,
    pub(super) bus: Arc<ServerConfig>,
    pub(super) http: Arc<ServerConfig>,
    pub(super) session_caches: Vec<Arc<SessionCache>>,
    pub(super) certificates: Certificates,
    pub(super) times: Vec<Option<SystemTime>>,
}

/// Why the TLS files cannot be used. The cause has been logged.
pub(super) enum ConfigureError {
    /// A file or a directive is invalid.
    Invalid,
    /// The trusted CAs would admit strangers. The text names the remedies.
    Unsafe(String),
}

/// Builds the inbound and outbound TLS configurations. Returns None if TLS is not enabled. Errors are logged.
pub(super) fn configure(config: &Config) -> Result<Option<Configured>, ConfigureError> {
    if !is_wanted(config) {
        return Ok(None);
    }
    // The times are read before the files: a file that changes while it is read will then show as changed.
    let times = file_times(config);
    let invalid = |why: String| {
        log::warning(&why);
        ConfigureError::Invalid
    };
    let settings = TlsSettings::read(config).map_err(invalid)?;
    if let Err(why) = own_chain::refuse_lone_intermediates(&settings) {
        log::warning(&why);
        return Err(ConfigureError::Unsafe(why));
    }
    settings.build_all(times).map(Some).map_err(invalid)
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
fn summarize(der: &CertificateDer<'_>) -> Option<Certificate> {
    Some(Certificate { serial: certificate::serial(der)?, not_after: certificate::not_after(der)? })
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
    let time = |file: &&Text| fs::metadata(file.display().as_ref()).and_then(|metadata| metadata.modified()).ok();
    files.iter().map(time).collect()
}

/// The directives that name a certificate chain and its private key.
struct IdentityFiles<'a> {
    certificate: &'a Text,
    key: &'a Text,
    pass_phrase: &'a Text,
}

impl<'a> IdentityFiles<'a> {
    fn of_server(config: &'a Config) -> IdentityFiles<'a> {
        IdentityFiles {
            certificate: &config.tls_cert_file,
            key: &config.tls_key_file,
            pass_phrase: &config.tls_key_file_pass,
        }
    }

    fn of_client(config: &'a Config) -> IdentityFiles<'a> {
        if config.tls_client_cert_file.is_empty() {
            return IdentityFiles::of_server(config);
        }
        IdentityFiles {
            certificate: &config.tls_client_cert_file,
            key: &config.tls_client_key_file,
            pass_phrase: &config.tls_client_key_file_pass,
        }
    }

    /// Reads the chain and the private key, and checks that the key belongs to the first certificate.
    fn read(&self, provider: &CryptoProvider) -> Result<CertifiedKey, String> {
        let chain = self.read_chain()?;
        let path = self.key.display();
        let failed = |why: &str| format!("Failed to load private key: {path}: {why}");
        let content = pem_file::content(&path).map_err(|why| failed(&why))?;
        let encoded_key = private_key::parse(&content, self.pass_phrase).map_err(|why| failed(&why))?;
        let key = provider.key_provider.load_private_key(encoded_key).map_err(|_| failed(private_key::UNSUPPORTED))?;
        let certified_public_key = chain.first().and_then(|leaf| certificate::public_key(leaf));
        if let Some(public_key) = key.public_key()
            && certified_public_key.as_ref() != Some(&public_key)
            && !certified_public_key.is_some_and(|certified| private_key::signs_for(&*key, &certified, provider))
        {
            return Err(failed("it does not match the certificate"));
        }
        Ok(CertifiedKey::new(chain, key))
    }

    fn read_chain(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let path = self.certificate.display();
        let failed = |why: String| format!("Failed to load certificate: {path}: {why}");
        let chain = pem_file::certificates(&path).map_err(failed)?;
        if let Some(why) = chain.first().and_then(|leaf| certificate::unsupported_key(leaf)) {
            return Err(failed(why));
        }
        Ok(chain)
    }
}
