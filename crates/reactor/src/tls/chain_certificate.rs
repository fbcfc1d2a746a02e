//! A certificate, decoded once for the verification of chains.

use der::asn1::{AnyRef, BitStringRef};
use der::oid::db::rfc4519::COMMON_NAME;
use der::{Decode, Encode, Sequence};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use webpki::RawPublicKeyEntity;
use x509_cert::Version;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, SubjectKeyIdentifier};

use super::certificate::{self, TbsCertificate};
use super::extensions::{Extensions, KEY_CERT_SIGN, NETSCAPE_CA};
use super::names::DirectoryName;
use crate::base::log;

/// The most characters of a name or serial number in a log line. A peer chooses both.
const LOGGED_CHARACTERS_MAX: usize = 64;

pub(super) type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

#[derive(Debug)]
pub(super) struct ChainCertificate {
    pub(super) der: CertificateDer<'static>,
    pub(super) version: Version,
    pub(super) subject: DirectoryName,
    pub(super) issuer: DirectoryName,
    /// In seconds since 1970, like `not_after`.
    pub(super) not_before: u64,
    pub(super) not_after: u64,
    pub(super) extensions: Extensions,
    key_id: Option<Vec<u8>>,
    issuer_key_id: Option<Vec<u8>>,
    public_key: SubjectPublicKeyInfoDer<'static>,
    signed_part: Vec<u8>,
    signature_algorithm: Vec<u8>,
    signature: Vec<u8>,
}

/// A certificate whose signed part is not decoded, so that the signature is checked over the original bytes.
#[derive(Sequence)]
struct Envelope<'a> {
    signed_part: AnyRef<'a>,
    algorithm: AnyRef<'a>,
    signature: BitStringRef<'a>,
}

impl ChainCertificate {
    /// Decodes a certificate without verifying it. None if it is malformed. An invalid extension value does not fail
    /// here; `Extensions::unusable` records it if it matters.
    pub(super) fn parse(der: &CertificateDer<'_>) -> Option<ChainCertificate> {
        let envelope = Envelope::from_der(der).ok()?;
        let fields: TbsCertificate<'_> = envelope.signed_part.decode_as().ok()?;
        // The signature covers only the inner copy of the algorithm.
        if fields.algorithm != envelope.algorithm {
            return None;
        }
        // Key identifiers are only hints for finding the issuer, so a malformed one counts as absent.
        let key_id = fields.extension::<SubjectKeyIdentifier>().unwrap_or_default();
        let issuer_id = fields.extension::<AuthorityKeyIdentifier>().unwrap_or_default();
        Some(ChainCertificate {
            der: der.clone().into_owned(),
            version: fields.version.unwrap_or(Version::V1),
            subject: DirectoryName::parse(fields.subject),
            issuer: DirectoryName::parse(fields.issuer),
            not_before: certificate::seconds(fields.validity.not_before)?,
            not_after: certificate::seconds(fields.validity.not_after)?,
            extensions: Extensions::parse(fields.extensions.as_deref().unwrap_or_default()),
            key_id: key_id.map(|id| id.0.as_bytes().to_vec()),
            issuer_key_id: issuer_id.and_then(|id| id.key_identifier).map(|id| id.as_bytes().to_vec()),
            public_key: fields.public_key.to_der().ok()?.into(),
            signed_part: envelope.signed_part.to_der().ok()?,
            signature_algorithm: envelope.algorithm.value().to_vec(),
            signature: envelope.signature.as_bytes()?.to_vec(),
        })
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    /// Whether the certificate has a form that RFC 5280 does not intend for a peer, but that OpenSSL writes by default.
    pub(super) fn is_legacy_leaf(&self) -> bool {
        self.version != Version::V3 || self.extensions.is_ca()
    }

    /// Whether this is a CA that may sign certificates. Version 1 has no field for that, and counts if it is
    /// self-issued.
    pub(super) fn is_authority(&self) -> bool {
        let is_ca = self.extensions.is_ca() || self.is_version_1_root();
        is_ca && self.extensions.allows_any_key_usage(KEY_CERT_SIGN)
    }

    /// Whether the certificate lacks `basicConstraints`, but has an older mark of a CA. OpenSSL accepts that in a root.
    pub(super) fn is_implicit_authority(&self) -> bool {
        if self.extensions.basic_constraints.is_some() {
            return false;
        }
        let signs_certificates = self.extensions.key_usage.is_some_and(|usage| usage & KEY_CERT_SIGN != 0);
        let is_netscape_ca = self.extensions.netscape_type.is_some_and(|bits| bits & NETSCAPE_CA != 0);
        self.is_version_1_root() || signs_certificates || is_netscape_ca
    }

    fn is_version_1_root(&self) -> bool {
        self.version == Version::V1 && self.extensions.basic_constraints.is_none() && self.is_self_issued()
    }

    /// Whether the key identifiers show that another key than that of `issuer` signed this certificate.
    pub(super) fn names_other_key_than(&self, issuer: &ChainCertificate) -> bool {
        match (&self.issuer_key_id, &issuer.key_id) {
            (Some(named), Some(actual)) => named != actual,
            _ => false,
        }
    }

    /// Whether the key of `issuer` verifies the signature. Several of `algorithms` may fit, one for each type of key.
    pub(super) fn is_signed_by(&self, issuer: &ChainCertificate, algorithms: Algorithms) -> bool {
        let Ok(key) = RawPublicKeyEntity::try_from(&issuer.public_key) else { return false };
        let mut fitting = algorithms.iter().filter(|algorithm| self.uses_algorithm(**algorithm));
        fitting.any(|algorithm| key.verify_signature(*algorithm, &self.signed_part, &self.signature).is_ok())
    }

    pub(super) fn uses_algorithm(&self, algorithm: &dyn SignatureVerificationAlgorithm) -> bool {
        algorithm.signature_alg_id().as_ref() == self.signature_algorithm
    }

    /// The common name and serial number, for the log.
    pub(super) fn describe(&self) -> String {
        let serial = certificate::serial(&self.der).unwrap_or_default();
        format!("{} (serial {serial:.LOGGED_CHARACTERS_MAX$})", describe_name(&self.subject))
    }

    pub(super) fn describe_issuer(&self) -> String {
        describe_name(&self.issuer)
    }
}

/// The first common name, escaped and shortened for the log. It is redacted if the log hides user data.
fn describe_name(name: &DirectoryName) -> String {
    let common_names = name.values(COMMON_NAME).unwrap_or_default();
    let Some(common_name) = common_names.first() else { return "without a CN".to_owned() };
    let escaped: String = common_name.escape_debug().take(LOGGED_CHARACTERS_MAX).collect();
    format!("'CN={}'", log::user_data(&escaped))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CustomExtension, GeneralSubtree, KeyPair};

    use super::*;

    #[test]
    fn unusual_fields_do_not_invalidate_an_authority() {
        let mut params = CertificateParams::default();
        // The DER encoding of the basic constraints `CA:TRUE, pathlen:2147483647`.
        let constraints = vec![0x30, 9, 1, 1, 0xff, 2, 4, 0x7f, 0xff, 0xff, 0xff];
        params.custom_extensions.push(CustomExtension::from_oid_content(&[2, 5, 29, 19], constraints));
        params.serial_number = Some(vec![0x11; 32].into());
        params.custom_extensions.push(CustomExtension::from_oid_content(&[2, 25, u64::MAX], vec![5, 0]));
        let key = KeyPair::generate().expect("a key");
        for year in [1, 1969] {
            params.not_before = rcgen::date_time_ymd(year, 1, 1);
            let encoded = params.self_signed(&key).expect("a certificate");
            let parsed = ChainCertificate::parse(encoded.der()).expect("a valid certificate");
            assert!(parsed.is_authority());
            assert_eq!(parsed.extensions.unusable, None);
            assert_eq!(parsed.not_before, 0);
            assert_eq!(certificate::serial(encoded.der()), Some("11".repeat(32)));
        }
    }

    #[test]
    fn a_corrupted_certificate_fails_its_signature_check_without_a_panic() {
        let mut params = CertificateParams::new(["a.example".to_owned(), "10.0.0.1".to_owned()]).expect("names");
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(1));
        params.key_usages = vec![rcgen::KeyUsagePurpose::KeyCertSign];
        let permitted_subtrees = vec![GeneralSubtree::DnsName("example".to_owned())];
        let excluded_subtrees = vec![GeneralSubtree::IpAddress("10.0.0.0/8".parse().expect("a subnet"))];
        params.name_constraints = Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees });
        let encoded = params.self_signed(&KeyPair::generate().expect("a key")).expect("a certificate");
        let original = ChainCertificate::parse(encoded.der()).expect("a valid certificate");
        let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.all;
        assert!(original.is_signed_by(&original, algorithms));
        for index in 0..original.der.len() {
            for bit in 0..8 {
                let mut bytes = original.der.to_vec();
                bytes[index] ^= 1 << bit;
                let Some(corrupted) = ChainCertificate::parse(&bytes.into()) else { continue };
                assert!(!corrupted.is_signed_by(&original, algorithms), "bit {bit} of byte {index}");
                assert!(!corrupted.describe().contains(char::is_control));
                let Some(constraints) = &corrupted.extensions.name_constraints else { continue };
                for name in corrupted.extensions.alternative_names.iter().flatten() {
                    constraints.allows(name);
                }
            }
        }
    }
}
