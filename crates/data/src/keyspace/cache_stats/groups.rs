//! Learns which beginnings many key names share, whatever their separators and wherever their IDs stand.

use crate::config::PREFIX_BYTES_MAX;
use xxhash_rust::xxh3::xxh3_64;

/// Stands for an ID in a shape.
const ID: u8 = b'*';
const CANDIDATES_MAX: usize = 96;
/// A candidate becomes a group once it has been seen in about this many distinct keys.
const KEYS_MIN: u32 = 10;
/// Only this much of a key is examined.
const KEY_BYTES_MAX: usize = 256;

/// The beginning of a key name with each ID replaced by `*`, such as `user:*:cart` for `user:42:cart`.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    bytes: [u8; PREFIX_BYTES_MAX],
    len: usize,
    /// Bit `i` is set if the first `i + 1` bytes end with a word and its separator, or with the key's last word.
    ends: u64,
}

/// The recently frequent beginnings of shapes, as in the frequent-items algorithm of Misra and Gries. It counts
/// distinct keys, so the name of one hot key forms no group.
pub(super) struct Groups {
    fingerprints: [u32; CANDIDATES_MAX],
    /// For each candidate, a bitmap of the hashes of its keys.
    keys: [u32; CANDIDATES_MAX],
    hand: usize,
}

impl Shape {
    pub(super) fn of(key: &[u8]) -> Shape {
        // Django starts its keys with a version, as in `:1:`.
        let literal =
            if key.starts_with(b":") { key.iter().take_while(|byte| matches!(byte, b'0'..=b':')).count() } else { 0 };
        let mut shape = Shape::literal(&key[..literal]);
        let mut rest = &key[literal..key.len().min(KEY_BYTES_MAX).max(literal)];
        let mut is_tag = false;
        while !rest.is_empty() && shape.len < PREFIX_BYTES_MAX {
            let (token, tail) = rest.split_at(rest.iter().position(is_separator).unwrap_or(rest.len()));
            let digits = token.iter().filter(|byte| byte.is_ascii_digit()).count();
            let counter = token.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
            // A first part with one number, such as `oauth2token`, is a name.
            let numbers = token.split(|byte| !byte.is_ascii_digit()).filter(|number| !number.is_empty()).count();
            let is_mixed = digits > counter && (numbers > 1 || shape.len > literal);
            let is_random = token.len() >= if digits > 0 { 24 } else { 48 }
                || token.len() >= 8 && (is_mixed || token.iter().all(u8::is_ascii_hexdigit));
            let is_id = !token.is_empty() && (digits == token.len() || is_random || is_tag && tail.starts_with(b"}"));
            rest = tail;
            if is_id {
                // The parts of a UUID or a date form one ID.
                while let [b'-', tail @ ..] = rest {
                    let (part, tail) = tail.split_at(tail.iter().position(is_separator).unwrap_or(tail.len()));
                    let is_word = part.iter().all(u8::is_ascii_alphabetic) && !part.iter().all(u8::is_ascii_hexdigit);
                    if is_word && digits == token.len() {
                        break;
                    }
                    rest = tail;
                }
                shape.push(&[ID]);
            } else if counter > 1 {
                shape.push(&token[..token.len() - counter]);
                shape.push(&[ID]);
            } else {
                shape.push(token);
            }
            let separator = rest.split_off(..rest.len().min(1)).unwrap_or_default();
            shape.push(separator);
            is_tag = separator == b"{";
            let has_word = !token.is_empty() && !is_id && (counter <= 1 || !separator.is_empty());
            shape.ends |= u64::from(has_word && shape.len < PREFIX_BYTES_MAX) << (shape.len - 1);
        }
        shape
    }

    pub(super) fn literal(text: &[u8]) -> Shape {
        let mut shape = Shape { bytes: [0; PREFIX_BYTES_MAX], len: 0, ends: 0 };
        shape.push(text);
        shape
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    /// The shape up to the first colon that follows a word or an ID. Empty if there is no such colon.
    pub(super) fn first_part(&self) -> &[u8] {
        let mut bytes = self.as_bytes().iter().enumerate().skip_while(|(_, byte)| matches!(byte, b'0'..=b':'));
        &self.bytes[..bytes.find(|(_, byte)| **byte == b':').map_or(0, |(at, _)| at + 1)]
    }

    /// The shape if its first part is an ID that looks like a word, as in `alice:cart`.
    pub(super) fn with_leading_id(&self) -> Option<Shape> {
        let first = Some(self.first_part().len()).filter(|len| (2..self.len).contains(len))?;
        let mut shape = Shape::literal(&[ID, b':']);
        shape.push(&self.bytes[first..self.len]);
        Some(Shape { ends: self.ends >> first << 2, ..shape })
    }

    /// The possible groups that include the first part, the longest first.
    pub(super) fn candidates(&self) -> impl Iterator<Item = &[u8]> {
        let lens = (self.first_part().len().max(1)..=self.len).rev();
        lens.filter(|len| self.ends >> (len - 1) & 1 == 1).map(|len| &self.bytes[..len])
    }

    fn push(&mut self, text: &[u8]) {
        let len = text.len().min(PREFIX_BYTES_MAX - self.len);
        self.bytes[self.len..][..len].copy_from_slice(&text[..len]);
        self.len += len;
    }
}

impl Groups {
    pub(super) fn new() -> Groups {
        Groups { fingerprints: [0; CANDIDATES_MAX], keys: [0; CANDIDATES_MAX], hand: 0 }
    }

    pub(super) fn is_shared(&self, candidate: &[u8]) -> bool {
        self.find(candidate).is_ok_and(|index| self.keys[index].count_ones() >= KEYS_MIN)
    }

    /// Counts a key for each candidate of `shape`, one of its shapes.
    pub(super) fn observe(&mut self, shape: &Shape, key: &[u8]) {
        let bit = 1 << (xxh3_64(&key[key.len().saturating_sub(KEY_BYTES_MAX)..]) % 32);
        for candidate in shape.candidates() {
            match self.find(candidate) {
                Ok(index) => self.keys[index] |= bit,
                Err(fingerprint) => {
                    self.hand = (self.hand + 1) % CANDIDATES_MAX;
                    match &mut self.keys[self.hand] {
                        keys if keys.count_ones() > 1 => *keys &= *keys - 1,
                        keys => {
                            *keys = bit;
                            self.fingerprints[self.hand] = fingerprint;
                        }
                    }
                }
            }
        }
    }

    /// The candidate's index, or else its fingerprint.
    fn find(&self, candidate: &[u8]) -> Result<usize, u32> {
        let fingerprint = xxh3_64(candidate) as u32;
        self.fingerprints.iter().position(|known| *known == fingerprint).ok_or(fingerprint)
    }
}

/// Does the key start with this configured prefix, in which `*` stands for any text?
pub(super) fn starts_with(key: &[u8], prefix: &[u8]) -> bool {
    let mut parts = prefix.split(|byte| *byte == ID);
    let rest = key[..key.len().min(KEY_BYTES_MAX)].strip_prefix(parts.next().unwrap_or_default());
    rest.and_then(|rest| {
        parts.try_fold(rest, |rest, part| Some(&rest[memchr::memmem::find(rest, part)? + part.len()..]))
    })
    .is_some()
}

fn is_separator(byte: &u8) -> bool {
    byte.is_ascii_punctuation() || *byte == b' '
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    fn ids_are_replaced() {
        for (key, shape) in [
            ("user:42:cart", "user:*:cart"),
            ("{alice}:cart", "{*}:cart"),
            ("{user:42}:v2", "{user:*}:v2"),
            ("user42/s3", "user*/s3"),
            (":1:page:7", ":1:page:*"),
            ("s:9f1c2d3e-abcd-4a5b-8c7d-0123456789ab:lock", "s:*:lock"),
            ("{e1234567-e123-4f12-a62c-0123456789ab}:x", "{*}:x"),
            ("stat:2026-12-30", "stat:*"),
            ("productRecommendationsCache::7", "productRecommendationsCache::*"),
            ("oauth2token:7", "oauth2token:*"),
            ("k3j9x0qa:cart", "*:cart"),
            ("商品详情页面缓存数据:7", "商品详情页面缓存数据:*"),
            ("prod-01-session:7", "prod-*-session:*"),
        ] {
            assert_eq!(Shape::of(key.as_bytes()).as_bytes(), shape.as_bytes(), "{key}");
        }
    }

    #[test]
    fn the_candidates_of_any_key_start_its_shape() {
        let mut rng = Rng::new(1);
        for _ in 0..20_000 {
            let (len, alphabet) = (rng.below(300), &b":1a{}-*\xff"[..1 + rng.below(8) as usize]);
            let key: Vec<u8> = (0..len).map(|_| alphabet[rng.below(alphabet.len() as u64) as usize]).collect();
            for shape in [Some(Shape::of(&key)), Shape::of(&key).with_leading_id()].iter().flatten() {
                assert!(shape.candidates().all(|group| !group.is_empty() && shape.as_bytes().starts_with(group)));
            }
        }
    }
}
