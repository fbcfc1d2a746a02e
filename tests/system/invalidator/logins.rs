//! Reaching both sides: libpq's passwords and TLS modes, and a Sentinel group.

use std::os::unix::fs::PermissionsExt;

use super::postgres::Postgres;
use super::{Database, ITEM_RULE, ITEMS, Scene, Setup};
use crate::client::{Conn, Reply};
use crate::server::Server;
use crate::six::RUSSET;
use crate::tls::Authority;
use crate::wait::wait_until;

#[test]
fn passwords_and_tls_work_as_in_libpq() {
    let Some(mut scene) = Scene::new(ITEMS, ITEM_RULE) else { return };
    let (authority, stranger) = (Authority::new(), Authority::new());
    authority.sign("server", "server");
    authority.sign("client", "by_certificate");
    for file in ["server.crt", "server.key", "ca.crt"] {
        scene.database.write(file, &std::fs::read_to_string(authority.path(file)).expect("a file"));
    }
    scene.database.append("postgresql.conf", "ssl = on\nssl_ca_file = 'ca.crt'\n");
    let logins = "host all postgres all trust\nhostssl all by_certificate all cert\nhostssl all all all md5\n";
    scene.database.write("pg_hba.conf", logins);
    scene.database.ask(
        "CREATE ROLE russet LOGIN PASSWORD 'se:cr@et'; CREATE ROLE by_certificate LOGIN REPLICATION; \
         SET password_encryption = md5; CREATE ROLE by_md5 LOGIN REPLICATION PASSWORD 'old'",
    );
    scene.database.restart();
    scene.fill(&["item:1"]);
    let port = scene.database.port;
    let setup_of = |login: &str, query: &str, settings: &str| {
        let addresses =
            format!("database = 'postgres://{login}:{port}/postgres{query}'\ncache = '{}'", scene.server.port());
        Setup::new(&scene.database, &format!("{addresses}\n{settings}\n{ITEM_RULE}"))
    };
    let problems = |setup: &Setup| {
        let findings = setup.findings();
        findings.into_iter().filter(|finding| !finding.starts_with("not-checked")).collect::<String>()
    };

    let user = "russet:se%3Acr%40et";
    assert_eq!(
        setup_of(&format!("{user}@127.0.0.1"), "", "").apply_advice(&scene.database),
        "ALTER ROLE russet REPLICATION;"
    );
    let root = |mode: &str, authority: &Authority| format!("?sslmode={mode}&sslrootcert={}", authority.path("ca.crt"));
    let certificate = format!("?sslcert={}&sslkey={}", authority.path("client.crt"), authority.path("client.key"));
    for (login, query, expected) in [
        (format!("{user}@localhost"), root("verify-full", &authority), ""),
        (format!("{user}@127.0.0.1"), root("verify-ca", &authority), ""),
        (format!("{user}@127.0.0.1"), root("verify-full", &authority), "certificate"),
        (format!("{user}@localhost"), root("require", &stranger), "certificate"),
        (format!("{user}@localhost"), "?sslmode=verify-full".to_owned(), "needs sslrootcert"),
        (format!("{user}@localhost"), "?sslmode=disable".to_owned(), "no pg_hba.conf entry"),
        ("russet:wrong@localhost".to_owned(), String::new(), "password authentication failed"),
        ("russet@localhost".to_owned(), String::new(), "requires a password"),
        ("by_md5:old@localhost".to_owned(), String::new(), ""),
        ("by_certificate@localhost".to_owned(), certificate, ""),
    ] {
        let found = problems(&setup_of(&login, &query, ""));
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{login}{query}: {found}");
    }

    std::fs::write(scene.database.dir.join("password"), "\u{feff}se:cr@et\r\n").expect("a file");
    assert_eq!(problems(&setup_of("russet@localhost", "", "database_password_file = 'password'")), "");
    let mut setup = setup_of("russet@localhost", "?sslmode=require", "");
    setup.variables.push(("PGPASSWORD", "se:cr@et".to_owned()));
    assert_eq!(problems(&setup), "");
    setup.variables.pop();
    let passfile = scene.database.dir.join(".pgpass");
    std::fs::write(&passfile, "localhost:*:*:russet:se\\:cr@et\n").expect("a file");
    std::fs::set_permissions(&passfile, std::fs::Permissions::from_mode(0o600)).expect("a mode");

    // The role needs no privilege on the table.
    let _running = setup.start();
    assert_eq!(scene.deleted_by("DELETE FROM items WHERE id = 1", &["item:1", "item:2"]), ["item:1"]);
}

#[test]
fn a_sentinel_failover_is_replayed_in_the_selected_database() {
    let Some(database) = Postgres::start() else { return };
    database.ask(ITEMS);
    let mut master = Server::start(RUSSET, &["--repl-diskless-sync-delay", "0"]);
    let replica = Server::start(RUSSET, &["--replicaof", "127.0.0.1", &master.port().to_string()]);
    let config = database.dir.join("sentinel.conf");
    let monitor =
        format!("sentinel monitor shop 127.0.0.1 {} 1\nsentinel down-after-milliseconds shop 3000\n", master.port());
    let replicated = |key: &str| {
        let mut connection = Conn::to(&replica);
        connection.ask(&["SELECT", "3"]);
        connection.ask(&["EXISTS", key]) == Reply::Int(1)
    };
    wait_until("the replica is in sync", || Conn::to(&replica).ask_inline("INFO replication").contains("status:up"));
    std::fs::write(&config, monitor).expect("a file");
    let sentinel = Server::start(RUSSET, &[&config.display().to_string(), "--sentinel"]);
    let addresses =
        format!("database = '{}'\ncache = ['redis://127.0.0.1:{}/3']\n", database.url("postgres"), sentinel.port());
    let setup = Setup::new(&database, &format!("{addresses}master_name = 'shop'\n{ITEM_RULE}"));
    let running = setup.start();
    let mut connection = Conn::to(&master);
    for request in ["SELECT 3", "MSET item:1 old item:2 kept", "WAIT 1 0"] {
        connection.ask_inline(request);
    }
    wait_until("the sentinel knows the replica", || {
        Conn::to(&sentinel).ask_inline("INFO sentinel").contains("slaves=1")
    });

    // The replica misses the deletion.
    connection.ask_inline("ACL SETUSER default -psync -sync");
    connection.ask_inline("CLIENT KILL TYPE replica");
    database.ask("DELETE FROM items WHERE id = 1");
    setup.catch_up();
    assert!(replicated("item:1"));
    master.process.kill();
    setup.catch_up();
    assert_eq!((replicated("item:1"), replicated("item:2"), running.metric("purges_total")), (false, true, 1.0));
}
