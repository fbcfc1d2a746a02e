//! `tls-groups`: the groups for the key exchange, in the syntax of OpenSSL.

use rustls::crypto::SupportedKxGroup;
use rustls::crypto::aws_lc_rs::{ALL_KX_GROUPS, kx_group};
use rustls::sign::SigningKey;
use rustls::{SignatureScheme, SupportedProtocolVersion};

use crate::base::log;

type Group = &'static dyn SupportedKxGroup;

/// The groups without `tls-groups`. Outgoing connections use the first.
/// rustls's own order starts with groups that take several times as long.
pub(super) fn defaults() -> Vec<Group> {
    ["X25519", "P-256", "P-384", "X25519MLKEM768"].into_iter().filter_map(find).collect()
}

/// The groups that `list` selects, in its order. If none of them works with one of `versions`, the result is
/// `defaults`: a configuration file that was written for OpenSSL must still load.
pub(super) fn select(list: &str, defaults: Vec<Group>, versions: &[&SupportedProtocolVersion]) -> Vec<Group> {
    if list.trim().is_empty() {
        return defaults;
    }
    let mut selected: Vec<Group> = Vec::new();
    for word in list.split([':', '/', ',', ' ']).filter(|word| !word.is_empty()) {
        // `?` marks an optional group, `*` asks for a key share, and `-` removes a group.
        let name = word.trim_start_matches(['?', '*', '-']);
        let marks = &word[..word.len() - name.len()];
        let groups = if name.eq_ignore_ascii_case("DEFAULT") { defaults.clone() } else { Vec::from_iter(find(name)) };
        if groups.is_empty() && !marks.contains(['?', '-']) {
            log::warning(&format!("tls-groups: skipping the unknown or unsupported group '{}'", name.escape_debug()));
        }
        for group in groups {
            if marks.contains('-') {
                selected.retain(|other| other.name() != group.name());
            } else if selected.iter().all(|other| other.name() != group.name()) {
                selected.push(group);
            }
        }
    }
    if !versions.iter().any(|version| can_negotiate(&selected, version)) {
        log::warning("tls-groups has no supported group for the enabled tls-protocols; using the default groups");
        return defaults;
    }
    selected
}

/// Does one of the groups work with this version of TLS? The post-quantum groups need TLS 1.3.
pub(super) fn can_negotiate(groups: &[Group], version: &SupportedProtocolVersion) -> bool {
    groups.iter().any(|group| group.usable_for_version(version.version))
}

/// Adds the curve of this node's key as the last choice. Under TLS 1.2, OpenSSL presents an ECDSA certificate only to a
/// client that lists its curve, and the other nodes usually have the same kind of key.
pub(super) fn add_curve_of(key: &dyn SigningKey, groups: &mut Vec<Group>) {
    let curves = [
        (SignatureScheme::ECDSA_NISTP256_SHA256, kx_group::SECP256R1),
        (SignatureScheme::ECDSA_NISTP384_SHA384, kx_group::SECP384R1),
    ];
    for (scheme, curve) in curves {
        if key.choose_scheme(&[scheme]).is_some() && groups.iter().all(|group| group.name() != curve.name()) {
            groups.push(curve);
        }
    }
}

fn find(name: &str) -> Option<Group> {
    let standard_name = match name.to_ascii_lowercase().as_str() {
        "p-256" | "prime256v1" => "secp256r1",
        "p-384" => "secp384r1",
        _ => name,
    };
    let is_named = |group: &Group| group.name().as_str().is_some_and(|own| own.eq_ignore_ascii_case(standard_name));
    ALL_KX_GROUPS.iter().copied().find(is_named)
}

#[cfg(test)]
mod tests {
    use rustls::NamedGroup::{X25519, X25519MLKEM768, secp256r1, secp384r1};
    use rustls::version::{TLS12, TLS13};

    use super::*;

    #[test]
    fn a_list_selects_groups_in_its_order() {
        for (list, expected) in [
            ("", &[X25519, secp256r1][..]),
            ("P-384:x25519:secp384r1", &[secp384r1, X25519]),
            ("?*X448 / *prime256v1", &[secp256r1]),
            ("DEFAULT:-X25519", &[secp256r1]),
            ("X25519MLKEM768", &[X25519MLKEM768]),
            ("ffdhe2048:\u{e9}:-", &[X25519, secp256r1]),
        ] {
            let selected = select(list, vec![kx_group::X25519, kx_group::SECP256R1], &[&TLS13, &TLS12]);
            assert_eq!(Vec::from_iter(selected.iter().map(|group| group.name())), expected, "{list}");
        }
    }

    #[test]
    fn a_post_quantum_list_gives_the_defaults_without_tls_1_3() {
        let selected = select("X25519MLKEM768", vec![kx_group::X25519], &[&TLS12]);
        assert_eq!(Vec::from_iter(selected.iter().map(|group| group.name())), [X25519]);
    }
}
