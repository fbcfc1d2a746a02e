//! Templates: lists of field names that many small hashes share. Such a hash stores only its template's number and its
//! values.
//!
//! Templates belong to the process and are never freed, so that an entry can be copied and read on any thread without
//! reference counting. Their number and size are bounded: once the limit is reached, further hashes store their own
//! field names.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use xxhash_rust::xxh3::xxh3_64;

const TEMPLATES_MAX: usize = 4096;
/// The maximum total size of the field names in all templates.
const BYTES_MAX: usize = 16 << 20;
/// How many loaded hashes must share their field names before those become a template.
const SEEN_MIN: u32 = 64;
/// The maximum number of candidates: sets of field names whose occurrences are counted until they become a template.
const CANDIDATES_MAX: usize = 4096;

static TEMPLATES: [OnceLock<Template>; TEMPLATES_MAX] = [const { OnceLock::new() }; TEMPLATES_MAX];
static KNOWN: Mutex<Option<Known>> = Mutex::new(None);

/// The field names that a group of hashes share, sorted by length and then bytewise.
#[derive(Debug)]
pub struct Template {
    number: u16,
    names: Vec<Box<[u8]>>,
}

/// The sets of field names that have a template or are candidates for one, indexed by the hash of the names.
#[derive(Default)]
struct Known {
    templates: BTreeMap<u64, u16>,
    candidates: BTreeMap<u64, u32>,
    bytes: usize,
}

/// The order of names in a template.
pub fn compare_names(a: &[u8], b: &[u8]) -> Ordering {
    a.len().cmp(&b.len()).then_with(|| a.cmp(b))
}

impl Template {
    /// The template of this number.
    ///
    /// # Panics
    /// If no template has this number. Numbers must come from `Template::number`.
    #[inline]
    pub fn of(number: u16) -> &'static Template {
        TEMPLATES[usize::from(number)].get().expect("a number comes from its template")
    }

    /// The template for these names, which must be sorted and distinct. None if the limit of templates is reached.
    pub fn share<'n>(names: impl Iterator<Item = &'n [u8]> + Clone) -> Option<&'static Template> {
        let hash = hash_of(names.clone());
        let mut known = lock();
        let known = known.get_or_insert_default();
        if let Some(number) = known.templates.get(&hash) {
            return Some(Template::of(*number)).filter(|template| template.has_names(names));
        }
        let bytes: usize = names.clone().map(|name| name.len() + size_of::<Box<[u8]>>()).sum();
        let number = known.templates.len();
        if number == TEMPLATES_MAX || known.bytes + bytes > BYTES_MAX {
            return None;
        }
        known.bytes += bytes;
        known.candidates.remove(&hash);
        known.templates.insert(hash, number as u16);
        Some(
            TEMPLATES[number].get_or_init(|| Template { number: number as u16, names: names.map(Box::from).collect() }),
        )
    }

    /// Finds the template for the field names of a hash from a file or another server. A template is created once many
    /// hashes have had the same names. None if the names are out of order.
    pub fn recognize<'n>(names: impl Iterator<Item = &'n [u8]> + Clone) -> Option<&'static Template> {
        if !names.clone().is_sorted_by(|a, b| compare_names(a, b).is_lt()) {
            return None;
        }
        let hash = hash_of(names.clone());
        {
            let mut known = lock();
            let known = known.get_or_insert_default();
            if !known.templates.contains_key(&hash) {
                if known.candidates.len() >= CANDIDATES_MAX {
                    known.candidates.clear();
                }
                let seen = known.candidates.entry(hash).or_default();
                *seen += 1;
                if *seen < SEEN_MIN {
                    return None;
                }
            }
        }
        Template::share(names)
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
    pub fn place_of(&self, name: &[u8]) -> Option<usize> {
        self.names.binary_search_by(|known| compare_names(known, name)).ok()
    }

    fn has_names<'n>(&self, names: impl Iterator<Item = &'n [u8]>) -> bool {
        self.names.iter().map(|name| &**name).eq(names)
    }
}

/// The number of templates, and the bytes of their names.
pub(crate) fn totals() -> (usize, usize) {
    lock().as_ref().map_or((0, 0), |known| (known.templates.len(), known.bytes))
}

fn lock() -> MutexGuard<'static, Option<Known>> {
    KNOWN.lock().unwrap_or_else(PoisonError::into_inner)
}

fn hash_of<'n>(names: impl Iterator<Item = &'n [u8]>) -> u64 {
    let mut bytes = Vec::with_capacity(256);
    for name in names {
        bytes.extend_from_slice(&(name.len() as u32).to_le_bytes());
        bytes.extend_from_slice(name);
    }
    xxh3_64(&bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_names_are_one_template() {
        let names = || [&b"a"[..], b"b", b"aa"].into_iter();
        let template = Template::share(names()).expect("room for a template");
        assert_eq!(Template::share(names()).map(Template::number), Some(template.number()));
        assert_eq!(
            (template.place_of(b"aa"), template.place_of(b"c"), template.name(0)),
            (Some(2), None, Some(&b"a"[..]))
        );
    }

    #[test]
    fn names_of_many_hashes_become_a_template() {
        let names = || [&b"seen"[..], b"often"].into_iter();
        let first = (0..1000).position(|_| Template::recognize(names()).is_some());
        assert_eq!(first, Some(SEEN_MIN as usize - 1));
        assert!(Template::recognize([&b"often"[..], b"seen"].into_iter()).is_none());
    }
}
