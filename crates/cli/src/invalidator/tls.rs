//! TLS towards a database, with the meaning that libpq gives to `sslmode`. The modes of MySQL mean the same.

use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::sync::Arc;

use russet_invalidator::target::{Host, Protocol, SslMode, Target};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, SignatureScheme};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::login::file_or_default;
use crate::admin::{Result, Stream, bail};
use crate::config::{Config, Text};
use crate::reactor::TlsSettings;
use crate::tls::{system_certificates, with_sni};

pub(super) struct Tls {
    pub(super) mode: SslMode,
    pub(super) verifies_server: bool,
    connector: TlsConnector,
}

/// Without a root certificate, `prefer` and `require` encrypt, but accept any server.
#[derive(Debug)]
struct AnyServer(Vec<SignatureScheme>);

impl Tls {
    /// None for `sslmode=disable`.
    pub(super) fn load(target: &Target) -> Result<Option<Tls>> {
        let uses_system_roots = target.root_certificate.as_deref() == Some("system");
        let mode = match target.ssl_mode {
            Some(SslMode::Disable) => return Ok(None),
            // Anyone can obtain a certificate from a public CA, so the name must be verified.
            _ if uses_system_roots => SslMode::VerifyFull,
            // MySQL's client takes a CA for the wish to verify the server.
            None if target.protocol == Protocol::Mysql && target.root_certificate.is_some() => SslMode::VerifyCa,
            mode => mode.unwrap_or(SslMode::Prefer),
        };
        let file = |parameter: &Option<String>, libpq_default: &str| match target.protocol {
            Protocol::Postgres => file_or_default(parameter.as_deref(), libpq_default),
            Protocol::Mysql => parameter.as_ref().map(PathBuf::from),
        };
        let text = |path: PathBuf| Text(path.into_os_string().into_vec());
        let mut config = Config::default();
        if let Some(certificate) = file(&target.certificate, ".postgresql/postgresql.crt") {
            let key = file(&target.key, ".postgresql/postgresql.key");
            config.tls_key_file = text(key.ok_or("a client certificate needs the file of its key".to_owned())?);
            config.tls_cert_file = text(certificate);
        }
        let root = file(&target.root_certificate, ".postgresql/root.crt");
        let verifies_server = root.is_some();
        let client = match root {
            _ if uses_system_roots => {
                TlsSettings::read(&config)?.trusting(&system_certificates()?).client_of_public_server()?
            }
            Some(root) => {
                config.tls_ca_cert_file = text(root);
                let settings = TlsSettings::read(&config)?;
                if mode == SslMode::VerifyFull { settings.client_of_named_server()? } else { settings.client()? }
            }
            None if mode >= SslMode::VerifyCa => {
                let parameter = if target.protocol == Protocol::Postgres { "sslrootcert" } else { "ssl-ca" };
                bail!("this TLS mode needs {parameter}: the file of a CA certificate, or `system`");
            }
            None => {
                let mut client = Arc::unwrap_or_clone(TlsSettings::read(&config)?.client()?);
                let schemes = client.crypto_provider().signature_verification_algorithms.supported_schemes();
                client.dangerous().set_certificate_verifier(Arc::new(AnyServer(schemes)));
                Arc::new(client)
            }
        };
        Ok(Some(Tls { mode, verifies_server, connector: with_sni(client) }))
    }

    pub(super) async fn connect<S: Stream>(&self, host: &Host, stream: S) -> io::Result<TlsStream<S>> {
        let name = ServerName::try_from(host.name.clone());
        self.connector.connect(name.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?, stream).await
    }
}

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> std::result::Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}
