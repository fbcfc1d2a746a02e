//! The TLS client of the subcommands: which certificates it accepts, and which server name it sends.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::admin::Result;
use crate::config::{Config, Text};
use crate::reactor::TlsSettings;

/// The CA bundles of Debian, Red Hat, SUSE, and of Alpine, macOS and BSD.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

#[derive(Clone)]
pub(super) struct TlsClient {
    connector: TlsConnector,
    /// The server name from `--sni`.
    name: Option<ServerName<'static>>,
    /// The hostname on the command line. It is also used as the server name for nodes that a cluster lists by IP
    /// address.
    seed_name: Option<ServerName<'static>>,
}

impl TlsClient {
    pub(super) fn new(mut config: Config, sni: Option<&str>, seed_host: Option<&str>) -> Result<TlsClient> {
        let has_ca = !config.tls_ca_cert_file.is_empty() || !config.tls_ca_cert_dir.is_empty();
        let bundle = (!has_ca).then(system_bundle).transpose()?;
        if let Some(path) = &bundle {
            config.tls_ca_cert_file = Text::from(path.as_os_str().as_bytes());
        }
        let mut client = Arc::unwrap_or_clone(TlsSettings::read(&config)?.client()?);
        client.enable_sni = true;
        // Anyone can obtain a certificate from a public CA, so its name must be verified.
        if let Some(path) = bundle.filter(|_| config.tls_expected_peer_name.trim_ascii().is_empty()) {
            let mut roots = RootCertStore::empty();
            let certificates = CertificateDer::pem_file_iter(&path).into_iter().flatten();
            roots.add_parsable_certificates(certificates.map_while(|certificate| certificate.ok()));
            let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), client.crypto_provider().clone());
            let verifier = verifier.build().map_err(|error| format!("{}: {error}", path.display()))?;
            client.dangerous().set_certificate_verifier(verifier);
        }
        let name = sni.map(|name| name.to_owned().try_into().map_err(|_| format!("--sni: {name} is not a hostname")));
        Ok(TlsClient {
            connector: Arc::new(client).into(),
            name: name.transpose()?,
            seed_name: seed_host.and_then(hostname),
        })
    }

    pub(super) async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = self.name.clone().or_else(|| hostname(host)).or_else(|| self.seed_name.clone());
        self.connector.connect(name.unwrap_or(stream.peer_addr()?.ip().into()), stream).await
    }
}

/// The host as a TLS server name. None for an IP address.
fn hostname(host: &str) -> Option<ServerName<'static>> {
    host.to_owned().try_into().ok().map(ServerName::DnsName)
}

fn system_bundle() -> Result<PathBuf> {
    let chosen = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()).map(PathBuf::from);
    let bundle = chosen.or_else(|| SYSTEM_BUNDLES.iter().map(PathBuf::from).find(|path| path.is_file()));
    bundle.ok_or_else(|| "TLS requires --cacert, because this system has no CA certificates".to_owned().into())
}
