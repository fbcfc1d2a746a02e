//! MySQL or MariaDB with a semi-synchronous replica, and its own faults.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::{Access, Fault, PAUSE, Pair, ROWS, Scene, Workload, run};
use crate::invalidator::Database;
use crate::invalidator::mysql::{ITEM_RULE, ITEMS, Mysql};
use crate::invalidator::session::Session;
use crate::wait::wait_until;

/// The version of a row that does not exist.
const ABSENT: &str = "CREATE TABLE absent (id int PRIMARY KEY, version int); INSERT INTO absent VALUES (1, 0)";
const READ: &str = "SELECT COALESCE((SELECT version FROM items WHERE id = ?), (SELECT version FROM absent))";

const FAULTS: [(&str, Fault<Mysql>); 9] = [
    ("stall the semi-synchronous replica", stall_semi_synchronous_replica),
    ("stall the read replica", stall_read_replica),
    ("crash the database", crash_database),
    ("remove the log", remove_log),
    ("fail the database over", fail_over_database),
    ("commit XA transactions", commit_xa_transactions),
    ("alter the table", alter_table),
    ("swap the table", swap_table),
    ("truncate the table", truncate_table),
];

#[test]
fn no_hit_is_stale_behind_the_checkpoints() {
    let Some(mut primary) = Mysql::start() else { return };
    primary.ask(&format!("{ITEMS}; {ABSENT}"));
    primary.options = primary_options(&primary);
    let standby = primary.replica();
    let programs = primary.programs.clone();
    let ports = [primary.port, standby.port];
    let open = |read_only: &str| {
        let has_role = |session: &mut Session| session.try_ask("SELECT @@read_only + 0").as_deref() == Some(read_only);
        let mut sessions = ports.into_iter().map(|port| programs.session(port, "shop"));
        // This database does not exist, so that session fails at its first use.
        sessions
            .find_map(|mut session| has_role(&mut session).then_some(session))
            .unwrap_or_else(|| programs.session(ports[0], "none"))
    };
    let write = |session: &mut Session, row: usize| {
        let is_compressed = row.is_multiple_of(2);
        let setting = if programs.is_mariadb {
            format!("SET GLOBAL log_bin_compress = {is_compressed}, GLOBAL log_bin_compress_min_len = 10")
        } else {
            format!("SET binlog_transaction_compression = {is_compressed}")
        };
        let version = session.try_ask(&format!("{setting}; {}", raise(row)))?;
        Some((version.parse().expect("a version"), programs.position(session)?))
    };
    let access = Access {
        url: format!("mysql://root@127.0.0.1:{},127.0.0.1:{}/shop", ports[0], ports[1]),
        replicas: [primary.url("root"), standby.url("root")],
        rule: ITEM_RULE,
        open_primary: &|| open("0"),
        open_standby: &|| open("1"),
        read: READ,
        write: &write,
    };
    run(Pair { primary, standby }, &access, &FAULTS);
}

fn primary_options(server: &Mysql) -> Vec<String> {
    vec![format!("--{}", server.semi_sync_variable())]
}

/// Raises a row's version, and prints it.
fn raise(row: usize) -> String {
    format!("UPDATE items SET version = LAST_INSERT_ID(version + 1) WHERE id = {row}; SELECT LAST_INSERT_ID()")
}

fn stall_semi_synchronous_replica(scene: &mut Scene<Mysql>, _: &Workload) {
    scene.standby.ask("STOP REPLICA IO_THREAD");
    scene.await_lag(2.0);
    scene.standby.ask("START REPLICA");
}

/// The lag exceeds the time after which the invalidator deletes without the replica.
fn stall_read_replica(scene: &mut Scene<Mysql>, _: &Workload) {
    scene.standby.ask("STOP REPLICA SQL_THREAD");
    scene.await_lag(7.0);
    scene.standby.ask("START REPLICA");
}

fn crash_database(scene: &mut Scene<Mysql>, _: &Workload) {
    scene.primary.stop("KILL");
    scene.primary.restart();
}

fn remove_log(scene: &mut Scene<Mysql>, workload: &Workload) {
    scene.without_invalidators(|scene| {
        workload.await_commits(30);
        scene.primary.purge_log();
    });
}

fn fail_over_database(scene: &mut Scene<Mysql>, workload: &Workload) {
    scene.retire_source(workload);
    scene.primary.stop("KILL");
    let _pause = workload.writer.lock().unwrap();
    // The new primary has positions of its own, and every checkpoint with them covers the earlier commits.
    for (_, position) in workload.commits.lock().unwrap().values_mut().flatten() {
        *position = 0;
    }
    let applying = "SELECT count(*) FROM information_schema.processlist \
                    WHERE user = 'system user' AND state LIKE '% has read all relay log%'";
    wait_until("the replica has applied its log", || scene.standby.ask(applying) == "1");
    scene.standby.ask("STOP REPLICA; RESET REPLICA ALL; SET GLOBAL read_only = OFF");
    std::mem::swap(&mut scene.primary, &mut scene.standby);
    wait_until("an instance follows the new primary", || {
        scene.primary.ask("SELECT count(*) FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'")
            != "0"
    });
    scene.primary.options = primary_options(&scene.primary);
    scene.standby.follow(&mut scene.primary);
}

/// Readers refill the key while the transaction is prepared.
fn commit_xa_transactions(scene: &mut Scene<Mysql>, workload: &Workload) {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let mut session = scene.primary.session();
    for _ in 0..20 {
        let row = scene.rng.below(ROWS as u64) as usize;
        let xid = format!("'{}'", COUNT.fetch_add(1, Relaxed));
        let version = session.ask(&format!("XA START {xid}; {}; XA END {xid}; XA PREPARE {xid}", raise(row)));
        std::thread::sleep(8 * PAUSE);
        session.ask(&format!("XA COMMIT {xid}"));
        let position = scene.primary.programs.position(&mut session).expect("a position");
        workload.record(row, (version.parse().expect("a version"), position));
    }
}

fn alter_table(scene: &mut Scene<Mysql>, workload: &Workload) {
    let _pause = workload.writer.lock().unwrap();
    let place = if scene.rng.below(2) == 0 { "FIRST" } else { "AFTER id" };
    let alter = format!("ALTER TABLE items DROP version, ADD version int NOT NULL DEFAULT ? {place}");
    replace_all_rows(scene, workload, &alter);
}

/// As gh-ost and pt-online-schema-change end.
fn swap_table(scene: &mut Scene<Mysql>, workload: &Workload) {
    let _pause = workload.writer.lock().unwrap();
    let swap = "CREATE TABLE ghost LIKE items; INSERT INTO ghost (id, version) SELECT id, ? FROM items; \
                RENAME TABLE items TO retired, ghost TO items";
    replace_all_rows(scene, workload, swap);
    scene.primary.ask("DROP TABLE retired");
}

fn truncate_table(scene: &mut Scene<Mysql>, workload: &Workload) {
    let _pause = workload.writer.lock().unwrap();
    replace_all_rows(scene, workload, "UPDATE absent SET version = ?; TRUNCATE items");
    let rows: Vec<String> = (0..ROWS).map(|row| format!("({row}, ?)")).collect();
    replace_all_rows(scene, workload, &format!("INSERT INTO items (id, version) VALUES {}", rows.join(", ")));
}

/// Runs SQL that gives all rows the version `?`, which is higher than any before, and verifies hits.
fn replace_all_rows(scene: &mut Scene<Mysql>, workload: &Workload, sql: &str) {
    let mut session = scene.primary.session();
    let version =
        session.ask("SELECT 1 + MAX(version) FROM (SELECT version FROM items UNION SELECT version FROM absent) v");
    session.ask(&sql.replace('?', &version));
    let position = scene.primary.programs.position(&mut session).expect("a position");
    for row in 0..ROWS {
        workload.record(row, (version.parse().expect("a version"), position));
    }
    scene.verify_hits(workload);
}
