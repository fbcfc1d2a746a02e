//! A full cache stays within its process's limit while it loads a file, or its master's snapshot.

use russet_core::base::Rng;

use super::squeezes::{LIMIT_MB, MAXMEMORY_MB, MB, assert_full_and_within_limit, start, write};
use super::{ours, peak_anonymous_kb};
use crate::client::Conn;
use crate::server::Server;
use crate::wait::wait_until;

const AOF_OPTIONS: [&str; 6] = ["--appendonly", "yes", "--appendfsync", "no", "--auto-aof-rewrite-percentage", "0"];

fn restart(server: &mut Server) {
    Conn::to(server).try_ask_inline("SHUTDOWN");
    server.process.wait_for_exit();
    server.process.restart();
    wait_until("the data are loaded", || {
        let stream = std::net::TcpStream::connect(("127.0.0.1", server.port()));
        stream.is_ok_and(|stream| Conn::new(stream).ask_inline("PING") == "+PONG")
    });
}

#[test]
fn an_aof_in_which_large_values_replace_small_ones_is_replayed_within_the_limit() {
    let mut rng = Rng::new(1);
    let mut server = start(&[&AOF_OPTIONS[..], &["--maxmemory-policy", "allkeys-random"]].concat());
    let mut conn = Conn::to(&server);
    write(&mut conn, &mut rng, &["SET"], 800, MAXMEMORY_MB);
    write(&mut conn, &mut rng, &["SET"], 10_000, MAXMEMORY_MB / 2);
    restart(&mut server);
    assert_full_and_within_limit(&server);
}

#[test]
fn an_aof_is_replayed_without_defragmentation_far_from_the_limit() {
    let mut rng = Rng::new(3);
    let cache_options = ["--maxmemory", "30mb", "--maxmemory-policy", "allkeys-random"];
    let mut server = ours(&[&AOF_OPTIONS[..], &cache_options, &["--active-defrag-ignore-bytes", "1gb"]].concat());
    let mut conn = Conn::to(&server);
    write(&mut conn, &mut rng, &["SET"], 800, 30);
    write(&mut conn, &mut rng, &["SET"], 10_000, 20);
    restart(&mut server);
    let mut conn = Conn::to(&server);
    assert!(conn.info("allocator_frag_bytes") > 10 << 20);
    assert_eq!(conn.info("active_defrag_hits"), 0);
}

#[test]
fn a_full_sync_waits_until_the_old_data_are_freed() {
    let mut rng = Rng::new(2);
    let options = ["--maxmemory-policy", "allkeys-random", "--repl-diskless-sync-delay", "0"];
    let [master, replica] = [(); 2].map(|()| start(&options));
    write(&mut Conn::to(&master), &mut rng, &["SET"], 20_000, MAXMEMORY_MB);
    let mut conn = Conn::to(&replica);
    write(&mut conn, &mut rng, &["SET"], 400, MAXMEMORY_MB / 10 * 9);
    assert_eq!(conn.ask_inline(&format!("REPLICAOF 127.0.0.1 {}", master.port())), "+OK");
    wait_until("the sync ends", || conn.ask_inline("INFO replication").contains("master_link_status:up"));
    assert_full_and_within_limit(&replica);
}

#[test]
fn a_set_that_fills_the_cache_is_loaded_within_the_limit() {
    let mut server = start(&[]);
    let mut conn = Conn::to(&server);
    let mut numbers = 0..;
    while (conn.info("used_memory") as usize) < (MAXMEMORY_MB - 8) * MB {
        let members: Vec<String> = numbers.by_ref().take(5000).map(|number| format!("m{number:035}")).collect();
        let argv: Vec<&str> = ["SADD", "set"].into_iter().chain(members.iter().map(String::as_str)).collect();
        conn.ask(&argv);
    }
    assert_eq!(conn.ask_inline("SAVE"), "+OK");
    restart(&mut server);
    assert_eq!(Conn::to(&server).ask_inline("SCARD set"), format!(":{}", numbers.start));
    assert!(peak_anonymous_kb(&server) < LIMIT_MB * 1024, "{} KB", peak_anonymous_kb(&server));
}
