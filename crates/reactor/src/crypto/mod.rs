//! Selects the cryptographic library: aws-lc-rs with the Cargo feature of that name, and otherwise ring.
//!
//! The two have the same interface, so no other module names either. docs/internals/packages.md explains why both
//! remain.

#[cfg(feature = "aws-lc-rs")]
mod aws_lc;

#[cfg(feature = "aws-lc-rs")]
pub(crate) use aws_lc::default_provider;
#[cfg(feature = "aws-lc-rs")]
pub use aws_lc_rs::{aead, digest, hmac};
#[cfg(feature = "aws-lc-rs")]
pub(crate) use rustls::crypto::aws_lc_rs::{ALL_KX_GROUPS, cipher_suite, kx_group};

#[cfg(not(feature = "aws-lc-rs"))]
pub use ring::{aead, digest, hmac};
#[cfg(not(feature = "aws-lc-rs"))]
pub(crate) use ring_provider as default_provider;
#[cfg(not(feature = "aws-lc-rs"))]
pub(crate) use rustls::crypto::ring::{ALL_KX_GROUPS, cipher_suite, kx_group};

/// Whether the library can sign and verify with keys on the curve P-521.
pub(crate) const SUPPORTS_P521: bool = cfg!(feature = "aws-lc-rs");

#[expect(deprecated, reason = "rustls discourages ring only because it has no post-quantum key exchange")]
pub(crate) fn ring_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
