//! CONFIG REWRITE with users and roles from included files.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use crate::client::Conn;
use crate::cluster_tool::harness::RUSSET;
use crate::server::{ServerProcess, free_port};
use crate::wait::wait_until;

const USERS: &str = "role reader ~* +ping\nuser app on >old role=reader (~a* +info)\nUSER default on nopass ~* +@all\n";

struct Deployment {
    process: ServerProcess,
    dir: PathBuf,
    port: u16,
}

impl Deployment {
    /// The first file is the main one. The server leaves the directory of the files after reading them.
    fn start(files: &[(&str, &str)], options: &[&str]) -> Deployment {
        let port = free_port();
        let dir = std::env::temp_dir().join(format!("russet-[includes]-{}-{port}", std::process::id()));
        fs::create_dir_all(dir.join("data")).unwrap();
        fs::write(dir.join("users.conf"), USERS).unwrap();
        for (name, text) in files {
            fs::write(dir.join(name), text).unwrap();
        }
        let mut command = Command::new(RUSSET);
        command.current_dir(&dir).arg(files[0].0).args(options);
        command.args(["--port", &port.to_string(), "--logfile", "log", "--dir"]).arg(dir.join("data"));
        let mut deployment = Deployment { process: ServerProcess::spawn(command), dir, port };
        assert!(deployment.comes_up());
        deployment
    }

    fn with_include() -> Deployment {
        Deployment::start(&[("main.conf", "include users.conf\n")], &[])
    }

    fn comes_up(&mut self) -> bool {
        wait_until("it listens or exits", || {
            self.process.has_exited() || TcpStream::connect(("127.0.0.1", self.port)).is_ok()
        });
        !self.process.has_exited()
    }

    fn restarts(&mut self) -> bool {
        self.process.restart();
        self.comes_up()
    }

    fn accepts(&self, request: &str) -> bool {
        let mut conn = Conn::new(TcpStream::connect(("127.0.0.1", self.port)).unwrap());
        !conn.ask_inline(request).starts_with('-')
    }

    fn run(&self, requests: &str) {
        for request in requests.split("; ") {
            assert!(self.accepts(request), "{request}");
        }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.join(name), text).unwrap();
    }

    fn assert_contains(&self, name: &str, expected: &str) {
        let text = fs::read_to_string(self.dir.join(name)).unwrap();
        assert!(text.contains(expected), "{expected:?} is missing from:\n{text}");
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        self.process.kill();
        let _ = fs::remove_dir_all(&self.dir);
    }
}

#[test]
fn a_rewritten_file_starts_with_every_form_of_include() {
    for files in [
        &[("main.conf", "include users.conf\n")][..],
        &[("main.conf", "include user*.conf\n")],
        &[("main.conf", "dir data\ninclude ../nested.conf\n"), ("nested.conf", "include ../users.conf\n")],
        &[("main.toml", "include = \"users.toml\"\n"), ("users.toml", "user = [\"app on >old\"]\n")],
    ] {
        let mut server = Deployment::start(files, &[]);
        server.run("ACL SETUSER added on >pw; CONFIG REWRITE; CONFIG REWRITE");
        assert!(server.restarts(), "{files:?}");
        server.run("AUTH app old; AUTH added pw");
    }
}

#[test]
fn a_sentinel_restarts_after_saving_its_state() {
    let mut sentinel = Deployment::start(&[("main.conf", "include users.conf\n")], &["--sentinel"]);
    sentinel.run("SENTINEL FLUSHCONFIG");
    assert!(sentinel.restarts());
    sentinel.run("AUTH app old");
}

#[test]
fn a_rewrite_cannot_save_revoked_access_until_the_named_file_is_edited() {
    for (request, event, directive) in [
        ("ACL SETUSER app <old >new", "user 'app' was changed", "user"),
        ("ACL DELUSER app", "user 'app' was deleted", "user"),
        ("ACL SETROLE reader -ping", "role 'reader' was changed", "role"),
    ] {
        let mut server = Deployment::with_include();
        server.run(request);
        assert!(!server.accepts("CONFIG REWRITE"), "{request}");
        server.assert_contains("data/log", &format!("{event} at run time"));
        server.assert_contains("data/log", "the included file users.conf");
        server.write("users.conf", &USERS.replacen(directive, "#", 1));
        server.run("CONFIG REWRITE");
        assert!(server.restarts(), "{request}");
        assert_eq!(server.accepts("AUTH app old"), directive == "role");
    }
}

#[test]
fn a_sentinel_refuses_a_change_to_an_included_user_until_that_file_is_edited() {
    let mut sentinel = Deployment::start(&[("main.conf", "include users.conf\n")], &["--sentinel"]);
    for request in ["ACL SETUSER app <old >new", "ACL DELUSER app", "ACL SETROLE reader -ping"] {
        assert!(!sentinel.accepts(request), "{request}");
    }
    sentinel.run("ACL SETUSER added on >pw; SENTINEL FLUSHCONFIG");
    assert!(sentinel.restarts());
    sentinel.run("AUTH app old; AUTH added pw");

    sentinel.write("users.conf", &USERS.replace(">old", ">new"));
    sentinel.run("ACL SETUSER app <old >new; SENTINEL FLUSHCONFIG; AUTH app new");
    sentinel.write("users.conf", &USERS.replacen("user", "#", 1));
    sentinel.run("ACL DELUSER app; SENTINEL FLUSHCONFIG");
    assert!(sentinel.restarts());
    assert!(!sentinel.accepts("AUTH app new"));
}

#[test]
fn a_sentinel_does_not_start_if_an_included_file_has_revived_a_deleted_user() {
    let mut sentinel = Deployment::start(&[("main.conf", "include users.conf\n")], &["--sentinel"]);
    sentinel.write("users.conf", &USERS.replacen("user", "#", 1));
    sentinel.run("ACL DELUSER app");
    sentinel.write("users.conf", USERS);
    sentinel.run("SENTINEL FLUSHCONFIG");
    sentinel.assert_contains("data/log", "the included file users.conf");
    assert!(!sentinel.restarts());
    sentinel.write("users.conf", &USERS.replacen("user", "#", 1));
    assert!(sentinel.restarts());
    assert!(!sentinel.accepts("AUTH app old"));
}

#[test]
fn an_edit_of_the_included_file_applies_at_the_next_start() {
    for requests in ["PING", "ACL SETUSER app <old >new; ACL SETUSER added on >pw"] {
        let mut server = Deployment::with_include();
        server.run(requests);
        server.write("users.conf", &(USERS.replace(">old", ">new") + "user added on >pw\n"));
        server.run("CONFIG REWRITE");
        assert!(server.restarts(), "{requests}");
        server.run("AUTH app new; AUTH added pw");
    }
}

#[test]
fn users_that_were_moved_to_the_main_file_stay_there() {
    let mut server = Deployment::with_include();
    server.write("main.conf", USERS);
    server.run("CONFIG REWRITE");
    assert!(server.restarts());
    server.run("AUTH app old");
}

#[test]
fn a_user_of_the_command_line_does_not_stop_the_start_after_a_rewrite() {
    let mut server = Deployment::start(&[("main.conf", "")], &["--user", "app", "on", ">old"]);
    server.run("CONFIG REWRITE");
    assert!(server.restarts());
    server.run("AUTH app old; ACL SETUSER app <old >new");
    assert!(!server.accepts("CONFIG REWRITE"));
    server.assert_contains("data/log", "the command line");
}

#[test]
fn access_that_was_granted_after_the_start_and_then_revoked_fails_the_rewrite() {
    for (included, requests) in [
        (format!("{USERS}user late on >pw\n"), "ACL SETUSER late on >pw; ACL DELUSER late"),
        (USERS.replace(">old", ">old >new"), "ACL SETUSER app >new; ACL SETUSER app <new"),
    ] {
        let server = Deployment::with_include();
        server.write("users.conf", &included);
        server.run(requests);
        assert!(!server.accepts("CONFIG REWRITE"), "{requests}");
    }
}

#[test]
fn a_password_that_requirepass_has_revoked_fails_the_rewrite() {
    let server = Deployment::with_include();
    server.write("users.conf", &USERS.replace("nopass", ">new"));
    let mut conn = Conn::new(TcpStream::connect(("127.0.0.1", server.port)).unwrap());
    for request in ["CONFIG SET requirepass new", "CONFIG SET requirepass \"\""] {
        assert!(conn.ask_inline(request).starts_with("+OK"), "{request}");
    }
    assert!(conn.ask_inline("CONFIG REWRITE").contains("user 'default' was changed"));
}

#[test]
fn a_definition_that_is_added_to_an_included_file_applies_at_the_next_start() {
    for requests in ["CONFIG REWRITE", "ACL SETUSER other on; CONFIG REWRITE; CONFIG REWRITE"] {
        let main = "include users.conf\nrole writer +set\nuser app on >old\n";
        let mut server = Deployment::start(&[("main.conf", main), ("users.conf", "")], &[]);
        server.write("users.conf", "user default off\nrole writer +get\nuser app on >new\n");
        server.run(requests);
        assert!(server.restarts(), "{requests}");
        assert_eq!(
            ["PING", "AUTH app old", "AUTH app new"].map(|request| server.accepts(request)),
            [false, false, true]
        );
    }
}

#[test]
fn a_change_at_run_time_and_in_the_included_file_is_compared_by_meaning() {
    const CHANGE: &str = "ACL SETUSER app reset on >a >b ~x ~y &c &d +get +set (~p) (~q) role=one,two";
    const SAME: &str = "user app >b >a on %RW~y ~x &d &c +set +del +get -del (~q) (~p) role=two,one";
    let start = || {
        let users = "role reader +get\nuser app on >old\n";
        let main = "role one\nrole two\ninclude users.conf\n";
        Deployment::start(&[("main.conf", main), ("users.conf", users)], &[])
    };
    let restarts = |request: &str, included: &str| {
        let mut server = start();
        server.run(request);
        server.write("users.conf", included);
        server.accepts("CONFIG REWRITE") && server.restarts()
    };
    for (request, included) in [
        (CHANGE, SAME),
        ("ACL SETROLE reader +set", "role reader +set +get"),
        ("ACL DELUSER app", "user app off"),
        ("ACL SETUSER app off", "user app off"),
    ] {
        assert!(restarts(request, included), "{request}, {included}");
    }
    for (rule, other) in
        [(">b", ">c"), ("%RW~y", "%R~y"), ("&d", "&*"), (" -del", ""), ("(~q)", "(~q) (~r)"), ("two,one", "one")]
    {
        assert!(!restarts(CHANGE, &SAME.replace(rule, other)), "{rule} differs from {other}");
    }
    assert!(!restarts("ACL DELUSER app", "user app off >old"));
    assert!(!restarts("ACL SETUSER app >new", "user app off"));
}
