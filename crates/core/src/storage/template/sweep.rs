//! Frees unused templates.

use std::sync::atomic::Ordering::{Acquire, Relaxed};

use super::{OWNERS, TEMPLATES, bytes_of, lock};

/// The number of freed names after which `free_unused_templates` returns, because it runs on the event loop.
const FREED_NAMES_MAX: usize = 16 * 1024;

/// Frees templates that have no owner.
///
/// # Safety
/// The bytes of a template hash's value must not be stored in a new entry after their own entry has been changed or freed.
/// Nor may a template's number be changed within an entry.
pub unsafe fn free_unused_templates() {
    let mut known = lock();
    let Some(known) = known.as_mut() else { return };
    let mut freed_names = 0;
    known.templates.retain(|_, &mut number| {
        let is_used = OWNERS[usize::from(number)].load(Acquire) > 0;
        if is_used || freed_names >= FREED_NAMES_MAX {
            return true;
        }
        let pointer = TEMPLATES[usize::from(number)].swap(std::ptr::null_mut(), Relaxed);
        // SAFETY: `share` has stored a box for each known number. It has no owner, and the lock prevents a new one.
        let template = unsafe { Box::from_raw(pointer) };
        freed_names += template.len();
        known.bytes -= bytes_of(template.names());
        known.free_numbers.push(number);
        false
    });
}

#[cfg(test)]
mod tests {
    use super::super::{HeldTemplate, Shape, Template};
    use super::*;
    use crate::storage::{Encoding, NewValue, OwnedEntry, Type};

    fn entry_with_field(name: &[u8]) -> OwnedEntry {
        let template = HeldTemplate::share([name].into_iter()).unwrap();
        let value = template.number().to_le_bytes();
        OwnedEntry::new(b"key", NewValue::Bytes(Encoding::Template, &value), Type::Hash, None, 0)
    }

    fn survives_sweep(name: &[u8]) -> bool {
        // SAFETY: this crate's tests create a template hash only while its template has another owner.
        unsafe { free_unused_templates() };
        Shape::sorted([name].into_iter()).find([name].into_iter()).is_some()
    }

    #[test]
    fn a_template_is_freed_after_its_last_entry_while_other_threads_read_and_sweep() {
        std::thread::scope(|scope| {
            for name in [&b"swept 1"[..], b"swept 2", b"swept 3"] {
                scope.spawn(move || {
                    for _ in 0..20 {
                        let first = entry_with_field(name);
                        let second = entry_with_field(name);
                        let (template, _) = Template::of_entry(second.read()).unwrap();
                        drop(first);
                        assert!(survives_sweep(name));
                        assert_eq!(template.name(0), Some(name));
                        drop(second);
                        assert!(!survives_sweep(name));
                    }
                });
            }
        });
    }
}
