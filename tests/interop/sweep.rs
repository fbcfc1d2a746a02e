//! The sweeps of `scripts/differential`, which docs/internals/differential-test.md describes.

use std::process::Command;

use crate::environment;

#[test]
fn every_order_of_options_that_redis_or_valkey_accepts_has_the_same_result() {
    sweep("syntax");
}

#[test]
fn values_at_the_limits_of_every_encoding_move_to_and_from_redis_and_valkey() {
    sweep("sizes");
}

#[cfg(target_os = "linux")]
#[test]
fn a_replica_and_an_aof_reproduce_every_write_command() {
    run(&["--replay", "*", "--seeds", "1", "--cases", "40"]);
}

#[cfg(target_os = "linux")]
#[test]
fn the_certificates_of_openssl_work_as_on_redis() {
    // This build of Redis has TLS. The last --reference counts.
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    run(&["--reference", &redis, "--certificates", "openssl*"]);
}

fn sweep(kind: &str) {
    let Some(valkey) = environment::reference_server("RUSSET_TEST_VALKEY") else { return };
    run(&["--also", &valkey, "--sweep", kind]);
}

fn run(arguments: &[&str]) {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    let output = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/differential"))
        .args(["--russet", env!("CARGO_BIN_EXE_russet"), "--reference", &redis])
        .args(arguments)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .output()
        .expect("the script starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}
