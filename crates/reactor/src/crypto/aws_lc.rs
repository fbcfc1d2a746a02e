//! The provider of rustls for AWS-LC. It calls ring where AWS-LC is stricter, so that every key that works in a build
//! with ring works here too.

use std::sync::{Arc, LazyLock};

use rustls::Error;
use rustls::crypto::{CryptoProvider, KeyProvider, WebPkiSupportedAlgorithms, aws_lc_rs, ring};
use rustls::pki_types::{PrivateKeyDer, SignatureVerificationAlgorithm, alg_id};
use rustls::sign::SigningKey;

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// rustls needs static lists, so these are built once.
static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let original = aws_lc_rs::default_provider().signature_verification_algorithms;
    let mapping = original.mapping.iter().map(|(scheme, algorithms)| (*scheme, with_rsa_of_ring(algorithms)));
    WebPkiSupportedAlgorithms { all: with_rsa_of_ring(original.all), mapping: Vec::leak(mapping.collect()) }
});

pub(crate) fn default_provider() -> CryptoProvider {
    CryptoProvider {
        signature_verification_algorithms: *ALGORITHMS,
        key_provider: &KeyLoader,
        ..aws_lc_rs::default_provider()
    }
}

/// Replaces the algorithms that verify RSA signatures. Some generators produce a modulus of 2,047 bits when they are
/// asked for 2,048. OpenSSL and ring accept such a key, and AWS-LC does not.
fn with_rsa_of_ring(algorithms: &[Algorithm]) -> &'static [Algorithm] {
    let of_ring = super::ring_provider().signature_verification_algorithms.all;
    let replace = |algorithm: &Algorithm| {
        let mut rsa = of_ring.iter().filter(|other| other.public_key_alg_id() == alg_id::RSA_ENCRYPTION);
        let equivalent = rsa.find(|other| other.signature_alg_id() == algorithm.signature_alg_id());
        *equivalent.unwrap_or(algorithm)
    };
    Vec::leak(algorithms.iter().map(replace).collect())
}

/// Loads a private key with AWS-LC, or else with ring. Only ring reads the Ed25519 keys that ring 0.16 wrote.
#[derive(Debug)]
struct KeyLoader;

impl KeyProvider for KeyLoader {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        match aws_lc_rs::sign::any_supported_type(&key) {
            Ok(loaded) if can_sign(&*loaded) => Ok(loaded),
            _ => ring::sign::any_supported_type(&key),
        }
    }
}

/// AWS-LC loads some malformed RSA keys, with which every handshake would then fail.
fn can_sign(key: &dyn SigningKey) -> bool {
    let signer = key.choose_scheme(&ALGORITHMS.supported_schemes());
    signer.is_some_and(|signer| signer.sign(b"test").is_ok())
}
