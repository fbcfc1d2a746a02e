//! What the event loop sees of the memory that another thread frees. Unlike a node in `tests/it`, this test uses the
//! allocator's process-wide counters.

use std::process::Command;
use std::sync::atomic::AtomicU64;
use std::thread;

use russet_core::storage::alloc;
use russet_data::keyspace::Waste;

use crate::environment;

/// Set only in the process that runs nothing but this test.
const ALONE: &str = "RUSSET_TEST_ALONE";

#[test]
fn a_value_has_left_used_memory_once_it_counts_as_freed() {
    if environment::text(ALONE).is_some() {
        free_a_large_value();
        return;
    }
    // The other tests of this process change its counters too.
    let mut command = Command::new(std::env::current_exe().expect("the test binary"));
    command.args(["--exact", thread::current().name().expect("the test's name")]);
    let output = command.env(ALONE, "1").output().expect("the test runs");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("test result: ok. 1 passed"), "{report}");
}

fn free_a_large_value() {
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
