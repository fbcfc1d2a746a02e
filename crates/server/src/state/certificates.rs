//! The certificates in use for TLS, as INFO shows them.

/// One certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// Its serial number, in hexadecimal digits.
    pub serial: String,
    /// The last second in which the certificate is valid, in seconds since 1970.
    pub not_after: i64,
}

/// The certificates in use. A field is None if TLS runs without that certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificates {
    /// The certificate presented to clients that connect to this server.
    pub server: Option<Certificate>,
    /// The certificate presented to servers that this server connects to.
    pub client: Option<Certificate>,
    /// The trusted CA certificate that expires first.
    pub ca: Option<Certificate>,
}
