//! Classifies and describes the failure of a TLS handshake.

use std::io::{self, ErrorKind};

use rustls::Error;

use crate::base::disk::reason;

pub(crate) struct HandshakeFailure {
    pub(crate) kind: FailureKind,
    pub(crate) reason: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// The peer disconnected without beginning a handshake, as a TCP health check does.
    Probe,
    /// The peer's certificate is missing or invalid, which is a failed login.
    Certificate,
    Other,
}

impl HandshakeFailure {
    pub(crate) fn new(error: &io::Error, has_answered_hello: bool) -> HandshakeFailure {
        let kind = match tls_error(error) {
            Some(Error::InvalidCertificate(_) | Error::NoCertificatesPresented) => FailureKind::Certificate,
            _ if has_answered_hello || error.kind() == ErrorKind::InvalidData => FailureKind::Other,
            _ => FailureKind::Probe,
        };
        HandshakeFailure { kind, reason: describe(error) }
    }

    pub(crate) fn timeout() -> HandshakeFailure {
        HandshakeFailure { kind: FailureKind::Other, reason: "the handshake timed out".to_owned() }
    }
}

/// The error of the TLS session, unless the socket has failed.
pub(crate) fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

fn describe(error: &io::Error) -> String {
    match tls_error(error) {
        // A client withholds a certificate whose key none of the offered signature schemes fits.
        Some(Error::NoCertificatesPresented) => {
            format!("{error}, or only one with an unsupported curve such as secp256k1 or Ed448")
        }
        // The text may quote the peer's certificate.
        Some(error) => error.to_string().replace(char::is_control, " "),
        None if error.kind() == ErrorKind::UnexpectedEof => "the peer disconnected during the TLS handshake".to_owned(),
        None => reason(error),
    }
}
