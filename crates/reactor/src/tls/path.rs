//! Searches for a valid path from a peer's certificate to a trusted one.
//!
//! A path consists of the leaf, any number of certificates that the peer sent, and one or more trusted certificates. It
//! does not end at the first trusted certificate, but continues through that certificate's trusted issuers, so that
//! their restrictions apply too. One valid path suffices.

use super::chain_certificate::{Algorithms, ChainCertificate};
use super::refusal::{Refusal, Rule};
use super::restrictions::Restrictions;
use super::trust::{Trusted, TrustedCertificate};

// The limits of one search, which blocks the event loop. A path that exceeds one of them is refused.
const PATH_LEN_MAX: usize = 32;
const STEPS_MAX: usize = 500;
const SIGNATURES_MAX: usize = 100;

/// A depth-first search. Each `continue_*` method returns whether it found a valid path.
struct Search<'a> {
    trusted: &'a Trusted,
    sent: &'a [ChainCertificate],
    algorithms: Algorithms,
    restrictions: Restrictions,
    /// The candidate path, beginning with the leaf.
    path: Vec<&'a ChainCertificate>,
    step_count: usize,
    signature_count: usize,
    /// The most informative reason so far for which a candidate failed.
    refusal: Refusal,
}

/// Checks that a valid path leads from `leaf` to a trusted certificate. `sent` is the rest of the peer's chain, in any
/// order.
pub(super) fn verify(
    trusted: &Trusted,
    leaf: &ChainCertificate,
    sent: &[ChainCertificate],
    algorithms: Algorithms,
    restrictions: Restrictions,
) -> Result<(), Refusal> {
    // This reason stands unless the search finds a more specific one.
    let leaf_depth = 0;
    let refusal = Refusal::new(leaf, leaf_depth, Rule::UnknownIssuer(leaf.describe_issuer()));
    let path = vec![leaf];
    let mut search =
        Search { trusted, sent, algorithms, restrictions, path, step_count: 0, signature_count: 0, refusal };
    if search.continue_from_sent(leaf) { Ok(()) } else { Err(search.refusal) }
}

impl<'a> Search<'a> {
    /// Continues a path whose last certificate, `last`, came from the peer.
    /// Issuers are matched by name, trusted ones first. Signatures are checked once a trusted certificate is reached.
    fn continue_from_sent(&mut self, last: &'a ChainCertificate) -> bool {
        for issuer in self.trusted.with_subject(&last.issuer) {
            if !self.push(&issuer.certificate) {
                return false;
            }
            if self.continue_from_first_trusted(issuer) {
                return true;
            }
            self.path.pop();
        }
        for issuer in self.sent {
            if issuer.subject != last.issuer || self.is_in_path(issuer) {
                continue;
            }
            if !self.push(issuer) {
                return false;
            }
            if self.continue_from_sent(issuer) {
                return true;
            }
            self.path.pop();
        }
        false
    }

    /// Continues a path that has just reached a trusted certificate, so far only by names.
    fn continue_from_first_trusted(&mut self, last: &'a TrustedCertificate) -> bool {
        if let Err(refusal) = self.check_signatures() {
            self.record(refusal);
            return false;
        }
        // The trusted certificates may include some that are not allowed to sign for others.
        if !last.is_authority {
            let rule = if last.certificate.extensions.is_ca() { Rule::IssuerKeyUsage } else { Rule::NotCa };
            self.record(Refusal::new(&last.certificate, self.path.len() - 1, rule));
            return false;
        }
        self.continue_from_trusted(last)
    }

    /// Extends the path through the trusted issuers of `last`, and checks the restrictions once it is complete.
    /// Only the configuration decides where the path ends. The peer cannot avoid a restriction by omitting a
    /// certificate.
    fn continue_from_trusted(&mut self, last: &'a TrustedCertificate) -> bool {
        let issuers = self.trusted.issuers_of(last, self.algorithms);
        if issuers.is_empty() {
            let Err(refusal) = self.restrictions.check(&self.path) else { return true };
            self.record(refusal);
            return false;
        }
        for issuer in issuers {
            // CAs that have signed each other form a cycle.
            if self.is_in_path(&issuer.certificate) {
                continue;
            }
            if !self.push(&issuer.certificate) {
                return false;
            }
            if self.continue_from_trusted(issuer) {
                return true;
            }
            self.path.pop();
        }
        false
    }

    /// Checks from the trusted end downward, so that no time is spent on keys that no CA has certified.
    fn check_signatures(&mut self) -> Result<(), Refusal> {
        for depth in (0..self.path.len() - 1).rev() {
            let certificate = self.path[depth];
            let issuer = self.path[depth + 1];
            self.signature_count += 1;
            if self.signature_count > SIGNATURES_MAX {
                return Err(Refusal::new(certificate, depth, Rule::TooComplex));
            }
            if certificate.is_signed_by(issuer, self.algorithms) {
                continue;
            }
            // The signature was not verified. The remaining checks only select the reason to report.
            if let Some(remedy) = super::certificate::unsupported_key(&issuer.der) {
                return Err(Refusal::new(issuer, depth + 1, Rule::UnsupportedKey(remedy)));
            }
            let is_supported = self.algorithms.iter().any(|algorithm| certificate.uses_algorithm(*algorithm));
            let rule = if is_supported { Rule::BadSignature } else { Rule::UnsupportedSignature };
            return Err(Refusal::new(certificate, depth, rule));
        }
        Ok(())
    }

    /// Appends a certificate to the path. Returns false, and appends nothing, at a limit of the search.
    fn push(&mut self, certificate: &'a ChainCertificate) -> bool {
        if self.step_count >= STEPS_MAX || self.path.len() >= PATH_LEN_MAX {
            self.record(Refusal::new(certificate, self.path.len(), Rule::TooComplex));
            return false;
        }
        self.step_count += 1;
        self.path.push(certificate);
        true
    }

    fn is_in_path(&self, certificate: &ChainCertificate) -> bool {
        self.path.iter().any(|used| used.der == certificate.der)
    }

    /// Records why a candidate path failed. An earlier reason is replaced only if it is an unknown issuer or a bad
    /// signature, which may merely mean that the wrong CA was tried.
    fn record(&mut self, refusal: Refusal) {
        if self.refusal.is_unknown_issuer() {
            self.refusal = refusal;
        }
    }
}
