//! Warns if other nodes would refuse this node's own certificates. It is no error, because they may trust other CAs.

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::CertifiedKey;

use super::TlsSettings;
use super::chain_certificate::ChainCertificate;
use super::refusal::Refusal;
use super::restrictions::Restrictions;
use super::verifier::Peer;
use crate::base::log;

/// Checks the server certificate and, if this node connects to others over TLS, its client certificate.
pub(super) fn warn_if_refused(settings: &TlsSettings<'_>, server: &CertifiedKey, client: Option<&CertifiedKey>) {
    let config = settings.config;
    if let Err(refusal) = check(settings, &server.cert, Peer::Server) {
        warn("tls-cert-file", "server", &refusal);
    }
    let Some(client) = client else { return };
    if !has_tls_links(settings) {
        return;
    }
    let peer = if config.tls_cluster { Peer::BusNode } else { Peer::Client };
    if let Err(refusal) = check(settings, &client.cert, peer) {
        let directive = if config.tls_client_cert_file.is_empty() { "tls-cert-file" } else { "tls-client-cert-file" };
        warn(directive, "client", &refusal);
    }
}

/// Verifies `chain` as a node with the same CAs would if this node were its `peer`. No particular name is expected.
fn check(settings: &TlsSettings<'_>, chain: &[CertificateDer<'_>], peer: Peer) -> Result<(), Refusal> {
    let Some((leaf, intermediates)) = chain.split_first() else { return Ok(()) };
    let now = UnixTime::now();
    let Err(refusal) = settings.verifier(peer, Vec::new()).verify(leaf, intermediates, &[], now) else { return Ok(()) };
    // Without links to other nodes, the CA file is only for clients, and need not contain the server's own CA.
    if refusal.is_unknown_issuer() && !has_tls_links(settings) {
        let leaf = ChainCertificate::parse(leaf).ok_or_else(Refusal::malformed_leaf)?;
        // Only the leaf's own restrictions, such as its validity and key usage, can be checked.
        let matched_name = None;
        return Restrictions::new(peer.purpose(), now, matched_name).check(&[&leaf]);
    }
    Err(refusal)
}

fn has_tls_links(settings: &TlsSettings<'_>) -> bool {
    settings.config.tls_cluster || settings.config.tls_replication
}

fn warn(directive: &str, side: &str, refusal: &Refusal) {
    log::warning(&format!(
        "A Russet peer with the same CAs would refuse {directive} as a {side} certificate: {refusal}"
    ));
}
