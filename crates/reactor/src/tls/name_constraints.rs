//! The name constraints of a CA (RFC 5280, section 4.2.1.10): which names the certificates below it may have.

use der::asn1::AnyRef;
use der::{Decode, Sequence};

use super::names::GeneralName;

#[derive(Debug)]
pub(super) struct NameConstraints {
    permitted: Vec<Subtree>,
    excluded: Vec<Subtree>,
}

#[derive(Debug)]
struct Subtree {
    base: GeneralName,
    /// Whether the subtree has a minimum or maximum depth, which RFC 5280 forbids.
    has_depth_limit: bool,
}

#[derive(Sequence)]
struct EncodedConstraints<'a> {
    #[asn1(context_specific = "0", tag_mode = "IMPLICIT", optional = "true")]
    permitted: Option<Vec<EncodedSubtree<'a>>>,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT", optional = "true")]
    excluded: Option<Vec<EncodedSubtree<'a>>>,
}

#[derive(Sequence)]
struct EncodedSubtree<'a> {
    base: AnyRef<'a>,
    #[asn1(context_specific = "0", tag_mode = "IMPLICIT", optional = "true")]
    minimum: Option<u32>,
    #[asn1(context_specific = "1", tag_mode = "IMPLICIT", optional = "true")]
    maximum: Option<u32>,
}

impl NameConstraints {
    pub(super) fn parse(extension: &[u8]) -> Option<NameConstraints> {
        let encoded = EncodedConstraints::from_der(extension).ok()?;
        let permitted = encoded.permitted.iter().flatten().map(Subtree::parse).collect::<Option<_>>()?;
        let excluded = encoded.excluded.iter().flatten().map(Subtree::parse).collect::<Option<_>>()?;
        Some(NameConstraints { permitted, excluded })
    }

    pub(super) fn subtree_count(&self) -> usize {
        self.permitted.len() + self.excluded.len()
    }

    /// Whether `name` is in a permitted subtree, if there are any, and in no excluded one. Only subtrees of the name's
    /// own form (DNS name, email address and so on) count. A subtree that cannot be compared with the name never
    /// permits it, and always excludes it.
    pub(super) fn allows(&self, name: &GeneralName) -> bool {
        let of_same_form = |subtree: &&Subtree| subtree.base.has_form_of(name);
        let mut permitted = self.permitted.iter().filter(of_same_form).peekable();
        let is_unrestricted = permitted.peek().is_none();
        let is_permitted = is_unrestricted || permitted.any(|subtree| subtree.contains(name) == Some(true));
        let mut excluded = self.excluded.iter().filter(of_same_form);
        let may_be_excluded = excluded.any(|subtree| subtree.contains(name) != Some(false));
        is_permitted && !may_be_excluded
    }
}

impl Subtree {
    fn parse(encoded: &EncodedSubtree<'_>) -> Option<Subtree> {
        let has_depth_limit = encoded.minimum.unwrap_or(0) != 0 || encoded.maximum.is_some();
        Some(Subtree { base: GeneralName::parse(encoded.base)?, has_depth_limit })
    }

    /// None if the name cannot be compared with the subtree.
    fn contains(&self, name: &GeneralName) -> Option<bool> {
        if self.has_depth_limit {
            return None;
        }
        match (&self.base, name) {
            (GeneralName::Dns(base), GeneralName::Dns(name)) => Some(contains_dns_name(base, name)),
            (GeneralName::Email(base), GeneralName::Email(name)) => contains_email(base, name),
            (GeneralName::Uri(base), GeneralName::Uri(name)) => Some(contains_host(base, uri_host(name)?)),
            (GeneralName::Ip(base), GeneralName::Ip(name)) => contains_address(base, name),
            (GeneralName::Directory(base), GeneralName::Directory(name)) => name.starts_with(base),
            _ => None,
        }
    }
}

/// `example.com` contains itself and its subdomains, `.example.com` only the subdomains, and an empty base every name.
fn contains_dns_name(base: &str, name: &str) -> bool {
    let Some(prefix) = strip_domain(name, base) else { return false };
    base.is_empty() || base.starts_with('.') || prefix.is_empty() || prefix.ends_with('.')
}

/// For email addresses and URIs, `example.com` contains only that host, and `.example.com` only its subdomains.
fn contains_host(base: &str, host: &str) -> bool {
    let Some(prefix) = strip_domain(host, base) else { return false };
    if base.starts_with('.') { !prefix.is_empty() } else { prefix.is_empty() }
}

/// The part of `name` before the suffix `domain`, ignoring ASCII case. Label boundaries are not checked.
fn strip_domain<'a>(name: &'a str, domain: &str) -> Option<&'a str> {
    let prefix_len = name.len().checked_sub(domain.len())?;
    let (prefix, suffix) = name.split_at_checked(prefix_len)?;
    suffix.eq_ignore_ascii_case(domain).then_some(prefix)
}

/// Whether `address` matches `base`, which is a mailbox, a host or a domain. None if they cannot be compared.
fn contains_email(base: &str, address: &str) -> Option<bool> {
    let (mailbox, host) = address.rsplit_once('@')?;
    // A constraint spells an internationalized domain in Punycode, which is not decoded here.
    if !host.is_ascii() && base.to_ascii_lowercase().contains("xn--") {
        return None;
    }
    let (base_mailbox, base_host) = base.rsplit_once('@').unwrap_or(("", base));
    let is_mailbox_allowed = base_mailbox.is_empty() || base_mailbox == mailbox;
    Some(is_mailbox_allowed && contains_host(base_host, host))
}

/// The host in `scheme://user@host:port/path`. None if the URI has no host.
fn uri_host(uri: &str) -> Option<&str> {
    let (_scheme, rest) = uri.split_once(':')?;
    let authority = rest.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    let host_and_port = authority.rsplit('@').next()?;
    host_and_port.split(':').next().filter(|host| !host.is_empty())
}

/// Whether an IPv4 or IPv6 address is in `base`, a network address followed by its mask. None if a length is invalid.
fn contains_address(base: &[u8], address: &[u8]) -> Option<bool> {
    if !matches!(address.len(), 4 | 16) || !matches!(base.len(), 8 | 32) {
        return None;
    }
    let (network, mask) = base.split_at(base.len() / 2);
    if network.len() != address.len() {
        return Some(false);
    }
    Some((0..address.len()).all(|index| address[index] & mask[index] == network[index] & mask[index]))
}
