//! Client certificates that OpenSSL accepts and `webpki` refuses: those of X.509 version 1, and those with `CA:TRUE`.
//!
//! `webpki` checks a *stand-in* for such a certificate, which is of version 3 and is no CA, but has the same key,
//! names, dates and usages. Only its signature is checked over the original bytes. The stand-in cannot be an issuer,
//! and the certificates above it are checked as usual.

use rustls::CertificateError;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, TrustAnchor, UnixTime,
};
use webpki::{EndEntityCert, KeyUsage};

use super::certificate::StandIn;

/// A signature algorithm that checks the signature of a stand-in over the original certificate.
#[derive(Debug)]
struct OverOriginal<'a>(&'a dyn SignatureVerificationAlgorithm, &'a StandIn);

/// Checks that the original of `stand_in` is a valid client certificate from one of `anchors`.
pub(super) fn verify(
    stand_in: &StandIn,
    intermediates: &[CertificateDer<'_>],
    anchors: &[TrustAnchor<'_>],
    algorithms: &WebPkiSupportedAlgorithms,
    now: UnixTime,
) -> Result<(), CertificateError> {
    if !stand_in.may_sign {
        return Err(CertificateError::InvalidPurpose);
    }
    let wrapped: Vec<_> = algorithms.all.iter().map(|algorithm| OverOriginal(*algorithm, stand_in)).collect();
    let algorithms: Vec<_> = wrapped.iter().map(|algorithm| algorithm as &dyn SignatureVerificationAlgorithm).collect();
    let leaf = EndEntityCert::try_from(&stand_in.certificate).map_err(|_| CertificateError::BadEncoding)?;
    match leaf.verify_for_usage(&algorithms, anchors, intermediates, now, KeyUsage::client_auth(), None, None) {
        Ok(_) => Ok(()),
        Err(webpki::Error::CertExpired { .. } | webpki::Error::InvalidCertValidity) => Err(CertificateError::Expired),
        Err(webpki::Error::UnknownIssuer) => Err(CertificateError::UnknownIssuer),
        Err(error) => Err(CertificateError::Other(rustls::OtherError(std::sync::Arc::new(error)))),
    }
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, public_key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let OverOriginal(algorithm, stand_in) = self;
        let signed = if message == stand_in.signed_part { &stand_in.original_signed_part } else { message };
        algorithm.verify_signature(public_key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}
