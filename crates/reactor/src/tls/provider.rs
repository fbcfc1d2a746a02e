//! The cryptographic provider of rustls, which is AWS-LC.

use std::sync::Arc;

use rustls::Error;
use rustls::crypto::{CryptoProvider, KeyProvider, aws_lc_rs};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::SigningKey;

/// Returns a provider whose random generator is ready for a handshake.
///
/// Unless it was built with `AWS_LC_SYS_NO_JITTER_ENTROPY`, AWS-LC seeds the generator at its first use by timing the
/// CPU. That would block the event loop during the first handshake, so the first use is here.
pub(super) fn seeded() -> Result<CryptoProvider, String> {
    let provider = CryptoProvider { key_provider: &KeyLoader, ..aws_lc_rs::default_provider() };
    provider.secure_random.fill(&mut [0]).map_err(|_| "The random generator of TLS cannot be seeded")?;
    Ok(provider)
}

/// Loads a private key only if it can sign. AWS-LC accepts some malformed RSA keys, with which every handshake fails.
#[derive(Debug)]
struct KeyLoader;

impl KeyProvider for KeyLoader {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        let key = aws_lc_rs::sign::any_supported_type(&key)?;
        let schemes = aws_lc_rs::default_provider().signature_verification_algorithms.supported_schemes();
        let signer = key.choose_scheme(&schemes).ok_or_else(|| Error::General("no signature scheme".to_owned()))?;
        signer.sign(b"test")?;
        Ok(key)
    }
}
