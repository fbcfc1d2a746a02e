//! The errors of the administration client and the tools.

use std::{fmt, io};

use rustls::{AlertDescription, CertificateError};

use super::address::Address;

pub type Result<T> = std::result::Result<T, Error>;

/// A failure. The message is for the operator, and may quote a node's reply. Code decides by the kind, by [`Error::code`]
/// or by [`Error::reply`], because the message also contains addresses, paths and hints.
#[derive(Clone, Debug)]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
    origin: Origin,
}

#[derive(Clone, Debug)]
enum Origin {
    /// A node's error reply, without the leading `-`.
    Reply(Box<str>),
    Tls(TlsFault),
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The connection failed, timed out or carried an invalid reply.
    Connection(Fault),
    /// The credentials are missing, wrong or insufficient.
    Denied,
    /// The node sent any other error reply.
    Reply,
    Other,
}

/// How a connection has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// No process listens at the address.
    Refused,
    /// The node has closed an established connection.
    Closed,
    /// A request has made no progress within the connection's timeout.
    NoReply,
    /// The TCP or TLS handshake has timed out, or the kernel has abandoned the connection.
    TimedOut,
    Other,
}

/// A failure of TLS that an option of the tools can remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsFault {
    /// The node requires a client certificate.
    CertificateRequired,
    /// No trusted certificate has signed the node's certificate.
    UnknownIssuer,
    /// The node's certificate lacks the required name.
    WrongName,
}

impl Error {
    pub fn new(kind: ErrorKind, message: String) -> Error {
        Error { kind, message, origin: Origin::Other }
    }

    /// The error of another kind of server, which has a code such as an SQLSTATE.
    pub fn with_code(kind: ErrorKind, message: String, code: &str) -> Error {
        Error { kind, message, origin: Origin::Reply(code.into()) }
    }

    /// The error for a node's error reply.
    pub(super) fn of_reply(address: &Address, reply: &str) -> Error {
        let kind = match code_of(reply) {
            "NOAUTH" | "WRONGPASS" | "NOPERM" | "DENIED" => ErrorKind::Denied,
            _ => ErrorKind::Reply,
        };
        Error { kind, message: format!("{address}: {reply}"), origin: Origin::Reply(reply.into()) }
    }

    /// Records the failure of TLS that has caused this error, if `cause` is one.
    pub fn caused_by(self, cause: &io::Error) -> Error {
        let fault = match cause.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::AlertReceived(AlertDescription::CertificateRequired)) => TlsFault::CertificateRequired,
            Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => TlsFault::UnknownIssuer,
            Some(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => TlsFault::WrongName,
            _ => return self,
        };
        Error { origin: Origin::Tls(fault), ..self }
    }

    /// The node's error reply, such as `ERR unknown command`. Empty if the error has another origin.
    pub fn reply(&self) -> &str {
        match &self.origin {
            Origin::Reply(reply) => reply,
            Origin::Tls(_) | Origin::Other => "",
        }
    }

    /// The first word of the node's error reply, such as `OOM`. Empty if the error has another origin.
    pub fn code(&self) -> &str {
        code_of(self.reply())
    }

    pub fn tls_fault(&self) -> Option<TlsFault> {
        match self.origin {
            Origin::Tls(fault) => Some(fault),
            Origin::Reply(_) | Origin::Other => None,
        }
    }

    /// Does the node lack the command, for example because it is renamed or disabled?
    pub fn is_unknown_command(&self) -> bool {
        self.reply().starts_with("ERR unknown command")
    }

    /// Has a cluster node replied that it does not know the node ID in the request?
    pub fn is_unknown_node(&self) -> bool {
        self.reply().starts_with("ERR Unknown node")
    }

    /// Has the connection failed, so that it must be dropped?
    pub fn is_connection_failure(&self) -> bool {
        matches!(self.kind, ErrorKind::Connection(_))
    }

    /// Can the same request succeed later, without action by the operator?
    pub fn is_transient(&self) -> bool {
        matches!(self.kind, ErrorKind::Connection(_) | ErrorKind::Reply)
    }

    /// Appends a line with the consequence or the remedy.
    pub fn with_hint(self, hint: &str) -> Error {
        Error { message: format!("{}\n{hint}", self.message), ..self }
    }

    /// Replaces the kind, for a caller that knows more about the cause.
    pub fn with_kind(self, kind: ErrorKind) -> Error {
        Error { kind, ..self }
    }
}

fn code_of(reply: &str) -> &str {
    reply.split(' ').next().unwrap_or_default()
}

impl From<String> for Error {
    fn from(message: String) -> Error {
        Error::new(ErrorKind::Other, message)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// Returns an error with a formatted message.
#[macro_export]
macro_rules! bail {
    ($($argument:tt)*) => {
        return Err($crate::Error::from(format!($($argument)*)))
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_comes_from_the_reply_alone() {
        let error = Error::of_reply(&Address::loopback(1), "ERR no such key 'x: OOM'").with_hint("NOPERM");
        assert_eq!((error.code(), error.reply()), ("ERR", "ERR no such key 'x: OOM'"));
        assert_eq!(Error::from("127.0.0.1:1: OOM".to_owned()).code(), "");
    }

    #[test]
    fn a_failure_of_tls_is_classified_by_its_type() {
        let fault_of = |cause: io::Error| Error::from(cause.to_string()).caused_by(&cause).tls_fault();
        let unknown_issuer = rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
        assert_eq!(fault_of(io::Error::other(unknown_issuer)), Some(TlsFault::UnknownIssuer));
        assert_eq!(fault_of(io::Error::other("/etc/UnknownIssuer")), None);
    }
}
