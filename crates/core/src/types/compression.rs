//! Which strings are compressed, with which dictionary, and when dictionaries are trained. Deliberately absent: keys in a
//! database and their reads (`keyspace::compression`). Called by the event loop, the compression job and loaders.
//!
//! A value belongs to one of a few classes, by the prefix of its key and its first byte. Each class has its own
//! dictionary, and monitors its compression ratio to decide when to retrain it.

mod templates;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::base::{Account, Charge, Ledger};
use crate::storage::compressed::{Encoder, PLAIN_BYTES_MAX};
use crate::storage::{Compressed, CompressedRef, NewValue, OwnedEntry, Predecessor, Totals, Type};

use super::string;

const CLASSES: usize = 16;
/// With this many dictionaries in use, no class replaces its dictionary.
const DICTIONARIES_MAX: usize = 128;
/// With this many dictionaries in use, the values of *sparse* ones are recompressed. A dictionary is sparse if it has
/// at most `SPARSE_VALUES` values, or at most `1 / SPARSE_DIVISOR` of all compressed values.
const CROWDED_DICTIONARIES: usize = 64;
const SPARSE_VALUES: usize = 16;
const SPARSE_DIVISOR: usize = 1024;
const OLDER_ENCODERS_MAX: usize = 16;
/// The maximum size of an *extended* dictionary: one to which long, recurring passages of the samples have been
/// appended (see `templates`). All extended dictionaries together may use three times this size, plus
/// 1/`EXTENDED_DIVISOR` of the memory that compression saves.
const EXTENDED_BYTES_MAX: usize = 3 << 20;
const EXTENDED_DIVISOR: usize = 64;
/// One sample in this many is held out of training, to evaluate the new dictionary.
const HELD_OUT: usize = 8;
/// A class also retrains periodically, in case its content has changed without lowering the compression ratio. The
/// interval, counted in measurement windows, doubles from the minimum to the maximum. A new dictionary resets it.
const WINDOWS_MIN: u32 = 8;
const WINDOWS_MAX: u32 = 512;

/// The size thresholds that decide which strings are compressed, and when dictionaries are trained.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Thresholds {
    #[default]
    Normal,
    /// For tests: every string is compressed, even if it grows, and dictionaries are trained early.
    Lowered,
}

/// The dictionaries for new values, shared by all threads that compress.
pub struct Codec {
    pub thresholds: Thresholds,
    totals: Arc<Totals>,
    ledger: Ledger,
    /// Counts the memory of extended dictionaries (see `EXTENDED_BYTES_MAX`), which zstd allocates outside the server's
    /// accounts.
    extended: Ledger,
    /// The state of each compression class; None until the class receives a value.
    classes: [Mutex<Option<Class>>; CLASSES],
    older: Mutex<OlderEncoders>,
    has_samples: AtomicBool,
    has_new_dictionary: AtomicBool,
    /// Whether `DICTIONARIES_MAX` has kept a class from training.
    is_training_blocked: AtomicBool,
}

struct Class {
    encoder: Encoder,
    /// Training samples, present while the next dictionary is being prepared.
    samples: Option<Samples>,
    /// The uncompressed and compressed bytes in the current measurement window, since the ratio was last checked.
    window: (usize, usize),
    /// The compression ratio of the first measurement window after training.
    trained_ratio: Option<f64>,
    /// The number of measurement windows since the last training, and the number after which the class retrains.
    windows: u32,
    windows_max: u32,
    is_idle: bool,
}

/// A cache of encoders for replaced dictionaries. They are tried when a key that was compressed with such a dictionary
/// is overwritten.
#[derive(Default)]
struct OlderEncoders {
    /// Ordered by last use, the least recently used first.
    encoders: Vec<Encoder>,
    /// The uncompressed bytes to process before an encoder may be replaced. This bounds the time spent building tables.
    replace_after_bytes: usize,
}

struct Samples {
    bytes: Vec<u8>,
    lengths: Vec<usize>,
    charge: Charge,
}

impl Thresholds {
    /// Whether compression should be attempted for a string. Reads only a few cache lines of it.
    #[inline]
    pub fn admit(self, plain: &[u8]) -> bool {
        match self {
            // Exclude HyperLogLogs by their magic bytes. They are modified in place, but are not marked as such after
            // loading.
            Thresholds::Normal if plain.starts_with(b"HYLL") => false,
            Thresholds::Normal => (100..=PLAIN_BYTES_MAX).contains(&plain.len()) && !looks_random(plain),
            Thresholds::Lowered => (1..=PLAIN_BYTES_MAX).contains(&plain.len()),
        }
    }

    /// The total size of the samples from which one dictionary is trained.
    fn training_bytes(self) -> usize {
        if self == Thresholds::Normal { 1 << 20 } else { 1 << 13 }
    }
}

impl Default for Codec {
    fn default() -> Codec {
        Codec::new(Thresholds::Normal, Arc::default(), Ledger::default())
    }
}

impl Codec {
    pub fn new(thresholds: Thresholds, totals: Arc<Totals>, ledger: Ledger) -> Codec {
        let (has_samples, has_new_dictionary) = Default::default();
        Codec {
            thresholds,
            totals,
            ledger,
            extended: Ledger::default(),
            classes: Default::default(),
            older: Mutex::default(),
            has_samples,
            has_new_dictionary,
            is_training_blocked: AtomicBool::new(false),
        }
    }

    pub fn totals(&self) -> &Totals {
        &self.totals
    }

    /// Compresses a string whose key has this `prefix_hash`. Returns None unless that saves an eighth of its size.
    ///
    /// If the string compresses worse than the value that it overwrote, that value's dictionary is tried too. At the
    /// limit on the number of dictionaries, the older dictionary is used only if it still achieves its previous ratio,
    /// so that outdated dictionaries are eventually freed.
    pub fn compress(&self, prefix_hash: u8, plain: &[u8], predecessor: Option<&Predecessor>) -> Option<Compressed> {
        let slot = self.class_of(prefix_hash, plain);
        let encoder = {
            let mut slot = lock(slot);
            let class = slot.get_or_insert_with(|| self.new_class());
            class.is_idle = false;
            class.encoder.clone()
        };
        let mut compressed = encoder.compress(plain)?;
        let stored_len = compressed.read().stored_len();
        let mut has_kept_ratio = false;
        let is_better = |len: usize| len < stored_len - stored_len / 32;
        if let Some(predecessor) = predecessor
            && !encoder.has_dictionary_of(predecessor)
            && let expected_len = predecessor.stored_len_for(plain.len())
            && is_better(expected_len)
            && let Some(other) = self.older_encoder(predecessor, plain.len()).and_then(|older| older.compress(plain))
            && is_better(other.read().stored_len())
        {
            has_kept_ratio = other.read().stored_len() <= expected_len;
            if has_kept_ratio || self.may_retrain() {
                compressed = other;
            }
        }
        // A string that an older dictionary still compresses well must not trigger retraining.
        if !has_kept_ratio && let Some(class) = &mut *lock(slot) {
            self.observe(class, plain, stored_len);
        }
        let is_worthwhile = compressed.read().stored_len() <= plain.len() - plain.len() / 8;
        (is_worthwhile || self.thresholds == Thresholds::Lowered).then_some(compressed)
    }

    /// Would `compress` use a dictionary?
    pub fn is_trained_for(&self, prefix_hash: u8, plain: &[u8]) -> bool {
        lock(self.class_of(prefix_hash, plain)).as_ref().is_some_and(|class| class.encoder.is_trained())
    }

    /// Compresses an entry if it is worth it. May train a dictionary, so the event loop must not call it.
    pub fn compress_entry(&self, entry: &mut OwnedEntry) {
        let plain = string::compressible(entry.read()).filter(|plain| self.thresholds.admit(plain));
        if let Some(compressed) = plain.and_then(|plain| self.compress(prefix_hash(entry.read().key()), plain, None)) {
            entry.edit().replace_value(Type::String, NewValue::Compressed(compressed.read()));
        }
        self.train();
    }

    /// Trains the classes that have enough samples. Each takes tens of milliseconds, without holding a lock.
    pub fn train(&self) {
        if !self.has_samples.load(Relaxed) || !self.has_samples.swap(false, Relaxed) {
            return;
        }
        for slot in &self.classes {
            let ready = lock(slot).as_mut().and_then(|class| {
                let samples = class.samples.take_if(|samples| samples.bytes.len() >= self.thresholds.training_bytes());
                Some((samples?, class.encoder.clone()))
            });
            let Some((samples, current)) = ready else { continue };
            let better = self.train_better(&samples, &current);
            let extended = self.extend(better.as_ref().unwrap_or(&current), &samples);
            let Some(class) = &mut *lock(slot) else { continue };
            class.window = (0, 0);
            class.trained_ratio = None;
            class.windows = 0;
            class.windows_max = (class.windows_max * 2).clamp(WINDOWS_MIN, WINDOWS_MAX);
            // If the dictionary was extended, these samples may have missed other recurring passages, so collect
            // another batch.
            if extended.is_some() && self.may_retrain() {
                class.samples = Some(self.new_samples());
            }
            if let Some(encoder) = extended.or(better) {
                class.encoder = encoder;
                class.windows_max = WINDOWS_MIN;
                self.has_new_dictionary.store(true, Relaxed);
            }
        }
    }

    /// Whether any class has received a new dictionary since the last call.
    pub fn take_new_dictionary(&self) -> bool {
        self.has_new_dictionary.swap(false, Relaxed)
    }

    /// Whether the limit of dictionaries has kept a class from training since the last call.
    pub fn take_blocked_training(&self) -> bool {
        self.is_training_blocked.swap(false, Relaxed)
    }

    /// Whether a value should be recompressed, so that its dictionary can be freed.
    pub fn has_sparse_dictionary(&self, value: CompressedRef<'_>) -> bool {
        if self.totals.dictionaries.load(Relaxed) < CROWDED_DICTIONARIES {
            return false;
        }
        let owners_max = SPARSE_VALUES.max(self.totals.values.load(Relaxed) / SPARSE_DIVISOR);
        value.has_dictionary() && value.dictionary_owners() <= owners_max
    }

    /// Compresses a value with the current dictionary of its class, even if it grows. None if it has that dictionary.
    /// The value is not sampled, because it does not represent new content.
    pub fn recompress(&self, prefix_hash: u8, value: CompressedRef<'_>) -> Option<Compressed> {
        let plain = value.decompress();
        let current = lock(self.class_of(prefix_hash, &plain)).as_ref().map(|class| class.encoder.clone());
        let encoder = current.unwrap_or_else(|| Encoder::untrained(&self.totals));
        if encoder.has_compressed(value) {
            return None;
        }
        encoder.compress(&plain)
    }

    /// Frees the older dictionaries that only their encoders keep alive.
    pub fn free_unused_encoders(&self) {
        if let Ok(mut older) = self.older.try_lock() {
            older.encoders.retain(Encoder::has_values);
        }
    }

    /// Frees the samples of each class that has received no value since the last call, and its dictionary if that is
    /// unused. The older encoders are freed too, and rebuilt on demand.
    pub fn free_idle_classes(&self) {
        lock(&self.older).encoders.clear();
        for slot in &self.classes {
            lock(slot).take_if(|class| {
                let is_idle = std::mem::replace(&mut class.is_idle, true);
                if is_idle && class.samples.is_some() {
                    class.samples = Some(self.new_samples());
                }
                is_idle && !class.encoder.has_values()
            });
        }
    }

    fn class_of(&self, prefix_hash: u8, plain: &[u8]) -> &Mutex<Option<Class>> {
        &self.classes[usize::from(prefix_hash.wrapping_add(format_of(plain))) % CLASSES]
    }

    fn older_encoder(&self, predecessor: &Predecessor, plain_len: usize) -> Option<Encoder> {
        let mut older = lock(&self.older);
        older.replace_after_bytes = older.replace_after_bytes.saturating_sub(plain_len);
        if let Some(index) = older.encoders.iter().position(|encoder| encoder.has_dictionary_of(predecessor)) {
            older.encoders[index..].rotate_left(1);
            return older.encoders.last().cloned();
        }
        if older.encoders.len() >= OLDER_ENCODERS_MAX && older.replace_after_bytes > 0 {
            return None;
        }
        older.replace_after_bytes = self.thresholds.training_bytes() / 4;
        drop(older);
        let _content = self.ledger.charge(Account::Compression, predecessor.dictionary_bytes() / 4 * 5);
        let rebuilt = Encoder::rebuild(predecessor)?;
        let encoders = &mut lock(&self.older).encoders;
        // Another thread may have rebuilt an encoder for the same dictionary meanwhile, so remove any duplicate.
        encoders.retain(|encoder| !encoder.has_dictionary_of(predecessor));
        encoders.push(rebuilt.clone());
        encoders.drain(..encoders.len().saturating_sub(OLDER_ENCODERS_MAX));
        Some(rebuilt)
    }

    fn may_retrain(&self) -> bool {
        self.totals.dictionaries.load(Relaxed) < DICTIONARIES_MAX
    }

    fn new_class(&self) -> Class {
        let encoder = Encoder::untrained(&self.totals);
        let samples = Some(self.new_samples());
        Class { encoder, samples, window: (0, 0), trained_ratio: None, windows: 0, windows_max: 0, is_idle: false }
    }

    fn new_samples(&self) -> Samples {
        Samples { bytes: Vec::new(), lengths: Vec::new(), charge: self.ledger.charge(Account::Compression, 0) }
    }

    /// If the class is collecting training samples, adds `plain` to them. Otherwise counts it toward the class's
    /// compression ratio, and starts collecting samples if retraining is due.
    fn observe(&self, class: &mut Class, plain: &[u8], stored_len: usize) {
        let training_bytes = self.thresholds.training_bytes();
        if let Some(samples) = &mut class.samples {
            // Sample only the start of the value, where a dictionary helps most.
            match plain.len().min(training_bytes / 128).min(training_bytes - samples.bytes.len()) {
                0 => self.has_samples.store(true, Relaxed),
                len => samples.push(&plain[..len]),
            }
            return;
        }
        class.window = (class.window.0 + plain.len(), class.window.1 + stored_len);
        if class.window.0 < 2 * training_bytes {
            return;
        }
        let (plain_bytes, stored_bytes) = std::mem::take(&mut class.window);
        let ratio = plain_bytes as f64 / stored_bytes as f64;
        class.windows = class.windows.saturating_add(1);
        let has_fallen = ratio < 0.85 * *class.trained_ratio.get_or_insert(ratio);
        let is_due = has_fallen || class.windows >= class.windows_max.max(WINDOWS_MIN);
        if is_due && self.may_retrain() {
            class.samples = Some(self.new_samples());
        } else if is_due {
            self.is_training_blocked.store(true, Relaxed);
        }
    }

    /// Trains a new dictionary. Returns its encoder only if it compresses the held-out samples at least 5 % better than
    /// `current`.
    fn train_better(&self, samples: &Samples, current: &Encoder) -> Option<Encoder> {
        let dictionary_bytes = samples.bytes.len() / 10;
        samples.charge.add(2 * dictionary_bytes);
        let (tested, trained) = samples.lengths.split_at(samples.lengths.len() / HELD_OUT);
        let (mut rest, training) = samples.bytes.split_at(tested.iter().sum());
        let candidate = Encoder::train(&self.totals, training, trained, dictionary_bytes)?;
        let mut old_bytes = 0;
        let mut new_bytes = 0;
        for &len in tested {
            let sample = rest.split_off(..len)?;
            old_bytes += current.compress(sample)?.read().stored_len();
            new_bytes += candidate.compress(sample)?.read().stored_len();
        }
        (new_bytes <= old_bytes - old_bytes / 20).then_some(candidate)
    }

    /// Returns an encoder whose dictionary is extended with the recurring passages (templates) of the samples. None
    /// unless the dictionary lacks many of them and the extension improves compression.
    fn extend(&self, encoder: &Encoder, samples: &Samples) -> Option<Encoder> {
        let _search =
            self.ledger.charge(Account::Compression, templates::MEMORY_BYTES + encoder.dictionary_bytes() / 4 * 5);
        // zstd parses a dictionary that starts with its magic number, so a user's bytes must not come first.
        let content = if encoder.is_trained() { encoder.content() } else { vec![0] };
        let mut rest = &samples.bytes[..];
        let [mut parts, duplicates] =
            templates::missing(&content, samples.lengths.iter().filter_map(|&len| rest.split_off(..len)))?;
        parts.insert(0, &content);
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        let total_max = 3 * EXTENDED_BYTES_MAX + self.totals.saved_bytes.load(Relaxed) / EXTENDED_DIVISOR;
        if bytes > EXTENDED_BYTES_MAX || self.extended.bytes_of(Account::Compression) + bytes > total_max {
            return None;
        }
        let _copies = self.ledger.charge(Account::Compression, bytes / 2 * 5);
        let charge = self.extended.charge(Account::Compression, bytes);
        let extended = Encoder::with_content(&self.totals, &parts.concat(), Some(charge))?;
        let stored_bytes = |encoder: &Encoder| -> Option<usize> {
            duplicates.iter().map(|sample| Some(encoder.compress(sample)?.read().stored_len())).sum()
        };
        (stored_bytes(&extended)? < stored_bytes(encoder)? / 3 * 2).then_some(extended)
    }
}

impl Samples {
    fn push(&mut self, sample: &[u8]) {
        // Charge the memory before allocating it, or the event loop would count it as data.
        let capacity = (self.bytes.len() + sample.len()).next_power_of_two();
        self.charge.set(capacity + (self.lengths.len() + 1).next_power_of_two() * size_of::<usize>());
        self.bytes.reserve_exact(capacity - self.bytes.len());
        self.bytes.extend_from_slice(sample);
        self.lengths.push(sample.len());
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A hash of the key's first purely alphabetic word, such as `session` in `:1:session:7f3a`. The last word is usually
/// an identifier, and is ignored.
pub fn prefix_hash(key: &[u8]) -> u8 {
    let mut words = key[..key.len().min(32)].split(|byte| !byte.is_ascii_alphanumeric());
    words.next_back();
    let is_name = |word: &&[u8]| word.iter().all(u8::is_ascii_alphabetic) && !word.iter().all(u8::is_ascii_hexdigit);
    words.find(is_name).map_or(0, |word| xxhash_rust::xxh3::xxh3_64(word) as u8)
}

/// Classifies a value by its first byte as JSON, a Python, Java or Ruby serialization, or other data.
fn format_of(plain: &[u8]) -> u8 {
    match plain {
        [b'{', b'"', ..] | [b'[', b'{' | b'"', ..] => 1,
        [0x80, 2..=5, ..] => 2,
        [0xac, 0xed, ..] => 3,
        [4, 8, ..] => 4,
        _ => 0,
    }
}

/// Whether a string of at least 100 bytes is probably compressed or encrypted already. A 64-byte sample has about 57
/// distinct values for random data, and about 41 for Base64.
fn looks_random(plain: &[u8]) -> bool {
    let mut is_seen = [0u8; 256];
    for part in 1..=4 {
        for &byte in plain[part * (plain.len() / 5)..][..16].iter() {
            is_seen[usize::from(byte)] = 1;
        }
    }
    is_seen.iter().fold(0u8, |count, seen| count.wrapping_add(*seen)) >= 50
}

#[cfg(all(test, not(miri)))]
mod tests {
    use super::*;
    use crate::base::Rng;

    /// Generates test records whose field names are derived from the seed `schema`.
    fn records(schema: u64) -> impl Iterator<Item = String> {
        let mut rng = Rng::new(schema);
        let names: Vec<String> = (0..20).map(|_| rng.hex_digits(20)).collect();
        std::iter::repeat_with(move || names.iter().map(|name| format!("{name}={};", rng.below(100))).collect())
    }

    fn ratio(codec: &Codec, schema: u64, count: usize) -> f64 {
        let mut plain = 0;
        let mut stored = 0;
        for value in records(schema).take(count) {
            plain += value.len();
            stored += codec.compress(0, value.as_bytes(), None).map_or(value.len(), |value| value.read().stored_len());
            codec.train();
        }
        plain as f64 / stored as f64
    }

    #[test]
    fn interleaved_rewrites_keep_their_size_and_train_nothing() {
        let codec = Codec::default();
        let values = [1, 2, 3, 4].map(|schema| {
            ratio(&codec, schema, 12_000);
            codec.compress(0, records(schema).next().unwrap().as_bytes(), None).unwrap()
        });
        assert!(codec.take_new_dictionary());
        for old in values[..3].iter().map(Compressed::read).cycle().take(12_000) {
            assert_eq!(codec.compress(0, &old.decompress(), old.to_predecessor().as_ref()).unwrap().read(), old);
            codec.train();
        }
        assert!(!codec.take_new_dictionary());
        drop(values);
        codec.free_unused_encoders();
        assert_eq!(codec.totals.dictionaries.load(Relaxed), 1);
    }

    #[test]
    fn dictionaries_follow_the_content_and_are_freed_when_unused() {
        let codec = Codec::default();
        for schema in [1, 2] {
            assert!(ratio(&codec, schema, 100) < 2.0);
            ratio(&codec, schema, 12_000);
            assert!(ratio(&codec, schema, 100) > 4.0);
            assert!(codec.take_new_dictionary());
            assert_eq!(codec.totals.dictionaries.load(Relaxed), 1);
        }
        for _ in 0..2 {
            codec.free_idle_classes();
        }
        assert_eq!((codec.totals.dictionaries.load(Relaxed), codec.ledger.bytes_of(Account::Compression)), (0, 0));
    }

    #[test]
    fn at_the_limit_only_unchanged_content_keeps_its_dictionary() {
        let codec = Codec::default();
        let plain = records(1).next().unwrap();
        ratio(&codec, 1, 12_000);
        let old = codec.compress(0, plain.as_bytes(), None).unwrap();
        ratio(&codec, 2, 12_000);
        let changed = plain.clone() + &records(3).next().unwrap();
        let predecessor = old.read().to_predecessor();
        let len = |value: &str| codec.compress(0, value.as_bytes(), predecessor.as_ref()).unwrap().read().stored_len();
        let below_limit = len(&changed);
        codec.totals.dictionaries.fetch_add(DICTIONARIES_MAX, Relaxed);
        assert_eq!(len(&plain), old.read().stored_len());
        assert!(len(&changed) > below_limit);
    }

    #[test]
    fn rewrites_with_changed_content_train_a_dictionary() {
        let codec = Codec::default();
        ratio(&codec, 1, 12_000);
        let old = codec.compress(0, records(1).next().unwrap().as_bytes(), None).unwrap().read().to_predecessor();
        ratio(&codec, 2, 12_000);
        assert!(codec.take_new_dictionary());
        for (kept, added) in records(1).zip(records(3)).take(6000) {
            codec.compress(0, (kept + &added).as_bytes(), old.as_ref());
            codec.train();
        }
        assert!(codec.take_new_dictionary());
    }

    #[test]
    fn interleaved_generations_of_templates_take_as_much_as_successive_ones() {
        const PAGES: u64 = 1500;
        let templates: Vec<String> = (0..50).map(|seed| Rng::new(seed).hex_digits(8000)).collect();
        let stored_bytes = |generation_of: fn(u64) -> u64| {
            let codec = Codec::default();
            let mut rng = Rng::new(99);
            let store = |number| {
                let template = &templates[(generation_of(number) * 10 + rng.below(10)) as usize];
                let page = template.replace("00", &rng.below(100_000).to_string());
                let value = codec.compress(0, page.as_bytes(), None).unwrap();
                assert_eq!(value.read().decompress(), page.as_bytes());
                codec.train();
                value.read().stored_len()
            };
            (0..5 * PAGES).map(store).sum::<usize>()
        };
        let successive = stored_bytes(|number| number / PAGES);
        let interleaved = stored_bytes(|number| number % 5);
        assert!(interleaved <= successive, "{interleaved} against {successive}");
    }

    #[test]
    fn records_without_templates_keep_a_short_dictionary() {
        let codec = Codec::default();
        assert!(ratio(&codec, 1, 12_000) > 2.0);
        assert_eq!(codec.extended.bytes_of(Account::Compression), 0);
    }

    #[test]
    fn random_bytes_are_skipped_and_text_is_not() {
        let mut rng = Rng::new(1);
        let random: Vec<u8> = (0..100_000).map(|_| rng.next_u64() as u8).collect();
        assert!(random.chunks(100).filter(|value| Thresholds::Normal.admit(value)).count() < 10);
        assert!(include_bytes!("compression.rs").chunks_exact(100).all(|value| Thresholds::Normal.admit(value)));
    }

    #[test]
    fn identifiers_do_not_change_the_class() {
        assert_eq!(prefix_hash(b":1:session:7f3a"), prefix_hash(b"{beef}session.xyz"));
        assert_eq!([&b""[..], b"token", b"cafe-12ab-face"].map(prefix_hash), [0; 3]);
    }
}
