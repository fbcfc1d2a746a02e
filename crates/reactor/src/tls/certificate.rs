//! Reads the fields of an X.509 certificate that rustls does not expose: names, serial number, validity and public
//! key. The `x509-cert` and `der` crates decode them. A malformed field never grants any permission.

use der::asn1::{AnyRef, BitStringRef, GeneralizedTime, OctetStringRef, UintRef, UtcTime};
use der::oid::db::rfc4519::COMMON_NAME;
use der::oid::db::rfc5912::{ID_EC_PUBLIC_KEY, RSA_ENCRYPTION, SECP_256_R_1, SECP_384_R_1, SECP_521_R_1};
use der::oid::{AssociatedOid, ObjectIdentifier};
use der::{Decode, Encode, Sequence, Tag, Tagged};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use x509_cert::Version;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::name::Name;

/// The ASN.1 string types whose encoded bytes are the text itself.
const STRINGS: [Tag; 4] = [Tag::Utf8String, Tag::PrintableString, Tag::TeletexString, Tag::Ia5String];

const RSA_BITS_MIN: usize = 2048;

/// The names of the curves and keys that are not supported, by their object identifiers.
const UNSUPPORTED_CURVES: [(&str, &str); 7] = [
    ("1.2.840.10045.3.1.1", "P-192 (prime192v1)"),
    ("1.3.132.0.33", "P-224 (secp224r1)"),
    ("1.3.132.0.10", "secp256k1"),
    ("1.3.36.3.3.2.8.1.1.7", "brainpoolP256r1"),
    ("1.3.36.3.3.2.8.1.1.11", "brainpoolP384r1"),
    ("1.3.36.3.3.2.8.1.1.13", "brainpoolP512r1"),
    ("1.3.101.113", "Ed448"),
];

/// If the certificate's key is too short or on an unsupported curve, a message that names the cause and the remedy.
pub(super) fn unsupported_key(certificate: &[u8]) -> Option<String> {
    let key: PublicKey<'_> = parse(certificate)?.public_key.decode_as().ok()?;
    if key.algorithm.id == RSA_ENCRYPTION {
        let bits = rsa_bits(key.bits)?;
        return (bits < RSA_BITS_MIN)
            .then(|| format!("an RSA key of {bits} bits is not supported; use 2048 to 8192 bits"));
    }
    let is_ec = key.algorithm.id == ID_EC_PUBLIC_KEY;
    // An ECDSA key names its curve in the parameters. For EdDSA, the algorithm itself is the curve.
    let id = if is_ec { key.algorithm.parameters?.decode_as() } else { Ok(key.algorithm.id) };
    let Ok(id) = id else {
        return Some("explicit curve parameters are not supported; use a key that names its curve".to_owned());
    };
    let number = id.to_string();
    let is_unsupported_ec = is_ec && ![SECP_256_R_1, SECP_384_R_1, SECP_521_R_1].contains(&id);
    let name = match UNSUPPORTED_CURVES.iter().find(|(known, _)| *known == number) {
        Some((_, name)) => *name,
        None if is_unsupported_ec => &number,
        None => return None,
    };
    Some(format!("the curve {name} is not supported; use P-256, P-384, Ed25519 or RSA"))
}

/// The length of the modulus. Some generators produce 2,047 bits when they are asked for 2,048.
fn rsa_bits(key: AnyRef<'_>) -> Option<usize> {
    let key: BitStringRef<'_> = key.decode_as().ok()?;
    let bytes = RsaKey::from_der(key.as_bytes()?).ok()?.modulus.as_bytes();
    Some(8 * bytes.len() - bytes.first()?.leading_zeros() as usize)
}

/// The first common name of the subject.
pub(crate) fn common_name(certificate: &[u8]) -> Option<Vec<u8>> {
    let subject: Name = parse(certificate)?.subject.decode_as().ok()?;
    let name = subject.iter().find(|name| name.oid == COMMON_NAME && STRINGS.contains(&name.value.tag()))?;
    Some(name.value.value().to_vec())
}

/// The URIs among the alternative names of the subject.
pub(crate) fn uris(certificate: &[u8]) -> Vec<Vec<u8>> {
    let uri = |name| match name {
        GeneralName::UniformResourceIdentifier(uri) => Some(uri.as_bytes().to_vec()),
        _ => None,
    };
    alternative_names(certificate).unwrap_or_default().into_iter().filter_map(uri).collect()
}

/// Is a DNS name among the alternative names of the subject? Also true if they are malformed, so that the common name
/// cannot replace them.
pub(crate) fn has_dns_names(certificate: &[u8]) -> bool {
    alternative_names(certificate).is_none_or(|names| names.iter().any(|name| matches!(name, GeneralName::DnsName(_))))
}

/// Empty if the certificate has no alternative names, and None if they are malformed.
fn alternative_names(certificate: &[u8]) -> Option<Vec<GeneralName>> {
    let extension = parse(certificate)?.extension::<SubjectAltName>().ok()?;
    let SubjectAltName(names) = extension.unwrap_or_default();
    Some(names)
}

/// The public key, with its algorithm.
pub(super) fn public_key(certificate: &[u8]) -> Option<SubjectPublicKeyInfoDer<'static>> {
    let encoded = parse(certificate)?.public_key.to_der().ok()?;
    Some(encoded.into())
}

/// The serial number, in hexadecimal digits.
pub(crate) fn serial(certificate: &[u8]) -> Option<String> {
    let serial = parse(certificate)?.serial.value();
    // A number whose first bit is set is stored with a zero byte in front.
    let digits = serial.strip_prefix(&[0]).filter(|rest| !rest.is_empty()).unwrap_or(serial);
    Some(hex::encode_upper(digits))
}

/// The last second in which the certificate is valid, in seconds since 1970.
pub(crate) fn not_after(certificate: &[u8]) -> Option<i64> {
    seconds(parse(certificate)?.validity.not_after)?.try_into().ok()
}

/// Converts a certificate's time to seconds since 1970. Earlier times, such as the year 1 that Go writes by default,
/// count as zero, because `der` rejects them.
pub(super) fn seconds(time: AnyRef<'_>) -> Option<u64> {
    let since_1970 = match (time.tag(), time.value()) {
        // The two-digit years 50 to 69 stand for 1950 to 1969.
        (Tag::UtcTime, [b'5' | b'6', ..]) => return Some(0),
        (Tag::GeneralizedTime, text) if text < b"1970".as_slice() => return Some(0),
        (Tag::UtcTime, _) => time.decode_as::<UtcTime>().ok()?.to_unix_duration(),
        _ => time.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
    };
    Some(since_1970.as_secs())
}

fn parse(certificate: &[u8]) -> Option<TbsCertificate<'_>> {
    Some(Certificate::from_der(certificate).ok()?.signed)
}

#[derive(Sequence)]
struct Certificate<'a> {
    signed: TbsCertificate<'a>,
    algorithm: AnyRef<'a>,
    signature: AnyRef<'a>,
}

/// The signed part of a certificate (RFC 5280, section 4.1), with fields decoded on demand. `x509_cert::Certificate`
/// rejects a whole certificate for one field that it cannot represent, such as a long serial number, although OpenSSL
/// and rustls accept it.
#[derive(Sequence)]
pub(super) struct TbsCertificate<'a> {
    #[asn1(context_specific = "0", optional = "true")]
    pub(super) version: Option<Version>,
    serial: AnyRef<'a>,
    pub(super) algorithm: AnyRef<'a>,
    pub(super) issuer: AnyRef<'a>,
    pub(super) validity: Validity<'a>,
    pub(super) subject: AnyRef<'a>,
    pub(super) public_key: AnyRef<'a>,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT", optional = "true")]
    issuer_id: Option<BitStringRef<'a>>,
    #[asn1(context_specific = "2", tag_mode = "IMPLICIT", optional = "true")]
    subject_id: Option<BitStringRef<'a>>,
    #[asn1(context_specific = "3", optional = "true")]
    pub(super) extensions: Option<Vec<Extension<'a>>>,
}

#[derive(Sequence)]
struct PublicKey<'a> {
    algorithm: Algorithm<'a>,
    bits: AnyRef<'a>,
}

#[derive(Sequence)]
struct RsaKey<'a> {
    modulus: UintRef<'a>,
    exponent: UintRef<'a>,
}

#[derive(Sequence)]
struct Algorithm<'a> {
    id: ObjectIdentifier,
    parameters: Option<AnyRef<'a>>,
}

#[derive(Sequence)]
pub(super) struct Validity<'a> {
    pub(super) not_before: AnyRef<'a>,
    pub(super) not_after: AnyRef<'a>,
}

#[derive(Sequence)]
pub(super) struct Extension<'a> {
    pub(super) id: AnyRef<'a>,
    pub(super) critical: Option<bool>,
    pub(super) value: &'a OctetStringRef,
}

impl<'a> TbsCertificate<'a> {
    /// Decodes the first extension of type `T`. `Ok(None)` if the certificate has none.
    pub(super) fn extension<T: Decode<'a> + AssociatedOid>(&self) -> Result<Option<T>, T::Error> {
        let found = self.extensions.iter().flatten().find(|extension| extension.id.value() == T::OID.as_bytes());
        found.map(|extension| T::from_der(extension.value.as_bytes())).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made() -> (Vec<u8>, Vec<u8>) {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::OrganizationName, "Some Organization");
        params.distinguished_name.push(rcgen::DnType::CommonName, "an-user");
        let uris = ["urn:one", "urn:two"].map(|uri| rcgen::SanType::URI(uri.try_into().expect("an URI")));
        params.subject_alt_names.extend(uris);
        let key = rcgen::KeyPair::generate().expect("a key");
        let certificate = params.self_signed(&key).expect("a certificate");
        (certificate.der().to_vec(), rcgen::PublicKeyData::subject_public_key_info(&key))
    }

    #[test]
    fn names_and_the_key_are_found() {
        let (certificate, key) = made();
        assert_eq!(common_name(&certificate).as_deref(), Some(b"an-user".as_slice()));
        assert_eq!(uris(&certificate), [b"urn:one".to_vec(), b"urn:two".to_vec()]);
        assert_eq!(public_key(&certificate), Some(key.into()));
    }

    #[test]
    fn the_serial_number_and_the_expiry_date_are_parsed() {
        let mut params = rcgen::CertificateParams::default();
        params.serial_number = Some(vec![0x82, 0x6f, 0x01, 0x14].into());
        let key = rcgen::KeyPair::generate().expect("a key");
        let seconds = [
            ((1970, 1, 1), 0),
            ((2000, 2, 29), 951_782_400),
            ((2049, 12, 31), 2_524_521_600),
            ((2100, 3, 1), 4_107_542_400),
        ];
        for ((year, month, day), wanted) in seconds {
            params.not_after = rcgen::date_time_ymd(year, month, day);
            let certificate = params.self_signed(&key).expect("a certificate");
            assert_eq!(not_after(certificate.der()), Some(wanted), "{year}-{month}-{day}");
            assert_eq!(serial(certificate.der()).as_deref(), Some("826F0114"));
        }
    }

    #[test]
    fn a_truncated_or_corrupt_certificate_never_panics() {
        let (certificate, _) = made();
        for end in 0..certificate.len() {
            let torn = &certificate[..end];
            assert_eq!((common_name(torn), uris(torn)), (None, Vec::new()));
            assert_eq!((serial(torn), not_after(torn)), (None, None));
        }
        for at in 0..certificate.len() {
            for byte in [0, 0x30, 0x7f, 0x80, 0x84, 0xff] {
                let mut changed = certificate.clone();
                changed[at] = byte;
                // Malformed certificates may give any result, but no panic.
                let _ = (common_name(&changed), uris(&changed), public_key(&changed));
                let _ = (serial(&changed), not_after(&changed));
            }
        }
    }
}
