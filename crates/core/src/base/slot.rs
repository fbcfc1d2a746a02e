//! Hash slots: the 16384 parts of a cluster's keyspace, and which of them a key belongs to.

use std::fmt;
use std::sync::LazyLock;

/// The number of hash slots in a cluster.
pub const SLOTS: usize = 16384;

/// A hash slot, below `SLOTS`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(u16);

impl Slot {
    /// The slot with this number, if there is one.
    pub fn new(number: u64) -> Option<Slot> {
        (number < SLOTS as u64).then_some(Slot(number as u16))
    }

    /// The slot whose number is the lowest 14 bits of `bits`.
    #[inline]
    pub fn of_bits(bits: u64) -> Slot {
        Slot((bits % SLOTS as u64) as u16)
    }

    /// The hash slot of a key. If the key has a hash tag, only the tag is hashed.
    #[inline]
    pub fn of_key(key: &[u8]) -> Slot {
        let hashed = if has_brace(key) { hash_tag(key) } else { key };
        Slot(crc16(hashed) & (SLOTS - 1) as u16)
    }

    /// The slot of all keys that a pattern of SORT can form; `None` if they may lie in several. The text substituted for
    /// `*` may contain braces, so only a hash tag before it counts.
    pub fn of_sort_pattern(pattern: &[u8]) -> Option<Slot> {
        let Some(star) = memchr::memchr(b'*', pattern) else { return Some(Slot::of_key(pattern)) };
        let open = memchr::memchr(b'{', &pattern[..star])?;
        let close = memchr::memchr(b'}', &pattern[open..star])?;
        (close > 1).then(|| Slot::of_key(pattern))
    }

    /// All slots in order.
    pub fn all() -> impl DoubleEndedIterator<Item = Slot> + ExactSizeIterator {
        (0..SLOTS as u16).map(Slot)
    }

    /// The shortest hash tag that maps to this slot. Ties prefer digits, then lower-case, then upper-case letters.
    pub fn tag(self) -> &'static str {
        TAGS.get(self.index()).map_or("", String::as_str)
    }

    /// The slot number, as an array index.
    #[inline]
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The shortest hash tag of each slot, indexed by slot number. No slot needs more than three characters.
static TAGS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let letters: Vec<char> = ('0'..='9').chain('a'..='z').chain('A'..='Z').collect();
    let mut tags = vec![String::new(); SLOTS];
    let mut shorter = vec![String::new()];
    for _ in 0..3 {
        shorter =
            shorter.iter().flat_map(|start| letters.iter().map(move |letter| format!("{start}{letter}"))).collect();
        for tag in &shorter {
            let known = &mut tags[Slot::of_key(tag.as_bytes()).index()];
            if known.is_empty() {
                known.clone_from(tag);
            }
        }
    }
    tags
});

/// Whether `key` contains a `{`. Most keys do not, and a general-purpose search has too much setup cost for short keys.
#[inline]
fn has_brace(key: &[u8]) -> bool {
    const LOWEST: u64 = u64::from_ne_bytes([1; 8]);
    // The XOR turns each `{` into a zero byte. Subtracting 1 from a zero byte then sets its highest bit.
    let is_in = |word: &[u8; 8]| {
        let word = u64::from_ne_bytes(*word) ^ (LOWEST * b'{' as u64);
        word.wrapping_sub(LOWEST) & !word & LOWEST << 7 != 0
    };
    match (key.first_chunk::<8>(), key.last_chunk::<8>()) {
        (Some(first), Some(last)) if key.len() <= 16 => is_in(first) || is_in(last),
        (Some(_), _) => memchr::memchr(b'{', key).is_some(),
        _ => key.contains(&b'{'),
    }
}

/// The part of a key that is hashed: the text between the first `{` and the next `}`, unless that is empty.
fn hash_tag(key: &[u8]) -> &[u8] {
    let Some(open) = memchr::memchr(b'{', key) else { return key };
    let rest = &key[open + 1..];
    match memchr::memchr(b'}', rest) {
        None | Some(0) => key,
        Some(close) => &rest[..close],
    }
}

/// `TABLES[k][b]` is the checksum of byte `b` with `k` zero bytes after it, so that eight bytes are looked up at once.
static TABLES: [[u16; 256]; 8] = {
    let mut tables = [[0u16; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
            bit += 1;
        }
        tables[0][byte] = crc;
        byte += 1;
    }
    let mut zeros = 1;
    while zeros < 8 {
        let mut byte = 0;
        while byte < 256 {
            let before = tables[zeros - 1][byte];
            tables[zeros][byte] = (before << 8) ^ tables[0][(before >> 8) as usize];
            byte += 1;
        }
        zeros += 1;
    }
    tables
};

/// The XMODEM variant of CRC-16: polynomial 0x1021, initial value 0.
#[inline]
pub(crate) fn crc16(bytes: &[u8]) -> u16 {
    let (blocks, rest) = bytes.as_chunks::<8>();
    let crc = blocks.iter().fold(0u16, |crc, block| {
        let [a, b, c, d, e, f, g, h] = block.map(usize::from);
        let [high, low] = crc.to_be_bytes().map(usize::from);
        let first = TABLES[7][a ^ high] ^ TABLES[6][b ^ low] ^ TABLES[5][c] ^ TABLES[4][d];
        first ^ TABLES[3][e] ^ TABLES[2][f] ^ TABLES[1][g] ^ TABLES[0][h]
    });
    rest.iter().fold(crc, |crc, &byte| (crc << 8) ^ TABLES[0][usize::from((crc >> 8) as u8 ^ byte)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_that_of_xmodem() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        let by_bits = |bytes: &[u8]| {
            bytes.iter().fold(0u16, |crc, &byte| {
                (0..8).fold(crc ^ u16::from(byte) << 8, |crc, _| (crc << 1) ^ if crc >> 15 == 1 { 0x1021 } else { 0 })
            })
        };
        let bytes: Vec<u8> = (0..100u32).map(|number| (number * 37 + 11) as u8).collect();
        for length in 0..bytes.len() {
            assert_eq!(crc16(&bytes[..length]), by_bits(&bytes[..length]), "{length} bytes");
        }
    }

    #[test]
    fn each_slot_has_a_tag() {
        for slot in Slot::all() {
            assert_eq!(Slot::of_key(format!("a{{{}}}b", slot.tag()).as_bytes()), slot);
        }
        // These are the hash tags in Valkey's cursors.
        assert_eq!([0, 1, 3, 16_383].map(|slot| Slot::of_bits(slot).tag()), ["06S", "Qi", "4Iu", "6ZJ"]);
    }

    #[test]
    fn a_hash_tag_determines_the_slot() {
        let slot = |key: &str| Slot::of_key(key.as_bytes()).index();
        // The expected values are replies of CLUSTER KEYSLOT.
        assert_eq!((slot("foo"), slot("somekey"), slot("foo{hash_tag}")), (12182, 11058, 2515));
        assert_eq!(slot("{user1000}.following"), slot("{user1000}.followers"));
        assert_eq!(slot("foo{{bar}}zap"), slot("{bar"));
        assert_eq!(slot("foo{bar}{zap}"), slot("bar"));
        assert_ne!(slot("foo{}{bar}"), slot("bar"));
        assert_eq!(slot(""), 0);
        for length in 0..40 {
            for at in 0..length {
                let mut key = vec![b'k'; length];
                key[at] = b'{';
                assert!(has_brace(&key), "a brace at {at} of {length} bytes");
            }
            assert!(!has_brace(&vec![b'z'; length]));
        }
    }
}
