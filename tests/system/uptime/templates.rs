//! The lifetime of hash templates, and which hashes get one.

use super::{execute, start};
use crate::client::Conn;
use crate::wait::wait_until;

/// Gives each of the keys `0..count` field names of its own.
fn import_shapes(conn: &mut Conn, prefix: &str, count: usize) {
    execute(
        conn,
        (0..count)
            .flat_map(|n| [format!("HIMPORT PREPARE shape {prefix}{n} other"), format!("HIMPORT SET {n} shape a b")]),
    );
}

#[test]
fn a_template_is_freed_with_its_last_hash() {
    let (_server, mut conn) = start("");
    import_shapes(&mut conn, "old", 4200);
    let changes = [
        "COPY 0 copy DB 1",
        "RENAME 1 moved",
        "MOVE moved 1",
        "HDEL 2 other",
        "SET 3 v",
        "HSET 4 new v",
        "FLUSHDB ASYNC",
    ];
    execute(&mut conn, changes.map(String::from));
    wait_until("two templates are left", || conn.info("hash_templates") == 2);
    import_shapes(&mut conn, "new", 4000);
    assert_eq!(conn.ask_inline("OBJECT ENCODING 3999"), "template-listpack");
    conn.ask_inline("SELECT 1");
    assert_eq!(conn.ask_inline("HGET copy old0"), "a");
    assert_eq!(conn.ask_inline("HGET moved old1"), "a");
    conn.ask_inline("FLUSHALL");
    wait_until("no template is left", || conn.info("used_memory_hash_templates") == 0);
    // The prepared field set has outlived its template.
    assert_eq!(conn.ask_inline("HIMPORT SET key shape a b"), "+OK");
    assert_eq!(conn.ask_inline("HGET key new3999"), "a");
}

#[test]
fn a_running_save_keeps_the_templates_of_deleted_hashes() {
    let (_server, mut conn) = start("--enable-debug-command yes --rdb-key-save-delay 10000");
    import_shapes(&mut conn, "old", 200);
    let digest = conn.ask_inline("DEBUG DIGEST");
    conn.ask_inline("BGSAVE");
    let mut generation = 0;
    wait_until("the save completes", || {
        generation += 1;
        import_shapes(&mut conn, &format!("new{generation}:"), 200);
        conn.info("rdb_bgsave_in_progress") == 0
    });
    assert!(generation > 1);
    assert_eq!(conn.ask_inline("DEBUG RELOAD NOSAVE"), "+OK");
    assert_eq!(conn.ask_inline("DEBUG DIGEST"), digest);
    conn.ask_inline("FLUSHALL");
    wait_until("no template is left", || conn.info("hash_templates") == 0);
}

/// Imports `rows` rows of each of 150 tables, and `others_per_row` ordinary hashes with names of their own per row.
fn import_tables(conn: &mut Conn, rows: usize, others_per_row: usize) {
    for table in 0..150 {
        let names: String = (10..30).map(|column| format!(" table_{table}_has_a_column_named_{column}")).collect();
        conn.ask_inline(&format!("HIMPORT PREPARE table{names}"));
        execute(conn, (0..rows).map(|row| format!("HIMPORT SET {table}:{row} table{}", " 1".repeat(20))));
    }
    execute(conn, (0..150 * rows * others_per_row).map(|n| format!("HSET other:{n} a 1 item{n} 2")));
}

/// The used memory after `command` has loaded the data again without any template, relative to that before.
fn growth_by(conn: &mut Conn, command: &str) -> f64 {
    let before = conn.info("used_memory_dataset");
    let digest = conn.ask_inline("DEBUG DIGEST");
    conn.ask_inline("FLUSHDB");
    wait_until("no template is left", || conn.info("hash_templates") == 0);
    assert_eq!(conn.ask_inline(command), "+OK");
    assert_eq!(conn.ask_inline("DEBUG DIGEST"), digest);
    conn.info("used_memory_dataset") as f64 / before as f64
}

#[test]
fn imported_tables_keep_their_templates_through_an_rdb_file() {
    let (_server, mut conn) = start("--enable-debug-command yes");
    import_tables(&mut conn, 100, 1);
    conn.ask_inline("SAVE");
    let growth = growth_by(&mut conn, "DEBUG RELOAD NOSAVE");
    assert!(growth < 1.15, "{growth}");
}

#[test]
fn imported_tables_regain_their_templates_from_an_aof_without_the_preamble() {
    let (_server, mut conn) = start("--enable-debug-command yes --aof-use-rdb-preamble no");
    import_tables(&mut conn, 100, 3);
    conn.ask_inline("BGREWRITEAOF");
    wait_until("the rewrite completes", || conn.info("aof_rewrite_in_progress") == 0);
    let growth = growth_by(&mut conn, "DEBUG LOADAOF");
    assert!(growth < 1.15, "{growth}");
}

#[test]
fn the_first_imported_row_has_its_template_on_a_replica() {
    let (master, mut conn) = start("--repl-diskless-sync-delay 0");
    let (_replica, mut copy) = start(&format!("--replicaof 127.0.0.1 {}", master.port()));
    wait_until("the link is up", || copy.ask_inline("INFO replication").contains("master_link_status:up"));
    import_tables(&mut conn, 1, 0);
    assert_eq!(conn.ask_inline("WAIT 1 0"), ":1");
    assert_eq!(copy.info("hash_templates"), 150);
}

#[test]
fn the_templates_of_a_redis_master_survive_a_full_sync() {
    let Some(redis) = crate::environment::reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    let master = crate::server::Server::start(&redis, &["--repl-diskless-sync-delay", "0"]);
    import_tables(&mut Conn::to(&master), 2, 0);
    let (_replica, mut copy) = start(&format!("--replicaof 127.0.0.1 {}", master.port()));
    wait_until("the replica has the keys", || copy.ask_inline("DBSIZE") == ":300");
    assert_eq!(copy.info("hash_templates"), 150);
}
