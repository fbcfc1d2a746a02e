//! The one verifier of peers' certificates, for incoming and outgoing connections of the server and the tools.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved, SignatureScheme};
use webpki::RawPublicKeyEntity;

use super::chain_certificate::ChainCertificate;
use super::refusal::{Purpose, Refusal, Rule};
use super::restrictions::Restrictions;
use super::trust::Trusted;
use super::{certificate, path};

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) trusted: Arc<Trusted>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) peer: Peer,
    /// The peer's certificate needs one of these names, unless the list is empty.
    pub(super) expected_names: Vec<ServerName<'static>>,
    /// Whether the leaf may be of X.509 version 1 or have `CA:TRUE`. No password protects the bus, so it admits
    /// such a leaf only with `tls-cluster-allow-legacy-certs`.
    pub(super) admits_legacy_leaf: bool,
}

/// The other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peer {
    /// A client that must present a certificate.
    Client,
    /// A client that may also connect without a certificate.
    OptionalClient,
    /// A node that connects to the cluster bus.
    BusNode,
    /// A server. The dialed name is not checked, because nodes know each other by address.
    Server,
    /// A server of a private CA, whose certificate must have the dialed name. That may be its common name.
    NamedServer,
    /// A server whose certificate must have the dialed name among its alternative names.
    PublicServer,
}

impl Peer {
    /// The peer's side of the handshake, which the key usages of its certificate must allow.
    pub(super) fn purpose(self) -> Purpose {
        match self {
            Peer::Client | Peer::OptionalClient | Peer::BusNode => Purpose::Client,
            Peer::Server | Peer::NamedServer | Peer::PublicServer => Purpose::Server,
        }
    }
}

impl Verifier {
    /// Checks a peer's chain, and that its leaf has one of `names`, if there are any.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        names: &[ServerName<'_>],
        now: UnixTime,
    ) -> Result<(), Refusal> {
        let leaf = ChainCertificate::parse(leaf).ok_or_else(Refusal::malformed_leaf)?;
        let leaf_depth = 0;
        let refuse = |rule| Refusal::new(&leaf, leaf_depth, rule);
        if let Some(remedy) = certificate::unsupported_key(&leaf.der) {
            return Err(refuse(Rule::UnsupportedKey(remedy)));
        }
        let name_match = self.match_name(&leaf.der, names);
        // The name constraints of the CAs also apply to the name that matched.
        let matched_name = name_match.clone().unwrap_or_default();
        let mut restrictions = Restrictions::new(self.peer.purpose(), now, matched_name);
        // A *pinned* certificate is self-signed and itself among the trusted ones, so it needs no path to a CA.
        if self.trusted.is_pinned(&leaf, self.algorithms.all) {
            restrictions.check(&[&leaf])?;
        } else {
            let sent: Vec<_> = intermediates.iter().filter_map(ChainCertificate::parse).collect();
            path::verify(&self.trusted, &leaf, &sent, self.algorithms.all, restrictions)?;
            if leaf.is_legacy_leaf() && !self.admits_legacy_leaf {
                return Err(refuse(Rule::LegacyForm));
            }
        }
        // A wrong name is reported last, because the names of an untrusted certificate mean nothing.
        name_match.map_err(|error| refuse(Rule::PeerName(Box::new(error))))?;
        Ok(())
    }

    /// Checks that the leaf has one of `names`, if there are any. Returns that name if it is a DNS name.
    fn match_name(&self, leaf: &CertificateDer<'_>, names: &[ServerName<'_>]) -> Result<Option<String>, Error> {
        let mut last_error = None;
        for name in names {
            if let Err(error) = self.check_name(leaf, name) {
                last_error = Some(error);
                continue;
            }
            let ServerName::DnsName(name) = name else { return Ok(None) };
            return Ok(Some(name.as_ref().trim_end_matches('.').to_owned()));
        }
        last_error.map_or(Ok(None), Err)
    }

    fn check_name(&self, leaf: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
        // The common name counts only in a certificate without DNS names (RFC 6125, section 6.4.4).
        let uses_common_name = self.peer != Peer::PublicServer && !certificate::has_dns_names(leaf);
        if uses_common_name
            && let Some(common_name) = certificate::common_name(leaf)
            && common_name.eq_ignore_ascii_case(name.to_str().as_bytes())
        {
            return Ok(());
        }
        match ParsedCertificate::try_from(leaf) {
            Ok(parsed) => verify_server_name(&parsed, name),
            // webpki cannot parse a certificate of version 1, which has no other name.
            Err(_) if uses_common_name => Err(CertificateError::NotValidForName.into()),
            Err(error) => Err(error),
        }
    }

    /// Checks that the peer holds the key of `leaf`. The function of rustls for this rejects certificates of version 1.
    fn check_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key_info = certificate::public_key(leaf).ok_or(CertificateError::BadEncoding)?;
        let key = RawPublicKeyEntity::try_from(&key_info).map_err(|_| CertificateError::BadEncoding)?;
        let offered = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let (_, algorithms) = offered.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        // In TLS 1.2, a scheme does not determine the curve, so it has several algorithms.
        for algorithm in *algorithms {
            if key.verify_signature(*algorithm, message, signed.signature()).is_ok() {
                return Ok(HandshakeSignatureValid::assertion());
            }
        }
        Err(CertificateError::BadSignature.into())
    }

    /// Checks that the peer holds the key of `leaf`. Only the key is passed to rustls, so that version 1 is accepted.
    fn check_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key_info = certificate::public_key(leaf).ok_or(CertificateError::BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &key_info, signed, &self.algorithms)
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.peer != Peer::OptionalClient
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.trusted.subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        debug_assert_eq!(self.peer.purpose(), Purpose::Client);
        if let Err(refusal) = self.verify(leaf, intermediates, &self.expected_names, now) {
            refusal.log();
            return Err(refusal.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        dialed_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        debug_assert_eq!(self.peer.purpose(), Purpose::Server);
        let names = match self.peer {
            Peer::NamedServer | Peer::PublicServer => std::slice::from_ref(dialed_name),
            _ => &self.expected_names,
        };
        if let Err(refusal) = self.verify(leaf, intermediates, names, now) {
            refusal.log();
            return Err(refusal.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
