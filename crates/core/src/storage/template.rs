//! Templates: lists of field names that many small hashes share. Such a hash stores only its template's number and its
//! values.
//!
//! Templates belong to the process, and any thread reads them without a lock. **Every entry, and every copy of one,
//! counts as an owner of its template**, as does a `HeldTemplate`. `free_unused_templates` frees those without owners,
//! and their numbers are then reused. The number and size of templates are bounded: at the limit, further hashes store
//! their own field names.

mod hint;
mod sweep;

pub use hint::{HintScope, TEMPLATE_HINT_FIELD, TemplateHints, expect_templates};
pub use sweep::free_unused_templates;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicUsize};
use std::sync::{Mutex, MutexGuard, PoisonError};

use xxhash_rust::xxh3::xxh3_64;

use super::{Encoding, EntryRef, Value};
use crate::base::HashSeed;

const TEMPLATES_MAX: usize = 4096;
/// The maximum total size of the field names in all templates.
const BYTES_MAX: usize = 16 << 20;
/// How many hashes must share their field names before those become a template.
const SEEN_MIN: u32 = 64;
/// While there are fewer templates than this, with fewer bytes of names, the directives convert even the first hash of
/// a shape.
const EAGER_TEMPLATES_MAX: usize = 256;
const EAGER_BYTES_MAX: usize = 1 << 20;
/// The count of a candidate whose template will be sticky.
const SEEN_STICKY: u32 = u32::MAX;
/// The maximum number of candidates: sets of field names whose occurrences are counted until they become a template.
/// Half of them suffice for the hints of all templates.
const CANDIDATES_MAX: usize = 2 * TEMPLATES_MAX + 2;

/// The templates by number; null for a free number. They change only under the lock of `KNOWN`.
static TEMPLATES: [AtomicPtr<Template>; TEMPLATES_MAX] =
    [const { AtomicPtr::new(std::ptr::null_mut()) }; TEMPLATES_MAX];
/// The number of owners of each template. It rises from zero only under the lock of `KNOWN`. The counts are apart from
/// the templates, so that a snapshot's thread does not invalidate the cache lines that readers need.
static OWNERS: [AtomicUsize; TEMPLATES_MAX] = [const { AtomicUsize::new(0) }; TEMPLATES_MAX];
static KNOWN: Mutex<Option<Known>> = Mutex::new(None);
/// Whether any template has been sticky, or was announced as sticky. Until then, loading need not look for them.
static HAS_STICKY: AtomicBool = AtomicBool::new(false);

/// The field names that a group of hashes share, sorted by length and then bytewise.
#[derive(Debug)]
pub struct Template {
    number: u16,
    shape: Shape,
    names: Vec<Box<[u8]>>,
    /// Whether a client has asked for this template with HIMPORT, or for the one that it was derived from. Its hashes
    /// then move to another template when a field is added or removed.
    is_sticky: AtomicBool,
}

/// Which hashes share a template. The same names can have one template of each kind.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TemplateKind {
    /// Small hashes whose fields are in the order of the template.
    Sorted,
    /// Small hashes that keep their own order of fields.
    Ordered,
    /// Hashes that would otherwise be hash tables with this seed, because they have had a long name or value.
    Table(HashSeed),
}

/// Identifies a set of field names and a kind of template. The order of the names does not matter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    kind: TemplateKind,
    /// The sum of the hashes of the names.
    names_hash: u64,
}

/// Keeps a template alive until an entry owns it.
pub(crate) struct HeldTemplate(u16);

/// The shapes that have a template or are candidates for one, indexed by `Shape::key`.
#[derive(Default)]
struct Known {
    templates: BTreeMap<u64, u16>,
    sorted_candidates: BTreeMap<u64, u32>,
    /// Kept apart, so that the many shapes of growing hashes do not displace the sorted candidates.
    other_candidates: BTreeMap<u64, u32>,
    free_numbers: Vec<u16>,
    bytes: usize,
}

/// The order of names in a template.
pub fn compare_names(a: &[u8], b: &[u8]) -> Ordering {
    a.len().cmp(&b.len()).then_with(|| a.cmp(b))
}

impl Shape {
    pub(crate) fn empty(kind: TemplateKind) -> Shape {
        Shape { kind, names_hash: 0 }
    }

    /// The shape with one more name.
    pub(crate) fn with(self, name: &[u8]) -> Shape {
        Shape { kind: self.kind, names_hash: self.names_hash.wrapping_add(xxh3_64(name)) }
    }

    /// Counts a hash of this shape. Returns whether the shape has a template, or is common enough to get one.
    pub(crate) fn count_occurrence(self) -> bool {
        lock().get_or_insert_default().count_occurrence(self)
    }

    /// Like `count_occurrence`, but while there are few templates, every shape is common enough.
    pub(crate) fn count_occurrence_eagerly(self) -> bool {
        let mut known = lock();
        let known = known.get_or_insert_default();
        let has_few = known.templates.len() < EAGER_TEMPLATES_MAX && known.bytes < EAGER_BYTES_MAX;
        has_few || known.count_occurrence(self)
    }

    /// Whether this shape has a sticky template, or a hint has announced one.
    pub(crate) fn is_sticky(self) -> bool {
        let key = self.key();
        let mut known = lock();
        let known = known.get_or_insert_default();
        match known.templates.get(&key) {
            Some(&number) if HeldTemplate::new(number).is_sticky() => true,
            _ => known.candidates(self.kind).get(&key) == Some(&SEEN_STICKY),
        }
    }

    /// Whether a hash that has left its template may get this one. Such hashes pass through many shapes, so they do not
    /// use the reserve of the sorted templates.
    pub(crate) fn admits_successor(self) -> bool {
        let mut known = lock();
        let known = known.get_or_insert_default();
        known.templates.contains_key(&self.key()) || known.has_capacity(TemplateKind::Ordered, 0)
    }

    /// The template of this shape, if it exists. `names` are those of the shape, sorted.
    pub(crate) fn find<'n>(self, names: impl Iterator<Item = &'n [u8]>) -> Option<HeldTemplate> {
        let known = lock();
        let &number = known.as_ref()?.templates.get(&self.key())?;
        let template = HeldTemplate::new(number);
        template.has_names(names).then_some(template)
    }

    /// Like `find`, but creates a missing template. None if the limit of templates is reached.
    pub(crate) fn share<'n>(self, names: impl Iterator<Item = &'n [u8]> + Clone) -> Option<HeldTemplate> {
        let key = self.key();
        let mut known = lock();
        let known = known.get_or_insert_default();
        if let Some(&number) = known.templates.get(&key) {
            let template = HeldTemplate::new(number);
            return template.has_names(names).then_some(template);
        }
        let bytes = bytes_of(names.clone());
        if !known.has_capacity(self.kind, bytes) {
            return None;
        }
        let number = known.free_numbers.pop().unwrap_or(known.templates.len() as u16);
        known.bytes += bytes;
        let is_sticky = AtomicBool::new(known.candidates(self.kind).remove(&key) == Some(SEEN_STICKY));
        known.templates.insert(key, number);
        let template = Box::new(Template { number, shape: self, names: names.map(Box::from).collect(), is_sticky });
        TEMPLATES[usize::from(number)].store(Box::into_raw(template), Release);
        Some(HeldTemplate::new(number))
    }

    fn sorted<'n>(names: impl Iterator<Item = &'n [u8]>) -> Shape {
        names.fold(Shape::empty(TemplateKind::Sorted), Shape::with)
    }

    fn key(self) -> u64 {
        let kind_hash = match self.kind {
            TemplateKind::Sorted => 0,
            TemplateKind::Ordered => 1,
            TemplateKind::Table(seed) => seed.hash(b"template"),
        };
        self.names_hash ^ kind_hash
    }
}

impl Known {
    fn count_occurrence(&mut self, shape: Shape) -> bool {
        if self.templates.contains_key(&shape.key()) {
            return true;
        }
        let seen = self.occurrences(shape);
        if *seen < SEEN_STICKY - 1 {
            *seen += 1;
        }
        *seen >= SEEN_MIN && self.has_capacity(shape.kind, 0)
    }

    /// The count of a candidate. If there are too many candidates, at least the rarer half is forgotten first.
    fn occurrences(&mut self, shape: Shape) -> &mut u32 {
        let candidates = self.candidates(shape.kind);
        if candidates.len() >= CANDIDATES_MAX {
            let mut counts: Vec<u32> = candidates.values().copied().collect();
            let (_, &mut median, _) = counts.select_nth_unstable(CANDIDATES_MAX / 2);
            candidates.retain(|_, count| *count > median);
        }
        candidates.entry(shape.key()).or_default()
    }

    fn candidates(&mut self, kind: TemplateKind) -> &mut BTreeMap<u64, u32> {
        match kind {
            TemplateKind::Sorted => &mut self.sorted_candidates,
            TemplateKind::Ordered | TemplateKind::Table(_) => &mut self.other_candidates,
        }
    }

    /// Whether a template with `bytes` of names may be created. Half of each limit is reserved for sorted templates,
    /// because hashes that grow field by field pass through many shapes.
    fn has_capacity(&self, kind: TemplateKind, bytes: usize) -> bool {
        let divisor = if matches!(kind, TemplateKind::Sorted) { 1 } else { 2 };
        self.templates.len() < TEMPLATES_MAX / divisor && self.bytes + bytes <= BYTES_MAX / divisor
    }
}

impl HeldTemplate {
    /// The template for these names, which must be sorted and distinct. None if the limit of templates is reached.
    pub(crate) fn share<'n>(names: impl Iterator<Item = &'n [u8]> + Clone) -> Option<HeldTemplate> {
        Shape::sorted(names.clone()).share(names)
    }

    /// Finds the template for the field names of a hash from a file or another server. A template is created once many
    /// hashes have had the same names. None if the names are out of order.
    pub(crate) fn recognize<'n>(names: impl Iterator<Item = &'n [u8]> + Clone) -> Option<HeldTemplate> {
        if !names.clone().is_sorted_by(|a, b| compare_names(a, b).is_lt()) {
            return None;
        }
        let shape = Shape::sorted(names.clone());
        if shape.count_occurrence() { shape.share(names) } else { None }
    }

    /// The caller must hold the lock of `KNOWN`.
    fn new(number: u16) -> HeldTemplate {
        OWNERS[usize::from(number)].fetch_add(1, Relaxed);
        HeldTemplate(number)
    }
}

impl Deref for HeldTemplate {
    type Target = Template;

    fn deref(&self) -> &Template {
        // SAFETY: the result borrows this owner.
        unsafe { Template::by_number(self.0) }
    }
}

impl Drop for HeldTemplate {
    fn drop(&mut self) {
        OWNERS[usize::from(self.0)].fetch_sub(1, Release);
    }
}

impl Template {
    /// The template of an entry, and the values that follow its number. None for an entry of another encoding.
    #[inline]
    pub(crate) fn of_entry<'a>(entry: EntryRef<'a>) -> Option<(&'a Template, &'a [u8])> {
        if entry.encoding() != Encoding::Template {
            return None;
        }
        let Value::Bytes([low, high, values @ ..]) = entry.value() else { return None };
        // SAFETY: the entry is an owner, and the result borrows it.
        let template = unsafe { Template::by_number(u16::from_le_bytes([*low, *high])) };
        Some((template, values))
    }

    /// # Safety
    /// The template must have an owner for all of `'a`.
    #[inline]
    unsafe fn by_number<'a>(number: u16) -> &'a Template {
        let template = TEMPLATES[usize::from(number)].load(Acquire);
        // SAFETY: the pointer is null or comes from a box, which is not freed while it has an owner.
        unsafe { template.as_ref() }.expect("a number comes from its template")
    }

    /// The number of the template.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// Number of names.
    #[allow(clippy::len_without_is_empty)]
    pub fn len(&self) -> usize {
        self.names.len()
    }

    /// The field name at an index.
    #[inline]
    pub fn name(&self, place: usize) -> Option<&[u8]> {
        self.names.get(place).map(|name| &**name)
    }

    /// The index of a field name.
    #[inline]
    pub(crate) fn place_of(&self, name: &[u8]) -> Option<usize> {
        self.search(name).ok()
    }

    /// The index of a field name, or else the index at which it would be inserted.
    #[inline]
    pub(crate) fn search(&self, name: &[u8]) -> Result<usize, usize> {
        self.names.binary_search_by(|known| compare_names(known, name))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.names.iter().map(|name| &**name)
    }

    #[inline]
    pub(crate) fn kind(&self) -> TemplateKind {
        self.shape.kind
    }

    #[inline]
    pub(crate) fn is_sticky(&self) -> bool {
        self.is_sticky.load(Relaxed)
    }

    pub(crate) fn make_sticky(&self) {
        // Checked first, so that other threads keep their copies of the cache line.
        if !self.is_sticky() {
            self.is_sticky.store(true, Relaxed);
            HAS_STICKY.store(true, Relaxed);
        }
    }

    /// The shape of this template's names and one more, for a template of `kind`.
    pub(crate) fn shape_with(&self, kind: TemplateKind, name: &[u8]) -> Shape {
        Shape { kind, ..self.shape }.with(name)
    }

    fn has_names<'n>(&self, names: impl Iterator<Item = &'n [u8]>) -> bool {
        self.names().eq(names)
    }
}

/// Counts a new copy of a hash's stored value as an owner of its template, which must already have an owner.
#[inline(never)]
pub(super) fn acquire(value: &[u8]) {
    if let Some(owners) = owners_of(value) {
        owners.fetch_add(1, Relaxed);
    }
}

/// Reverts `acquire`. The value must not be read afterwards.
#[inline(never)]
pub(super) fn release(value: &[u8]) {
    if let Some(owners) = owners_of(value) {
        let before = owners.fetch_sub(1, Release);
        debug_assert!(before > 0, "every value is counted as an owner");
    }
}

fn owners_of(value: &[u8]) -> Option<&'static AtomicUsize> {
    let number = u16::from_le_bytes(*value.first_chunk()?);
    OWNERS.get(usize::from(number))
}

/// False if `Shape::is_sticky` is false for every shape.
#[inline]
pub(crate) fn may_have_sticky_shapes() -> bool {
    HAS_STICKY.load(Relaxed)
}

/// The number of templates, and the bytes of their names.
pub fn totals() -> (usize, usize) {
    lock().as_ref().map_or((0, 0), |known| (known.templates.len(), known.bytes))
}

/// The number of hashes that use a template, including copies and deleted hashes that are not freed yet.
pub fn owner_count() -> usize {
    OWNERS.iter().map(|owners| owners.load(Relaxed)).sum()
}

fn lock() -> MutexGuard<'static, Option<Known>> {
    KNOWN.lock().unwrap_or_else(PoisonError::into_inner)
}

fn bytes_of<'n>(names: impl Iterator<Item = &'n [u8]>) -> usize {
    names.map(|name| name.len() + size_of::<Box<[u8]>>()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_names_are_one_template() {
        let names = || [&b"a"[..], b"b", b"aa"].into_iter();
        let template = HeldTemplate::share(names()).expect("room for a template");
        assert_eq!(HeldTemplate::share(names()).map(|held| held.number()), Some(template.number()));
        assert_eq!(
            (template.place_of(b"aa"), template.place_of(b"c"), template.name(0)),
            (Some(2), None, Some(&b"a"[..]))
        );
    }

    #[test]
    fn names_of_many_hashes_become_a_template() {
        let names = || [&b"seen"[..], b"often"].into_iter();
        let first = (0..1000).position(|_| HeldTemplate::recognize(names()).is_some());
        assert_eq!(first, Some(SEEN_MIN as usize - 1));
        assert!(HeldTemplate::recognize([&b"often"[..], b"seen"].into_iter()).is_none());
    }
}
