//! Completes this node's own chains from its CA file, and refuses a CA file in which that would admit strangers.
//!
//! If other nodes would refuse an own chain, that causes only a warning, because they may trust other CAs.

use std::cmp::Reverse;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::sign::CertifiedKey;

use super::chain_certificate::ChainCertificate;
use super::refusal::Refusal;
use super::restrictions::Restrictions;
use super::verifier::Peer;
use super::{TlsSettings, pem_file};
use crate::base::log;
use crate::config::TlsAuthClients;

/// The most intermediates that are added. It also ends a cycle of CAs that have signed each other.
const INTERMEDIATES_MAX: usize = 8;

/// Appends the trusted intermediates above a lone leaf, as OpenSSL does, for peers that trust only the root.
pub(super) fn complete(settings: &TlsSettings<'_>, chain: &mut Vec<CertificateDer<'static>>) {
    let intermediates = missing_intermediates(settings, chain);
    chain.extend(intermediates.iter().map(|intermediate| intermediate.der.clone()));
}

/// Fails if an intermediate of an own chain is trusted without its root, beside an unrelated root. It then seems to be
/// in the CA file only to complete that chain, but would also admit its CA's other customers. Redis would not trust it.
/// Without any root in the CA file, the operator has evidently chosen the intermediate to verify peers.
pub(super) fn refuse_lone_intermediates(settings: &TlsSettings<'_>) -> Result<(), String> {
    if !admits_any_name(settings) || !settings.trusted.has_root() {
        return Ok(());
    }
    let config = settings.config;
    let files = [("tls-cert-file", &config.tls_cert_file), ("tls-client-cert-file", &config.tls_client_cert_file)];
    for (directive, path) in files {
        let chain = pem_file::certificates(&path.display()).unwrap_or_default();
        if let Some(intermediate) = lone_intermediate(settings, &chain) {
            return Err(format!(
                "The intermediate {} of {directive} is among the trusted CAs without its root, so it would admit every \
                 client and node that it has issued. If it only completes the chain, move it from the CA file to the \
                 end of {directive}. To trust it, add its root to the CA file",
                intermediate.describe()
            ));
        }
    }
    Ok(())
}

/// Whether a trusted CA's signature suffices for some peer, whatever name its certificate has.
fn admits_any_name(settings: &TlsSettings<'_>) -> bool {
    let config = settings.config;
    let expects_name = !config.tls_expected_peer_name.trim_ascii().is_empty();
    config.tls_auth_clients != TlsAuthClients::No || (has_tls_links(settings) && !expects_name)
}

/// The highest trusted CA above `chain`. None if there is none, or if the chain leads to a trusted root.
fn lone_intermediate<'a>(settings: &'a TlsSettings<'_>, chain: &[CertificateDer<'_>]) -> Option<&'a ChainCertificate> {
    let algorithms = settings.provider.signature_verification_algorithms.all;
    let mut highest = None;
    for certificate in chain.iter().filter_map(ChainCertificate::parse) {
        let issuers = std::iter::successors(valid_issuer(settings, &certificate), |last| valid_issuer(settings, last));
        let Some(top) = issuers.take(INTERMEDIATES_MAX).last() else { continue };
        // A cross-signed CA may be trusted twice, and a root that has expired still restricts its intermediates.
        let has_root = settings
            .trusted
            .with_subject(&top.subject)
            .any(|twin| twin.certificate.is_self_issued() || !settings.trusted.issuers_of(twin, algorithms).is_empty());
        if has_root {
            return None;
        }
        highest = Some(top);
    }
    highest
}

fn missing_intermediates<'a>(settings: &'a TlsSettings<'_>, chain: &[CertificateDer<'_>]) -> Vec<&'a ChainCertificate> {
    let [leaf] = chain else { return Vec::new() };
    let first = ChainCertificate::parse(leaf).and_then(|leaf| valid_issuer(settings, &leaf));
    let issuers = std::iter::successors(first, |last| valid_issuer(settings, last));
    issuers.take_while(|issuer| !issuer.is_self_issued()).take(INTERMEDIATES_MAX).collect()
}

/// A trusted CA that has signed `certificate` and is valid now. As in OpenSSL, the first one in the file selects
/// among cross-signed certificates. Its latest renewal is used.
fn valid_issuer<'a>(settings: &'a TlsSettings<'_>, certificate: &ChainCertificate) -> Option<&'a ChainCertificate> {
    let algorithms = settings.provider.signature_verification_algorithms.all;
    let now = UnixTime::now().as_secs();
    // Clients may support a signature that this server cannot check.
    let can_verify = algorithms.iter().any(|algorithm| certificate.uses_algorithm(*algorithm));
    let has_signed = |issuer: &ChainCertificate| {
        if can_verify {
            certificate.is_signed_by(issuer, algorithms)
        } else {
            !certificate.names_other_key_than(issuer)
        }
    };
    let authorities = settings.trusted.with_subject(&certificate.issuer).filter(|trusted| trusted.is_authority);
    let valid: Vec<&ChainCertificate> = authorities
        .map(|trusted| &trusted.certificate)
        .filter(|issuer| (issuer.not_before..=issuer.not_after).contains(&now) && has_signed(issuer))
        .collect();
    let first = *valid.first()?;
    valid.into_iter().filter(|issuer| issuer.issuer == first.issuer).min_by_key(|issuer| Reverse(issuer.not_after))
}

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
