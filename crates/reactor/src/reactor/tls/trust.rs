//! The trust anchors for client and server certificates: the valid CA certificates in `tls-ca-cert-file` and
//! `tls-ca-cert-dir`.
//!
//! rustls accepts any certificate as a trust anchor and does not check its dates. If an ordinary client certificate
//! were in these files, that client's key could sign certificates for any name. A self-signed certificate that is not a
//! CA is therefore trusted only for its owner, as in OpenSSL.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};

use crate::base::disk::reason;
use crate::base::log;
use crate::config::Config;

use super::certificate::{self, StandIn};
use super::{FILE_BYTES_MAX, certificates, legacy};

/// The most bytes read from all files of `tls-ca-cert-dir` together.
const DIRECTORY_BYTES_MAX: u64 = 8 << 20;

/// The minimum interval between two warnings about peers' certificates, in seconds.
const WARNING_INTERVAL_SECONDS: u64 = 60;

/// The certificates that the configuration trusts.
#[derive(Debug, Default)]
pub(crate) struct Trusted {
    authorities: Vec<Authority>,
    /// Self-signed certificates that are not CAs. Each is trusted only for its owner.
    alone: Vec<(CertificateDer<'static>, TrustAnchor<'static>)>,
}

#[derive(Debug)]
struct Authority {
    certificate: CertificateDer<'static>,
    anchor: TrustAnchor<'static>,
}

impl Authority {
    fn is_valid(&self, now: UnixTime) -> bool {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let (from, until) = (certificate::not_before(&self.certificate), certificate::not_after(&self.certificate));
        from.is_some_and(|from| from <= now) && until.is_some_and(|until| now <= until)
    }
}

impl Trusted {
    /// Reads the file, and every file of the directory that could be a certificate.
    ///
    /// # Errors
    /// A description of the problem, for the log.
    pub(crate) fn read(config: &Config) -> Result<Trusted, String> {
        let failed = |why: String| format!("Failed to configure CA certificate(s) file/directory: {why}");
        let mut trusted = Trusted::default();
        if !config.tls_ca_cert_file.is_empty() {
            let path = config.tls_ca_cert_file.display();
            let found = certificates(&path).map_err(|why| failed(format!("{path}: {why}")))?;
            for certificate in found {
                trusted.add(&path, certificate).map_err(|error| failed(format!("{path}: {error}")))?;
            }
        }
        if !config.tls_ca_cert_dir.is_empty() {
            let path = config.tls_ca_cert_dir.display();
            let entries = fs::read_dir(path.as_ref()).map_err(|error| failed(format!("{path}: {}", reason(&error))))?;
            let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
            files.sort();
            let mut bytes = 0;
            for file in &files {
                let Ok(facts) = fs::metadata(file) else { continue };
                if !facts.is_file() || facts.len() > FILE_BYTES_MAX {
                    continue;
                }
                bytes += facts.len();
                if bytes > DIRECTORY_BYTES_MAX {
                    return Err(failed(format!("{path}: the certificate directory is too large")));
                }
                // Such directories also contain keys and certificate revocation lists, which are skipped.
                let name = file.display().to_string();
                for certificate in certificates(&name).unwrap_or_default() {
                    let _ = trusted.add(&name, certificate);
                }
            }
        }
        Ok(trusted)
    }

    pub(super) fn add(&mut self, path: &str, certificate: CertificateDer<'static>) -> Result<(), rustls::Error> {
        let mut store = RootCertStore::empty();
        store.add(certificate.clone())?;
        let Some(anchor) = store.roots.pop() else { return Ok(()) };
        if let Some(why) = certificate::unsupported_curve(&certificate) {
            log::warning(&format!("A certificate in {path} cannot verify any peer: {why}"));
        }
        if certificate::is_authority(&certificate) {
            self.authorities.push(Authority { certificate, anchor });
        } else if certificate::is_self_issued(&certificate) {
            self.alone.push((certificate, anchor));
        } else {
            log::warning(&format!("Ignoring a certificate in {path} that is not a CA certificate."));
        }
        Ok(())
    }

    /// Is no certificate trusted?
    pub(crate) fn is_empty(&self) -> bool {
        self.authorities.is_empty() && self.alone.is_empty()
    }

    /// The certificates of the authorities.
    pub fn authorities(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.authorities.iter().map(|authority| &authority.certificate)
    }

    /// Is `shown` itself a trusted, self-signed and valid CA certificate? `openssl req -x509` makes one that serves as both CA and
    /// identity, which rustls would reject as an end entity. The handshake still proves that the peer holds its key.
    pub(crate) fn is_root(&self, shown: &CertificateDer<'_>, now: UnixTime) -> bool {
        self.authorities.iter().any(|authority| authority.certificate == *shown && authority.is_valid(now))
            && certificate::is_self_issued(shown)
    }

    /// The trust anchors that may have signed the certificate `shown`, at the time `now`.
    pub(crate) fn signers(&self, shown: &CertificateDer<'_>, now: UnixTime) -> RootCertStore {
        if let Some((_, anchor)) = self.alone.iter().find(|(certificate, _)| certificate == shown) {
            return RootCertStore { roots: vec![anchor.clone()] };
        }
        let valid = self.authorities.iter().filter(|authority| authority.is_valid(now));
        RootCertStore { roots: valid.map(|authority| authority.anchor.clone()).collect() }
    }
}

/// Checks that a certificate carries one of the expected names, if there are any. The common name counts only in a certificate
/// without DNS names (RFC 6125, 6.4.4).
pub(crate) fn verify_peer_name(shown: &CertificateDer<'_>, expected: &[ServerName<'_>]) -> Result<(), rustls::Error> {
    let parsed = ParsedCertificate::try_from(shown)?;
    let common_name = certificate::common_name(shown).filter(|_| !certificate::has_dns_names(shown));
    let mut result = Ok(());
    for name in expected {
        result = verify_server_name(&parsed, name);
        if result.is_ok() || common_name.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(name.to_str().as_bytes()))
        {
            return Ok(());
        }
    }
    result
}

/// Replaces the error for a peer's chain with the remedy, if the chain has a form that is not supported.
pub(super) fn with_remedy(error: rustls::Error, remedy: Option<String>, now: UnixTime) -> rustls::Error {
    static WARNED_AT: AtomicU64 = AtomicU64::new(0);
    let Some(remedy) = remedy else { return error };
    if now.as_secs().abs_diff(WARNED_AT.load(Ordering::Relaxed)) >= WARNING_INTERVAL_SECONDS {
        WARNED_AT.store(now.as_secs(), Ordering::Relaxed);
        log::warning(&format!("Refusing the TLS certificate of a peer: {remedy}"));
    }
    rustls::Error::General(remedy)
}

/// The remedy for a chain with a key on an unsupported curve.
fn curve_remedy(leaf: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Option<String> {
    [leaf].into_iter().chain(intermediates).find_map(|shown| certificate::unsupported_curve(shown))
}

/// The remedy for a server's or a cluster node's chain that has a form that is not supported.
pub(super) fn node_remedy(leaf: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> Option<String> {
    const LEGACY: &str = "servers and cluster nodes need a certificate of X.509 version 3 without CA:TRUE; reissue it \
                          with the extension basicConstraints=CA:FALSE";
    curve_remedy(leaf, intermediates).or_else(|| certificate::stand_in(leaf).map(|_| LEGACY.to_owned()))
}

/// Checks the certificates of clients.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    trusted: Arc<Trusted>,
    provider: Arc<CryptoProvider>,
    is_mandatory: bool,
    /// The names of the trusted authorities, sent to clients so that they can choose a fitting certificate.
    names: Vec<DistinguishedName>,
    /// The names from `tls-expected-peer-name` for the cluster bus. Empty for the client port.
    expected_names: Vec<ServerName<'static>>,
    /// The bus refuses the certificates that `legacy` accepts.
    is_bus: bool,
}

impl ClientVerifier {
    pub(crate) fn new(trusted: Arc<Trusted>, provider: Arc<CryptoProvider>, is_mandatory: bool) -> ClientVerifier {
        let anchors = trusted.authorities.iter().map(|authority| &authority.anchor);
        let roots = anchors.chain(trusted.alone.iter().map(|(_, anchor)| anchor)).cloned().collect();
        let names = RootCertStore { roots }.subjects();
        ClientVerifier { trusted, provider, is_mandatory, names, expected_names: Vec::new(), is_bus: false }
    }

    pub fn for_bus(
        trusted: Arc<Trusted>,
        provider: Arc<CryptoProvider>,
        expected_names: Vec<ServerName<'static>>,
    ) -> ClientVerifier {
        ClientVerifier { expected_names, is_bus: true, ..ClientVerifier::new(trusted, provider, true) }
    }

    fn stand_in(&self, shown: &CertificateDer<'_>) -> Option<StandIn> {
        if self.is_bus { None } else { certificate::stand_in(shown) }
    }

    /// The certificate from which rustls reads the key of `shown`.
    fn readable<'a>(&self, shown: &CertificateDer<'a>) -> CertificateDer<'a> {
        self.stand_in(shown).map_or_else(|| shown.clone(), |stand_in| stand_in.certificate)
    }

    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let stand_in = self.stand_in(end_entity);
        verify_peer_name(stand_in.as_ref().map_or(end_entity, |stand_in| &stand_in.certificate), &self.expected_names)?;
        if self.trusted.is_root(end_entity, now) {
            return Ok(());
        }
        let signers = Arc::new(self.trusted.signers(end_entity, now));
        if let Some(stand_in) = &stand_in {
            let algorithms = &self.provider.signature_verification_algorithms;
            return Ok(legacy::verify(stand_in, intermediates, &signers.roots, algorithms, now)?);
        }
        // Building the verifier fails if no CA certificate is currently valid, which is reported as an unknown issuer.
        let verifier = WebPkiClientVerifier::builder_with_provider(signers, self.provider.clone())
            .build()
            .map_err(|_| CertificateError::UnknownIssuer)?;
        verifier.verify_client_cert(end_entity, intermediates, now).map(drop)
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.names
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        if let Some(remedy) = certificate::unsupported_curve(end_entity) {
            return Err(with_remedy(CertificateError::BadEncoding.into(), Some(remedy), now));
        }
        self.verify(end_entity, intermediates, now).map(|()| ClientCertVerified::assertion()).map_err(|error| {
            let remedy = if self.is_bus { node_remedy } else { curve_remedy };
            with_remedy(error, remedy(end_entity, intermediates), now)
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(
            message,
            &self.readable(certificate),
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(
            message,
            &self.readable(certificate),
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
