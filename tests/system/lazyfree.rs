//! What the event loop sees of the memory that another thread frees. Unlike a node in `tests/it`, this test uses the
//! allocator's process-wide counters.

use std::sync::atomic::AtomicU64;
use std::thread;

use russet::keyspace::lazyfree::Waste;
use russet::storage::alloc;

#[test]
fn a_value_has_left_used_memory_once_it_counts_as_freed() {
    const VALUE_BYTES: usize = 32 << 20;
    let waste = Waste::Other(Box::new(Vec::<u8>::with_capacity(VALUE_BYTES)), 1);
    let before = alloc::used_memory();
    let done = AtomicU64::new(0);
    thread::scope(|scope| {
        scope.spawn(|| waste.free(&done));
    });
    assert_eq!(done.into_inner(), 1);
    assert!(alloc::used_memory() < before - VALUE_BYTES / 2);
}
