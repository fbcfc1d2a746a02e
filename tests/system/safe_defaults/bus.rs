//! An unauthenticated cluster bus is not opened to other machines.

use super::{Site, assert_fails, run};

const SECRET: &str = "cluster-bus-secret the-secret-of-this-test";
const WAIVER: &str = "cluster-bus-port-protected-mode no";

fn node(lines: &str, options: &str) -> Site {
    Site::new(&format!("cluster-enabled yes\n{lines}\n"), options)
}

#[test]
fn a_node_beyond_loopback_is_refused_whatever_protects_its_clients() {
    for lines in [
        "",
        "requirepass pw\nmasterauth a-password-of-more-than-16-bytes",
        "protected-mode no",
        "bind 127.0.0.1 -192.0.2.1",
        "bind 127.0.0.1 -::*",
        SECRET,
    ] {
        node(lines, "").assert_refused(&["cluster bus", "cluster-bus-require-auth yes", "tls-cluster yes", WAIVER]);
    }
}

#[test]
fn the_waiver_of_the_drop_in_image_does_not_cover_the_bus() {
    let mut site = node("", "");
    site.environment = "RUSSET_DEFAULT_PROTECTED_MODE=no";
    site.assert_refused(&[WAIVER]);
}

#[test]
fn loopback_authentication_or_the_waiver_lets_a_node_start_and_restart() {
    let required = format!("{SECRET}\ncluster-bus-require-auth yes");
    for lines in ["bind 127.0.0.1 -::1", "bind localhost", "bind 127.0.0.1 -127.0.0.2", &required, WAIVER] {
        let mut site = node(lines, "");
        run(&mut site.start(), "CONFIG SET timeout 100; CONFIG REWRITE");
        site.start();
    }
}

#[test]
fn a_waiver_from_config_set_is_saved() {
    let mut site = node("bind 127.0.0.1", "");
    run(&mut site.start(), &format!("CONFIG SET bind * {WAIVER}; CONFIG REWRITE"));
    site.start();
}

#[test]
fn a_server_or_sentinel_without_a_bus_needs_no_waiver() {
    Site::new("", "").start();
    node("", "--sentinel").start();
}

#[test]
fn config_set_cannot_open_the_bus() {
    let mut site = node("bind 127.0.0.1", "");
    assert_fails(&mut site.start(), "CONFIG SET bind *", WAIVER);
    let mut site = node(WAIVER, "");
    assert_fails(&mut site.start(), "CONFIG SET cluster-bus-port-protected-mode yes", WAIVER);

    let mut site = node(&format!("{SECRET}\ncluster-bus-require-auth yes"), "");
    let mut conn = site.start();
    assert_fails(&mut conn, "CONFIG SET cluster-bus-require-auth no", WAIVER);
    // The bus still listens on the addresses of the start.
    run(&mut conn, "CONFIG SET bind 127.0.0.1");
    assert_fails(&mut conn, "CONFIG SET cluster-bus-require-auth no", WAIVER);
    assert_eq!(conn.ask(&["CONFIG", "GET", "cluster-bus-require-auth"]).texts()[1], "yes");
}

#[test]
fn a_rewrite_is_refused_if_an_option_would_then_stop_the_next_start() {
    for (option, change, cause) in [
        ("--cluster-bus-port-protected-mode yes", format!("{WAIVER} cluster-bus-require-auth no"), WAIVER),
        (
            "--cluster-bus-require-auth yes",
            format!("{WAIVER} cluster-bus-require-auth no cluster-bus-secret \"\""),
            "require",
        ),
    ] {
        let mut site = node(&format!("{SECRET}\ncluster-bus-require-auth yes"), option);
        let mut conn = site.start();
        run(&mut conn, &format!("CONFIG SET {change}"));
        assert_fails(&mut conn, "CONFIG REWRITE", cause);
        site.start();
    }
}
