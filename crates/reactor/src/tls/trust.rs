//! The trusted certificates: those in `tls-ca-cert-file` and `tls-ca-cert-dir`, or in the system's store.
//!
//! Only a CA among them is trusted to sign for others. A self-signed certificate is also *pinned*: its owner may
//! present it. Any other certificate grants nothing, but is kept because its restrictions apply to the CAs that it has
//! issued.

use std::fs;
use std::path::PathBuf;
use std::sync::OnceLock;

use rustls::pki_types::CertificateDer;
use rustls::{DistinguishedName, RootCertStore};

use crate::base::disk::reason;
use crate::base::log;
use crate::config::Config;

use super::certificate;
use super::chain_certificate::{Algorithms, ChainCertificate};
use super::names::DirectoryName;
use super::pem_file::{self, FILE_BYTES_MAX};

/// The most bytes read from all files of `tls-ca-cert-dir` together.
const DIRECTORY_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Trusted {
    certificates: Vec<TrustedCertificate>,
    /// The subjects of the CAs and the pinned certificates.
    subjects: Vec<DistinguishedName>,
}

#[derive(Debug)]
pub(super) struct TrustedCertificate {
    pub(super) certificate: ChainCertificate,
    /// Whether it is trusted to sign the certificates that peers send.
    pub(super) is_authority: bool,
    /// Computed at the first use, because it takes signature checks, and a store may have hundreds of unused CAs.
    issuers: OnceLock<Issuers>,
}

#[derive(Debug)]
enum Issuers {
    SelfSigned,
    /// Indexes into `Trusted::certificates`. A lone intermediate has none, and one below a renewed CA has several.
    Others(Vec<usize>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source<'a> {
    File(&'a str),
    SystemStore,
}

impl Trusted {
    /// Reads the file, and every file of the directory that could be a certificate.
    ///
    /// # Errors
    /// A description of the problem, for the log.
    pub(super) fn read(config: &Config) -> Result<Trusted, String> {
        let failed =
            |path: &str, why: String| format!("Failed to configure CA certificate(s) file/directory: {path}: {why}");
        let mut trusted = Trusted::default();
        if !config.tls_ca_cert_file.is_empty() {
            let path = config.tls_ca_cert_file.display();
            trusted.read_file(&path).map_err(|why| failed(&path, why))?;
        }
        if !config.tls_ca_cert_dir.is_empty() {
            let path = config.tls_ca_cert_dir.display();
            trusted.read_directory(&path).map_err(|why| failed(&path, why))?;
        }
        Ok(trusted)
    }

    fn read_file(&mut self, path: &str) -> Result<(), String> {
        for certificate in pem_file::certificates(path)? {
            self.add(Source::File(path), &certificate).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Adds the certificates in a directory's files. Unreadable, oversized and malformed files are skipped.
    fn read_directory(&mut self, path: &str) -> Result<(), String> {
        let entries = fs::read_dir(path).map_err(|error| reason(&error))?;
        let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        files.sort();
        let mut bytes = 0;
        for file in &files {
            let Ok(metadata) = fs::metadata(file) else { continue };
            if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
                continue;
            }
            bytes += metadata.len();
            if bytes > DIRECTORY_BYTES_MAX {
                return Err("the certificate directory is too large".to_owned());
            }
            // Such directories also contain keys and certificate revocation lists, which are skipped.
            let name = file.display().to_string();
            let content = pem_file::content(&name).unwrap_or_default();
            for certificate in pem_file::plain_certificates(&name, &content).unwrap_or_default() {
                if let Err(error) = self.add(Source::File(&name), &certificate) {
                    // If it is a root, its trusted intermediates are used without its restrictions.
                    log::warning(&format!("Ignoring a malformed certificate in {name}, and its restrictions: {error}"));
                }
            }
        }
        Ok(())
    }

    /// Adds a certificate unless it is already present, and decides whether it may sign for others. Fails if it is
    /// malformed.
    pub(super) fn add(&mut self, source: Source<'_>, der: &CertificateDer<'_>) -> Result<(), rustls::Error> {
        // A hashed directory has each certificate under two names.
        if self.find(der).is_some() {
            return Ok(());
        }
        let path = match source {
            Source::File(path) => path,
            Source::SystemStore => "the system's store",
        };
        // This temporary store only lets rustls validate the encoding and extract the subject.
        let mut store = RootCertStore::empty();
        store.add(der.clone())?;
        if let Some(why) = certificate::unsupported_key(der) {
            log::warning(&format!("A certificate in {path} cannot verify any peer: {why}"));
        }
        let Some(certificate) = ChainCertificate::parse(der) else {
            return Err(rustls::CertificateError::BadEncoding.into());
        };
        // In a file, a certificate without `CA:TRUE` may be pinned for one client, which must not sign for others.
        let is_old_system_root = source == Source::SystemStore && certificate.is_implicit_authority();
        let is_authority = certificate.is_authority() || is_old_system_root;
        if is_authority || certificate.is_self_issued() {
            self.subjects.extend(store.subjects());
        } else {
            log::warning(&format!("Ignoring a certificate in {path} that is not a CA certificate."));
        }
        // Even an "ignored" certificate is kept, because its restrictions apply to the CAs that it has issued.
        self.certificates.push(TrustedCertificate { certificate, is_authority, issuers: OnceLock::new() });
        Ok(())
    }

    /// Is no certificate trusted?
    pub(super) fn is_empty(&self) -> bool {
        self.subjects.is_empty()
    }

    /// The names that are sent to clients, so that they can choose a fitting certificate.
    pub(super) fn subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    /// The certificates of the CAs.
    pub(super) fn authorities(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.certificates.iter().filter(|trusted| trusted.is_authority).map(|trusted| &trusted.certificate.der)
    }

    /// Whether any self-issued certificate is trusted.
    pub(super) fn has_root(&self) -> bool {
        self.certificates.iter().any(|trusted| trusted.certificate.is_self_issued())
    }

    pub(super) fn with_subject(&self, subject: &DirectoryName) -> impl Iterator<Item = &TrustedCertificate> {
        self.certificates.iter().filter(move |trusted| trusted.certificate.subject == *subject)
    }

    /// Whether `leaf` is itself trusted and self-signed. It may be a CA: `openssl req -x509` makes one certificate that
    /// serves as both CA and identity.
    pub(super) fn is_pinned(&self, leaf: &ChainCertificate, algorithms: Algorithms) -> bool {
        self.find(&leaf.der).is_some_and(|trusted| matches!(self.issuers(trusted, algorithms), Issuers::SelfSigned))
    }

    /// The trusted certificates that issued `trusted`. A root and a lone intermediate have none.
    pub(super) fn issuers_of(&self, trusted: &TrustedCertificate, algorithms: Algorithms) -> Vec<&TrustedCertificate> {
        match self.issuers(trusted, algorithms) {
            Issuers::SelfSigned => Vec::new(),
            Issuers::Others(indexes) => indexes.iter().map(|index| &self.certificates[*index]).collect(),
        }
    }

    fn find(&self, der: &[u8]) -> Option<&TrustedCertificate> {
        self.certificates.iter().find(|trusted| trusted.certificate.der.as_ref() == der)
    }

    fn issuers<'a>(&self, trusted: &'a TrustedCertificate, algorithms: Algorithms) -> &'a Issuers {
        trusted.issuers.get_or_init(|| self.find_issuers(&trusted.certificate, algorithms))
    }

    /// Finds the trusted certificates that issued `certificate`: by signature, or else by name and key identifier.
    fn find_issuers(&self, certificate: &ChainCertificate, algorithms: Algorithms) -> Issuers {
        let by_signature = self.issuers_where(certificate, |issuer| certificate.is_signed_by(issuer, algorithms));
        if let Some(issuers) = by_signature {
            return issuers;
        }
        // The signature may use an unsupported algorithm or key. The certificate is trusted anyway, so the name and key
        // identifier suffice to find the issuer, which can only add restrictions.
        let by_key_id = self.issuers_where(certificate, |issuer| !certificate.names_other_key_than(issuer));
        by_key_id.unwrap_or(Issuers::Others(Vec::new()))
    }

    /// The certificates that have the name of the issuer of `certificate`, and satisfy `is_issuer`. None if there are
    /// none.
    fn issuers_where(
        &self,
        certificate: &ChainCertificate,
        is_issuer: impl Fn(&ChainCertificate) -> bool,
    ) -> Option<Issuers> {
        if certificate.is_self_issued() && is_issuer(certificate) {
            return Some(Issuers::SelfSigned);
        }
        let mut indexes = Vec::new();
        for (index, candidate) in self.certificates.iter().enumerate() {
            if candidate.certificate.subject == certificate.issuer && is_issuer(&candidate.certificate) {
                indexes.push(index);
            }
        }
        if indexes.is_empty() { None } else { Some(Issuers::Others(indexes)) }
    }
}
