//! Compares native bitmaps with a reference server (`RUSSET_TEST_ORACLE`). One from before Redis 8.12 keeps the bits in
//! strings, on which the bit commands have the same replies.

use russet_core::base::Rng;

use super::commands::Compare::Exact;
use super::commands::{BITS, Generator, Line};
use super::compare_replies;
use crate::client::Conn;
use crate::environment;
use crate::server::Server;

/// Commands whose offsets reach across containers and blocks.
const FAR_BITS: &[Line] = &[
    (Exact, "SETBIT {bits} {farbit} [0|1|1]"),
    (Exact, "GETBIT {bits} {farbit}"),
    (Exact, "BITCOUNT {bits} {farbit} [{farbit}|-1] [BYTE|BIT|BIT]"),
    (Exact, "BITPOS {bits} [0|1] {farbit} [{farbit}|-1] BIT"),
    (Exact, "BITFIELD {bits} ([SET|INCRBY] [u4|i64] {farbit} {int} GET i37 {farbit})*"),
    (Exact, "BITOP [DIFF|DIFF1|ANDOR|ONE] {bits} {bits} ({bits})*"),
    (Exact, "BITRANGEINTARRAY {bits} [{index}|{farbit}] -1 [BYTE|BIT] LIMIT {trimlen} [|ZEROS]"),
    (Exact, "[DEL|EXISTS] {bits}"),
];

#[test]
fn native_bitmaps_are_answered_alike() {
    let Some(oracle) = environment::reference_server("RUSSET_TEST_ORACLE") else { return };
    let seed = environment::number("RUSSET_DIFF_SEED", 1);
    let total = environment::count("RUSSET_DIFF_COMMANDS", 200_000u64).div_ceil(10);
    let servers = [env!("CARGO_BIN_EXE_russet"), &oracle].map(|program| Server::start(program, &[]));
    let [mut russet, mut reference] = servers.each_ref().map(|server| Conn::new(server.connect()));
    let enable = ["CONFIG", "SET", "bitmap-default-roaring", "yes"];
    assert_eq!(russet.ask(&enable).show(), "+OK");
    reference.ask(&enable);
    let mut generator = Generator::of(Rng::new(seed), &mut reference, [BITS, FAR_BITS].into_iter());
    compare_replies(&mut generator, [&mut russet, &mut reference], total, seed);
}
