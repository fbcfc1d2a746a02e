//! Reads the PEM files of certificates and keys.

use std::fs::File;
use std::io::Read;

use der::asn1::AnyRef;
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5280::{ANY_EXTENDED_KEY_USAGE, ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};
use der::{Decode, Reader, SliceReader, Tag, TagNumber, Tagged};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::base::disk::reason;
use crate::base::log;
use crate::base::text::without_mark;

/// The maximum size of a certificate or key file. It is limited because no client is served while a file is read.
pub(super) const FILE_BYTES_MAX: u64 = 1 << 20;
/// The labels that OpenSSL reads besides `CERTIFICATE`.
const OTHER_LABELS: [&str; 2] = ["X509 CERTIFICATE", "TRUSTED CERTIFICATE"];

pub(super) fn content(path: &str) -> Result<Vec<u8>, String> {
    let mut content = Vec::new();
    let file = File::open(path).map_err(|error| reason(&error))?;
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut content).map_err(|error| reason(&error))?;
    if content.len() as u64 > FILE_BYTES_MAX {
        return Err("it is larger than 1 MiB".to_owned());
    }
    // Strip a UTF-8 byte-order mark, and reject a file in UTF-16.
    Ok(without_mark(&content)?.to_vec())
}

/// The certificates in a file that a directive names. OpenSSL's other labels count only if it has no plain
/// certificate: an existing file may hold such entries that its operator does not mean to trust.
pub(super) fn certificates(path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let content = content(path)?;
    if CertificateDer::pem_slice_iter(&content).next().is_some() {
        return plain_certificates(path, &content);
    }
    let mut found = Vec::new();
    for section in other_sections(&content) {
        match without_trust_settings(section.contents()) {
            Some(certificate) => found.push(certificate.to_vec().into()),
            None => log::warning(&format!("Ignoring a certificate in {path}: its trust settings are not supported")),
        }
    }
    if found.is_empty() { Err("no certificate in it".to_owned()) } else { Ok(found) }
}

/// The certificates with the label `CERTIFICATE` in the `content` of a file.
pub(super) fn plain_certificates(path: &str, content: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    if let Some(section) = other_sections(content).next() {
        let label = section.tag();
        log::warning(&format!("Ignoring the sections labelled {label} in {path}; convert them with openssl x509"));
    }
    CertificateDer::pem_slice_iter(content).collect::<Result<_, _>>().map_err(|error| error.to_string())
}

fn other_sections(content: &[u8]) -> impl Iterator<Item = pem::Pem> {
    pem::parse_many(content).unwrap_or_default().into_iter().filter(|section| OTHER_LABELS.contains(&section.tag()))
}

/// The certificate before OpenSSL's trust settings. None unless those allow both clients and servers.
fn without_trust_settings(section: &[u8]) -> Option<&[u8]> {
    let mut reader = SliceReader::new(section).ok()?;
    let certificate = reader.tlv_bytes().ok()?;
    if reader.is_finished() {
        return Some(certificate);
    }
    // The settings are a sequence of optional fields: trusted purposes, rejected purposes, an alias and a key ID.
    let fields = Vec::<AnyRef<'_>>::decode(&mut reader).ok()?;
    let is_unrestricted = |field: &AnyRef<'_>| match field.tag() {
        Tag::Sequence => field.decode_as::<Vec<ObjectIdentifier>>().is_ok_and(|purposes| {
            let has_both = purposes.contains(&ID_KP_CLIENT_AUTH) && purposes.contains(&ID_KP_SERVER_AUTH);
            has_both || purposes.contains(&ANY_EXTENDED_KEY_USAGE)
        }),
        Tag::ContextSpecific { number: TagNumber(0), .. } => false,
        _ => true,
    };
    fields.iter().all(is_unrestricted).then_some(certificate)
}
