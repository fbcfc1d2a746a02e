//! Which keys each kind of change deletes, and which it leaves.

use super::{Database, ITEM_RULE, ITEMS, Scene};
use crate::wait::wait_until;

#[test]
fn changes_delete_the_keys_of_the_old_and_the_new_row() {
    let schema = "CREATE TABLE users (id bigint PRIMARY KEY, email text, bio text); CREATE TABLE other (id int); \
                  ALTER TABLE users ALTER email SET STORAGE EXTERNAL; \
                  CREATE TABLE posts (id uuid PRIMARY KEY, author bigint REFERENCES users ON DELETE CASCADE); \
                  CREATE TABLE outbox (key text)";
    let rules = "[[rule]]\ntable = 'users'\nkeys = ['user:${id}', 'user:email:${email|lower}']\npurge = ['user:']\n\
                 [[rule]]\ntable = 'posts'\nkeys = ['post:${id|hex}']\npurge = ['post:']\n\
                 [[rule]]\ntable = 'outbox'\nkeys = ['${key}']\npurge = ['page:']\nallow_colons = true\n";
    let Some(scene) = Scene::new(schema, rules) else { return };
    assert!(scene.setup.error("run").contains("publication russet does not exist"));
    assert_eq!(scene.database.ask("SELECT count(*) FROM pg_replication_slots"), "0");
    assert_eq!(
        scene.setup.apply_advice(&scene.database).replace(" WITH (publish_generated_columns = stored)", ""),
        "BEGIN;\nSET LOCAL lock_timeout = '2s';\n\
         ALTER TABLE public.users REPLICA IDENTITY FULL;\nALTER TABLE public.outbox REPLICA IDENTITY FULL;\n\
         CREATE PUBLICATION \"russet\" FOR TABLE public.outbox, public.posts, public.users;\nCOMMIT;"
    );
    let running = scene.setup.start();
    let post = "post:a0eebc999c0b4ef8bb6d6bb9bd380a00";
    let keys = ["user:-1", "user:2", "user:email:ä@x", "user:email:b@x", post, "page:home:1", "session:1"];
    let deleted_by = |sql| scene.deleted_by(sql, &keys);
    assert_eq!(deleted_by("INSERT INTO users VALUES (-1, 'Ä@X')"), ["user:-1", "user:email:ä@x"]);
    assert_eq!(deleted_by("UPDATE users SET email = 'b@x'"), ["user:-1", "user:email:ä@x", "user:email:b@x"]);
    assert_eq!(deleted_by("UPDATE users SET id = 2, email = NULL"), ["user:-1", "user:2", "user:email:b@x"]);
    assert_eq!(deleted_by("BEGIN; DELETE FROM users; ROLLBACK; INSERT INTO other VALUES (2)"), [""; 0]);
    assert_eq!(deleted_by("INSERT INTO outbox VALUES ('page:home:1'), ('session:1')"), ["page:home:1"]);
    let asynchronous =
        "SET synchronous_commit = off; INSERT INTO posts VALUES ('A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A00', 2)";
    assert_eq!(deleted_by(asynchronous), [post]);
    assert_eq!(deleted_by("DELETE FROM users"), ["user:2", post]);

    // The new row omits a large value that has not changed.
    let large = format!("user:email:{}", "e".repeat(10_000));
    scene.database.ask("INSERT INTO users VALUES (2, repeat('e', 10000))");
    scene.setup.catch_up();
    assert_eq!(scene.deleted_by("UPDATE users SET bio = 'new'", &[&large, "user:-1"]), [&large]);

    assert_eq!((running.metric("purges_total"), running.metric("skipped_total")), (3.0, 1.0));
    assert_eq!(deleted_by("TRUNCATE posts"), [post]);
    assert_eq!(running.metric("rule=\"2\",table=\"posts\",cause=\"truncate\""), 1.0);
    assert_eq!(running.metric("hits_total{rule=\"2\""), 2.0);

    // The printed publication keeps a table with a full identity writable when it gets a generated column.
    scene.database.ask("ALTER TABLE users ADD twice bigint GENERATED ALWAYS AS (2 * id) STORED; DELETE FROM users");
}

#[test]
fn changes_that_the_log_omits_purge_only_their_own_rule() {
    let schema = "CREATE TABLE events (id int PRIMARY KEY, day date) PARTITION BY RANGE (id); \
                  CREATE TABLE early PARTITION OF events FOR VALUES FROM (0) TO (10); \
                  CREATE TABLE late (day date, id int NOT NULL); \
                  ALTER TABLE events ATTACH PARTITION late FOR VALUES FROM (10) TO (20)";
    let rule = "[[rule]]\ntable = 'events'\nkeys = ['event:${id}', 'event:${day}']\npurge = ['event:']\n";
    let Some(scene) = Scene::new(&format!("{ITEMS}; {schema}"), &format!("{ITEM_RULE}{rule}")) else { return };
    scene.setup.apply_advice(&scene.database);
    let mut running = scene.setup.start();
    let keys = ["event:1", "event:11", "event:2024-02-29", "item:1"];
    let deleted_by = |sql| scene.deleted_by(sql, &keys);
    assert_eq!(deleted_by("SET DateStyle = German; INSERT INTO events VALUES (11, '29.02.2024')"), keys[1..3]);
    assert_eq!(deleted_by("VACUUM FULL; ANALYZE; CREATE INDEX ON events (day); CREATE TABLE unrelated ()"), [""; 0]);
    for sql in [
        "TRUNCATE early",
        "ALTER TABLE events DETACH PARTITION early",
        "ALTER TABLE events ALTER day TYPE date USING day + 1",
        "ALTER PUBLICATION russet DROP TABLE events; ALTER PUBLICATION russet ADD TABLE events",
        // A new partition does not inherit the replica identity.
        "CREATE TABLE latest PARTITION OF events FOR VALUES FROM (20) TO (30); INSERT INTO events VALUES (21, now())",
        "DELETE FROM latest",
    ] {
        assert_eq!(deleted_by(sql), keys[..3], "{sql}");
    }
    assert_eq!(running.metric("cause=\"unknown-keys\""), 1.0);

    running.process.kill();
    scene.fill(&keys);
    scene.database.ask("DROP TABLE latest");
    let running = scene.setup.start();
    assert_eq!(keys.map(|key| scene.has(key)), [false, false, false, true]);

    // The other rule keeps working, but no checkpoint may claim a table that is not published.
    scene.database.ask("ALTER PUBLICATION russet DROP TABLE events; UPDATE items SET version = 1 WHERE id = 1");
    running.await_readiness("the log lacks the changes");
    wait_until("the other rule deletes", || !scene.has("item:1"));
    assert!(scene.setup.error("status").contains("lacks public.events"));
    scene.setup.apply_advice(&scene.database);
    scene.setup.catch_up();
}

#[test]
fn a_key_is_deleted_only_when_its_commit_is_visible() {
    let Some(scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    let mut running = scene.setup.start();
    scene.database.set("synchronous_standby_names", "absent");
    let mut writer = scene.database.session();
    let is_stalled = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    let has_sent = "SELECT sent_lsn >= pg_current_wal_flush_lsn() FROM pg_stat_replication";
    scene.fill(&["item:1"]);
    writer.send("UPDATE items SET version = 1 WHERE id = 1");
    wait_until("the commit is sent", || scene.database.ask(is_stalled) == "1" && scene.database.ask(has_sent) == "t");
    assert!(scene.setup.error("status --wait 1").contains("behind"));
    assert!(scene.has("item:1"));

    // A purge from a later position must wait for that commit too.
    running.process.kill();
    scene.ask(&["CACHE.PURGE", "russet:invalidator:"]);
    running.process.restart();
    wait_until("the stream has started", || scene.database.ask(has_sent) == "t");
    assert!(scene.setup.error("status --wait 2").contains("no checkpoint"));
    assert!(scene.has("item:1"));

    scene.database.set("synchronous_standby_names", "");
    writer.reply().expect("the commit");
    scene.setup.catch_up();
    assert!(!scene.has("item:1"));
}

#[test]
fn a_table_that_was_swapped_in_and_out_is_purged() {
    let Some(scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    let running = scene.setup.start();
    scene.database.ask("BEGIN; ALTER TABLE items RENAME TO original; CREATE TABLE items (LIKE original); COMMIT");
    running.await_readiness("the log lacks the changes");
    wait_until("the purge for the new table", || running.metric("purges_total") == 2.0);
    assert_eq!(scene.deleted_by("DROP TABLE items; ALTER TABLE original RENAME TO items", &["item:1"]), ["item:1"]);
}

#[test]
fn a_lost_read_replica_holds_the_checkpoints_but_no_deletion_or_purge() {
    let Some(scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    let mut standby = scene.database.standby();
    scene.setup.edit("cache =", &format!("replicas = ['{}']\ncache =", standby.url("postgres")));
    let running = scene.setup.start();
    standby.stop("QUIT");
    wait_until("a purge without the replica", || running.metric("replica-lost") == 1.0);
    scene.fill(&["item:1", "item:2"]);
    scene.database.ask("DELETE FROM items WHERE id = 1");
    wait_until("the deletion", || !scene.has("item:1"));
    assert!(scene.setup.error("status --wait 1").contains("behind"));
    // Its readers may fill old rows until it has caught up.
    assert!(scene.has("item:2"));
    standby.restart();
    scene.setup.catch_up();
    assert!(!scene.has("item:2"));

    standby.ask("SELECT pg_promote()");
    assert!(scene.setup.findings().iter().any(|finding| finding.contains("does not follow the primary's timeline")));
}

#[test]
fn a_second_deletion_repairs_a_late_plain_fill() {
    let Some(scene) = Scene::new(ITEMS, &format!("delete_again_after_ms = 5000\n{ITEM_RULE}")) else { return };
    let _running = scene.setup.start();
    scene.fill(&["item:1"]);
    scene.database.ask("UPDATE items SET version = 1 WHERE id = 1");
    wait_until("the first deletion", || !scene.has("item:1"));
    assert_eq!(scene.deleted_by("SELECT 1", &["item:1", "item:2"]), ["item:1"]);
}

#[test]
fn the_printed_sql_keeps_tables_with_generated_columns_writable() {
    let schema = "CREATE TABLE \"Product\" (id int PRIMARY KEY, \"Sku\" text NOT NULL, \
                  twice int GENERATED ALWAYS AS (2 * id) STORED); INSERT INTO \"Product\" VALUES (1, 'a')";
    let rule = "[[rule]]\ntable = 'Product'\nkeys = ['sku:${Sku}']\npurge = ['sku:']\n";
    let Some(scene) = Scene::new(schema, rule) else { return };
    scene.database.ask("CREATE PUBLICATION other FOR TABLE \"Product\"");
    scene.setup.apply_advice(&scene.database);
    let _running = scene.setup.start();
    let keys = ["sku:a", "sku:b", "sku:c"];
    assert_eq!(scene.deleted_by("UPDATE \"Product\" SET \"Sku\" = 'b'", &keys), keys[..2]);
}
