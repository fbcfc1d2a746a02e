//! A program that uses the library, and rustls with ring. `scripts/test` runs it with the library's default features.

use russet_core::config::Config;
use russet_reactor::TlsSettings;

fn main() {
    // These calls panic if the library has enabled a second provider in rustls.
    let _ = rustls::ServerConfig::builder();
    let _ = rustls::ClientConfig::builder();

    let config = Config::default();
    let settings = TlsSettings::read(&config).expect("the default settings are valid");
    let client: std::sync::Arc<rustls::ClientConfig> = settings.client().expect("a client needs no certificate");
    let name = "localhost".try_into().expect("a host name");
    let connection = rustls::ClientConnection::new(client, name).expect("a connection");
    assert!(connection.wants_write(), "the handshake has begun");
}
