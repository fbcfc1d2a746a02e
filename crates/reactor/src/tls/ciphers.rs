//! Parses `tls-protocols`, `tls-ciphers` and `tls-ciphersuites`.

use rustls::{SupportedCipherSuite, SupportedProtocolVersion, version};

use rustls::crypto::aws_lc_rs::cipher_suite;

/// Cipher suites of TLS 1.2 by the names that OpenSSL gives them, the strongest first.
const TLS12_SUITES: [(&str, SupportedCipherSuite); 6] = [
    ("ECDHE-ECDSA-AES256-GCM-SHA384", cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
    ("ECDHE-RSA-AES256-GCM-SHA384", cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    ("ECDHE-ECDSA-CHACHA20-POLY1305", cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ("ECDHE-RSA-CHACHA20-POLY1305", cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
    ("ECDHE-ECDSA-AES128-GCM-SHA256", cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ("ECDHE-RSA-AES128-GCM-SHA256", cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
];

/// Cipher suites of TLS 1.3.
const TLS13_SUITES: [(&str, SupportedCipherSuite); 3] = [
    ("TLS_AES_256_GCM_SHA384", cipher_suite::TLS13_AES_256_GCM_SHA384),
    ("TLS_CHACHA20_POLY1305_SHA256", cipher_suite::TLS13_CHACHA20_POLY1305_SHA256),
    ("TLS_AES_128_GCM_SHA256", cipher_suite::TLS13_AES_128_GCM_SHA256),
];

/// The versions that `tls-protocols` names. An empty list selects TLS 1.2 and 1.3.
pub(super) fn parse_protocols(words: &str) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let mut versions: Vec<&'static SupportedProtocolVersion> = Vec::new();
    for word in words.split_ascii_whitespace() {
        match word.to_ascii_lowercase().as_str() {
            "tlsv1.2" => versions.push(&version::TLS12),
            "tlsv1.3" => versions.push(&version::TLS13),
            "tlsv1" | "tlsv1.1" => {
                return Err(format!("{word} is too old: tls-protocols takes 'TLSv1.2' and 'TLSv1.3'."));
            }
            _ => {
                let text = "Invalid tls-protocols specified. Use a combination of 'TLSv1.2' and 'TLSv1.3'.";
                return Err(text.to_owned());
            }
        }
    }
    if versions.is_empty() {
        versions = vec![&version::TLS13, &version::TLS12];
    }
    Ok(versions)
}

fn words_of(list: &str) -> impl Iterator<Item = &str> {
    list.split([':', ',', ' ']).filter(|word| !word.is_empty())
}

/// The suites of TLS 1.2 that a list in OpenSSL's format selects: plain words add suites, `-` removes them, `!` bans
/// them from the whole list, and `+` moves them to the end. Unknown suites are ignored.
pub(super) fn tls12_suites(list: &str) -> Result<Vec<SupportedCipherSuite>, String> {
    let list_or_default = if words_of(list).next().is_none() { "DEFAULT" } else { list };
    let mut chosen: Vec<&str> = Vec::new();
    let mut bans: Vec<&str> = Vec::new();
    for word in words_of(list_or_default) {
        // Commands such as `@STRENGTH` select no suites.
        if word.starts_with('@') {
            continue;
        }
        if let Some(selector) = word.strip_prefix('!') {
            bans.push(selector);
        } else if let Some(selector) = word.strip_prefix('-') {
            chosen.retain(|name| !is_selected(name, selector));
        } else if let Some(selector) = word.strip_prefix('+') {
            let moved: Vec<&str> = chosen.extract_if(.., |name| is_selected(name, selector)).collect();
            chosen.extend(moved);
        } else {
            for (name, _) in TLS12_SUITES {
                if is_selected(name, word) && !chosen.contains(&name) {
                    chosen.push(name);
                }
            }
        }
    }
    for selector in bans {
        chosen.retain(|name| !is_selected(name, selector));
    }
    if chosen.is_empty() {
        return Err(format!("Failed to configure ciphers: {list}"));
    }
    Ok(chosen.into_iter().filter_map(|name| find_suite(&TLS12_SUITES, name)).collect())
}

fn find_suite(table: &[(&str, SupportedCipherSuite)], name: &str) -> Option<SupportedCipherSuite> {
    table.iter().find(|(known, _)| *known == name).map(|(_, suite)| *suite)
}

/// A selector such as `ECDHE+AESGCM` selects the suites that belong to all of its groups.
fn is_selected(name: &str, selector: &str) -> bool {
    selector.split('+').all(|group| is_of_group(name, group))
}

/// Is `word` the name of this suite, or of a group that contains it?
fn is_of_group(name: &str, word: &str) -> bool {
    // Translate OpenSSL's group name to the dash-separated part that the names of its suites contain.
    let part = match word {
        "DEFAULT" | "ALL" | "HIGH" | "TLSv1.2" | "AEAD" => return true,
        "kECDHE" | "kEECDH" | "EECDH" | "ECDH" => "ECDHE",
        // This server has no suites with RSA key exchange or with a separate digest.
        "RSA" | "kRSA" | "SHA" | "SHA1" | "SHA256" | "SHA384" => return false,
        "aRSA" => "RSA",
        "aECDSA" => "ECDSA",
        "AESGCM" => "GCM",
        "AES" => return name.contains("-AES"),
        _ => word,
    };
    name == part || name.split('-').any(|of_name| of_name == part)
}

/// The suites of TLS 1.3 that a list names. An empty list or `DEFAULT` alone selects all of them. Unknown names are
/// ignored, but at least one suite must remain.
pub(super) fn tls13_suites(list: &str) -> Result<Vec<SupportedCipherSuite>, String> {
    let all = TLS13_SUITES.into_iter();
    if words_of(list).all(|word| word == "DEFAULT") {
        return Ok(all.map(|(_, suite)| suite).collect());
    }
    let chosen: Vec<SupportedCipherSuite> = words_of(list).filter_map(|name| find_suite(&TLS13_SUITES, name)).collect();
    if chosen.is_empty() {
        return Err(format!("Failed to configure ciphersuites: {list}"));
    }
    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tls12(list: &str) -> Vec<&'static str> {
        let chosen = tls12_suites(list).unwrap_or_default();
        let name =
            |suite: &SupportedCipherSuite| TLS12_SUITES.iter().find(|(_, known)| known == suite).map(|found| found.0);
        chosen.iter().filter_map(name).collect()
    }

    #[test]
    fn lists_of_ciphers_are_read_as_openssl_reads_them() {
        let all = TLS12_SUITES.map(|(name, _)| name);
        for list in ["", "DEFAULT", "ALL:!aNULL:@STRENGTH", "HIGH:!MD5", "DEFAULT:-AES128-SHA256"] {
            assert_eq!(tls12(list), all, "{list}");
        }
        assert_eq!(tls12("ECDHE-RSA-AES128-GCM-SHA256"), ["ECDHE-RSA-AES128-GCM-SHA256"]);
        assert_eq!(tls12("ECDHE+AESGCM:!ECDSA"), ["ECDHE-RSA-AES256-GCM-SHA384", "ECDHE-RSA-AES128-GCM-SHA256"]);
        assert_eq!(
            tls12("CHACHA20 AES128-SHA,AES256:+CHACHA20:-aRSA"),
            ["ECDHE-ECDSA-AES256-GCM-SHA384", "ECDHE-ECDSA-CHACHA20-POLY1305"]
        );
        assert_eq!(tls12("HIGH:!RSA:!SHA256:!SHA384:!kRSA"), all);
        assert_eq!(tls12("ECDH+AESGCM"), tls12("AESGCM"));
        assert_eq!(tls12("aRSA").len(), 3);
        assert_eq!(tls12("AESGCM:!AES128:AESGCM"), tls12("AES256"));
        assert_eq!(tls12("AESGCM:-AES128:AESGCM").len(), 4);
        assert_eq!(tls12("ALL:!COMPLEMENTOFDEFAULT"), all);
        assert_eq!(tls12_suites("AES128-SHA256").err().as_deref(), Some("Failed to configure ciphers: AES128-SHA256"));
        assert!(tls12_suites("ALL:-ALL").is_err());
    }

    #[test]
    fn suites_of_tls_1_3_are_found_by_name() {
        assert_eq!(tls13_suites("").map(|suites| suites.len()), Ok(3));
        let two = tls13_suites("TLS_AES_128_GCM_SHA256:TLS_AES_128_CCM_SHA256:TLS_AES_256_GCM_SHA384");
        assert_eq!(two, Ok(vec![TLS13_SUITES[2].1, TLS13_SUITES[0].1]));
        assert!(tls13_suites("foo").is_err());
    }

    #[test]
    fn only_the_configured_protocol_versions_are_enabled() {
        assert_eq!(parse_protocols(""), Ok(vec![&version::TLS13, &version::TLS12]));
        assert_eq!(parse_protocols("tlsv1.2"), Ok(vec![&version::TLS12]));
        assert!(parse_protocols("TLSv1.2 TLSv1.1").is_err_and(|why| why.contains("too old")));
        assert!(parse_protocols("SSLv3").is_err());
    }
}
