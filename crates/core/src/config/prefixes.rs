//! The value of `cache-stats-prefixes`.

pub const PREFIXES_MAX: usize = 32;
pub const PREFIX_BYTES_MAX: usize = 64;

/// Splits `text` at spaces, and returns the distinct prefixes in sorted order, without any final `*`.
pub fn split_prefixes(text: &[u8]) -> Vec<&[u8]> {
    let mut prefixes: Vec<&[u8]> = text
        .split(|&byte| byte == b' ')
        .map(|word| word.strip_suffix(b"*").unwrap_or(word))
        .filter(|prefix| !prefix.is_empty())
        .collect();
    prefixes.sort_unstable();
    prefixes.dedup();
    prefixes
}

pub(super) fn check(text: &[u8]) -> Result<(), &'static str> {
    let prefixes = split_prefixes(text);
    if prefixes.len() > PREFIXES_MAX || prefixes.iter().any(|prefix| prefix.len() > PREFIX_BYTES_MAX) {
        return Err("expected at most 32 prefixes of at most 64 bytes, separated by spaces");
    }
    Ok(())
}
