//! Decodes the extensions that restrict a certificate. `restrictions` applies them.

use der::asn1::{AnyRef, BitStringRef, UintRef};
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5280::{
    ID_CE_BASIC_CONSTRAINTS, ID_CE_CERTIFICATE_POLICIES, ID_CE_CRL_DISTRIBUTION_POINTS, ID_CE_EXT_KEY_USAGE,
    ID_CE_INHIBIT_ANY_POLICY, ID_CE_KEY_USAGE, ID_CE_NAME_CONSTRAINTS, ID_CE_POLICY_CONSTRAINTS, ID_CE_POLICY_MAPPINGS,
    ID_CE_SUBJECT_ALT_NAME,
};
use der::{Decode, Sequence};

use super::certificate::Extension;
use super::name_constraints::NameConstraints;
use super::names::GeneralName;

// The bits in the first byte of `keyUsage`.
pub(super) const DIGITAL_SIGNATURE: u8 = 0x80;
pub(super) const KEY_ENCIPHERMENT: u8 = 0x20;
pub(super) const KEY_AGREEMENT: u8 = 0x08;
pub(super) const KEY_CERT_SIGN: u8 = 0x04;

// The bits of `nsCertType`.
pub(super) const NETSCAPE_CLIENT: u8 = 0x80;
pub(super) const NETSCAPE_SERVER: u8 = 0x40;
pub(super) const NETSCAPE_CA: u8 = 0x04;

const NETSCAPE_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113730.1.1");
const PROXY_CERTIFICATE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.1.14");
const OCSP_NO_CHECK: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.48.1.5");
const IP_RESOURCES: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.1.7");
const AS_RESOURCES: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.1.8");

/// Extensions that have no effect even if they are critical. Like Redis, Russet requires no policy and checks no
/// revocation.
const WITHOUT_EFFECT: [ObjectIdentifier; 6] = [
    ID_CE_CERTIFICATE_POLICIES,
    ID_CE_POLICY_CONSTRAINTS,
    ID_CE_POLICY_MAPPINGS,
    ID_CE_INHIBIT_ANY_POLICY,
    ID_CE_CRL_DISTRIBUTION_POINTS,
    OCSP_NO_CHECK,
];

/// Each optional field is None if the certificate lacks the extension.
#[derive(Debug, Default)]
pub(super) struct Extensions {
    pub(super) basic_constraints: Option<BasicConstraints>,
    pub(super) key_usage: Option<u8>,
    pub(super) extended_key_usage: Option<Vec<ObjectIdentifier>>,
    pub(super) netscape_type: Option<u8>,
    pub(super) alternative_names: Option<Vec<GeneralName>>,
    pub(super) name_constraints: Option<NameConstraints>,
    /// Whether a critical extension lists IP address blocks or AS numbers (RFC 3779).
    pub(super) has_critical_resources: bool,
    /// The identifier of an extension that is malformed, repeated, or critical and unknown. It invalidates the
    /// certificate.
    pub(super) unusable: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct BasicConstraints {
    pub(super) is_ca: bool,
    /// How many CAs may stand between this one and the leaf.
    pub(super) path_length: Option<u8>,
}

/// The type in `x509-cert` rejects path lengths above 255, which some tools write to mean unlimited.
#[derive(Sequence)]
struct EncodedBasicConstraints<'a> {
    ca: Option<bool>,
    path_length: Option<UintRef<'a>>,
}

impl Extensions {
    /// Decodes a certificate's extensions. An invalid one is recorded in `unusable`, for `restrictions` to refuse.
    pub(super) fn parse(encoded: &[Extension<'_>]) -> Extensions {
        let mut extensions = Extensions::default();
        for extension in encoded {
            if !extensions.add(extension) {
                let id = extension.id.decode_as::<ObjectIdentifier>();
                extensions.unusable = Some(id.map_or_else(|_| "of an unknown type".to_owned(), |id| id.to_string()));
            }
        }
        extensions
    }

    /// Whether the certificate has `CA:TRUE`.
    pub(super) fn is_ca(&self) -> bool {
        self.basic_constraints.is_some_and(|constraints| constraints.is_ca)
    }

    /// Whether `keyUsage` has at least one of `bits`. A certificate without that extension allows every usage.
    pub(super) fn allows_any_key_usage(&self, bits: u8) -> bool {
        self.key_usage.is_none_or(|usage| usage & bits != 0)
    }

    /// Decodes one extension into its field. Returns false if the extension invalidates the certificate.
    fn add(&mut self, extension: &Extension<'_>) -> bool {
        let is_critical = extension.critical == Some(true);
        let Ok(id) = extension.id.decode_as::<ObjectIdentifier>() else { return !is_critical };
        let value = extension.value.as_bytes();
        match id {
            ID_CE_BASIC_CONSTRAINTS => set_once(&mut self.basic_constraints, parse_basic_constraints(value)),
            ID_CE_KEY_USAGE => set_once(&mut self.key_usage, parse_bits(value)),
            ID_CE_EXT_KEY_USAGE => set_once(&mut self.extended_key_usage, parse_purposes(value)),
            NETSCAPE_TYPE => set_once(&mut self.netscape_type, parse_bits(value)),
            ID_CE_SUBJECT_ALT_NAME => set_once(&mut self.alternative_names, parse_names(value)),
            ID_CE_NAME_CONSTRAINTS => set_once(&mut self.name_constraints, NameConstraints::parse(value)),
            IP_RESOURCES | AS_RESOURCES => {
                self.has_critical_resources |= is_critical;
                true
            }
            // Proxy certificates are not supported, even if the extension is not marked critical.
            PROXY_CERTIFICATE => false,
            _ => !is_critical || WITHOUT_EFFECT.contains(&id),
        }
    }
}

/// Returns false if the extension is repeated or was not parsed.
fn set_once<T>(field: &mut Option<T>, parsed: Option<T>) -> bool {
    if field.is_some() || parsed.is_none() {
        return false;
    }
    *field = parsed;
    true
}

/// A path length above 255 counts as 255.
fn parse_basic_constraints(value: &[u8]) -> Option<BasicConstraints> {
    let encoded = EncodedBasicConstraints::from_der(value).ok()?;
    let path_length = encoded.path_length.map(|length| match length.as_bytes() {
        [] => 0,
        [length] => *length,
        _ => u8::MAX,
    });
    Some(BasicConstraints { is_ca: encoded.ca == Some(true), path_length })
}

/// The first eight bits of a bit string.
fn parse_bits(value: &[u8]) -> Option<u8> {
    let bits = BitStringRef::from_der(value).ok()?;
    match bits.raw_bytes() {
        [] => Some(0),
        // The unused low bits of the last byte are padding, and must not grant a usage.
        [only] => Some(only & (u8::MAX << bits.unused_bits())),
        [first, ..] => Some(*first),
    }
}

/// Identifiers that `der` cannot represent are left out, because none of them is a TLS purpose.
fn parse_purposes(value: &[u8]) -> Option<Vec<ObjectIdentifier>> {
    let purposes = Vec::<AnyRef<'_>>::from_der(value).ok()?;
    Some(purposes.into_iter().filter_map(|purpose| purpose.decode_as().ok()).collect())
}

fn parse_names(value: &[u8]) -> Option<Vec<GeneralName>> {
    let names = Vec::<AnyRef<'_>>::from_der(value).ok()?;
    names.into_iter().map(GeneralName::parse).collect()
}
