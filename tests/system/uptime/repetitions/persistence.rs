//! Saves, AOF rewrites, replicas and failovers of standalone servers.

use std::ops::Range;

use super::{Deployment, Plan, Standalone, THREAD_NOISE_BYTES, execute, execute_steps};
use crate::client::Conn;
use crate::wait::wait_until;

const FILES: Plan = Plan::repeat(8);

cases! {
    saves: filled(""), FILES, save;
    aof_rewrites: filled("--appendonly yes"), FILES.noise(THREAD_NOISE_BYTES), rewrite;
    reloads: filled("--enable-debug-command yes"), FILES, reload;
    full_syncs: Pair::start(), Plan::repeat(16).noise(16 << 10), sync;
    partial_resyncs: Pair::start(), Plan::repeat(4), resync;
    failovers: Pair::start(), Plan::repeat(2), fail_over_and_back;
    migrated_keys: Pair::start_apart(), Plan::repeat(100).burst(1000), migrate;
}

struct Pair {
    first: Standalone,
    second: Standalone,
}

impl Pair {
    /// A master and its replica.
    fn start() -> Pair {
        let mut pair = Pair::start_apart();
        pair.attach();
        pair
    }

    fn start_apart() -> Pair {
        Pair { first: filled(""), second: Standalone::start("") }
    }

    fn attach(&mut self) {
        execute(&mut self.second.conn, [format!("REPLICAOF 127.0.0.1 {}", self.first.server.port())]);
        wait_for_sync(&mut self.first.conn);
    }
}

impl Deployment for Pair {
    fn measured_ports(&self) -> Vec<u16> {
        vec![self.first.server.port(), self.second.server.port()]
    }
}

fn filled(options: &str) -> Standalone {
    let mut standalone = Standalone::start(options);
    execute_steps(&mut standalone.conn, "SET lasting# value", 0..200);
    standalone
}

fn save(standalone: &mut Standalone, numbers: Range<usize>) {
    execute_steps(&mut standalone.conn, "SET k# v; SAVE; BGSAVE; DEL k#", numbers);
    wait_until("the save ends", || standalone.conn.info("rdb_bgsave_in_progress") == 0);
}

fn rewrite(standalone: &mut Standalone, numbers: Range<usize>) {
    let conn = &mut standalone.conn;
    wait_for_rewrite(conn);
    execute_steps(conn, "SET k# v; BGREWRITEAOF; DEL k#", numbers);
    wait_for_rewrite(conn);
}

fn wait_for_rewrite(conn: &mut Conn) {
    wait_until("the rewrite ends", || conn.info("aof_rewrite_scheduled") + conn.info("aof_rewrite_in_progress") == 0);
}

fn reload(standalone: &mut Standalone, numbers: Range<usize>) {
    execute_steps(&mut standalone.conn, "SET k# v; DEBUG RELOAD; DEL k#", numbers);
}

/// The replica leaves and writes a key of its own, so that it needs a full sync when it returns.
fn sync(pair: &mut Pair, numbers: Range<usize>) {
    execute_steps(&mut pair.second.conn, "REPLICAOF NO ONE; SET k# v", numbers);
    wait_until("the replica has left", || pair.first.conn.info("connected_slaves") == 0);
    pair.attach();
}

fn resync(pair: &mut Pair, numbers: Range<usize>) {
    execute_steps(&mut pair.first.conn, "SET k# v; CLIENT KILL TYPE replica; DEL k#", numbers);
    wait_for_sync(&mut pair.first.conn);
}

fn fail_over_and_back(pair: &mut Pair, numbers: Range<usize>) {
    fail_over(&mut pair.first.conn, &mut pair.second.conn, numbers.clone());
    fail_over(&mut pair.second.conn, &mut pair.first.conn, numbers);
}

/// The successor then writes far more than its backlog holds.
fn fail_over(master: &mut Conn, replica: &mut Conn, numbers: Range<usize>) {
    execute(master, ["FAILOVER".to_owned()]);
    wait_until("the failover ends", || {
        let info = master.ask_inline("INFO replication");
        info.contains("master_link_status:up") && info.contains("master_failover_state:no-failover")
    });
    execute_steps(replica, "SETRANGE k# 0 v; DEL k#", numbers.start * 3000..numbers.end * 3000);
    wait_for_sync(replica);
}

fn migrate(pair: &mut Pair, numbers: Range<usize>) {
    let steps = format!("SET k# v; MIGRATE 127.0.0.1 {} k# 0 50000", pair.second.server.port());
    execute_steps(&mut pair.first.conn, &steps, numbers.clone());
    execute_steps(&mut pair.second.conn, "DEL k#", numbers);
}

fn wait_for_sync(master: &mut Conn) {
    execute(master, ["SET synced 1".to_owned()]);
    wait_until("the replica is in sync", || master.ask_inline("WAIT 1 100") == ":1");
}
