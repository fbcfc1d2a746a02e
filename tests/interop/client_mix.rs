//! Fixed seeds of `scripts/differential`, which docs/internals/differential-test.md describes.

use std::process::Command;

use crate::environment;

/// In order: keyspace events in a slot migration, a multiplexed connection among slow commands, a burst to 200
/// subscribers, locks under `volatile-ttl`, a half-closing probe behind a long queue, a writer that never reads, a
/// long pipeline in a container, and a huge value in a container with a replica.
const SEEDS: &str = "2,4,10,26,39,61,209,5120";

#[test]
fn no_client_fares_worse_than_on_valkey() {
    let Some(valkey) = environment::reference_server("RUSSET_TEST_VALKEY") else { return };
    let output = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/differential"))
        .args(["--russet", env!("CARGO_BIN_EXE_russet"), "--reference", valkey.as_str()])
        .args(["--seeds", SEEDS, "--jobs", "2", "--no-shrink"])
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .output()
        .expect("the script starts");
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}");
}
