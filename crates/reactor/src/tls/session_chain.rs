//! Checks that the client certificate of a cached session is still valid.
//!
//! rustls does not verify the chain of a resumed session, and each TLS 1.3 resumption creates new sessions. Without
//! this check, a client could use an expired certificate for as long as it keeps reconnecting.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;

use super::certificate;

#[derive(Debug)]
pub(super) struct ChainCheck {
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    /// The earliest expiry of a trusted CA, in seconds since 1970.
    pub(super) authorities_not_after: i64,
}

impl ChainCheck {
    /// Whether the chain in a session, as rustls encodes it, is valid at `now`. A session without a chain is valid.
    pub(super) fn is_valid(&self, session: &[u8], now: UnixTime) -> bool {
        let Some(chain) = parse_chain(session) else { return false };
        let Some((leaf, intermediates)) = chain.split_first() else { return true };
        let is_current = |not_after: i64| now.as_secs() as i64 <= not_after;
        let is_chain_current = chain.iter().all(|der| certificate::not_after(der).is_some_and(is_current));
        if is_chain_current && is_current(self.authorities_not_after) {
            return true;
        }
        // The client's path may not need the certificate that has expired.
        self.verifier.verify_client_cert(leaf, intermediates, now).is_ok()
    }
}

/// Extracts the client's chain. rustls has no accessor for it, so this depends on its encoding of a session. The tests
/// in `tests/system/tls/sessions.rs` fail if that changes.
fn parse_chain(mut session: &[u8]) -> Option<Vec<CertificateDer<'_>>> {
    let has_server_name = take_flag(&mut session)?;
    if has_server_name {
        take_with_length(&mut session, 1)?;
    }
    let _version_and_suite = session.split_off(..4)?;
    let _secret = take_with_length(&mut session, 1)?;
    let _is_secret_extended = take_flag(&mut session)?;
    let has_chain = take_flag(&mut session)?;
    let mut chain = Vec::new();
    if has_chain {
        let mut list = take_with_length(&mut session, 3)?;
        while !list.is_empty() {
            let der = take_with_length(&mut list, 3)?;
            chain.push(CertificateDer::from(der));
        }
    }
    Some(chain)
}

fn take_flag(input: &mut &[u8]) -> Option<bool> {
    match input.split_off_first()? {
        0 => Some(false),
        1 => Some(true),
        _ => None,
    }
}

/// Takes a field that follows its big-endian length.
fn take_with_length<'a>(input: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let prefix = input.split_off(..length_bytes)?;
    let length = prefix.iter().fold(0, |length, &byte| length << 8 | usize::from(byte));
    input.split_off(..length)
}
