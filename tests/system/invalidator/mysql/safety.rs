//! Setting up, logging in, a second instance, and a log that cannot be replayed.

use super::{ITEM_RULE, ITEMS, scene};
use crate::client::Reply;
use crate::invalidator::{Database, Setup};
use crate::server::signal;
use crate::tls::Authority;
use crate::wait::wait_until;

#[test]
fn the_printed_sql_suffices_and_logins_work_as_in_the_client() {
    let Some(mut scene) = scene(&format!("{ITEMS}; CREATE TABLE heartbeat (id int)"), ITEM_RULE) else { return };
    let authority = Authority::new();
    let stranger = Authority::new();
    authority.sign("server", "server");
    authority.sign("client", "by_certificate");
    let files = [("ca", "ca.crt"), ("cert", "server.crt"), ("key", "server.key")];
    scene.database.options = files.map(|(option, file)| format!("--ssl-{option}={}", authority.path(file))).to_vec();
    scene.database.options.push("--binlog-row-metadata=MINIMAL".to_owned());
    let is_mariadb = scene.database.programs.is_mariadb;
    let defaults = if is_mariadb { "--binlog-format=MIXED" } else { "--gtid-mode=OFF --enforce-gtid-consistency=OFF" };
    scene.database.options.extend(defaults.split(' ').map(str::to_owned));
    scene.database.restart();
    let database = &scene.database;
    database.ask("CREATE USER russet IDENTIFIED BY 'se:cr@et'; CREATE USER by_certificate REQUIRE X509");
    scene.fill(&["item:1"]);
    let setup_of = |login: &str, query: &str| {
        let url = format!("mysql://{login}:{}/shop{query}", database.port);
        Setup::new(database, &format!("database = '{url}'\ncache = '{}'\n{ITEM_RULE}", scene.server.port()))
    };

    let user = "russet:se%3Acr%40et";
    let mut setup = setup_of("russet@127.0.0.1", "");
    setup.variables.push(("MYSQL_PWD", "se:cr@et".to_owned()));
    assert!(setup.error("run").contains("binlog_row_metadata is MINIMAL"));
    let advice = setup.apply_advice(database);
    assert!(advice.contains("GRANT SELECT ON `shop`.`items` TO 'russet'@'%';"), "{advice}");
    assert_eq!(setup.findings(), [""; 0], "{advice}");
    setup_of(
        "by_certificate@localhost",
        &format!("?ssl-cert={}&ssl-key={}", authority.path("client.crt"), authority.path("client.key")),
    )
    .apply_advice(database);

    let root = |mode: &str, authority: &Authority| format!("?ssl-mode={mode}&ssl-ca={}", authority.path("ca.crt"));
    for (login, query, expected) in [
        (format!("{user}@localhost"), root("VERIFY_IDENTITY", &authority), ""),
        (format!("{user}@127.0.0.1"), root("VERIFY_CA", &authority), ""),
        (format!("{user}@127.0.0.1"), root("VERIFY_IDENTITY", &authority), "certificate"),
        (format!("{user}@localhost"), root("VERIFY_CA", &stranger), "certificate"),
        (format!("{user}@localhost"), "?ssl-mode=VERIFY_CA".to_owned(), "needs ssl-ca"),
        (format!("{user}@localhost"), "?ssl-mode=DISABLED".to_owned(), ""),
        (format!("{user}@localhost"), format!("?socket={}", database.dir.join("socket").display()), ""),
        ("russet:wrong@localhost".to_owned(), String::new(), "Access denied"),
        ("by_certificate@localhost".to_owned(), String::new(), "Access denied"),
    ] {
        // MySQL forgets the password's hash, and asks for the password itself.
        database.ask("FLUSH PRIVILEGES");
        let found = setup_of(&login, &query).findings().concat();
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{login}{query}: {found}");
    }

    let _running = setup.start();
    let keys = ["item:1", "item:2"];
    assert_eq!(scene.deleted_by("DELETE FROM items WHERE id = 1", &keys), ["item:1"]);
    // Only with this privilege can the user see that a table has no trigger.
    let heartbeat = "SET binlog_format = STATEMENT; INSERT INTO heartbeat VALUES (1)";
    assert_eq!(scene.deleted_by(&format!("GRANT SELECT ON heartbeat TO russet; {heartbeat}"), &keys), keys);
    assert_eq!(scene.deleted_by(&format!("GRANT TRIGGER ON heartbeat TO russet; {heartbeat}"), &keys), [""; 0]);

    // A MERGE table could write these rows under its own name.
    database.ask("ALTER TABLE items ENGINE = MyISAM; SET GLOBAL max_join_size = 5");
    assert!(setup.findings().concat().contains("has the engine myisam"));
}

#[test]
fn a_second_instance_waits_and_a_lost_log_causes_a_purge() {
    let Some(mut scene) = scene(ITEMS, ITEM_RULE) else { return };
    let keys = ["item:1", "item:2"];
    let change = "UPDATE items SET version = version + 1 WHERE id = 1";
    let mut first = scene.setup.start();
    let mut running = scene.setup.spawn();
    running.await_readiness("200 OK");
    assert_eq!([first.metric("working"), running.metric("working")], [1.0, 0.0]);
    assert!(scene.setup.error("drop --yes").contains("is running"));
    signal("TERM", first.process.id());
    assert!(first.process.wait_for_exit().success());
    assert_eq!(scene.deleted_by(change, &keys), ["item:1"]);
    scene.database.restart();
    assert_eq!(scene.deleted_by(change, &keys), ["item:1"]);
    assert_eq!([running.metric("working"), running.metric("purges_total")], [1.0, 0.0]);

    running.process.kill();
    scene.fill(&keys);
    scene.database.ask(change);
    scene.database.purge_log();
    running = scene.setup.start();
    assert_eq!((scene.has("item:1"), running.metric("log-unavailable")), (false, 1.0));

    // The server sends a damaged event as it is.
    running.process.kill();
    scene.fill(&keys);
    scene.database.ask("UPDATE items SET version = 0x44434241 WHERE id = 1");
    let status = scene.database.ask(scene.database.programs.log_status());
    let file = scene.database.dir.join("data").join(status.split('\t').next().expect("a file"));
    let mut log = std::fs::read(&file).expect("the binlog");
    let value = log.windows(4).rposition(|bytes| bytes == b"ABCD").expect("the new version");
    log[value] = b'a';
    std::fs::write(&file, log).expect("the binlog");
    running = scene.setup.start();
    assert_eq!((scene.has("item:2"), running.metric("log-unavailable")), (false, 1.0));

    for option in ["--skip-log-bin", "--binlog-ignore-db=shop"] {
        scene.database.options = vec![option.to_owned()];
        scene.database.restart();
        assert!(scene.setup.error("status").contains("binlog"), "{option}");
        let lag = running.metric("lag_seconds");
        wait_until("the invalidator has reconnected", || running.metric("lag_seconds") > lag + 3.0);
        scene.fill(&keys);
        scene.database.ask(change);
        scene.database.options.clear();
        scene.database.restart();
        scene.setup.catch_up();
        assert!(!scene.has("item:1"), "{option}");
    }

    // The new log repeats the positions and the GTIDs of the old one.
    scene.fill(&keys);
    signal("STOP", running.process.id());
    let streams = scene.database.ask("SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'");
    for stream in streams.lines() {
        scene.database.session().try_ask(&format!("KILL {stream}"));
    }
    let is_named_master = scene.database.programs.log_status().contains("MASTER");
    let reset = if is_named_master { "RESET MASTER" } else { "RESET BINARY LOGS AND GTIDS" };
    wait_until("the reset", || scene.database.session().try_ask(&format!("{reset}; {change}")).is_some());
    signal("CONT", running.process.id());
    wait_until("the purge", || !scene.has("item:1"));
    scene.setup.catch_up();
    assert_eq!(scene.deleted_by(change, &keys), ["item:1"]);

    running.process.kill();
    wait_until("the checkpoints are deleted", || scene.setup.run("drop --yes").0 == 0);
    assert_eq!(scene.ask(&["DBSIZE"]), Reply::Int(1));
}
