//! `Shared`: a reference-counted pointer without weak references, for the nodes of large collections. A snapshot clones
//! the root of a collection; a later writer copies only the node that it touches (`make_mut`). Compared with
//! `std::sync::Arc`, it saves a word per node and a read-modify-write per `make_mut`.

use std::alloc::Layout;
use std::marker::PhantomData;
use std::ops::Deref;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, AtomicU32, Ordering, fence};

use super::mover::Mover;
use super::prefetch::prefetch;

/// A bit of `refs` that keeps a frozen string from ever being unique (see `frozen`). Only `Shared<Vec<u8>>` sets it.
const FROZEN: u32 = 1 << 31;
/// The bit of `refs` that the count must not reach.
const OVERFLOW: u32 = 1 << 30;

struct Inner<T> {
    refs: AtomicU32,
    /// How often a string has been sent to a socket, which decides when it is frozen (see `frozen`). The counter fits
    /// into the struct's padding.
    sends: AtomicU8,
    /// Whether one owner of a string only waits to free it, and how many owners are outputs, modulo 2^16. They fit into
    /// the padding too.
    is_retained: AtomicBool,
    outputs: AtomicU16,
    value: T,
}

/// A reference-counted value with copy-on-write.
pub struct Shared<T> {
    inner: NonNull<Inner<T>>,
    owns: PhantomData<Inner<T>>,
}

// SAFETY: a Shared hands out `&T` on any thread that holds a clone and `&mut T` only to a sole owner, exactly as
// std's Arc does; the bounds are Arc's.
unsafe impl<T: Send + Sync> Send for Shared<T> {}
// SAFETY: as above.
unsafe impl<T: Send + Sync> Sync for Shared<T> {}

impl<T> Shared<T> {
    /// Moves `value` into a new shared allocation.
    pub fn new(value: T) -> Shared<T> {
        let (sends, is_retained, outputs) = Default::default();
        let inner = Box::new(Inner { refs: AtomicU32::new(1), sends, is_retained, outputs, value });
        Shared { inner: NonNull::from(Box::leak(inner)), owns: PhantomData }
    }

    fn inner(&self) -> &Inner<T> {
        // SAFETY: the allocation lives until the last Shared to it is dropped.
        unsafe { self.inner.as_ref() }
    }

    /// Whether this is the only reference to the value.
    pub(crate) fn is_unique(&self) -> bool {
        self.inner().refs.load(Ordering::Acquire) == 1
    }

    /// The number of owners. Other threads may lower it at any time.
    pub fn owners(&self) -> usize {
        (self.inner().refs.load(Ordering::Acquire) & !FROZEN) as usize
    }

    /// Prefetches the reference count, which cloning writes.
    #[inline]
    pub fn prefetch_refs(&self) {
        prefetch(self.inner.as_ptr().cast());
    }

    /// Mutable access to the value, unless it is shared.
    pub(crate) fn get_mut(&mut self) -> Option<&mut T> {
        if !self.is_unique() {
            return None;
        }
        // SAFETY: the count is one and we hold it by `&mut`, so no other thread can read or clone it.
        Some(unsafe { &mut self.inner.as_mut().value })
    }

    /// Defragments the value and returns mutable access to it. None if it is shared.
    pub(crate) fn relocate(&mut self, mover: &mut Mover) -> Option<&mut T> {
        const { assert!(align_of::<Inner<T>>() <= 8) };
        if !self.is_unique() {
            return None;
        }
        // SAFETY: the count is one and `self` is borrowed mutably, so no other pointer to the allocation exists. `new`
        // allocated it as a box.
        self.inner = unsafe { mover.relocate(self.inner.cast(), Layout::new::<Inner<T>>()) }.cast();
        self.get_mut()
    }

    /// Converts this reference into a raw pointer, which owns it.
    pub(super) fn into_raw(self) -> NonNull<u8> {
        std::mem::ManuallyDrop::new(self).inner.cast()
    }

    /// The value of a pointer that holds a reference.
    ///
    /// # Safety
    /// The pointer came from `into_raw` of the same type, and its reference lasts for `'a`.
    pub(super) unsafe fn peek<'a>(raw: NonNull<u8>) -> &'a T {
        // SAFETY: the reference keeps the allocation alive, as the caller promises.
        unsafe { &raw.cast::<Inner<T>>().as_ref().value }
    }

    /// Takes over the reference that a pointer holds.
    ///
    /// # Safety
    /// The pointer came from `into_raw` of the same type, and its reference was not taken over before.
    pub(super) unsafe fn from_raw(raw: NonNull<u8>) -> Shared<T> {
        Shared { inner: raw.cast(), owns: PhantomData }
    }
}

impl Shared<Vec<u8>> {
    /// Counts a transmission and returns the total, which saturates. Concurrent calls may count as one.
    pub(super) fn count_send(&self) -> u8 {
        let sends = self.inner().sends.load(Ordering::Relaxed).saturating_add(1);
        self.inner().sends.store(sends, Ordering::Relaxed);
        sends
    }

    /// Records that one of the string's owners only waits to free it.
    pub fn mark_retained(&self) {
        self.inner().is_retained.store(true, Ordering::Relaxed);
    }

    pub(super) fn freeze(&self) {
        self.inner().refs.fetch_or(FROZEN, Ordering::Relaxed);
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.inner().refs.load(Ordering::Relaxed) & FROZEN != 0
    }
}

/// A client output's reference to a string.
#[derive(Debug)]
pub(crate) struct OutputString(Shared<Vec<u8>>);

impl OutputString {
    #[inline]
    pub(crate) fn new(string: Shared<Vec<u8>>) -> OutputString {
        string.inner().outputs.fetch_add(1, Ordering::Relaxed);
        OutputString(string)
    }

    /// The part of the string that this output is responsible for: an equal share if only outputs keep it alive, and
    /// otherwise nothing.
    pub(crate) fn share(&self) -> usize {
        let Inner { is_retained, outputs, .. } = self.0.inner();
        let users = self.owners() - usize::from(is_retained.load(Ordering::Relaxed));
        if users as u16 == outputs.load(Ordering::Relaxed) { self.len() / users.max(1) } else { 0 }
    }
}

impl Deref for OutputString {
    type Target = Shared<Vec<u8>>;

    fn deref(&self) -> &Shared<Vec<u8>> {
        &self.0
    }
}

impl Drop for OutputString {
    #[inline]
    fn drop(&mut self) {
        self.0.inner().outputs.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<T: Default> Default for Shared<T> {
    fn default() -> Shared<T> {
        Shared::new(T::default())
    }
}

impl<T: Clone> Shared<T> {
    /// Mutable access to the value. A shared value is copied first.
    pub(crate) fn make_mut(&mut self) -> &mut T {
        if !self.is_unique() {
            *self = Shared::new(self.inner().value.clone());
        }
        // SAFETY: the value is unshared: either the check above found it so, or it has just been copied.
        unsafe { &mut self.inner.as_mut().value }
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Shared<T> {
        let old = self.inner().refs.fetch_add(1, Ordering::Relaxed);
        assert!(old & OVERFLOW == 0, "reference count overflow");
        Shared { inner: self.inner, owns: PhantomData }
    }
}

impl<T> Drop for Shared<T> {
    fn drop(&mut self) {
        let old = self.inner().refs.fetch_sub(1, Ordering::Release);
        if old & !FROZEN != 1 {
            return;
        }
        fence(Ordering::Acquire);
        if old & FROZEN != 0 {
            return super::frozen::release(
                // SAFETY: this was the last owner of the box from `new`, and only a `Shared<Vec<u8>>` can be frozen.
                unsafe { Box::from_raw(self.inner.cast::<Inner<Vec<u8>>>().as_ptr()) }.value,
            );
        }
        // SAFETY: the count reached zero: this was the last owner, and the box came from `new`.
        drop(unsafe { Box::from_raw(self.inner.as_ptr()) });
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner().value
    }
}

impl<T: std::fmt::Debug> std::fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (**self).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn make_mut_copies_only_when_shared() {
        let mut a = Shared::new(vec![1]);
        a.make_mut().push(2);
        let b = a.clone();
        assert!(!a.is_unique() && a.get_mut().is_none());
        a.make_mut().push(3);
        assert_eq!((&*a, &*b), (&vec![1, 2, 3], &vec![1, 2]));
        drop(b);
        assert!(a.is_unique());
    }
}
