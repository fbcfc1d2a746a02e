//! Enumerates faults: every partition of a deployment (`partitions`), every step of a procedure (`steps`), the same
//! fault or failover on several nodes (`shared_faults`, `joint_failovers`), and the changes that a node can miss
//! (`absences`) or forget (`old_volumes`). The cases check progress while a fault lasts (`progress`), and safety after
//! it. Different faults that overlap are left to the random episodes. No case may flood a log (`log_rate`).
//!
//! `cargo test` runs a seeded sample. `scripts/sweep` runs all cases, and sets these variables:
//! - `RUSSET_SWEEP_ONE_IN=N` runs one case in N.
//! - `RUSSET_SWEEP_CASE=TEXT` runs only the cases whose names contain the text.
//! - `RUSSET_SWEEP_LIST=1` prints the names instead of running the cases.

mod absences;
mod cuts;
mod deployment;
mod joint_failovers;
mod old_volumes;
mod partitions;
mod procedures;
mod progress;
mod redis_event_loop;
mod shared_faults;
mod steps;

use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use russet_core::base::Rng;

use crate::environment;

/// One history. Its text is its name.
trait Case: Display + Sync {
    /// Returns whether the case had to make progress during its fault, or the rule that it has violated.
    fn run(&self) -> Result<Checked, String>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Checked {
    Safety,
    SafetyAndProgress,
}

fn seed() -> u64 {
    environment::number("RUSSET_SIM_SEED", 1)
}

/// Runs the selected cases on all cores, and prints each failure. By default, `sample_size` cases are selected.
fn run_cases(title: &str, cases: &[impl Case], sample_size: u64) {
    assert!(!cases.is_empty(), "{title} has no cases");
    let selected = select(cases, sample_size);
    if environment::flag("RUSSET_SWEEP_LIST") {
        for case in selected {
            println!("CASE {case}");
        }
        return;
    }
    let next_index = AtomicUsize::new(0);
    let work = || {
        let mut results = Vec::new();
        while let Some(case) = selected.get(next_index.fetch_add(1, Ordering::Relaxed)) {
            let result = catch_unwind(AssertUnwindSafe(|| crate::log_rate::check(|| case.run())));
            let result = result.unwrap_or_else(|_| Err("panic".to_owned()));
            if let Err(why) = &result {
                println!("FAILED {case}: {why}");
            }
            results.push(result);
        }
        results
    };
    let thread_count = thread::available_parallelism().map_or(1, usize::from);
    let results: Vec<_> = thread::scope(|scope| {
        let threads: Vec<_> = (0..thread_count).map(|_| scope.spawn(work)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("panics are caught")).collect()
    });
    let failed = results.iter().filter(|result| result.is_err()).count();
    let with_progress = results.iter().filter(|result| **result == Ok(Checked::SafetyAndProgress)).count();
    println!(
        "SWEEP {title}: ran {} of {} cases; {with_progress} had to make progress; {failed} failed",
        results.len(),
        cases.len()
    );
    assert_eq!(failed, 0, "scripts/sweep --case NAME --log replays a case");
}

fn select<C: Case>(cases: &[C], sample_size: u64) -> Vec<&C> {
    let mut selected: Vec<&C> = cases.iter().collect();
    if let Some(text) = environment::text("RUSSET_SWEEP_CASE") {
        selected.retain(|case| case.to_string().contains(&text));
    }
    let usual = cases.len().div_ceil(environment::seed_count(sample_size) as usize);
    let one_in = environment::count("RUSSET_SWEEP_ONE_IN", usual);
    let mut rng = Rng::new(seed());
    selected.chunks(one_in).map(|chunk| pick(&mut rng, chunk)).collect()
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}
