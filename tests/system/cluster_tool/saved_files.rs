//! The files that the tools read, in the forms in which editors save them.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use super::harness::{Lab, RUSSET, expect};
use super::migrate::start;

const MARK: &str = "\u{feff}";

/// The text with a byte-order mark, CRLF, and no final newline.
fn as_on_windows(text: &str) -> String {
    format!("{MARK}{}", text.trim_end().replace('\n', "\r\n"))
}

fn resave(lab: &Lab, name: &str) {
    let path = lab.dir.join(name);
    fs::write(&path, as_on_windows(&fs::read_to_string(&path).expect(name))).expect(name);
}

fn input(lab: &Lab, content: impl AsRef<[u8]>) -> File {
    let path = lab.dir.join("input");
    fs::write(&path, content).and_then(|()| File::open(&path)).expect("a file")
}

#[test]
fn the_client_reads_commands_scripts_and_passwords() {
    let mut lab = Lab::new();
    start(&mut lab, 0..1, RUSSET, "user shop on >secret +ping");
    let run = |options: &str, text: &str, expected: &str| {
        expect(lab.tool(&format!("cli @0 {options}")).stdin(input(&lab, as_on_windows(text))), 0, expected);
    };
    run("", "INCR n\nINCR n", "1\n2\n");
    run("--pipe", "INCR n\nINCR n", "errors: 0, replies: 2");
    run("--eval input", "#!lua\nlocal n = 40\nreturn n + 2", "42");
    run("-e -x SCRIPT LOAD", "return 1", "");
    run("-e -x FUNCTION LOAD", "#!lua name=shop\nredis.register_function('f', function() return 1 end)", "shop");
    run("--user shop --askpass PING", "secret", "PONG");
    run("-x SET data", "a\nb", "OK");
    assert_eq!(lab.call::<String>(0, "GET data"), as_on_windows("a\nb"));

    let wide: Vec<u8> = as_on_windows("INCR n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for options in ["", "--pipe", "--eval input", "--askpass PING"] {
        expect(lab.tool(&format!("cli @0 {options}")).stdin(input(&lab, &wide)), 1, "UTF-16");
    }
    expect(lab.tool("cli @0 --pipe").stdin(input(&lab, "")), 0, "errors: 0, replies: 0");
}

#[test]
fn a_rejected_password_names_its_file_and_what_is_odd_in_it() {
    let mut lab = Lab::new();
    start(&mut lab, 0..1, RUSSET, "requirepass hunter2");
    let error_of = |line: &str, content: &[u8]| {
        fs::write(lab.dir.join("saved"), content).expect("a file");
        let output = lab.tool(line).output().expect("the tool runs");
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(error.contains("WRONGPASS") && !error.contains("hunter"), "{line}: {error}");
        error
    };
    for (content, oddity) in [
        (&b"hunter2  \n"[..], "ends with a space or a tab"),
        (b"hunter2\t\r\n", "ends with a space or a tab"),
        (b" hunter2", "begins with a space or a tab"),
        (b"hunter2\n  \n", "has an extra line that looks empty"),
        (b"\r\nhunter2\r\n", "has an extra line that looks empty"),
        (b"# production\nhunter2\n", "has several lines"),
        ("hunter2\u{a0}".as_bytes(), "begins or ends with an invisible character"),
        (b"hunter2\x1a", "begins or ends with an invisible character"),
        ("hunter\u{200b}2".as_bytes(), "has an invisible character"),
        (b"\"hunter2\"\r\n", "has a pair of quotes"),
        (b"requirepass hunter2\n", "begins with the name of a setting"),
        (b"hunter\xb2", "has a byte that is not UTF-8"),
    ] {
        let error = error_of("ping @0 --password-file saved", content);
        assert!(error.contains(&format!("The password file saved {oddity}")), "{error}");
    }
    for line in [
        "cli @0 --password-file saved PING",
        "check @0 --password-file saved",
        "check @0 --sentinel-password-file saved",
        "check @0 --sentinel-user other --password-file saved",
        "cluster status @0 --password-file saved",
        "migrate @0 @1 --password-file saved",
        "migrate --copy @0 @1 --password-file saved",
    ] {
        assert!(error_of(line, b"hunter2 \n").contains("saved ends with a space"), "{line}");
    }
    assert!(!error_of("ping @0 --password-file saved", b"hunter 3\r\n\r\n").contains("password file"));
}

#[test]
fn an_odd_password_logs_in_but_is_not_set_from_a_file() {
    let mut lab = Lab::new();
    start(&mut lab, 0..1, RUSSET, "cluster-enabled yes\nrequirepass \" old\\xff \"");
    fs::write(lab.dir.join("old"), b" old\xff \n").expect("a file");
    fs::write(lab.dir.join("new"), "new \n").expect("a file");
    lab.ok("cluster create @0 --password-file old --yes --wait 60");
    let refusal = "new: the file ends with a space";
    lab.fails("cluster rotate-password @0 --password-file old --new-password-file new --yes", refusal);
    lab.fails("cluster local start --port @3 --password-file new", refusal);
}

#[test]
fn a_rotation_takes_no_mark_for_a_password_and_leaves_no_old_one() {
    let mut lab = Lab::new();
    start(&mut lab, 0..1, RUSSET, "cluster-enabled yes\nrequirepass old");
    lab.ok("cluster create @0 -a old --yes --wait 60");
    let path = lab.dir.join("tool.conf");
    fs::write(&path, as_on_windows("requirepass old\ntimeout 0")).expect("a file");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("a mode");
    for step in ["", "--revoke-old"] {
        let mut rotate = lab.tool(&format!("cluster rotate-password @0 --config tool.conf --yes {step}"));
        expect(rotate.stdin(input(&lab, format!("{MARK}new\r\n"))), 0, "");
    }
    lab.ok("ping @0 -a new");
    assert_eq!(fs::read_to_string(&path).expect("a file"), "timeout 0\nrequirepass new\n");
}

#[test]
fn others_cannot_read_the_data_and_secrets_that_the_tools_write() {
    let lab = Lab::new();
    let run = |line: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"umask 022 && exec "$@""#, "sh", RUSSET]).args(lab.words(line)).current_dir(&lab.dir);
        expect(shell.env("RUSSET_PASSWORD", "old").stdin(input(&lab, "new\n")), 0, "");
    };
    let mode = |name: &str| lab.dir.join(&lab.words(name)[0]).metadata().expect(name).permissions().mode() & 0o777;
    fs::write(lab.dir.join("tool.conf"), "requirepass old\n").expect("a file");
    fs::set_permissions(lab.dir.join("tool.conf"), fs::Permissions::from_mode(0o644)).expect("a mode");
    run("cluster local start --port @0 --masters 1 --replicas 0");
    run("cli @0 SAVE");
    run("convert .cluster/@0/dump.rdb converted.rdb");
    run("convert .cluster/@0/dump.rdb converted.aof --to aof");
    run("cluster backup @0 backup");
    run("cluster rotate-password @0 --config tool.conf --yes");
    run("cluster rotate-password @0 --config tool.conf --yes --revoke-old");
    for name in [".cluster", ".cluster/@0", ".cluster/@0.conf", "converted.rdb", "converted.aof", "backup"] {
        assert_eq!(mode(name) & 0o007, 0, "{name}");
    }
    assert_eq!(mode("tool.conf"), 0o640);
}

#[test]
fn a_backup_keeps_its_manifest_and_its_schedule() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, "");
    lab.call::<()>(0, "SET a 1");
    let back_up = || lab.ok("cluster backup @0 backups --keep 1");
    let names = || -> Vec<String> {
        let entries = fs::read_dir(lab.dir.join("backups")).expect("a directory").flatten();
        let dirs = entries.filter(|entry| entry.path().join("manifest.json").exists() && !entry.path().is_symlink());
        dirs.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
    };
    back_up();
    let first = names().remove(0);
    resave(&lab, &format!("backups/{first}/manifest.json"));
    resave(&lab, &format!("backups/{first}/schedule.json"));
    lab.ok(&format!("cluster restore @1 backups/{first} --yes"));
    assert_eq!(lab.call::<u32>(1, "GET a"), 1);
    back_up();
    assert!(!names().contains(&first), "the schedule no longer owns {first}");
}

#[test]
fn an_aof_manifest_that_no_server_would_load_is_explained_and_kept() {
    let lab = Lab::new();
    let path = lab.dir.join("a.manifest");
    fs::write(lab.dir.join("a.1.incr.aof"), "*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n").expect("a file");
    let line = "file a.1.incr.aof seq 1 type i";
    let wide: Vec<u8> = as_on_windows(line).encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (content, exit_code, text) in [
        (format!("{MARK}{line}\n").into_bytes(), 1, "byte-order mark"),
        (wide, 1, "UTF-16"),
        (line.into(), 1, "has no newline"),
        (format!("{line}\n").into_bytes(), 0, "are valid"),
        (format!("{line}\r\n").into_bytes(), 0, "are valid"),
    ] {
        fs::write(&path, &content).expect("a file");
        expect(lab.tool("check-aof --fix a.manifest").stdin(input(&lab, "y\n")), exit_code, text);
        assert_eq!(fs::read(&path).expect("a file"), content);
    }
}

#[test]
fn a_migration_notices_an_included_file() {
    let mut lab = Lab::new();
    start(&mut lab, 0..1, RUSSET, "");
    let text = as_on_windows(&format!("INCLUDE\t../0/server.conf\nport {}\n# caf", lab.port(1)));
    fs::create_dir(lab.dir.join("1")).expect("a directory");
    // The comment ends in Latin-1.
    fs::write(lab.dir.join("1/server.conf"), [text.as_bytes(), b"\xe9"].concat()).expect("a file");
    let mut server = lab.tool("server.conf");
    server.current_dir(lab.dir.join("1"));
    lab.launch(1, server);
    lab.ok("ping @1 --wait 60");
    lab.fails("migrate @0 @1 --dry-run", "0/server.conf");
}

#[test]
fn a_local_replica_keeps_its_role() {
    let lab = Lab::new();
    lab.ok("sentinel local start --port @0 --server-port @3 --replicas 1");
    lab.ok("sentinel local stop");
    let name = format!(".sentinel/{}/node.conf", lab.port(4));
    let text = fs::read_to_string(lab.dir.join(&name)).expect("a file");
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_by_key(|line| !line.starts_with("replicaof "));
    fs::write(lab.dir.join(&name), as_on_windows(&lines.join("\n"))).expect("a file");
    resave(&lab, &format!(".sentinel/{}/node.conf", lab.port(0)));
    resave(&lab, &format!(".sentinel/{}.json", lab.port(0)));
    lab.ok("sentinel local start");
    assert!(lab.call::<String>(4, "INFO replication").contains("role:slave"));
}
