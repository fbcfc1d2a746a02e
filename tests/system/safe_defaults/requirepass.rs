//! A `requirepass` in the configuration takes effect, whatever a rewrite has written.

use super::{OPEN_USER, Site, assert_fails, run};

fn server(lines: &str, options: &str) -> Site {
    Site::new(&format!("bind 127.0.0.1\n{lines}\n"), options)
}

#[test]
fn a_password_can_be_added_and_replaced_after_a_rewrite() {
    for (file, content, line) in
        [("main.conf", OPEN_USER, "requirepass first"), ("main.toml", "", "requirepass = 'first'")]
    {
        for (options, rewrite) in [("", "CONFIG REWRITE"), ("--sentinel", "SENTINEL FLUSHCONFIG")] {
            let mut site = Site::with_file(file, content, options);
            run(&mut site.start(), rewrite);
            site.prepend(line);
            let mut conn = site.start();
            assert_fails(&mut conn, "PING", "NOAUTH");
            run(&mut conn, &format!("AUTH first; {rewrite}"));
            site.write(file, &site.read(file).replace("first", "second"));
            let mut conn = site.start();
            assert_fails(&mut conn, "AUTH first", "WRONGPASS");
            run(&mut conn, "AUTH second");
        }
    }
}

#[test]
fn a_password_in_an_option_can_be_replaced_after_a_rewrite() {
    let mut site = server("", "--requirepass first");
    run(&mut site.start(), "AUTH first; CONFIG REWRITE");
    site.options[1] = "second".to_owned();
    run(&mut site.start(), "AUTH second");
}

#[test]
fn an_option_does_not_revive_the_password_that_config_set_has_replaced() {
    let mut site = server("", "--requirepass first");
    run(&mut site.start(), "AUTH first; CONFIG SET requirepass second; CONFIG REWRITE");
    let mut conn = site.start();
    run(&mut conn, "AUTH second");
    assert_eq!(conn.info("requirepass_ignored"), 1);
}

#[test]
fn a_default_user_without_a_password_beside_requirepass_is_refused() {
    for options in ["", "--sentinel"] {
        server(&format!("requirepass pw\n{OPEN_USER}"), options).assert_refused(&[
            "requirepass",
            "user default",
            "nopass",
        ]);
    }
    server(OPEN_USER, "--requirepass pw").assert_refused(&["requirepass", "nopass"]);
    let mut site = server("requirepass pw\naclfile users.acl", "");
    site.write("users.acl", "user default on nopass ~* +@all\n");
    site.assert_refused(&["requirepass", "ACL file"]);
}

#[test]
fn another_password_of_the_user_line_applies_and_is_reported_until_a_rewrite() {
    let mut site = server("requirepass new\nuser default on >old ~* &* +@all", "");
    let mut conn = site.start();
    run(&mut conn, "AUTH old");
    assert_eq!(conn.info("requirepass_ignored"), 1);
    run(&mut conn, "CONFIG REWRITE");
    assert_eq!(conn.info("requirepass_ignored"), 0);
    assert!(!site.read("main.conf").contains("requirepass"));
    run(&mut site.start(), "AUTH old");
}

#[test]
fn config_set_applies_a_password_that_was_ignored() {
    let mut site = server("requirepass new\nuser default on >old ~* &* +@all", "");
    run(&mut site.start(), "AUTH old; CONFIG SET requirepass new; CONFIG REWRITE");
    assert!(!site.read("main.conf").contains("user default"));
    run(&mut site.start(), "AUTH new");
}

#[test]
fn an_empty_requirepass_that_is_set_again_does_not_remove_the_password_of_a_user_line() {
    let mut site = server("user default on >pw ~* &* +@all", "");
    run(&mut site.start(), "AUTH pw; CONFIG SET requirepass \"\"; CONFIG REWRITE");
    assert_fails(&mut site.start(), "PING", "NOAUTH");
}

#[test]
fn a_rewrite_saves_every_change_of_the_default_user() {
    for (rules, login) in
        [("nopass", "AUTH default any"), ("resetpass >new", "AUTH new"), (">new", "AUTH old; AUTH new")]
    {
        let mut site = server("requirepass old", "");
        run(&mut site.start(), &format!("AUTH old; ACL SETUSER default {rules}; CONFIG REWRITE"));
        let mut conn = site.start();
        run(&mut conn, login);
        assert_eq!(conn.info("requirepass_ignored"), 0, "{rules}");
    }
}

#[test]
fn a_rewrite_is_refused_if_it_cannot_remove_requirepass() {
    for (lines, options) in [("include secret.conf", ""), ("", "--requirepass pw")] {
        let mut site = server(lines, options);
        site.write("secret.conf", "requirepass pw\n");
        let mut conn = site.start();
        run(&mut conn, "AUTH pw; ACL SETUSER default nopass");
        assert_fails(&mut conn, "CONFIG REWRITE", "next start");
        assert_fails(&mut site.start(), "PING", "NOAUTH");
    }
}

#[test]
fn requirepass_stays_until_the_acl_file_has_the_new_password() {
    let mut site = server("requirepass old\naclfile users.acl", "");
    site.write("users.acl", "user app on >app\n");
    run(&mut site.start(), "AUTH old; ACL SETUSER default resetpass >new; CONFIG REWRITE");
    run(&mut site.start(), "AUTH old; ACL SETUSER default resetpass >new; ACL SAVE; CONFIG REWRITE");
    assert!(!site.read("main.conf").contains("requirepass"));
    run(&mut site.start(), "AUTH new");
}

#[test]
fn the_acl_file_and_requirepass_cannot_be_made_to_contradict_each_other() {
    let mut site = server("aclfile users.acl", "");
    site.write("users.acl", "");
    let mut conn = site.start();
    run(&mut conn, "ACL SAVE; CONFIG SET requirepass pw");
    assert_fails(&mut conn, "CONFIG REWRITE", "ACL SAVE");
    run(&mut conn, "ACL SAVE; CONFIG REWRITE; ACL SETUSER default nopass");
    assert_fails(&mut conn, "ACL SAVE", "next start");

    let mut conn = site.start();
    run(&mut conn, "AUTH pw");
    site.write("users.acl", "user default on nopass ~* +@all\n");
    assert_fails(&mut conn, "ACL LOAD", "next start");
    assert_fails(&mut site.connect(), "PING", "NOAUTH");
    run(&mut conn, "CONFIG SET requirepass \"\"; CONFIG REWRITE; ACL LOAD; ACL SAVE");
    assert_eq!(site.start().ask_inline("PING"), "+PONG");
}

#[test]
fn a_comment_does_not_hide_a_password_after_a_lone_cr() {
    server("# comment\rrequirepass pw", "").assert_refused(&["line 2", "CR"]);
    server("# comment\r\nrequirepass pw\r", "").start();

    let mut site = server("aclfile users.acl", "");
    site.write("users.acl", "");
    let mut conn = site.start();
    site.write("users.acl", "user app on\n# comment\ruser default on >pw\n");
    assert_fails(&mut conn, "ACL LOAD", "users.acl:2");
    assert!(!site.check_config().unwrap().status.success());
}
