//! The conventions of the container images that need no container: their scripts, with the real program. `tests/guest`
//! tests the images themselves under Docker.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::client::Conn;
use crate::environment;
use crate::server::{Server, ServerProcess, free_port, signal};
use crate::wait::wait_until;

const PROGRAM: &str = env!("CARGO_BIN_EXE_russet");
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/packaging");
const DROP_IN_ENTRY_POINT: &str = "docker-entrypoint.sh";
const SERVER_USER: u32 = 999;
const OPEN_SERVER_WARNING: &str = "WARNING: The server requires no password";

/// The programs, the configuration and `/data` of an image, in a directory that is removed on drop.
struct Image {
    root: PathBuf,
    port: u16,
}

impl Image {
    fn new() -> Image {
        let port = free_port();
        let root = std::env::temp_dir().join(format!("russet-image-{}-{port}", std::process::id()));
        // A child process writes the programs: a file that another thread's fork holds open cannot be executed. User
        // 999 may have no access to the checkout, so the binary is not a symbolic link.
        let script = r#"
            umask 022
            mkdir "$1" "$1/bin" "$1/data"
            cd "$1/bin"
            ln "$2" russet 2>/dev/null || cp "$2" russet
            sed "s|=/data$|=$1/data|; s|=/etc/russet/|=$1/|" "$3/container-start" >container-start
            grep -qx "readonly data_dir=$1/data" container-start
            chmod 755 container-start russet
            for name in docker-entrypoint.sh redis-server valkey-server; do ln -s container-start $name; done
            for name in valkey-cli valkey-sentinel; do ln -s russet $name; done
            printf 'bind 127.0.0.1\nport %s\n' "$4" >../russet.conf"#;
        let mut install = Command::new("sh");
        install.args(["-ec", script, "sh"]).arg(&root).args([PROGRAM, SCRIPTS, &port.to_string()]);
        stdout_of(&mut install);
        Image { root, port }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// A command with the drop-in image's variables and working directory.
    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).current_dir(self.path("data"));
        command.env_clear().env("PATH", format!("{}:/usr/bin:/bin", self.path("bin").display()));
        command.env("RUSSET_DEFAULT_PROTECTED_MODE", "no");
        command
    }

    /// A shell script in the default image.
    fn default_script(&self, script: &str) -> Command {
        let mut command = self.command(&["bash", "-c", script]);
        command.env_remove("RUSSET_DEFAULT_PROTECTED_MODE");
        command
    }

    /// Runs a command that must exit without starting a server, and returns its error message.
    fn refusal(&self, mut command: Command) -> String {
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the command runs");
        wait_until("the command exits or listens", || {
            child.try_wait().expect("a status").is_some() || TcpStream::connect(("127.0.0.1", self.port)).is_ok()
        });
        child.kill().expect("the command has exited or is killed");
        let output = child.wait_with_output().expect("the output");
        assert_eq!(output.status.code(), Some(1), "{command:?}");
        String::from_utf8(output.stderr).expect("UTF-8")
    }

    fn start(&self, mut command: Command) -> ServerProcess {
        command.stdout(fs::File::create(self.path("log")).expect("the log file"));
        let mut process = ServerProcess::spawn(command);
        wait_until("the server listens", || {
            assert!(!process.has_exited(), "{}", self.log());
            TcpStream::connect(("127.0.0.1", self.port)).is_ok()
        });
        // A reply shows that the start-up is complete.
        wait_until("the server has loaded its data", || !self.ask("PING").contains("LOADING"));
        process
    }

    fn connect(&self) -> Conn {
        Conn::new(TcpStream::connect(("127.0.0.1", self.port)).expect("a connection"))
    }

    fn ask(&self, request: &str) -> String {
        self.connect().ask_inline(request)
    }

    fn protected_mode(&self) -> String {
        let reply = self.connect().ask(&["CONFIG", "GET", "protected-mode"]);
        reply.texts().pop().expect("the directive's value")
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).expect("the log")
    }

    /// Records a skip unless the test runs as root.
    fn is_root(&self) -> bool {
        let is_root = owner(&self.root) == 0;
        if !is_root {
            environment::skip("the drop-in image's entry point needs root");
        }
        is_root
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        // A failure only leaves files in the temporary directory.
        let _ = fs::remove_dir_all(&self.root);
    }
}

#[test]
fn the_default_image_refuses_to_start_until_access_is_configured() {
    let image = Image::new();
    for script in [
        "exec container-start",
        "exec container-start russet --appendonly yes",
        "exec redis-server --requirepass ''",
        "exec container-start --user app on '>secret'",
        "exec container-start - <<<'maxmemory 1gb'",
        "RUSSET_REQUIREPASS= RUSSET_MASTERAUTH=secret exec container-start",
        "{ cat ../russet.conf; echo '# requirepass secret'; } >../own.conf; exec container-start ../own.conf",
    ] {
        let message = image.refusal(image.default_script(script));
        for part in ["has no password", "RUSSET_REQUIREPASS_FILE", "--protected-mode no"] {
            assert!(message.contains(part), "{script}: {message}");
        }
    }
    assert_eq!(fs::read_dir(image.path("data")).expect("the data directory").count(), 0);
}

#[test]
fn the_default_image_starts_with_a_password_a_deciding_file_or_protected_mode() {
    let cases = [
        ("exec container-start --requirepass secret", "NOAUTH"),
        ("exec container-start '--requirepass secret'", "NOAUTH"),
        ("exec container-start --user default on '>secret'", "NOAUTH"),
        ("exec container-start - <<<'requirepass secret'", "NOAUTH"),
        ("VALKEY_EXTRA_FLAGS='--requirepass secret' exec container-start", "NOAUTH"),
        ("echo 'user default off' >acl; exec container-start --aclfile acl", "NOAUTH"),
        ("echo 'requirepass secret' >own; exec container-start --include own", "NOAUTH"),
        ("echo ' REQUIREPASS secret' >>../russet.conf; exec container-start", "NOAUTH"),
        ("echo 'user default off' >>../russet.conf; exec container-start", "NOAUTH"),
        (
            r"{ printf '\xef\xbb\xbfrequirepass a\n'; cat ../russet.conf; } >own.conf; exec container-start own.conf",
            "NOAUTH",
        ),
        (
            r#"echo 'user = ["default off"]' >own.toml; exec container-start own.toml $(sed s/^/--/ ../russet.conf)"#,
            "NOAUTH",
        ),
        ("exec redis-server <(cat ../russet.conf; echo 'requirepass secret')", "NOAUTH"),
        ("echo 'protected-mode yes' >>../russet.conf; exec container-start", "PONG"),
        ("exec container-start --protected-mode yes", "PONG"),
        ("exec container-start --protected-mode no", "PONG"),
        ("exec container-start --sentinel ../russet.conf", "PONG"),
    ];
    for (script, reply) in cases {
        let image = Image::new();
        let _server = image.start(image.default_script(script));
        assert!(image.ask("PING").contains(reply), "{script}");
    }
}

#[test]
fn secrets_from_the_environment_reach_the_server_but_not_the_process_list() {
    let password = "a \"quoted\" \\ $pässword\nport 1";
    for script in [
        "RUSSET_REQUIREPASS=$SECRET exec container-start",
        "RUSSET_REQUIREPASS=$SECRET exec container-start --save",
        "RUSSET_REQUIREPASS=$SECRET exec docker-entrypoint.sh redis-server",
        "RUSSET_REQUIREPASS=$SECRET exec redis-server - <<<'requirepass overridden'",
        "RUSSET_REQUIREPASS=$SECRET exec container-start valkey-sentinel ../russet.conf",
        "RUSSET_REQUIREPASS=$SECRET exec container-start ../russet.conf --sentinel",
        r#"printf '\xef\xbb\xbf%s\r\n' "$SECRET" >../secret; RUSSET_REQUIREPASS_FILE=../secret exec container-start"#,
    ] {
        let image = Image::new();
        // The server would otherwise replace its arguments with a title.
        let config = format!("bind 127.0.0.1\nport {}\nset-proc-title no\n", image.port);
        fs::write(image.path("russet.conf"), config).expect("the configuration");
        let mut command = image.default_script(script);
        command.env("SECRET", password);
        let server = image.start(command);
        assert!(image.ask("PING").contains("NOAUTH"), "{script}");
        assert_eq!(image.connect().ask(&["AUTH", password]).show(), "+OK", "{script}");
        let arguments = fs::read_to_string(format!("/proc/{}/cmdline", server.id())).expect("the arguments");
        assert!(!arguments.contains("requirepass"), "{script}: {arguments}");
    }
}

#[test]
fn a_password_variable_is_not_ignored_when_the_entry_point_is_bypassed() {
    let image = Image::new();
    for script in [
        "RUSSET_REQUIREPASS=secret exec russet ../russet.conf",
        "RUSSET_REQUIREPASS_FILE=../secret RUSSET_DEFAULT_PROTECTED_MODE=no exec valkey-sentinel ../russet.conf",
    ] {
        let message = image.refusal(image.default_script(script));
        assert!(message.contains("Put container-start before the command"), "{script}: {message}");
    }
    let script = "RUSSET_REQUIREPASS=secret exec russet ../russet.conf --requirepass secret";
    let _server = image.start(image.default_script(script));
    assert!(image.ask("PING").contains("NOAUTH"));
}

#[test]
fn a_container_with_all_secrets_is_healthy() {
    let image = Image::new();
    let variables = "RUSSET_REQUIREPASS=first RUSSET_MASTERAUTH=second RUSSET_CLUSTER_BUS_SECRET=0123456789abcdef";
    let server = image.start(image.default_script(&format!("{variables} exec container-start")));
    let mut connection = image.connect();
    assert!(connection.ask_inline("AUTH first").contains("OK"));
    for (directive, value) in [("masterauth", "second"), ("cluster-bus-secret", "0123456789abcdef")] {
        assert_eq!(connection.ask(&["CONFIG", "GET", directive]).texts(), [directive, value]);
    }
    stdout_of(Command::new(format!("{SCRIPTS}/container-health")).arg(server.id().to_string()));
}

#[test]
fn no_server_starts_without_the_secret_that_a_variable_names() {
    let image = Image::new();
    fs::write(image.path("empty"), "\n").expect("a file");
    for (variables, cause) in [
        ("RUSSET_REQUIREPASS_FILE=../missing", "cannot read ../missing"),
        ("RUSSET_REQUIREPASS_FILE=../empty", "is empty"),
        ("RUSSET_REQUIREPASS_FILE=../empty RUSSET_REQUIREPASS=secret", "Set only one"),
    ] {
        let script = format!("{variables} exec {DROP_IN_ENTRY_POINT}");
        let message = image.refusal(image.command(&["sh", "-c", &script]));
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn a_password_in_valkey_extra_flags_takes_effect() {
    let commands: [&[&str]; 8] = [
        &["container-start"],
        &["container-start", "--requirepass", "overridden"],
        &["container-start", "../russet.conf"],
        &["container-start", "valkey-server", "--save", ""],
        &[DROP_IN_ENTRY_POINT, "redis-server"],
        &["valkey-server", "../russet.conf"],
        &["sh", "-c", "set -f; exec valkey-server $VALKEY_EXTRA_FLAGS"],
        &["bash", "-c", "exec valkey-server - --save '' <<<'requirepass overridden'"],
    ];
    for words in commands {
        let image = Image::new();
        fs::write(image.path("data/~matches-the-pattern"), "").expect("a file");
        let mut command = image.command(words);
        command.env("VALKEY_EXTRA_FLAGS", "--user app on >other ~* +@all\n  --requirepass secret");
        let _server = image.start(command);
        assert!(image.ask("PING").contains("NOAUTH"), "{words:?}");
        assert!(image.ask("AUTH secret").contains("OK"), "{words:?}");
        let port = image.port.to_string();
        let client = ["valkey-cli", "-h", "127.0.0.1", "-p", &port, "--user", "app", "--pass", "other", "EXISTS", "a"];
        assert_eq!(stdout_of(&mut image.command(&client)), "0\n", "{words:?}");
    }
}

#[test]
fn only_a_direct_call_can_override_valkey_extra_flags_that_it_repeats() {
    for (program, password) in
        [("container-start", "extra"), (DROP_IN_ENTRY_POINT, "extra"), ("valkey-server", "later")]
    {
        let image = Image::new();
        let mut command = image.command(&[program, "--requirepass", "extra", "--requirepass", "later"]);
        command.env("VALKEY_EXTRA_FLAGS", "--requirepass extra");
        let _server = image.start(command);
        assert!(image.ask(&format!("AUTH {password}")).contains("OK"), "{program}");
    }
}

#[test]
fn valkey_extra_flags_reach_a_sentinel_but_no_tool() {
    let image = Image::new();
    let start = |words: &[&str]| {
        let mut command = image.command(&["container-start"]);
        command.args(words).env("VALKEY_EXTRA_FLAGS", "--requirepass secret");
        command
    };
    let _sentinel = image.start(start(&["valkey-sentinel", "../russet.conf"]));
    assert!(image.ask("PING").contains("NOAUTH"));
    let address = format!("127.0.0.1:{}", image.port);
    assert_eq!(stdout_of(&mut start(&["cli", &address, "-a", "secret", "PING"])), "PONG\n");
    assert!(stdout_of(&mut start(&["russet", "cli", &address, "-a", "secret", "ROLE"])).starts_with("sentinel"));
    assert!(stdout_of(&mut start(&["valkey-server", "--version"])).starts_with("Valkey server v="));
    assert_eq!(stdout_of(&mut start(&["echo", "word"])), "word\n");
}

#[test]
fn every_source_of_configuration_overrides_the_default_of_protected_mode() {
    let cases = [
        ("", "exec russet ../russet.conf", "yes"),
        ("no", "exec valkey-server ../russet.conf", "no"),
        ("no", "exec valkey-server", "no"),
        ("no", "exec valkey-server --protected-mode yes", "yes"),
        ("no", "echo 'protected-mode yes' >>../russet.conf; exec valkey-server ../russet.conf", "yes"),
        ("no", "echo 'protected-mode yes' >own.conf; exec valkey-server --include own.conf", "yes"),
        ("no", "exec valkey-server - <<<'protected-mode yes'", "yes"),
        ("no", "VALKEY_EXTRA_FLAGS='--protected-mode yes' exec valkey-server", "yes"),
    ];
    for (default, script, expected) in cases {
        let image = Image::new();
        let mut command = image.command(&["bash", "-c", script]);
        command.env("RUSSET_DEFAULT_PROTECTED_MODE", default);
        let _server = image.start(command);
        assert_eq!(image.protected_mode(), expected, "{script}");
    }
}

#[test]
fn config_rewrite_keeps_protected_mode_where_it_is_not_the_default() {
    let image = Image::new();
    let start = || image.start(image.command(&["valkey-server", "../russet.conf"]));
    let server = start();
    assert!(image.ask("CONFIG SET protected-mode yes").contains("OK"));
    assert!(image.ask("CONFIG REWRITE").contains("OK"));
    drop(server);
    let _server = start();
    assert_eq!(image.protected_mode(), "yes");
}

#[test]
fn only_an_open_server_warns_at_its_start() {
    // The optional address is reserved for documentation, so the server still listens only on loopback.
    let remote = "--bind 127.0.0.1 -203.0.113.1";
    let cases = [
        (format!("{remote} --protected-mode no"), true),
        (format!("{remote} --protected-mode no --requirepass secret"), false),
        (format!("{remote} --protected-mode no --user default off"), false),
        (format!("{remote} --protected-mode yes"), false),
        ("--bind 127.0.0.1 -::1 --protected-mode no".to_owned(), false),
    ];
    for (options, warns) in cases {
        let image = Image::new();
        let mut command = image.command(&["redis-server"]);
        command.args(options.split(' '));
        let _server = image.start(command);
        wait_until("the log is written", || image.log().contains("Server initialized"));
        assert_eq!(image.log().contains(OPEN_SERVER_WARNING), warns, "{options}");
    }
}

#[test]
fn the_drop_in_entry_point_takes_over_only_the_data_directory_and_drops_root() {
    let image = Image::new();
    if !image.is_root() {
        return;
    }
    for dir in ["outside", "data/nested"] {
        fs::create_dir(image.path(dir)).expect("a directory");
    }
    for file in ["outside/file", "outside/linked", "data/nested/file"] {
        fs::write(image.path(file), "").expect("a file");
    }
    symlink(image.path("outside"), image.path("data/directory-link")).expect("a link");
    symlink(image.path("outside/file"), image.path("data/file-link")).expect("a link");
    fs::hard_link(image.path("outside/linked"), image.path("data/hard-link")).expect("a link");

    let mut command = image.command(&[DROP_IN_ENTRY_POINT, "--dir", "../data"]);
    command.current_dir(image.path("outside"));
    let server = image.start(command);
    let status = fs::read_to_string(format!("/proc/{}/status", server.id())).expect("the process's status");
    for line in ["Name:\trusset", "Uid:\t999\t999\t999\t999", "Gid:\t999\t999\t999\t999", "CapEff:\t0000000000000000"] {
        assert!(status.contains(line), "{status}");
    }
    assert!(image.ask("SAVE").contains("OK"));
    for name in ["data", "data/nested", "data/nested/file", "data/dump.rdb"] {
        assert_eq!(owner(&image.path(name)), SERVER_USER, "{name}");
    }
    for name in [".", "russet.conf", "outside", "outside/file", "outside/linked"] {
        assert_eq!(owner(&image.path(name)), 0, "{name}");
    }
}

#[test]
fn the_drop_in_entry_point_replaces_only_the_default_umask() {
    for (umask, mode) in [("022", 0o600), ("027", 0o640)] {
        let image = Image::new();
        let script = format!("umask {umask}; exec {DROP_IN_ENTRY_POINT}");
        let _server = image.start(image.command(&["sh", "-c", &script]));
        assert!(image.ask("SAVE").contains("OK"));
        assert_eq!(fs::metadata(image.path("data/dump.rdb")).expect("the RDB file").mode() & 0o777, mode, "{umask}");
    }
}

#[test]
fn other_commands_and_direct_calls_keep_their_user() {
    let image = Image::new();
    if !image.is_root() {
        return;
    }
    assert_eq!(stdout_of(&mut image.command(&[DROP_IN_ENTRY_POINT, "id", "-u"])), "0\n");
    let commands: [(&[&str], u32); 4] = [
        (&["valkey-server"], 0),
        (&["container-start"], 0),
        (&["setpriv", "--reuid=1234", DROP_IN_ENTRY_POINT], 1234),
        (&[DROP_IN_ENTRY_POINT, "valkey-sentinel", "../russet.conf"], 0),
    ];
    for (words, user) in commands {
        let server = image.start(image.command(words));
        let status = fs::read_to_string(format!("/proc/{}/status", server.id())).expect("the process's status");
        assert!(status.contains(&format!("Uid:\t{user}\t{user}\t")), "{words:?}: {status}");
        assert_eq!(owner(&image.path("data")), 0, "{words:?}");
    }
}

#[test]
fn the_drop_in_entry_point_starts_no_server_if_it_cannot_drop_root() {
    let image = Image::new();
    if !image.is_root() {
        return;
    }
    // The invalid option would stop a server that started nevertheless.
    let words = ["setpriv", "--bounding-set=-setuid", "--inh-caps=-all", DROP_IN_ENTRY_POINT, "--invalid"];
    let output = output_of(&mut image.command(&words));
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("Cannot switch from root to user 999"), "{output:?}");
    assert_eq!(owner(&image.path("data")), 0);
}

#[test]
fn both_clients_read_valkeycli_auth_after_rediscli_auth() {
    let image = Image::new();
    let _server = image.start(image.command(&["valkey-server", "--requirepass", "secret"]));
    for client in ["valkey-cli", &format!("{SCRIPTS}/container-cli")] {
        for (redis, valkey) in [(None, "secret"), (Some(""), "secret"), (Some("secret"), "wrong")] {
            let mut command = image.command(&[client, "-h", "127.0.0.1", "-p", &image.port.to_string(), "PING"]);
            command.env("VALKEYCLI_AUTH", valkey);
            if let Some(password) = redis {
                command.env("REDISCLI_AUTH", password);
            }
            assert_eq!(stdout_of(&mut command), "PONG\n", "{client} with {redis:?} and {valkey}");
        }
    }
}

#[test]
fn the_drop_in_client_accepts_a_timeout_and_passes_other_words_unchanged() {
    let server = Server::start(PROGRAM, &["--requirepass", "-t", "--repl-diskless-sync-delay", "0"]);
    let run = |words: &[&str]| stdout_of(drop_in_client(server.port()).args(words));
    assert_eq!(run(&["-t", "30", "-a", "-t", "--no-auth-warning", "--raw", "ECHO", "-t"]), "-t\n");
    assert_eq!(run(&["--user", "default", "--pass", "-t", "-t", "", "ECHO", ""]), "\n");
    let rdb = server.dir().join("copy.rdb");
    run(&["-a", "-t", "--rdb", &rdb.display().to_string(), "-t", "0"]);
    assert!(fs::read(rdb).expect("the copy").starts_with(b"REDIS"));

    let node = Server::start(PROGRAM, &["--cluster-enabled", "yes"]);
    let address = format!("127.0.0.1:{}", node.port());
    let report = stdout_of(drop_in_client(node.port()).args(["--cluster", "call", &address, "PING", "-t", "30"]));
    assert!(report.contains("PONG"), "{report}");
}

/// A probe may compare both output streams with the expected reply.
#[test]
fn the_drop_in_client_does_not_warn_about_a_missing_locale() {
    let server = Server::start(PROGRAM, &["--bind", "127.0.0.1"]);
    let output = output_of(drop_in_client(server.port()).arg("PING").env("LC_ALL", "xx_XX.UTF-8"));
    assert_eq!(output.stdout, b"PONG\n");
    assert!(output.stderr.is_empty(), "{output:?}");
}

/// The subcommands of `--cluster` that Kubernetes operators run.
#[test]
fn the_drop_in_client_creates_grows_and_shrinks_a_cluster() {
    let options = ["--bind", "127.0.0.1", "--cluster-enabled", "yes", "--requirepass", "secret"];
    // On any server, `rebalance` fails if a master that it has emptied becomes a replica before the last slot moves.
    let options = [&options[..], &["--cluster-allow-replica-migration", "no"]].concat();
    let nodes = [(); 4].map(|()| Server::start(PROGRAM, &options));
    let [first, second, third, fourth] = nodes.each_ref().map(|node| format!("127.0.0.1:{}", node.port()));
    let run = |node: &Server, line: &str| {
        let mut command = drop_in_client(node.port());
        command.args(line.split(' ')).env("VALKEYCLI_AUTH", "secret");
        stdout_of(&mut command)
    };
    let cluster = |line: &str| run(&nodes[0], &format!("--cluster {line} --cluster-yes"));
    let await_agreement = |members: &[Server]| {
        for node in members {
            wait_until("the cluster is up", || run(node, "CLUSTER INFO").contains("cluster_state:ok"));
            wait_until("it knows all", || run(node, "CLUSTER NODES").matches("master").count() == members.len());
        }
        wait_until("the nodes agree", || {
            let mut check = drop_in_client(nodes[0].port());
            check.args(["-a", "secret", "--cluster", "check", &first]);
            let report = String::from_utf8(output_of(&mut check).stdout).expect("UTF-8");
            report.matches("[OK]").count() == 3 && report.contains(&format!("keys in {} masters", members.len()))
        });
    };
    cluster(&format!("create {first} {second} {third}"));
    await_agreement(&nodes[..3]);
    // The empty key is in slot 0, which a reshard moves first.
    assert_eq!(run(&nodes[0], "SET  kept"), "OK\n");

    cluster(&format!("add-node {fourth} {first}"));
    await_agreement(&nodes);
    let source = run(&nodes[0], "CLUSTER MYID").trim_end().to_owned();
    let target = run(&nodes[3], "CLUSTER MYID").trim_end().to_owned();
    cluster(&format!("reshard {first} --cluster-from {source} --cluster-to {target} --cluster-slots 2"));
    await_agreement(&nodes);
    assert_eq!(run(&nodes[3], "GET "), "kept\n");

    cluster(&format!("fix {first}"));
    cluster(&format!("rebalance {first} --cluster-weight {target}=0"));
    cluster(&format!("del-node {first} {target}"));
    await_agreement(&nodes[..3]);
    assert_eq!(run(&nodes[0], "-c GET "), "kept\n");
}

#[test]
fn the_drop_in_client_stops_connecting_after_its_timeout() {
    let listener = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).expect("a free port");
    listener.listen(0).expect("a listener");
    let address = listener.local_addr().expect("an address").as_socket().expect("an IP address");
    // The kernel ignores further attempts once the accept queue is full.
    let mut queued = Vec::new();
    while let Ok(stream) = TcpStream::connect_timeout(&address, Duration::from_millis(200)) {
        queued.push(stream);
    }
    let output = output_of(drop_in_client(address.port()).args(["-t", "0.2", "PING"]));
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("Connection timed out"), "{output:?}");
}

fn drop_in_client(port: u16) -> Command {
    assert!(Path::new("/usr/bin/redis-cli").exists(), "install the client with: apt install redis-tools");
    let mut command = Command::new(format!("{SCRIPTS}/container-cli"));
    command.args(["-h", "127.0.0.1", "-p", &port.to_string()]);
    command.env_remove("REDISCLI_AUTH").env_remove("VALKEYCLI_AUTH");
    command
}

fn owner(path: &Path) -> u32 {
    fs::symlink_metadata(path).expect("the file exists").uid()
}

fn output_of(command: &mut Command) -> Output {
    command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"))
}

fn stdout_of(command: &mut Command) -> String {
    let output = output_of(command);
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

#[test]
fn a_server_that_is_pid_1_leaves_no_zombies() {
    assert_reaps_as_pid_1("redis-server");
}

#[test]
fn a_sentinel_that_is_pid_1_leaves_no_zombies() {
    assert_reaps_as_pid_1("valkey-sentinel ../russet.conf");
}

fn assert_reaps_as_pid_1(command: &str) {
    let image = Image::new();
    if !image.command(&["unshare", "--pid", "--fork", "true"]).status().is_ok_and(|status| status.success()) {
        environment::skip("cannot create a PID namespace");
        return;
    }
    // `/proc` is not mounted again, so it shows the child's ID outside the namespace.
    let script = format!("(read -r pid _ </proc/self/stat; echo $pid >../child; exec sleep 1000) & exec {command}");
    let _server = image.start(image.command(&["unshare", "--pid", "--kill-child", "sh", "-c", &script]));
    assert_eq!(image.connect().info("process_id"), 1);
    let read_child = || fs::read_to_string(image.path("child")).unwrap_or_default();
    wait_until("the child has started", || read_child().ends_with('\n'));
    let child = read_child();
    signal("KILL", child.trim());
    wait_until("the child is reaped", || !Path::new("/proc").join(child.trim()).exists());
}
