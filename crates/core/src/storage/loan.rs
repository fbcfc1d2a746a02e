//! Long strings that a snapshot borrows instead of sharing. A command can change such a string in place: it first saves
//! the pages that it overwrites, and the snapshot reads those instead. Both take a lock, for one change or one chunk.

use std::any::Any;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::module::{FieldWriter, ModuleValue};
use super::mover::{Mover, NodePlace};
use super::{Object, Shared, Value};

/// A string of at most this length is shared, and copied by its first change.
const SHARED_BYTES_MAX: usize = 1 << 20;
const PAGE_BYTES: usize = 4096;
/// The number of bytes that a reader copies while it holds the lock.
const CHUNK_BYTES: usize = 32 * PAGE_BYTES;

/// The loans of each string, by its address. A command has only the string, and finds them here.
static LOANS: Mutex<BTreeMap<usize, Vec<Arc<Mutex<Loan>>>>> = Mutex::new(BTreeMap::new());

/// A string as it was when a snapshot captured it. It replaces `Object::Blob` in the copy of an entry.
#[derive(Clone)]
pub struct LentString(Arc<Borrower>);

struct Borrower {
    address: usize,
    len: usize,
    loan: Arc<Mutex<Loan>>,
}

struct Loan {
    /// None after the loan has ended, and during a change.
    string: Option<Shared<Vec<u8>>>,
    /// The length of the string when it was captured.
    len: usize,
    /// The original content of the pages that have changed, by their offsets.
    originals: BTreeMap<usize, Box<[u8]>>,
}

impl LentString {
    /// The copy of a value for a snapshot: a loan if it is a long string, and otherwise a clone.
    pub(super) fn or_clone(object: &Object) -> Object {
        let Object::Blob(string) = object else { return object.clone_for_snapshot() };
        if string.len() <= SHARED_BYTES_MAX {
            return object.clone_for_snapshot();
        }
        let address = address_of(string);
        let len = string.len();
        let loan = Arc::new(Mutex::new(Loan { string: Some(string.clone()), len, originals: BTreeMap::new() }));
        locked(&LOANS).entry(address).or_default().push(loan.clone());
        Object::Module(Box::new(LentString(Arc::new(Borrower { address, len, loan }))))
    }

    /// Returns the borrowed string if `value` is one, and otherwise None. A snapshot's copy of an entry stores it as a
    /// module value, so it has to be downcast.
    pub fn of(value: Value<'_>) -> Option<&LentString> {
        let Value::Object(Object::Module(value)) = value else { return None };
        (&**value as &dyn Any).downcast_ref()
    }

    /// The length of the string.
    pub fn bytes(&self) -> usize {
        self.0.len
    }

    /// Passes the string to `visit` in chunks.
    pub fn chunks(&self, visit: &mut dyn FnMut(&[u8])) {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        for start in (0..self.0.len).step_by(CHUNK_BYTES) {
            chunk.clear();
            locked(&self.0.loan).read(start..self.0.len.min(start + CHUNK_BYTES), &mut chunk);
            visit(&chunk);
        }
    }

    /// A copy of the whole string.
    pub(crate) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.0.len);
        self.chunks(&mut |chunk| bytes.extend_from_slice(chunk));
        bytes
    }
}

/// Calls `change` with the string, which is copied first unless its other owners are all loans. `change` may extend the
/// string, and overwrite the bytes in `ranges`.
#[inline]
pub(crate) fn change<R>(
    string: &mut Shared<Vec<u8>>,
    ranges: &mut dyn Iterator<Item = Range<usize>>,
    change: impl FnOnce(&mut Vec<u8>) -> R,
) -> R {
    if string.is_unique() || string.len() <= SHARED_BYTES_MAX || string.is_frozen() {
        return change(string.make_mut());
    }
    let found = locked(&LOANS).get(&address_of(string)).cloned().unwrap_or_default();
    let mut loans: Vec<_> = found.iter().map(|loan| locked(loan)).filter(|loan| loan.string.is_some()).collect();
    if string.owners() > 1 + loans.len() {
        drop(loans);
        return change(string.make_mut());
    }
    for range in ranges {
        for loan in &mut loans {
            loan.save(string, range.clone());
        }
    }
    for loan in &mut loans {
        loan.string = None;
    }
    let result = change(string.make_mut());
    for loan in &mut loans {
        loan.string = Some(string.clone());
    }
    result
}

impl Loan {
    /// Saves the pages of `string` that overlap `range`, unless they have changed before.
    fn save(&mut self, string: &[u8], range: Range<usize>) {
        let end = range.end.min(self.len);
        if range.start >= end {
            return;
        }
        for start in (range.start / PAGE_BYTES * PAGE_BYTES..end).step_by(PAGE_BYTES) {
            self.originals.entry(start).or_insert_with(|| string[start..self.len.min(start + PAGE_BYTES)].into());
        }
    }

    /// Fills the empty `out` with the original bytes of `range`, which consists of whole pages.
    fn read(&self, range: Range<usize>, out: &mut Vec<u8>) {
        let string = self.string.as_ref().expect("a borrower's loan has its string between changes");
        out.extend_from_slice(&string[range.clone()]);
        for (start, page) in self.originals.range(range.clone()) {
            out[start - range.start..][..page.len()].copy_from_slice(page);
        }
    }
}

impl Drop for Borrower {
    fn drop(&mut self) {
        // Release the string under the lock. Otherwise a command could see one owner too many, and copy the string.
        locked(&self.loan).string = None;
        let mut all = locked(&LOANS);
        let loans = all.entry(self.address).or_default();
        loans.retain(|loan| !Arc::ptr_eq(loan, &self.loan));
        if loans.is_empty() {
            all.remove(&self.address);
        }
    }
}

impl ModuleValue for LentString {
    fn clone_shared(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }

    fn memory_bytes(&self) -> usize {
        self.0.len
    }

    fn free_effort(&self) -> usize {
        1
    }

    fn defragment(&mut self, _: NodePlace, _: &mut Mover) -> Option<NodePlace> {
        None
    }

    fn digest(&self, visit: &mut dyn FnMut(&[&[u8]])) {
        visit(&[&self.to_vec()]);
    }

    fn save(&self, out: &mut dyn FieldWriter) {
        out.string(&self.to_vec());
    }
}

/// The address of a string's header, which stays the same when the string grows.
fn address_of(string: &Shared<Vec<u8>>) -> usize {
    std::ptr::from_ref::<Vec<u8>>(string).addr()
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    fn lend(string: &Shared<Vec<u8>>) -> (LentString, Vec<u8>) {
        let object = LentString::or_clone(&Object::Blob(string.clone()));
        (LentString::of(Value::Object(&object)).unwrap().clone(), string.to_vec())
    }

    #[test]
    #[cfg_attr(miri, ignore = "slow")]
    fn loans_keep_their_content_while_the_string_changes_in_place() {
        let (mut rng, mut string) = (Rng::new(1), Shared::new(vec![7; SHARED_BYTES_MAX + 1000]));
        let (address, mut loans) = (address_of(&string), Vec::new());
        for round in 0..300 {
            if round % 100 == 0 {
                loans.push(lend(&string));
            }
            let start = string.len() - rng.below([2000, 1_000_000][round % 2]) as usize;
            let range = start..start + rng.below(9000) as usize;
            change(&mut string, &mut [range.clone()].into_iter(), |bytes| {
                bytes.resize(bytes.len().max(range.end), 0);
                bytes[range].fill(round as u8);
            });
        }
        assert_eq!(address_of(&string), address);
        // A reply must not see a change either, so the string is copied.
        let (reply, replied) = (string.clone(), string.to_vec());
        change(&mut string, &mut std::iter::once(0..1), |bytes| bytes[0] = 255);
        assert!(*reply == replied && string[0] == 255);
        assert!(loans.drain(..).all(|(loan, original)| loan.to_vec() == original));
        assert!(reply.is_unique() && !locked(&LOANS).contains_key(&address));
    }
}
