//! Which keys each kind of event deletes, and which it leaves.

use super::{ITEM_RULE, ITEMS, scene};
use crate::invalidator::Database;
use crate::wait::wait_until;

const NONE: [&str; 0] = [];
const OTHER_RULE: &str = "[[rule]]\ntable = 'shop.others'\nkeys = ['other:${id}']\npurge = ['other:']\n";
const OTHERS: &str = "CREATE TABLE others (id int PRIMARY KEY)";

#[test]
fn each_type_gives_the_key_that_postgres_gives() {
    let uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a00";
    let binary_uuid = format!("UNHEX(REPLACE('{uuid}', '-', ''))");
    let quoted_uuid = format!("'{}'", uuid.to_uppercase());
    // The type, a value, the filter, and the spelling. Keys cannot use the types without a spelling.
    let mut columns = vec![
        ("year", "2027", "", ""),
        ("bit(11)", "1025", "", ""),
        ("tinyint", "-128", "", "-128"),
        ("float", "1.5", "", ""),
        ("smallint unsigned", "65535", "", "65535"),
        ("mediumint", "-1", "", "-1"),
        ("mediumint unsigned", "16777215", "", "16777215"),
        ("int(8) unsigned zerofill", "42", "", "42"),
        ("point", "POINT(1, 2)", "", ""),
        ("bigint", "-9223372036854775808", "", "-9223372036854775808"),
        ("bigint unsigned", "18446744073709551615", "", "18446744073709551615"),
        ("json", "'{\"a\": [1]}'", "", ""),
        ("binary(16)", &binary_uuid, "|uuid", uuid),
        ("varbinary(300)", "x'00ff00'", "|hex", "00ff00"),
        ("datetime(3)", "NOW(3)", "", ""),
        ("varchar(9) CHARACTER SET latin1", "'Ä€B'", "|lower", "ä€b"),
        ("varchar(9) CHARACTER SET gbk COLLATE gbk_bin", "'商品'", "", "商品"),
        ("timestamp(6) NULL", "NOW(6)", "", ""),
        ("varchar(100) COLLATE utf8mb4_bin", "'Straße 🍎'", "", "Straße 🍎"),
        ("time(1)", "'-1:02:03.4'", "", ""),
        ("mediumtext", "'Mixed'", "|text", "Mixed"),
        ("char(100) COLLATE utf8mb4_bin", "' a  '", "|trim", " a"),
        ("set('a', 'b')", "'a,b'", "", ""),
        ("enum('x', 'y, (z)')", "2", "", "y, (z)"),
        ("double", "2.5", "", ""),
        ("enum('grün', 'weiß') CHARACTER SET latin1", "'weiß'", "", "weiß"),
        ("date", "'2024-02-29'", "", "2024-02-29"),
        ("boolean", "false", "|bool:True/False", "False"),
        ("bit(1)", "1", "|bool:True/False", "True"),
        ("decimal(30, 11)", "-1234567890123.0000000005", "|text", "-1234567890123.00000000050"),
        ("decimal(19)", "0", "|text", "0"),
        ("int", "NULL", "|null:None", "None"),
        ("int AS (c2 * 2) VIRTUAL", "DEFAULT", "", "-256"),
    ];
    let Some(scene) = scene("DO 0", "") else { return };
    if scene.database.programs.is_mariadb {
        columns.push(("text COMPRESSED", "REPEAT('a', 500)", "", ""));
        columns.push(("varchar(300) COMPRESSED", "'a'", "", ""));
        columns.push(("uuid", &quoted_uuid, "", uuid));
        columns.push(("uuid", "'123e4567-e89b-12d3-a456-426655440000'", "|hex", "123e4567e89b12d3a456426655440000"));
        columns.push(("text UNIQUE", "'Hashed'", "|lower", "hashed"));
    } else {
        columns.push(("json, KEY ((CAST(c33 AS UNSIGNED ARRAY))), KEY ((c2 + 1))", "'[1]'", "", ""));
    }
    let numbered = || columns.iter().enumerate();
    let declarations: Vec<String> = numbered().map(|(index, column)| format!("C{index} {}", column.0)).collect();
    let values: Vec<&str> = columns.iter().map(|column| column.1).collect();
    let spelled = || numbered().filter(|(_, column)| !column.3.is_empty());
    let templates: Vec<String> =
        spelled().map(|(index, column)| format!("k:{index}=${{c{index}{}}}", column.2)).collect();
    let keys: Vec<String> = spelled().map(|(index, column)| format!("k:{index}={}", column.3)).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    scene.database.ask(&format!("CREATE TABLE `größe` (id int PRIMARY KEY, {})", declarations.join(", ")));
    scene.setup.append(&format!("[[rule]]\ntable = 'größe'\nkeys = {templates:?}\npurge = ['k:']\n"));

    let running = scene.setup.start();
    assert_eq!(scene.deleted_by(&format!("INSERT INTO `größe` VALUES (1, {})", values.join(", ")), &keys), keys);
    scene.fill(&keys);
    assert_eq!(scene.setup.findings(), NONE, "the sampled rows have the same keys");
    assert_eq!(scene.deleted_by("UPDATE `größe` SET id = 2", &keys), keys);
    assert_eq!(scene.deleted_by("DELETE FROM `größe`", &keys), keys);
    assert_eq!(running.metric("purges_total"), 1.0);

    scene.setup.edit("${c15|lower}", "${c15}");
    assert!(scene.setup.findings()[0].contains("ignores case"));
    scene.setup.edit("${c15}", "${c14|text}");
    assert!(scene.setup.findings()[0].contains("keys cannot use"));
}

#[test]
fn rows_are_decoded_in_every_form_or_cause_a_purge() {
    let schema = "CREATE TABLE users (id int PRIMARY KEY, email varchar(99), bio longtext, profile json); \
                  CREATE TABLE unrelated (id int PRIMARY KEY)";
    let rule = "[[rule]]\ntable = 'users'\nkeys = ['user:${id}', 'user:email:${email|lower}']\npurge = ['user:']\n";
    let Some(scene) = scene(&format!("{ITEMS}; {schema}"), &format!("{rule}{ITEM_RULE}")) else { return };
    let programs = &scene.database.programs;
    let running = scene.setup.start();
    let keys = ["user:-1", "user:2", "user:email:ä@x", "user:email:b@x", "item:1", "item:2", "item:150000"];
    let deleted_by = |sql: &str| scene.deleted_by(sql, &keys);
    assert_eq!(deleted_by("INSERT INTO users VALUES (-1, 'Ä@X', '', '{\"a\": 1}')"), ["user:-1", "user:email:ä@x"]);
    assert_eq!(deleted_by("UPDATE users SET email = 'b@x'"), ["user:-1", "user:email:ä@x", "user:email:b@x"]);
    assert_eq!(deleted_by("UPDATE users SET id = 2, email = NULL"), ["user:-1", "user:2", "user:email:b@x"]);
    assert_eq!(deleted_by("BEGIN; DELETE FROM users; ROLLBACK; INSERT INTO unrelated VALUES (2)"), NONE);
    assert_eq!(
        deleted_by("FLUSH BINARY LOGS; UPDATE users, items SET bio = 'a', version = 1 WHERE items.id = 1"),
        ["user:2", "item:1"]
    );
    assert_eq!(deleted_by("SET binlog_row_image = MINIMAL; UPDATE items SET version = 2 WHERE id = 1"), ["item:1"]);
    // This event takes two packets.
    assert_eq!(deleted_by("UPDATE users SET bio = REPEAT('b', 17000000)"), ["user:2"]);
    assert_eq!(deleted_by("SET GLOBAL binlog_checksum = NONE; UPDATE users SET bio = ''"), ["user:2"]);
    assert_eq!(deleted_by("SET GLOBAL binlog_checksum = CRC32; CREATE TABLE copy SELECT * FROM users"), NONE);

    let (compress, other_origin) = if programs.is_mariadb {
        ("SET GLOBAL log_bin_compress = ON, GLOBAL log_bin_compress_min_len = 10", "SET gtid_domain_id = 7")
    } else {
        let partial =
            "SET binlog_row_value_options = PARTIAL_JSON; UPDATE users SET profile = JSON_SET(profile, '$.a', 2)";
        assert_eq!(deleted_by(partial), ["user:2"]);
        let foreign = "SET gtid_next = 'aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee:5'";
        let origin = if programs.version < (8, 3) { foreign } else { "SET gtid_next = 'AUTOMATIC:batch'" };
        ("SET binlog_transaction_compression = ON", origin)
    };
    assert_eq!(deleted_by(&format!("{other_origin}; UPDATE items SET version = 3 WHERE id = 1")), ["item:1"]);
    assert_eq!(deleted_by(&format!("{compress}; UPDATE users SET bio = REPEAT('c', 999)")), ["user:2"]);
    let bulk = "INSERT INTO items (id) SELECT 120000 + 200 * a.id + b.id FROM items a, items b";
    assert_eq!(deleted_by(&format!("{compress}; {bulk}")), ["item:150000"]);

    // A replay continues from the GTIDs of both origins.
    assert_eq!(running.metric("purges_total"), 2.0);
    drop(running);
    scene.fill(&keys);
    scene.database.ask("DELETE FROM items WHERE id = 2");
    let running = scene.setup.start();
    assert_eq!(keys.iter().filter(|key| !scene.has(key)).collect::<Vec<_>>(), [&"item:2"]);
    assert_eq!(running.metric("purges_total"), 0.0);

    assert_eq!(deleted_by("SET binlog_row_image = MINIMAL; UPDATE users SET bio = 'd'"), keys[..4]);
    assert_eq!(deleted_by("SET GLOBAL binlog_row_metadata = MINIMAL; DELETE FROM items WHERE id = 1"), keys[4..]);
    assert_eq!(running.metric("unknown-keys"), 2.0);
}

#[test]
fn a_statement_purges_only_the_rules_that_it_could_change() {
    let schema = "CREATE TABLE heartbeat (id int PRIMARY KEY, at datetime(6)); CREATE VIEW front AS SELECT * FROM items; \
                  CREATE TABLE orders (id int); CREATE TABLE mysql.heartbeat (id int); \
                  CREATE TRIGGER sell AFTER INSERT ON orders FOR EACH ROW UPDATE items SET version = version + 1";
    let Some(scene) = scene(&format!("{ITEMS}; {OTHERS}; {schema}"), &format!("{ITEM_RULE}{OTHER_RULE}")) else {
        return;
    };
    let running = scene.setup.start();
    let keys = ["item:1", "other:1"];
    let as_text = |sql: &str| format!("SET binlog_format = STATEMENT; {sql}");
    let heartbeat = as_text("REPLACE INTO heartbeat VALUES (1, NOW(6))");
    for (sql, expected) in [
        ("CREATE USER items; GRANT SELECT ON items TO items; FLUSH PRIVILEGES; ANALYZE TABLE items", &keys[..0]),
        (
            "CREATE TABLE IF NOT EXISTS items (id int); CREATE TABLE ghost LIKE items; ALTER TABLE ghost ADD items int",
            &keys[..0],
        ),
        (&heartbeat, &keys[..0]),
        (&as_text("INSERT INTO mysql.heartbeat VALUES (1); INSERT INTO ghost (id) SELECT id FROM items"), &keys[..0]),
        (&as_text("UPDATE items SET version = 1"), &keys[..1]),
        (&as_text("UPDATE front SET version = 2"), &keys[..]),
        (&as_text("INSERT INTO orders VALUES (1)"), &keys[..]),
        ("USE mysql; /* nightly */ TRUNCATE shop.others", &keys[1..]),
        ("ALTER TABLE items ADD name text FIRST", &keys[..1]),
        ("RENAME TABLE items TO retired, ghost TO items", &keys[..1]),
        ("DROP TABLE retired", &keys[..0]),
        ("CREATE TRIGGER beat AFTER INSERT ON heartbeat FOR EACH ROW DELETE FROM others", &keys[..0]),
        (&heartbeat, &keys[..]),
    ] {
        assert_eq!(scene.deleted_by(sql, &keys), expected, "{sql}");
    }
    assert_eq!(scene.deleted_by("DELETE FROM items WHERE id = 2", &["item:1", "item:2"]), ["item:2"]);

    // A replay finds the statement when its trigger is gone.
    drop(running);
    scene.fill(&keys);
    scene.database.ask(&format!("{heartbeat}; DROP TRIGGER beat"));
    let running = scene.setup.start();
    assert!(!scene.has("other:1"));

    // The other rule keeps working, but no checkpoint may claim a table that is missing.
    scene.fill(&keys);
    scene.database.ask("DROP TABLE others; DELETE FROM items WHERE id = 1");
    running.await_readiness("the log lacks the changes");
    wait_until("both keys are deleted", || !scene.has("item:1") && !scene.has("other:1"));
    scene.database.ask("CREATE TABLE others (id bigint unsigned)");
    scene.setup.catch_up();
    let largest = "other:18446744073709551615";
    assert_eq!(scene.deleted_by("INSERT INTO others VALUES (~0)", &[largest, "other:1"]), [largest]);
}

#[test]
fn a_cascade_that_the_log_omits_is_named_and_purges() {
    let schema = "CREATE TABLE shops (id int PRIMARY KEY, name text); \
                  CREATE TABLE shelves (id int PRIMARY KEY, shop int, \
                    CONSTRAINT in_shop FOREIGN KEY (shop) REFERENCES shops (id) ON DELETE CASCADE ON UPDATE CASCADE); \
                  CREATE TABLE makers (id int PRIMARY KEY); \
                  CREATE TABLE items (id int PRIMARY KEY, shelf int, maker int, FOREIGN KEY (maker) REFERENCES makers (id), \
                    CONSTRAINT on_shelf FOREIGN KEY (shelf) REFERENCES shelves (id) ON DELETE SET NULL ON UPDATE CASCADE); \
                  INSERT INTO shops VALUES (1, 'a'); INSERT INTO shelves VALUES (1, 1); INSERT INTO makers VALUES (1); \
                  INSERT INTO items VALUES (1, 1, NULL), (2, NULL, NULL)";
    let Some(scene) = scene(schema, ITEM_RULE) else { return };
    let programs = &scene.database.programs;
    let keys = ["item:1", "item:2"];
    scene.fill(&keys);
    let findings = scene.setup.findings();
    let are_logged = !programs.is_mariadb && programs.version >= (9, 6);
    if are_logged {
        assert_eq!(findings, NONE);
    } else {
        assert_eq!(findings.len(), 3, "{findings:?}");
        for change in ["deletion from shop.shelves", "change of (id) in shop.shelves", "deletion from shop.shops"] {
            assert!(findings.iter().any(|finding| finding.contains(change)), "{change}: {findings:?}");
        }
        assert!(scene.setup.error("run").contains("purge_on_cascade"));
        scene.setup.append("purge_on_cascade = true\n");
    }
    let _running = scene.setup.start();
    let cascaded = if are_logged { &keys[..1] } else { &keys[..] };
    assert_eq!(
        scene.deleted_by("UPDATE shops SET id = 2; UPDATE shelves SET shop = 2; DELETE FROM makers", &keys),
        NONE
    );
    assert_eq!(scene.deleted_by("UPDATE shelves SET id = 2", &keys), cascaded);
    assert_eq!(scene.deleted_by("DELETE FROM shops", &keys), cascaded);
    if programs.is_mariadb {
        scene.database.ask(
            "ALTER TABLE shelves ADD SYSTEM VERSIONING; INSERT INTO shelves VALUES (3, NULL); UPDATE items SET shelf = 3",
        );
        scene.setup.catch_up();
        assert_eq!(scene.deleted_by("DELETE FROM shelves", &keys), keys);
    }
}

#[test]
fn a_key_is_deleted_only_when_its_commit_is_visible() {
    let Some(scene) = scene(&format!("{ITEMS}; {OTHERS}"), &format!("{ITEM_RULE}{OTHER_RULE}")) else { return };
    let database = &scene.database;
    let mut running = scene.setup.start();
    let keys = ["item:1", "item:2", "other:1"];

    // The rows of an XA transaction are logged when it is prepared.
    let mut writer = database.session();
    let prepare = "XA START 'x', 'y'; UPDATE items SET version = version + 1 WHERE id = 1; XA END 'x', 'y'";
    for (ending, expected) in [("XA ROLLBACK 'x', 'y'", &keys[..0]), ("XA COMMIT 'x', 'y'", &keys[..1])] {
        scene.fill(&keys);
        writer.ask(&format!("{prepare}; XA PREPARE 'x', 'y'"));
        assert_eq!(scene.deleted_by("DELETE FROM others; INSERT INTO others VALUES (1)", &keys[2..]), ["other:1"]);
        assert!(scene.has("item:1"));
        writer.ask(ending);
        scene.setup.catch_up();
        assert_eq!(keys[..2].iter().copied().filter(|key| !scene.has(key)).collect::<Vec<_>>(), expected);
    }
    assert_eq!(scene.deleted_by(&format!("{prepare}; XA COMMIT 'x', 'y' ONE PHASE"), &keys), ["item:1"]);
    assert_eq!(running.metric("xa-commit"), 0.0);

    // This stream begins after the rows.
    writer.ask(&format!("{prepare}; XA PREPARE 'x', 'y'"));
    scene.setup.catch_up();
    running.process.kill();
    scene.fill(&keys);
    writer.ask("XA COMMIT 'x', 'y'");
    running = scene.setup.start();
    assert_eq!((scene.has("item:1"), running.metric("xa-commit")), (false, 2.0));

    // The invalidator's own stream acknowledges nothing.
    database.ask(&format!("SET GLOBAL {} = ON", database.semi_sync_variable()));
    scene.fill(&keys);
    writer.send("UPDATE items SET version = 0 WHERE id = 1");
    let stalled = "SELECT count(*) FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%'";
    wait_until("the commit stalls", || database.ask(stalled) == "1");
    assert!(scene.setup.error("status --wait 1").contains("behind"));
    assert!(scene.has("item:1"));

    // No checkpoint after a purge passes that commit either.
    running.process.kill();
    scene.ask(&["CACHE.PURGE", "russet:invalidator:"]);
    running.process.restart();
    assert!(scene.setup.error("status --wait 3").contains("no checkpoint"));
    scene.fill(&keys);
    database.ask(&format!("SET GLOBAL {} = OFF", database.semi_sync_variable()));
    writer.reply().expect("the commit");
    scene.setup.catch_up();
    assert!(!scene.has("item:1"));

    // This commit fills its file. The rotation moves MariaDB's snapshot position past it.
    database.ask(&format!("SET GLOBAL max_binlog_size = 4096, GLOBAL {} = ON", database.semi_sync_variable()));
    scene.fill(&["other:1", "other:2"]);
    writer.send("INSERT INTO others SELECT 2 + a.id + 200 * b.id FROM items a, items b WHERE b.id < 9");
    wait_until("the commit stalls", || database.ask(stalled) == "1");
    assert!(scene.setup.error("status --wait 2").contains("behind"));
    assert!(scene.has("other:2"));
    database.ask(&format!("SET GLOBAL {} = OFF", database.semi_sync_variable()));
    writer.reply().expect("the commit");
    scene.setup.catch_up();
    assert_eq!([scene.has("other:2"), scene.has("other:1")], [false, true]);
}
