//! Compares the commands and options that only Valkey has with that server (`RUSSET_TEST_VALKEY`). Where Redis has a
//! command too, Russet replies as Redis does, so the other families need Redis as their reference.

use russet_core::base::Rng;

use super::commands::Compare::Exact;
use super::commands::{Generator, Line, PATH_HASHES, VALKEY_ADDITIONS, has_command};
use super::{compare_replies, compare_state};
use crate::client::Conn;
use crate::environment;
use crate::server::Server;

/// Writes that create the keys for the other commands, and Valkey's commands from before 9.2.
const WRITES: &[Line] = &[
    (Exact, "SET {str} [{int}|{val}] [|IFEQ {int}]"),
    (Exact, "DELIFEQ {str} {int}"),
    (Exact, "SADD {set} ({member})*"),
    (Exact, "ZADD {zset} ({score} {member})*"),
    (Exact, "ZADD {lexset} (0 {member})*"),
    (Exact, "GEOADD {geo} ({lon} {lat} {member})*"),
    (Exact, "DEL {any}"),
];

#[test]
fn the_additions_of_valkey_are_answered_alike() {
    let Some(valkey) = environment::reference_server("RUSSET_TEST_VALKEY") else { return };
    let seed = environment::number("RUSSET_DIFF_SEED", 1);
    let total = environment::count("RUSSET_DIFF_COMMANDS", 200_000u64).div_ceil(4);
    let servers = [env!("CARGO_BIN_EXE_russet"), &valkey].map(|program| Server::start(program, &[]));
    let [mut russet, mut reference] = servers.each_ref().map(|server| Conn::new(server.connect()));
    let mut families = vec![WRITES];
    if has_command(&mut reference, "PHSET") {
        families.extend([PATH_HASHES, VALKEY_ADDITIONS]);
    }
    let mut generator = Generator::of(Rng::new(seed), &mut reference, families.into_iter());
    compare_replies(&mut generator, [&mut russet, &mut reference], total, seed);
    compare_state(&mut russet, &mut reference, seed);
}
