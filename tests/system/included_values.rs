//! The rule of CONFIG REWRITE: a restart gives the running configuration, and a value that only an included file sets
//! still follows that file. `included_users` covers users and roles.

mod property;

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;

use crate::client::Conn;
use crate::server::{ServerProcess, free_port};
use crate::six::RUSSET;
use crate::wait::wait_until;

/// A directory of configuration files, and the server that was started in it.
struct Site {
    root: PathBuf,
    port: u16,
    process: Option<ServerProcess>,
}

impl Site {
    fn new(files: &[(&str, &str)]) -> Site {
        let port = free_port();
        let root = std::env::temp_dir().join(format!("russet-included-values-{}-{port}", std::process::id()));
        for dir in ["conf.d", "one", "two"] {
            fs::create_dir_all(root.join(dir)).unwrap();
        }
        let site = Site { root: root.canonicalize().unwrap(), port, process: None };
        for (name, text) in files {
            site.write(name, text);
        }
        site
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.root.join(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.root.join(name)).unwrap()
    }

    /// `arguments` are separated by spaces.
    fn start(&mut self, arguments: &str) -> Conn {
        self.start_with(&arguments.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    /// Kills the previous server, and starts another.
    fn start_with(&mut self, arguments: &[String]) -> Conn {
        self.process = None;
        let mut command = Command::new(RUSSET);
        command.current_dir(&self.root).args(arguments);
        command.args(["--port", &self.port.to_string(), "--bind", "127.0.0.1", "--enable-protected-configs", "yes"]);
        command.arg("--logfile").arg(self.root.join("log"));
        let process = self.process.insert(ServerProcess::spawn(command));
        let connect = || TcpStream::connect(("127.0.0.1", self.port));
        wait_until("it listens or exits", || process.has_exited() || connect().is_ok());
        assert!(!process.has_exited(), "the server did not start with {arguments:?}");
        let mut conn = Conn::new(connect().unwrap());
        wait_until("it has loaded", || !conn.ask_inline("PING").starts_with("-LOADING"));
        conn
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.process = None;
        let _ = fs::remove_dir_all(&self.root);
    }
}

/// Sends requests that are separated by semicolons, and asserts that each succeeds.
#[track_caller]
fn run(conn: &mut Conn, requests: &str) {
    for request in requests.split("; ") {
        assert_eq!(conn.ask_inline(request), "+OK", "{request}");
    }
}

fn value(conn: &mut Conn, name: &str) -> String {
    conn.ask(&["CONFIG", "GET", name]).texts().remove(1)
}

#[test]
fn a_later_line_and_config_set_win_over_an_included_value() {
    for (main, text, requests) in [
        ("main.conf", "dbfilename a.rdb\ninclude base.conf\ndbfilename own.rdb\n", "CONFIG REWRITE"),
        ("main.conf", "dbfilename a.rdb\ninclude base.conf\n", "CONFIG SET dbfilename own.rdb; CONFIG REWRITE"),
        ("main.toml", "dbfilename = 'a.rdb'\ninclude = 'base.conf'\n", "CONFIG SET dbfilename own.rdb; CONFIG REWRITE"),
    ] {
        let mut site = Site::new(&[(main, text), ("base.conf", "dbfilename base.rdb\n")]);
        run(&mut site.start(main), &format!("SET key value; {requests}; SAVE"));
        assert_eq!(site.start(main).ask_inline("GET key"), "value", "{}", site.read(main));
    }
}

#[test]
fn a_later_line_still_wins_once_the_included_file_sets_the_directive() {
    let mut site = Site::new(&[("main.conf", "timeout 1000\ninclude base.conf\ntimeout 2000\n"), ("base.conf", "")]);
    run(&mut site.start("main.conf"), "CONFIG REWRITE");
    site.write("base.conf", "timeout 3000\n");
    assert_eq!(value(&mut site.start("main.conf"), "timeout"), "2000");
}

#[test]
fn a_line_that_is_added_to_an_included_file_after_a_rewrite_survives_the_next_rewrite() {
    let mut site = Site::new(&[("main.conf", "timeout 1000\ninclude base.conf\n"), ("base.conf", "")]);
    let mut conn = site.start("main.conf");
    run(&mut conn, "CONFIG SET timeout 2000; CONFIG REWRITE");
    site.write("base.conf", "timeout 3000\n");
    run(&mut conn, "CONFIG REWRITE");
    assert_eq!(value(&mut site.start("main.conf"), "timeout"), "3000");
}

#[test]
fn the_limit_of_one_client_class_does_not_pin_the_defaults_of_the_others() {
    let main = "include base.conf\nclient-output-buffer-limit normal 1mb 0 0\n";
    let mut site = Site::new(&[("main.conf", main), ("base.conf", "")]);
    run(&mut site.start("main.conf"), "CONFIG SET client-output-buffer-limit \"normal 1000 0 0\"; CONFIG REWRITE");
    site.write("base.conf", "client-output-buffer-limit pubsub 2000 0 0\n");
    let limits = value(&mut site.start("main.conf"), "client-output-buffer-limit");
    assert!(limits.contains("normal 1000 0 0") && limits.contains("pubsub 2000 0 0"), "{limits}");
}

#[test]
fn a_relative_dir_of_an_included_file_is_saved_as_an_absolute_path() {
    let mut site = Site::new(&[("base.conf", "dir ./\n")]);
    let main = site.root.join("main.conf").to_str().unwrap().to_owned();
    site.write("main.conf", &format!("include {}/base.conf\n", site.root.display()));
    run(&mut site.start(&main), "SET key value; SAVE; CONFIG REWRITE");
    // The next start has another working directory.
    let root = site.root.clone();
    site.root.push("one");
    let reply = site.start(&main).ask_inline("GET key");
    site.root = root;
    assert_eq!(reply, "value");
}

#[test]
fn a_promotion_overrides_a_master_that_was_added_to_an_included_file_since_the_start() {
    let mut site = Site::new(&[("main.conf", "include base.conf\n"), ("base.conf", "")]);
    let master = TcpListener::bind("127.0.0.1:0").unwrap();
    let replicaof = format!("replicaof 127.0.0.1 {}", master.local_addr().unwrap().port());
    let mut conn = site.start("main.conf");
    site.write("base.conf", &replicaof);
    run(&mut conn, &format!("{replicaof}; REPLICAOF NO ONE; CONFIG REWRITE"));
    assert_eq!(site.start("main.conf").ask(&["ROLE"]).texts()[0], "master");
}

#[test]
fn an_option_is_saved_and_still_wins() {
    let mut site = Site::new(&[("main.conf", "include base.conf\n"), ("base.conf", "timeout 1000\n")]);
    run(&mut site.start("main.conf --timeout 2000"), "CONFIG REWRITE");
    assert_eq!(value(&mut site.start("main.conf"), "timeout"), "2000");
    run(&mut site.start("main.conf --timeout 2000"), "CONFIG SET timeout 3000; CONFIG REWRITE");
    assert_eq!(value(&mut site.start("main.conf --timeout 2000"), "timeout"), "2000");
    assert_eq!(value(&mut site.start("main.conf"), "timeout"), "3000");
}

#[test]
fn an_argument_of_a_module_wins_over_an_included_value() {
    let main = "include base.conf\nloadmodule redistimeseries.so RETENTION_POLICY 5\n";
    let mut site = Site::new(&[("main.conf", main), ("base.conf", "ts-retention-policy 7\n")]);
    run(&mut site.start("main.conf"), "CONFIG REWRITE");
    assert_eq!(value(&mut site.start("main.conf"), "ts-retention-policy"), "5");
}

#[test]
fn an_absolute_dir_follows_its_included_file() {
    let mut site = Site::new(&[("main.conf", "dir conf.d\ninclude dir.conf\n")]);
    for dir in ["one", "two"] {
        site.write("conf.d/dir.conf", &format!("dir {}/{dir}\n", site.root.display()));
        let mut conn = site.start("main.conf");
        assert_eq!(PathBuf::from(value(&mut conn, "dir")), site.root.join(dir));
        run(&mut conn, "CONFIG REWRITE");
    }
}

#[test]
fn an_included_password_is_not_copied_while_it_is_rotated() {
    for rotation in ["CONFIG SET requirepass second", "ACL SETUSER default resetpass >second"] {
        let mut site = Site::new(&[("main.conf", "include secret.conf\n"), ("secret.conf", "requirepass first\n")]);
        let mut conn = site.start("main.conf");
        run(&mut conn, "AUTH first; ACL SETUSER app on >app; CONFIG REWRITE");
        site.write("secret.conf", "requirepass second\n");
        run(&mut conn, &format!("CONFIG REWRITE; {rotation}; CONFIG REWRITE"));
        site.write("secret.conf", "requirepass third\n");
        run(&mut conn, "CONFIG REWRITE");
        let main = site.read("main.conf");
        assert!(!main.contains("requirepass") && !main.contains("user default"), "{main}");
        run(&mut site.start("main.conf"), "AUTH third; AUTH app app");
    }
}

#[test]
fn a_default_user_that_was_changed_at_run_time_is_saved_with_a_warning() {
    let mut site = Site::new(&[("main.conf", "include secret.conf\n"), ("secret.conf", "requirepass first\n")]);
    run(&mut site.start("main.conf"), "AUTH first; ACL SETUSER default -flushall; CONFIG REWRITE");
    wait_until("it warns", || site.read("log").contains("The requirepass of the included file has no effect"));
    let mut conn = site.start("main.conf");
    run(&mut conn, "AUTH first");
    assert!(conn.ask_inline("FLUSHALL").starts_with("-NOPERM"));
}

#[test]
fn the_copies_that_an_earlier_rewrite_made_are_kept() {
    let copies = ["requirepass \"first\"", "timeout 1000", "save 100 1"];
    let user = "user default on >first ~* &* +@all";
    let main = format!("include base.conf\n# Generated by CONFIG REWRITE\n{}\n{user}\n", copies.join("\n"));
    let mut site = Site::new(&[("main.conf", &main), ("base.conf", "requirepass first\ntimeout 1000\nsave 100 1\n")]);
    run(&mut site.start("main.conf"), "AUTH first; CONFIG REWRITE");
    let main = site.read("main.conf");
    assert!(copies.iter().all(|line| main.contains(line)), "{main}");
}

#[test]
fn a_value_that_the_included_file_has_lost_is_saved() {
    let mut site = Site::new(&[("main.conf", "include conf.d/*\n"), ("conf.d/secret", "requirepass first\n")]);
    let mut conn = site.start("main.conf");
    fs::remove_file(site.root.join("conf.d/secret")).unwrap();
    run(&mut conn, "AUTH first; CONFIG REWRITE");
    run(&mut site.start("main.conf"), "AUTH first");
}

#[test]
fn the_settings_of_a_sentinel_follow_an_included_file_unless_they_are_changed() {
    let master = TcpListener::bind("127.0.0.1:0").unwrap();
    let monitor = format!("monitor m 127.0.0.1 {} 2", master.local_addr().unwrap().port());
    let included = |password: &str| {
        format!(
            "requirepass {password}\nsentinel sentinel-pass {password}\nsentinel auth-pass m {password}\nsave 100 1\n\
             sentinel down-after-milliseconds m 5000\nsentinel quorum m 3\nsentinel announce-ip 127.0.0.1\n"
        )
    };
    for (main, text) in [
        ("main.conf", format!("sentinel {monitor}\nsentinel down-after-milliseconds m 1000\ninclude base.conf\n")),
        ("main.toml", format!("sentinel = ['{monitor}', 'down-after-milliseconds m 1000']\ninclude = 'base.conf'\n")),
    ] {
        let mut site = Site::new(&[(main, &text), ("base.conf", &included("first"))]);
        let arguments = format!("{main} --sentinel");
        let mut conn = site.start(&arguments);
        run(&mut conn, "AUTH first; SENTINEL FLUSHCONFIG");
        assert!(site.read(main).contains("1000"), "{}", site.read(main));
        site.write("base.conf", &included("second"));
        run(&mut conn, "SENTINEL SET m down-after-milliseconds 30000 quorum 4; SENTINEL CONFIG SET announce-ip \"\"");
        for _ in 0..2 {
            run(&mut conn, "SENTINEL FLUSHCONFIG");
            let saved = site.read(main);
            assert!(["pass", "user default", "save"].iter().all(|word| !saved.contains(word)), "{saved}");
            conn = site.start(&arguments);
            run(&mut conn, "AUTH second");
            let mut fields = conn.ask(&["SENTINEL", "MASTER", "m"]).texts();
            fields.extend(conn.ask(&["SENTINEL", "CONFIG", "GET", "*"]).texts());
            for field in [
                ["down-after-milliseconds", "30000"],
                ["quorum", "4"],
                ["announce-ip", ""],
                ["sentinel-pass", "second"],
            ] {
                assert!(fields.chunks(2).any(|pair| pair == field), "{field:?} in {fields:?} from {saved}");
            }
        }
    }
}
