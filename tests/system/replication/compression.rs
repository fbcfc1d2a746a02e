//! `repl-compression` over real sockets, and beside servers that lack it.

use russet_core::base::Rng;

use super::{client, info, is_in_step, ours, text};
use crate::environment;
use crate::server::{Server, signal};
use crate::wait::wait_until;

const ENABLED: &[&str] = &["--repl-compression", "zstd"];

/// Writes about 12 MB of random bytes, and as much text.
fn write(master: &mut redis::Connection, rng: &mut Rng) {
    for index in 0..80 {
        let len = rng.below(600_000) as usize;
        let mut value = vec![b'v'; len];
        if index < 40 {
            for word in value.as_chunks_mut().0 {
                *word = rng.next_u64().to_le_bytes();
            }
        }
        redis::cmd("SET").arg(rng.hex_digits(8)).arg(value).exec(master).expect("a write");
    }
}

#[test]
fn a_compressed_link_survives_a_full_socket_without_a_resync() {
    let servers = [ours(ENABLED), ours(ENABLED)];
    let [mut master, mut replica] = servers.each_ref().map(client);
    let mut rng = Rng::new(1);
    write(&mut master, &mut rng);
    text(&mut replica, &["REPLICAOF", "127.0.0.1", &servers[0].port().to_string()]);
    wait_until("the replica has the snapshot", || is_in_step(&mut master, &mut replica));
    let process = info(&mut replica, "process_id");
    signal("STOP", &process);
    write(&mut master, &mut rng);
    write(&mut master, &mut rng);
    signal("CONT", &process);
    wait_until("the replica has the stream", || is_in_step(&mut master, &mut replica));

    let mut number = |name| info(&mut master, name).parse::<u64>().expect("a number");
    assert_eq!([number("sync_full"), number("sync_partial_ok")], [1, 0]);
    assert!(number("total_net_repl_output_bytes") < number("repl_uncompressed_output_bytes") * 9 / 10);
}

#[test]
fn other_servers_replicate_without_compression_in_both_directions() {
    for variable in ["RUSSET_TEST_REDIS_7", "RUSSET_TEST_REDIS_8_10", "RUSSET_TEST_VALKEY"] {
        let Some(program) = environment::reference_server(variable) else { continue };
        let chain = [ours(ENABLED), Server::start(&program, &["--repl-diskless-sync-delay", "0"]), ours(ENABLED)];
        let mut clients = chain.each_ref().map(client);
        text(&mut clients[0], &["SET", "key", "snapshot"]);
        for (replica, master) in clients[1..].iter_mut().zip(&chain) {
            text(replica, &["REPLICAOF", "127.0.0.1", &master.port().to_string()]);
            wait_until("the link is up", || info(replica, "master_link_status") == "up");
        }
        text(&mut clients[0], &["APPEND", "key", " and stream"]);
        wait_until("the write arrives", || text(&mut clients[2], &["GET", "key"]) == "snapshot and stream");
        assert_eq!(info(&mut clients[0], "compressed_replicas"), "0");
        assert_eq!(info(&mut clients[2], "master_link_compression"), "no");
    }
}
