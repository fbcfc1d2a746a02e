//! The invalidator harms neither the database nor the cache, and `check` finds the mistakes of a new user.

use std::process::Command;

use super::{Database, ITEM_RULE, ITEMS, Scene};
use crate::client::Reply;
use crate::environment;
use crate::server::{Server, signal};
use crate::six::RUSSET;
use crate::wait::wait_until;

const SLOT_COUNT: &str = "SELECT count(*) FROM pg_replication_slots";

#[test]
fn check_finds_a_misspelled_template_and_changes_nothing() {
    let Some(scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    scene.fill(&[":1:item:1"]);
    let findings = scene.setup.findings();
    assert!(
        matches!(&findings[..], [only] if only.starts_with("no-keys") && only.contains(":1:item:1")),
        "{findings:?}"
    );
    scene.fill(&["item:1", "item:150"]);
    let (code, result) = scene.setup.run("check");
    assert_eq!(code, 0, "{result}");
    let counts = ["sampled", "existing", "matching"].map(|name| result["templates"][0][name].as_u64());
    assert_eq!(counts, [Some(100), Some(1), Some(2)]);
    assert_eq!((scene.ask(&["DBSIZE"]), scene.database.ask(SLOT_COUNT).as_str()), (Reply::Int(3), "0"));

    scene.setup.edit("['item:']", "['it']");
    scene.fill(&["its:session"]);
    for number in 0..100 {
        scene.fill(&[&format!("item:{number}:price")]);
    }
    let findings = scene.setup.findings();
    assert!(findings[0].starts_with("wide-prefix") && findings[1].contains("its:session"), "{findings:?}");

    scene.setup.edit("['it']", "['item:']");
    scene.setup.edit("${id}", "${di}");
    assert_eq!(scene.setup.findings(), ["rule: line 4: public.items has no column \"di\""]);
    scene.setup.edit("purge", "prune");
    assert!(scene.setup.error("check").contains(".toml: line 6: unknown setting \"prune\""));
}

#[test]
fn the_first_purge_spares_keys_that_match_no_template() {
    let Some(scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    scene.fill(&["item:1", "item:2", "item:cart:7"]);
    assert!(scene.setup.findings()[0].contains("1 key that no template matches, such as \"item:cart:7\""));
    let mut running = scene.setup.spawn();
    running.await_readiness("would delete keys that match no template");
    scene.database.ask("UPDATE items SET version = 1 WHERE id = 1");
    wait_until("the rule still deletes", || !scene.has("item:1"));
    scene.database.ask("TRUNCATE items");
    assert!(scene.setup.error("status --wait 2").contains("no checkpoint"));
    assert!(scene.has("item:2") && scene.has("item:cart:7"));

    running.process.kill();
    scene.setup.edit("purge =", "purge_other_keys = true\npurge =");
    running = scene.setup.start();
    assert!(!scene.has("item:cart:7"));

    // The checkpoints show that the rule has been accepted, so later purges never refuse.
    running.process.kill();
    scene.setup.edit("purge_other_keys = true\n", "");
    let running = scene.setup.start();
    assert_eq!(running.metric("purges_total"), 0.0);
    assert_eq!(scene.deleted_by("TRUNCATE items", &["item:cart:7"]), ["item:cart:7"]);
}

#[test]
fn the_documented_user_suffices_and_a_filtered_scan_is_no_pass() {
    let Some(scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    let page = include_str!("../../../docs/applications/invalidator.md").replace("\\\n", "");
    let line = page.lines().find_map(|line| line.split_once("ACL SETUSER ")).expect("the user's rules").1;
    let rules = line.replace('\'', "").replace("~:1:product:*", "~item:*");
    let rules: Vec<&str> = rules.split_whitespace().collect();
    assert_eq!(scene.ask(&[&["ACL", "SETUSER"], &rules[..], &[">secret"]].concat()), Reply::Simple("OK".to_owned()));
    scene.setup.edit("redis://", "redis://invalidator:secret@");
    scene.fill(&["item:1"]);
    assert_eq!(scene.setup.findings(), [""; 0]);
    drop(scene.setup.start());
    wait_until("the slot is dropped", || scene.setup.run("drop --yes").0 == 0);

    // A purge that no checkpoint can follow would repeat for ever.
    scene.ask(&["ACL", "SETUSER", "invalidator", "-set"]);
    scene.fill(&["item:1"]);
    let running = scene.setup.spawn();
    wait_until("several attempts", || running.metric("lag_seconds") > 2.0);
    assert!(scene.has("item:1"));
    drop(running);

    scene.ask(&["ACL", "SETUSER", "invalidator", "+set", "resetkeys", "~russet:invalidator:*", "~item:[0-9]*"]);
    assert!(scene.setup.findings().iter().any(|finding| finding.contains("may not read all keys")));
    scene.setup.spawn().await_readiness("the first purge");
}

#[test]
fn run_refuses_what_would_harm_the_database() {
    let Some(scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    scene.database.set("max_slot_wal_keep_size", "-1");
    assert!(scene.setup.error("run").contains("max_slot_wal_keep_size"));
    scene.setup.edit("cache =", "allow_unlimited_log = true\ncache =");
    scene.database.set("synchronous_standby_names", "*");
    assert!(scene.setup.error("run").contains("synchronous_standby_names"));
    assert_eq!(scene.database.ask(SLOT_COUNT), "0");

    scene.database.set("synchronous_standby_names", "");
    let running = scene.setup.start();
    scene.database.set("synchronous_standby_names", "*");
    running.await_readiness("not connected");
    wait_until("the stream is closed", || scene.database.ask("SELECT count(*) FROM pg_stat_replication") == "0");
}

#[test]
fn check_prints_no_sql_that_would_break_updates() {
    let schema = "CREATE TABLE items (id int) PARTITION BY RANGE (id); CREATE TABLE rest PARTITION OF items DEFAULT";
    let Some(scene) = Scene::new(schema, ITEM_RULE) else { return };
    assert!(!scene.setup.apply_advice(&scene.database).contains("PUBLICATION"));
    scene.database.ask(
        "ALTER TABLE items ADD PRIMARY KEY (id); CREATE TABLE keyless (id int); \
         CREATE PUBLICATION russet FOR TABLE keyless WITH (publish = 'insert')",
    );
    assert_eq!(scene.setup.apply_advice(&scene.database), "");
    assert!(scene.setup.findings()[0].contains("set another `publication`"));
}

#[test]
fn a_cache_that_is_not_russet_is_refused() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    let Some(scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    let redis = Server::start(&redis, &[]);
    scene.setup.edit(&format!(":{}'", scene.server.port()), &format!(":{}'", redis.port()));
    assert!(scene.setup.error("run").contains("is not a Russet server"));
    assert_eq!(scene.setup.run("check").0, 2);
}

#[test]
fn the_database_shuts_down_while_the_cache_is_stopped() {
    let Some(mut scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    let running = scene.setup.start();
    scene.fill(&["item:1", "item:500000"]);
    signal("STOP", scene.server.process.id());
    // These rows exceed the socket's buffers, so the server's sender blocks.
    scene.database.ask("INSERT INTO items SELECT generate_series(1000, 200000); DELETE FROM items WHERE id = 1");
    scene.database.stop("INT");
    signal("CONT", scene.server.process.id());
    scene.database.restart();
    scene.setup.catch_up();
    assert_eq!((scene.has("item:1"), scene.has("item:500000"), running.metric("purges_total")), (false, true, 1.0));
}

#[test]
fn a_second_instance_waits_and_takes_over_without_a_purge() {
    let Some(scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    let mut first = scene.setup.start();
    let mut second = scene.setup.spawn();
    second.await_readiness("200 OK");
    assert_eq!([first.metric("working"), second.metric("working")], [1.0, 0.0]);
    assert!(scene.setup.error("drop --yes").contains("is running"));

    signal("TERM", first.process.id());
    assert!(first.process.wait_for_exit().success());
    assert_eq!(scene.deleted_by("DELETE FROM items WHERE id = 1", &["item:1", "item:2"]), ["item:1"]);
    assert_eq!([second.metric("working"), second.metric("purges_total")], [1.0, 0.0]);

    second.process.kill();
    wait_until("the slot is dropped", || scene.setup.run("drop --yes").0 == 0);
    assert_eq!((scene.ask(&["DBSIZE"]), scene.database.ask(SLOT_COUNT).as_str()), (Reply::Int(1), "0"));
}

#[test]
fn a_log_that_cannot_be_replayed_causes_a_purge() {
    let Some(scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    let mut running = scene.setup.start();
    let change = "UPDATE items SET version = version + 1 WHERE id = 1";
    let fill_log = format!("{change}; SELECT pg_switch_wal(); CHECKPOINT; ").repeat(4);
    for loss in [
        "SELECT pg_replication_slot_advance('russet', pg_current_wal_lsn())",
        "SELECT pg_drop_replication_slot('russet')",
        "DROP PUBLICATION russet; DELETE FROM items WHERE id = 9; CREATE PUBLICATION russet FOR TABLE items",
        "ALTER PUBLICATION russet RENAME TO away; DELETE FROM items WHERE id = 8; ALTER PUBLICATION away RENAME TO russet",
        &format!(
            "ALTER SYSTEM SET max_slot_wal_keep_size = 0; ALTER SYSTEM SET wal_keep_size = 0; \
                  SELECT pg_reload_conf(); {fill_log} ALTER SYSTEM RESET ALL; SELECT pg_reload_conf()"
        ),
    ] {
        running.process.kill();
        wait_until("the slot is free", || scene.database.ask("SELECT active FROM pg_replication_slots") == "f");
        scene.fill(&["item:1", "item:2"]);
        scene.database.ask(&format!("{change}; {loss}"));
        running = scene.setup.start();
        assert_eq!([scene.has("item:1"), scene.has("item:2")], [false, false], "{loss}");
    }
}

#[test]
fn the_alerts_fire_only_for_faults_and_name_real_metrics() {
    let Some(prometheus) = environment::reference_server("RUSSET_TEST_PROMETHEUS") else { return };
    let mut promtool = Command::new(std::path::Path::new(&prometheus).with_file_name("promtool"));
    promtool.args(["test", "rules", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/invalidator-alerts-test.yaml")]);
    let output = promtool.output().expect("promtool");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let Some(scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    let metrics = scene.setup.start().get("/metrics");
    let alerts = include_str!("../../../deploy/monitoring/invalidator-alerts.yaml");
    for name in regex::Regex::new(r"russet_invalidator_\w+").expect("a pattern").find_iter(alerts) {
        assert!(metrics.lines().any(|line| line.starts_with(name.as_str())), "{name:?}");
    }
}

#[test]
fn a_restore_of_old_values_causes_a_purge() {
    let Some(scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    scene.fill(&["item:1", "other"]);
    scene.ask(&["SAVE"]);
    let _running = scene.setup.start();
    let mut restore = Command::new(RUSSET);
    restore.args(["cluster", "restore", &scene.server.port().to_string(), "--merge", "--yes"]);
    let output = restore.arg(scene.server.dir().join("dump.rdb")).output().expect("the program");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    scene.setup.catch_up();
    assert_eq!([scene.has("item:1"), scene.has("other")], [false, true]);
}
