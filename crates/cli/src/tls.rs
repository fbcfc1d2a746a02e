//! The TLS client of the subcommands: which certificates it accepts, and which server name it sends.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::admin::address::Address;
use crate::admin::{Result, bail};
use crate::config::Config;
use crate::endpoint::connect_tcp;
use crate::reactor::TlsSettings;

#[derive(Clone)]
pub(super) struct TlsClient {
    /// For a server that is dialed by its hostname, or named by `--sni`.
    by_name: TlsConnector,
    /// For a server that is dialed by its IP address.
    by_address: TlsConnector,
    /// The server name from `--sni`.
    name: Option<ServerName<'static>>,
    /// The hostnames that the nodes of a cluster announce.
    announced: Arc<Mutex<BTreeMap<Address, ServerName<'static>>>>,
    /// The hostname on the command line. It is the last choice for nodes that a cluster lists by IP address.
    seed_name: Option<ServerName<'static>>,
}

impl TlsClient {
    pub(super) fn new(config: Config, sni: Option<&str>, seed_host: Option<&str>) -> Result<TlsClient> {
        let has_ca = !config.tls_ca_cert_file.is_empty() || !config.tls_ca_cert_dir.is_empty();
        let system = if has_ca { Vec::new() } else { system_certificates()? };
        let settings = TlsSettings::read(&config)?.trusting(&system);
        let (by_name, by_address) = if !config.tls_expected_peer_name.trim_ascii().is_empty() {
            let client = settings.client()?;
            (client.clone(), client)
        } else if has_ca {
            // Nodes know each other by address, so their certificates need not list it.
            (settings.client_of_named_server()?, settings.client()?)
        } else {
            // Anyone can obtain a certificate from a public CA, so some name must always be verified.
            let client = settings.client_of_public_server()?;
            (client.clone(), client)
        };
        let name = sni.map(|name| name.to_owned().try_into().map_err(|_| format!("--sni: {name} is not a hostname")));
        Ok(TlsClient {
            by_name: with_sni(by_name),
            by_address: with_sni(by_address),
            name: name.transpose()?,
            announced: Arc::default(),
            seed_name: seed_host.and_then(hostname),
        })
    }

    pub(super) fn note_hostname(&self, address: &Address, name: &str) {
        let mut announced = self.announced.lock().unwrap_or_else(PoisonError::into_inner);
        announced.extend(hostname(name).map(|name| (address.clone(), name)));
    }

    pub(super) async fn connect(&self, address: &Address) -> io::Result<TlsStream<TcpStream>> {
        let handshake = async |connector: &TlsConnector, name: Option<ServerName<'static>>| {
            let stream = connect_tcp(address).await?;
            connector.connect(name.unwrap_or(stream.peer_addr()?.ip().into()), stream).await
        };
        let given = self.name.clone().or_else(|| hostname(&address.host));
        if given.is_some() {
            return handshake(&self.by_name, given).await;
        }
        let announced = self.announced.lock().unwrap_or_else(PoisonError::into_inner).get(address).cloned();
        if announced.is_some() {
            match handshake(&self.by_address, announced).await {
                // The certificate is invalid for that name, but may have the name of the whole cluster.
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
                result => return result,
            }
        }
        handshake(&self.by_address, self.seed_name.clone()).await
    }
}

pub(super) fn with_sni(client: Arc<ClientConfig>) -> TlsConnector {
    let mut client = Arc::unwrap_or_clone(client);
    client.enable_sni = true;
    Arc::new(client).into()
}

/// The host as a TLS server name. None for an IP address.
fn hostname(host: &str) -> Option<ServerName<'static>> {
    host.to_owned().try_into().ok().map(ServerName::DnsName)
}

/// The system's CA certificates, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`.
pub(super) fn system_certificates() -> Result<Vec<CertificateDer<'static>>> {
    let found = rustls_native_certs::load_native_certs();
    if found.certs.is_empty() {
        let cause = found.errors.first().map_or(String::new(), |error| format!(": {error}"));
        bail!("TLS requires --cacert, because this system has no CA certificates{cause}");
    }
    Ok(found.certs)
}
