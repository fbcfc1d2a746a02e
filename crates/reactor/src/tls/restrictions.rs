//! Applies the restrictions of every certificate in a path, whether the peer sent it or the configuration trusts it.
//!
//! The verdicts are those of `openssl verify -purpose`. docs/internals/tls.md lists the differences.

use der::oid::ObjectIdentifier;
use der::oid::db::rfc3280::EMAIL_ADDRESS;
use der::oid::db::rfc4519::COMMON_NAME;
use der::oid::db::rfc5280::{ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};
use rustls::pki_types::UnixTime;

use super::chain_certificate::ChainCertificate;
use super::extensions::{
    DIGITAL_SIGNATURE, KEY_AGREEMENT, KEY_CERT_SIGN, KEY_ENCIPHERMENT, NETSCAPE_CLIENT, NETSCAPE_SERVER,
};
use super::names::GeneralName;
use super::refusal::{Purpose, Refusal, Rule};

/// The most comparisons of a name with a constraint for one peer. Beyond that, the peer is refused.
const COMPARISONS_MAX: usize = 250_000;

// Old CAs have the purpose "server-gated cryptography" in place of `serverAuth`.
const NETSCAPE_SGC: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113730.4.1");
const MICROSOFT_SGC: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.311.10.3.3");

/// Checks the candidate paths of one peer.
pub(super) struct Restrictions {
    purpose: Purpose,
    now: UnixTime,
    /// The expected DNS name that an alternative name of the leaf matched.
    matched_name: Option<String>,
    comparison_count: usize,
}

impl Restrictions {
    pub(super) fn new(purpose: Purpose, now: UnixTime, matched_name: Option<String>) -> Restrictions {
        Restrictions { purpose, now, matched_name, comparison_count: 0 }
    }

    /// Checks a path that begins with the leaf, and in which each certificate was issued by the next.
    pub(super) fn check(&mut self, path: &[&ChainCertificate]) -> Result<(), Refusal> {
        for (depth, certificate) in path.iter().enumerate() {
            let refuse = |rule| Refusal::new(certificate, depth, rule);
            self.check_any_certificate(certificate).map_err(refuse)?;
            if depth == 0 {
                self.check_leaf(certificate).map_err(refuse)?;
            } else {
                check_issuer(path, depth).map_err(refuse)?;
                self.check_name_constraints(certificate, &path[..depth])?;
            }
        }
        Ok(())
    }

    /// The checks that apply to the leaf and to CAs alike: usable extensions, the validity period, and
    /// `extendedKeyUsage`.
    fn check_any_certificate(&self, certificate: &ChainCertificate) -> Result<(), Rule> {
        if let Some(id) = &certificate.extensions.unusable {
            return Err(Rule::UnusableExtension(id.clone()));
        }
        if self.now.as_secs() < certificate.not_before {
            return Err(Rule::NotYetValid { now: self.now, not_before: certificate.not_before });
        }
        if self.now.as_secs() > certificate.not_after {
            return Err(Rule::Expired { now: self.now, not_after: certificate.not_after });
        }
        let sufficient: &[ObjectIdentifier] = match self.purpose {
            Purpose::Client => &[ID_KP_CLIENT_AUTH],
            Purpose::Server => &[ID_KP_SERVER_AUTH, NETSCAPE_SGC, MICROSOFT_SGC],
        };
        if let Some(usages) = &certificate.extensions.extended_key_usage
            && !usages.iter().any(|usage| sufficient.contains(usage))
        {
            return Err(Rule::ExtendedKeyUsage(self.purpose));
        }
        Ok(())
    }

    /// Checks that `keyUsage` and `nsCertType` allow the peer's side of the handshake, and that the leaf has no
    /// critical extension for IP address blocks or AS numbers (*resources*).
    fn check_leaf(&self, leaf: &ChainCertificate) -> Result<(), Rule> {
        let sufficient_usages = match self.purpose {
            Purpose::Client => DIGITAL_SIGNATURE | KEY_AGREEMENT,
            Purpose::Server => DIGITAL_SIGNATURE | KEY_AGREEMENT | KEY_ENCIPHERMENT,
        };
        if !leaf.extensions.allows_any_key_usage(sufficient_usages) {
            return Err(Rule::LeafKeyUsage);
        }
        let required_type = match self.purpose {
            Purpose::Client => NETSCAPE_CLIENT,
            Purpose::Server => NETSCAPE_SERVER,
        };
        if leaf.extensions.netscape_type.is_some_and(|bits| bits & required_type == 0) {
            return Err(Rule::NetscapeType(self.purpose));
        }
        // The resources of a CA only limit those that the leaf claims, and Russet does not compare them.
        if leaf.extensions.has_critical_resources {
            return Err(Rule::UnusableExtension("of RFC 3779".to_owned()));
        }
        Ok(())
    }

    /// Checks the names of the certificates `below`, which begin with the leaf, against the constraints of `ca`.
    fn check_name_constraints(&mut self, ca: &ChainCertificate, below: &[&ChainCertificate]) -> Result<(), Refusal> {
        let Some(constraints) = &ca.extensions.name_constraints else { return Ok(()) };
        for (depth, certificate) in below.iter().enumerate() {
            let is_leaf = depth == 0;
            // A self-issued intermediate only gives its CA a new key (RFC 5280, section 6.1.3).
            if !is_leaf && certificate.is_self_issued() {
                continue;
            }
            let refuse = |rule| Refusal::new(certificate, depth, rule);
            let names = if is_leaf { self.leaf_names(certificate) } else { constrained_names(certificate) };
            let names = names.ok_or_else(|| refuse(Rule::UnreadableSubject))?;
            for name in &names {
                self.comparison_count += constraints.subtree_count();
                if self.comparison_count > COMPARISONS_MAX {
                    return Err(refuse(Rule::TooComplex));
                }
                if !constraints.allows(name) {
                    return Err(refuse(Rule::NameConstraints { form: name.form(), ca: ca.describe() }));
                }
            }
        }
        Ok(())
    }

    /// The names of the leaf to which name constraints apply. None if its subject cannot be decoded.
    fn leaf_names(&self, leaf: &ChainCertificate) -> Option<Vec<GeneralName>> {
        let mut names = constrained_names(leaf)?;
        let has_dns_name = names.iter().any(|name| matches!(name, GeneralName::Dns(_)));
        if has_dns_name {
            // A wildcard must not let the peer pass for a host that its CA excludes.
            names.extend(self.matched_name.clone().map(GeneralName::Dns));
            return Some(names);
        }
        // Without a DNS name, the common name can serve as one.
        for common_name in leaf.subject.values(COMMON_NAME)? {
            // Trailing NUL bytes are tolerated. An embedded one could hide a host name from the constraints, so the
            // subject counts as undecodable.
            let common_name = common_name.trim_end_matches('\0');
            if common_name.contains('\0') {
                return None;
            }
            if is_qualified_host_name(common_name) {
                names.push(GeneralName::Dns(common_name.to_owned()));
            }
        }
        Some(names)
    }
}

/// Checks that the certificate at `depth`, which is not the leaf, may issue the certificates below it.
fn check_issuer(path: &[&ChainCertificate], depth: usize) -> Result<(), Rule> {
    debug_assert!(depth > 0);
    let issuer = path[depth];
    let is_top = depth + 1 == path.len();
    // Only the top certificate may lack `basicConstraints` and rely on an older mark of a CA, such as `keyCertSign`.
    let is_ca = issuer.extensions.is_ca() || (is_top && issuer.is_implicit_authority());
    if !is_ca {
        return Err(Rule::NotCa);
    }
    if !issuer.extensions.allows_any_key_usage(KEY_CERT_SIGN) {
        return Err(Rule::IssuerKeyUsage);
    }
    // Self-issued intermediates do not count toward the path length (RFC 5280, section 4.2.1.9).
    let intermediate_count = path[1..depth].iter().filter(|below| !below.is_self_issued()).count();
    if let Some(limit) = issuer.extensions.basic_constraints.and_then(|constraints| constraints.path_length)
        && intermediate_count > usize::from(limit)
    {
        return Err(Rule::PathLength(limit));
    }
    Ok(())
}

/// The names to which name constraints apply in any certificate. None if the subject cannot be decoded.
fn constrained_names(certificate: &ChainCertificate) -> Option<Vec<GeneralName>> {
    let mut names = certificate.extensions.alternative_names.clone().unwrap_or_default();
    if !certificate.subject.is_empty() {
        names.push(GeneralName::Directory(certificate.subject.clone()));
    }
    for address in certificate.subject.values(EMAIL_ADDRESS)? {
        names.push(GeneralName::Email(address.to_owned()));
    }
    Some(names)
}

/// Whether the text is a host name of at least two labels. A user name such as `alice` is not.
fn is_qualified_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        let has_valid_bytes = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_');
        has_valid_bytes && !label.is_empty() && !label.starts_with('-') && !label.ends_with('-')
    };
    text.contains('.') && text.split('.').all(is_label)
}
