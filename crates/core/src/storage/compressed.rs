//! Strings compressed with zstd, and their dictionaries. Deliberately absent: which values are compressed, and with which
//! dictionary (`types::compression`).
//!
//! ```text
//! 8 bytes   address of the dictionary
//! 3 bytes   length of the plain string, little endian
//! rest      a zstd frame without magic number, content size, dictionary ID or checksum
//! ```
//! **Every owner of these bytes holds one strong reference to the dictionary.** Any thread can therefore read any copy of
//! an entry, and a dictionary is freed with its last value. The bytes never leave the process.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use zstd_safe::{CCtx, CDict, CParameter, DCtx, DDict, DParameter, FrameFormat, zstd_sys};

use super::alloc::good_size;
use crate::base::Charge;

/// The maximum length of a string that is compressed. Decompressing that much takes about as long as a time slice of
/// background work.
pub(crate) const PLAIN_BYTES_MAX: usize = 256 * 1024;
const LEVEL: i32 = 3;
// A large dictionary uses the next level, and `.cargo/config.toml` omits the strategies that zstd needs above level 4.
const _: () = assert!(LEVEL < 4);
const HEADER_BYTES: usize = 11;
const _: () = assert!(PLAIN_BYTES_MAX < 1 << 24);

/// The compression statistics of one server, which all its threads update.
#[derive(Debug, Default)]
pub struct Totals {
    /// Entries with a compressed value.
    pub values: AtomicUsize,
    /// An estimate of the additional memory that the compressed values would take if they were uncompressed.
    pub saved_bytes: AtomicUsize,
    /// Trained dictionaries in use.
    pub dictionaries: AtomicUsize,
    pub decompressions: AtomicU64,
    /// CPU time of compression and training outside the event loop.
    pub background_us: AtomicU64,
}

/// Compresses with one dictionary, or without any. The compression tables are several times as large as the
/// decompression tables, so compressed values keep only the `Dictionary` alive, not the encoder.
#[derive(Clone)]
pub(crate) struct Encoder {
    tables: Option<CDict<'static>>,
    dictionary: Arc<Dictionary>,
}

struct Dictionary {
    tables: Option<DDict<'static>>,
    /// The dictionary's content, compressed with the dictionary itself to a few hundred bytes, and its original length.
    /// It is kept because zstd cannot return the content.
    content: (Box<[u8]>, usize),
    totals: Arc<Totals>,
    _charge: Option<Charge>,
}

/// The dictionary and the sizes of a compressed value that has been overwritten. They help to choose the dictionary for
/// the key's new value.
pub struct Predecessor {
    dictionary: Arc<Dictionary>,
    plain_len: u32,
    stored_len: u32,
}

/// A compressed string outside an entry.
pub struct Compressed(Box<[u8]>);

/// A borrowed compressed string.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CompressedRef<'a>(&'a [u8]);

thread_local! {
    static COMPRESSOR: RefCell<Option<CCtx<'static>>> = const { RefCell::new(None) };
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new({
        let mut context = DCtx::create();
        context.set_parameter(DParameter::Format(FrameFormat::Magicless)).expect("zstd supports this format");
        context
    });
}

impl Encoder {
    /// An encoder without a dictionary.
    pub(crate) fn untrained(totals: &Arc<Totals>) -> Encoder {
        let dictionary =
            Arc::new(Dictionary { tables: None, content: Default::default(), totals: totals.clone(), _charge: None });
        Encoder { tables: None, dictionary }
    }

    /// Trains a dictionary of up to `bytes_max` bytes. `samples` holds the concatenated samples, and `lengths` the
    /// length of each. Returns None if zstd cannot train on them.
    pub(crate) fn train(totals: &Arc<Totals>, samples: &[u8], lengths: &[usize], bytes_max: usize) -> Option<Encoder> {
        assert_eq!(lengths.iter().try_fold(0usize, |sum, &len| sum.checked_add(len)), Some(samples.len()));
        // Use zstd's raw interface with fixed parameters. The safe interface searches for parameters, which takes
        // several times the CPU time and memory.
        let parameters = zstd_sys::ZDICT_fastCover_params_t {
            k: 512,
            d: 8,
            f: 18,
            steps: 0,
            nbThreads: 0,
            splitPoint: 1.0,
            accel: 1,
            shrinkDict: 0,
            shrinkDictMaxRegression: 0,
            zParams: zstd_sys::ZDICT_params_t { compressionLevel: LEVEL, notificationLevel: 0, dictID: 0 },
        };
        let mut content = vec![0u8; bytes_max];
        let count = u32::try_from(lengths.len()).ok()?;
        // SAFETY: the buffers have the stated lengths, and `lengths` adds up to the length of `samples`.
        let len = unsafe {
            let into = content.as_mut_ptr().cast();
            let from = samples.as_ptr().cast();
            zstd_sys::ZDICT_trainFromBuffer_fastCover(into, bytes_max, from, lengths.as_ptr(), count, parameters)
        };
        // zstd returns an error as a small negative number. As a `usize` it is out of range, so `get` returns None.
        Encoder::with_content(totals, content.get(..len)?, None)
    }

    /// Creates an encoder from the bytes of a trained dictionary, to which arbitrary bytes may have been appended.
    /// `charge` is released when the dictionary is freed.
    pub(crate) fn with_content(totals: &Arc<Totals>, content: &[u8], charge: Option<Charge>) -> Option<Encoder> {
        let compressing = tables_of(content)?;
        let decompressing = DDict::try_create(content)?;
        let content = (frame_of(content, Some(&compressing))?.into(), content.len());
        totals.dictionaries.fetch_add(1, Relaxed);
        let dictionary =
            Arc::new(Dictionary { tables: Some(decompressing), content, totals: totals.clone(), _charge: charge });
        Some(Encoder { tables: Some(compressing), dictionary })
    }

    /// An encoder for the dictionary of an overwritten value. Building its tables costs as much as compressing 100 KB.
    pub(crate) fn rebuild(predecessor: &Predecessor) -> Option<Encoder> {
        let dictionary = predecessor.dictionary.clone();
        Some(Encoder { tables: Some(tables_of(&dictionary.content())?), dictionary })
    }

    /// The bytes of this encoder's dictionary, which must be trained.
    pub(crate) fn content(&self) -> Vec<u8> {
        self.dictionary.content()
    }

    pub(crate) fn dictionary_bytes(&self) -> usize {
        self.dictionary.content.1
    }

    pub(crate) fn has_dictionary_of(&self, predecessor: &Predecessor) -> bool {
        Arc::ptr_eq(&self.dictionary, &predecessor.dictionary)
    }

    pub(crate) fn has_compressed(&self, value: CompressedRef<'_>) -> bool {
        std::ptr::eq(Arc::as_ptr(&self.dictionary), value.address())
    }

    pub(crate) fn is_trained(&self) -> bool {
        self.tables.is_some()
    }

    /// Whether any value refers to this encoder's dictionary.
    pub(crate) fn has_values(&self) -> bool {
        Arc::strong_count(&self.dictionary) > 1
    }

    /// Compresses a string. None if the string is too long, or zstd runs out of memory. The result may be longer than
    /// the string.
    pub(crate) fn compress(&self, plain: &[u8]) -> Option<Compressed> {
        if plain.len() > PLAIN_BYTES_MAX {
            return None;
        }
        let frame = frame_of(plain, self.tables.as_ref())?;
        let address = Arc::into_raw(self.dictionary.clone()).expose_provenance() as u64;
        Some(Compressed([&address.to_le_bytes(), &plain.len().to_le_bytes()[..3], &frame].concat().into()))
    }
}

fn tables_of(content: &[u8]) -> Option<CDict<'static>> {
    // A larger dictionary uses the next compression level. That level differs only in its larger tables, without which
    // matches at the start of a long dictionary are never found.
    const SHORT_BYTES_MAX: usize = 512 * 1024;
    CDict::try_create(content, LEVEL + i32::from(content.len() > SHORT_BYTES_MAX))
}

fn frame_of(plain: &[u8], tables: Option<&CDict<'static>>) -> Option<Vec<u8>> {
    // Take the context out of the thread-local cache, so that it is dropped instead of reused if compression fails.
    let mut context = COMPRESSOR.take().or_else(new_compressor)?;
    if let Some(tables) = tables {
        context.ref_cdict(tables).ok()?;
    }
    let mut frame = Vec::with_capacity(zstd_safe::compress_bound(plain.len()));
    context.compress2(&mut frame, plain).ok()?;
    context.disable_dictionary().ok()?;
    COMPRESSOR.set(Some(context));
    Some(frame)
}

fn new_compressor() -> Option<CCtx<'static>> {
    use CParameter::{CompressionLevel, ContentSizeFlag, DictIdFlag, Format};
    let mut context = CCtx::try_create()?;
    for parameter in
        [CompressionLevel(LEVEL), Format(FrameFormat::Magicless), ContentSizeFlag(false), DictIdFlag(false)]
    {
        context.set_parameter(parameter).ok()?;
    }
    Some(context)
}

impl Predecessor {
    pub(crate) fn dictionary_bytes(&self) -> usize {
        self.dictionary.content.1
    }

    /// Estimates the stored length of a string of `plain_len` bytes that compresses at the same ratio as the
    /// predecessor.
    pub(crate) fn stored_len_for(&self, plain_len: usize) -> usize {
        (plain_len as u64 * u64::from(self.stored_len) / u64::from(self.plain_len.max(1))) as usize
    }
}

impl Dictionary {
    fn content(&self) -> Vec<u8> {
        let mut content = vec![0; self.content.1];
        self.decompress(&self.content.0, &mut content);
        content
    }

    fn decompress(&self, frame: &[u8], plain: &mut [u8]) {
        let len = DECOMPRESSOR.with_borrow_mut(|context| match &self.tables {
            Some(tables) => context.decompress_using_ddict(plain, frame, tables),
            None => context.decompress(plain, frame),
        });
        assert_eq!(len, Ok(plain.len()), "a frame that this process has made is valid");
    }
}

impl Drop for Dictionary {
    fn drop(&mut self) {
        self.totals.dictionaries.fetch_sub(usize::from(self.tables.is_some()), Relaxed);
    }
}

impl Compressed {
    #[inline]
    pub fn read(&self) -> CompressedRef<'_> {
        CompressedRef(&self.0)
    }
}

impl From<CompressedRef<'_>> for Compressed {
    fn from(value: CompressedRef<'_>) -> Compressed {
        value.acquire();
        Compressed(value.0.into())
    }
}

impl Drop for Compressed {
    fn drop(&mut self) {
        // SAFETY: this owner holds a reference, and is not read again.
        unsafe { self.read().release() };
    }
}

impl<'a> CompressedRef<'a> {
    /// # Safety
    /// The bytes must be a copy of the result of `stored`, whose owner holds a reference to the dictionary for `'a`.
    #[inline]
    pub(super) unsafe fn from_stored(bytes: &'a [u8]) -> CompressedRef<'a> {
        CompressedRef(bytes)
    }

    #[inline]
    pub(super) fn stored(self) -> &'a [u8] {
        self.0
    }

    /// The number of bytes that the compressed string occupies in an entry.
    #[inline]
    pub fn stored_len(self) -> usize {
        self.0.len()
    }

    /// The length of the uncompressed string.
    pub fn plain_len(self) -> usize {
        u32::from_le_bytes([self.0[8], self.0[9], self.0[10], 0]) as usize
    }

    /// Whether the string was compressed with a trained dictionary.
    pub fn has_dictionary(self) -> bool {
        self.dictionary().tables.is_some()
    }

    /// The number of values, copies and encoders that keep this value's dictionary alive.
    pub(crate) fn dictionary_owners(self) -> usize {
        // SAFETY: the address came from `Arc::into_raw`, and the reference of this value's owner is not released.
        let dictionary = std::mem::ManuallyDrop::new(unsafe { Arc::from_raw(self.address()) });
        Arc::strong_count(&dictionary)
    }

    /// Records this value's dictionary and sizes, for compressing the value that overwrites it. None if it has no
    /// trained dictionary.
    pub fn to_predecessor(self) -> Option<Predecessor> {
        self.has_dictionary().then(|| {
            self.acquire();
            // SAFETY: the address came from `Arc::into_raw`, and `acquire` has taken the reference for this owner.
            let dictionary = unsafe { Arc::from_raw(self.address()) };
            Predecessor { dictionary, plain_len: self.plain_len() as u32, stored_len: self.stored_len() as u32 }
        })
    }

    /// Returns the decompressed string.
    pub fn decompress(self) -> Vec<u8> {
        let mut plain = Vec::with_capacity(self.plain_len());
        self.decompress_to(&mut plain);
        plain
    }

    /// Appends the decompressed string to `out`.
    pub(crate) fn decompress_to(self, out: &mut Vec<u8>) {
        let dictionary = self.dictionary();
        let frame = &self.0[HEADER_BYTES..];
        let start = out.len();
        out.resize(start + self.plain_len(), 0);
        dictionary.decompress(frame, &mut out[start..]);
        dictionary.totals.decompressions.fetch_add(1, Relaxed);
    }

    /// Takes a reference to the dictionary for a new copy of the stored bytes.
    pub(super) fn acquire(self) {
        // SAFETY: the address came from `Arc::into_raw`, and the owner of these bytes keeps it alive.
        unsafe { Arc::increment_strong_count(self.address()) };
    }

    /// # Safety
    /// The caller must own the bytes, and must not read the value again.
    pub(super) unsafe fn release(self) {
        // SAFETY: the owner holds one reference.
        unsafe { Arc::decrement_strong_count(self.address()) };
    }

    /// Like `acquire`, for a value that is stored in an entry. Also adds the value to the `Totals`.
    pub(super) fn acquire_for_entry(self) {
        self.acquire();
        self.dictionary().totals.values.fetch_add(1, Relaxed);
        self.dictionary().totals.saved_bytes.fetch_add(self.saved_bytes(), Relaxed);
    }

    /// # Safety
    /// As for `release`.
    pub(super) unsafe fn release_for_entry(self) {
        self.dictionary().totals.values.fetch_sub(1, Relaxed);
        self.dictionary().totals.saved_bytes.fetch_sub(self.saved_bytes(), Relaxed);
        // SAFETY: by the caller's contract.
        unsafe { self.release() };
    }

    fn saved_bytes(self) -> usize {
        /// The assumed size of an entry's header, expiry and key. A constant is used because the actual size can change
        /// while the value stays the same.
        const ENTRY_BYTES: usize = 32;
        /// The assumed size of an entry whose string has a separate allocation.
        const EXTERNAL_ENTRY_BYTES: usize = 48;
        let len = self.plain_len();
        let plain = good_size(len + ENTRY_BYTES).min(good_size(len) + EXTERNAL_ENTRY_BYTES);
        plain.saturating_sub(good_size(self.stored_len() + ENTRY_BYTES))
    }

    fn address(self) -> *const Dictionary {
        let address = u64::from_le_bytes(*self.0.first_chunk().expect("a header"));
        std::ptr::with_exposed_provenance(address as usize)
    }

    fn dictionary(self) -> &'a Dictionary {
        // SAFETY: the owner of the bytes holds a reference for `'a`.
        unsafe { &*self.address() }
    }
}

impl std::fmt::Debug for CompressedRef<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Compressed({} of {} bytes)", self.stored_len(), self.plain_len())
    }
}

#[cfg(all(test, not(miri)))]
mod tests {
    use super::*;
    use crate::storage::{EntryCopies, NewValue, OwnedEntry, Type, Value};

    #[test]
    fn a_dictionary_lives_as_long_as_any_copy_of_a_value() {
        let totals = Arc::default();
        let record = |n: usize| format!("{{\"id\":{n:05},\"state\":\"delivered\",\"carrier\":\"parcel service\"}}");
        let samples: String = (0..300).map(record).collect();
        let encoder = Encoder::train(&totals, samples.as_bytes(), &[record(0).len(); 300], 2048).unwrap();
        let plain: String = (1000..1200).map(record).collect();
        let value = encoder.compress(plain.as_bytes()).unwrap();
        let rebuilt = Encoder::rebuild(&value.read().to_predecessor().unwrap()).unwrap();
        assert_eq!(rebuilt.compress(plain.as_bytes()).unwrap().read(), value.read());
        let mut entry = OwnedEntry::new(b"key", NewValue::Compressed(value.read()), Type::String, None, 0);
        drop((encoder, rebuilt, value));
        entry.edit().set_expire(Some(7));
        let renamed = OwnedEntry::copy_of(entry.read()).with_key(b"other");
        assert_eq!(totals.values.load(Relaxed), 2);
        entry.edit().replace_value(Type::String, NewValue::Int(1));
        let mut copies = EntryCopies::default();
        copies.push(renamed.read());
        drop(renamed);
        assert_eq!([&totals.values, &totals.saved_bytes, &totals.dictionaries].map(|n| n.load(Relaxed)), [0, 0, 1]);
        let Value::Compressed(copy) = copies.iter().next().unwrap().value() else { panic!("it stays compressed") };
        assert_eq!(copy.decompress(), plain.as_bytes());
        drop(copies);
        assert_eq!(totals.dictionaries.load(Relaxed), 0);
    }

    #[test]
    fn unusable_samples_train_nothing() {
        assert!(Encoder::train(&Arc::default(), b"ab", &[1, 1], 2048).is_none());
        assert!(Encoder::train(&Arc::default(), b"", &[], 2048).is_none());
    }
}
