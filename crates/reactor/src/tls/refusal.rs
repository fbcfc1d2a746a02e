//! Why a chain was refused: the certificate and the rule, as a log line and as an error for rustls.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::{CertificateError, OtherError};

use super::chain_certificate::ChainCertificate;
use crate::base::log;

pub(super) struct Refusal {
    certificate: String,
    /// The position of the certificate in the path. The leaf has depth 0.
    depth: usize,
    rule: Rule,
}

pub(super) enum Rule {
    Malformed,
    UnknownIssuer(String),
    BadSignature,
    UnsupportedSignature,
    UnsupportedKey(String),
    UnusableExtension(String),
    NotYetValid { now: UnixTime, not_before: u64 },
    Expired { now: UnixTime, not_after: u64 },
    ExtendedKeyUsage(Purpose),
    NetscapeType(Purpose),
    LeafKeyUsage,
    IssuerKeyUsage,
    NotCa,
    PathLength(u8),
    NameConstraints { form: &'static str, ca: String },
    UnreadableSubject,
    LegacyForm,
    PeerName(Box<rustls::Error>),
    TooComplex,
}

impl Refusal {
    pub(super) fn new(certificate: &ChainCertificate, depth: usize, rule: Rule) -> Refusal {
        Refusal { certificate: certificate.describe(), depth, rule }
    }

    pub(super) fn malformed_leaf() -> Refusal {
        Refusal { certificate: "with an unknown name".to_owned(), depth: 0, rule: Rule::Malformed }
    }

    /// Whether no trusted CA was found. A bad signature usually comes from another CA of the same name.
    pub(super) fn is_unknown_issuer(&self) -> bool {
        matches!(self.rule, Rule::UnknownIssuer(_) | Rule::BadSignature)
    }

    pub(super) fn log(&self) {
        log::warning(&format!("Refusing the TLS certificate of a peer: {self}"));
    }
}

/// The kind of error selects the TLS alert that the peer receives.
impl From<Refusal> for rustls::Error {
    fn from(refusal: Refusal) -> rustls::Error {
        let is_leaf = refusal.depth == 0;
        let to_time = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let error = match refusal.rule {
            Rule::PeerName(error) => return *error,
            Rule::Malformed => CertificateError::BadEncoding,
            Rule::UnknownIssuer(_) => CertificateError::UnknownIssuer,
            Rule::BadSignature => CertificateError::BadSignature,
            Rule::Expired { now, not_after } if is_leaf => {
                CertificateError::ExpiredContext { time: now, not_after: to_time(not_after) }
            }
            Rule::NotYetValid { now, not_before } if is_leaf => {
                CertificateError::NotValidYetContext { time: now, not_before: to_time(not_before) }
            }
            _ => CertificateError::Other(OtherError(Arc::new(refusal))),
        };
        error.into()
    }
}

impl std::error::Error for Refusal {}

/// rustls puts this form into the error messages that users read.
impl fmt::Debug for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "certificate {} at depth {}: {}", self.certificate, self.depth, self.rule)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Rule::Malformed => write!(f, "it is not a valid X.509 certificate"),
            Rule::UnknownIssuer(issuer) => write!(f, "no path leads from its issuer {issuer} to a trusted CA"),
            Rule::BadSignature => write!(f, "its signature is invalid, or its issuer's key is not supported"),
            Rule::UnsupportedSignature => write!(
                f,
                "its signature algorithm is not supported; use SHA-256 or SHA-384, and for PSS rsa_pss_saltlen:digest"
            ),
            Rule::UnsupportedKey(remedy) => write!(f, "{remedy}"),
            Rule::UnusableExtension(id) => write!(f, "its extension {id} is malformed, repeated or not supported"),
            Rule::NotYetValid { .. } => write!(f, "it is not yet valid"),
            Rule::Expired { .. } => write!(f, "it has expired"),
            Rule::ExtendedKeyUsage(Purpose::Client) => write!(f, "its extendedKeyUsage lacks clientAuth"),
            Rule::ExtendedKeyUsage(Purpose::Server) => write!(f, "its extendedKeyUsage lacks serverAuth"),
            Rule::NetscapeType(Purpose::Client) => write!(f, "its nsCertType lacks client"),
            Rule::NetscapeType(Purpose::Server) => write!(f, "its nsCertType lacks server"),
            Rule::LeafKeyUsage => write!(f, "its keyUsage lacks digitalSignature"),
            Rule::IssuerKeyUsage => write!(f, "it signed a certificate, but its keyUsage lacks keyCertSign"),
            Rule::NotCa => write!(f, "it signed a certificate, but lacks basicConstraints=CA:TRUE"),
            Rule::PathLength(limit) => write!(f, "more CAs are below it than its pathlen:{limit} allows"),
            Rule::NameConstraints { form, ca } => write!(f, "it violates the nameConstraints ({form}) of the CA {ca}"),
            Rule::UnreadableSubject => write!(f, "its subject cannot be compared with the nameConstraints of its CA"),
            Rule::LegacyForm => write!(
                f,
                "the cluster bus needs a certificate of X.509 version 3 without CA:TRUE; reissue it with the extension \
                 basicConstraints=CA:FALSE, or set tls-cluster-allow-legacy-certs yes on every node"
            ),
            Rule::PeerName(_) => write!(f, "it has none of the expected names (tls-expected-peer-name)"),
            Rule::TooComplex => write!(f, "the chain has too many certificates or names to verify"),
        }
    }
}

/// The peer's side of the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Client,
    Server,
}
