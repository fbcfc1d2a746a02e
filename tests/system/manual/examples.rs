//! Runs the code blocks of a page, in order, as one bash script in a private directory.
//!
//! Every command must succeed. A line that ends in `# prints TEXT` is repeated until it prints exactly that text.
//! Ports 6379 and 7000 to 7006 are replaced by free ones, and `russet` is the binary under test.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use super::{ROOT, RUSSET};
use crate::server::free_ports;

/// Commands that are not run: they need Kubernetes, would install Russet, or would run this test again.
const EXCLUDED: [&str; 4] = ["kubectl ", "helm ", "cargo install ", "scripts/test"];
/// The beginnings of the blocks that `tests/interop/clients/recipes.rs` runs.
const RECIPES: [&str; 3] = ["python\nimport time\n", "js\nconst viaIoredis ", "java\nimport java.util.List;\n"];
const PORTS: [u16; 8] = [7000, 7001, 7002, 7003, 7004, 7005, 7006, 6379];

const PRELUDE: &str = r#"
set -eux
type -P redis-cli || { echo 'redis-cli is missing: apt install redis-tools'; exit 1; }
redis-cli() { command redis-cli -e -p "$DEFAULT_PORT" "$@"; }
prints() { until [ "$(eval "$2")" = "$1" ]; do sleep 0.2; done; }
"#;

/// The `russet` on the script's PATH. It listens on loopback, and never on the real default port.
const WRAPPER: &str = r#"#!/bin/sh
case "$*" in
  check-* | cluster* | ping*) exec "$TEST_BINARY" "$@" ;;
  *--port*) exec "$TEST_BINARY" "$@" --bind 127.0.0.1 ;;
  *) exec "$TEST_BINARY" "$@" --bind 127.0.0.1 --port "$DEFAULT_PORT" ;;
esac
"#;

#[test]
fn the_readme_runs() {
    run("README.md");
}

#[test]
fn the_cluster_page_runs() {
    run("docs/cluster.md");
}

#[test]
fn the_backups_page_runs() {
    run("docs/backups.md");
}

#[test]
fn the_caching_page_runs() {
    run("docs/caching.md");
}

fn run(page: &str) {
    let first_port = free_ports(PORTS.len() as u16);
    let script = script(&fs::read_to_string(format!("{ROOT}/{page}")).expect("the page"), first_port);
    let dir = format!("{}/manual-{}-{first_port}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let (wrapper, trace) = (format!("{dir}/bin/russet"), format!("{dir}/trace"));
    fs::create_dir_all(format!("{dir}/bin")).expect("a private directory");
    fs::write(&wrapper, WRAPPER).expect("the wrapper");
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).expect("an executable wrapper");
    std::os::unix::fs::symlink(format!("{ROOT}/scripts"), format!("{dir}/scripts")).expect("a link to the scripts");
    let output = File::create(&trace).expect("the trace file");
    let mut shell = Command::new("timeout")
        .args(["240", "bash", "-c", &script])
        .current_dir(&dir)
        .env("PATH", format!("{dir}/bin:{}", std::env::var("PATH").expect("PATH")))
        .env("TEST_BINARY", RUSSET)
        .env("RUSSET_BIN", RUSSET)
        .env("DEFAULT_PORT", replace_ports("6379", first_port))
        .env("RUSSET_CLUSTER_PORT", first_port.to_string())
        .env("RUSSET_CLUSTER_DIR", format!("{dir}/.cluster"))
        .env_remove("REDISCLI_AUTH")
        .env_remove("RUSSET_PASSWORD")
        .env_remove("RUSSET_USER")
        .stdin(Stdio::null())
        .stdout(output.try_clone().expect("a second descriptor"))
        .stderr(output)
        .process_group(0)
        .spawn()
        .expect("bash starts");
    let status = shell.wait().expect("bash exits");
    // Servers that are still running belong to the script's process group.
    Command::new("bash").args(["-c", &format!("kill -KILL -- -{}", shell.id())]).output().expect("kill runs");
    let trace = fs::read_to_string(&trace).expect("the trace");
    let lines: Vec<&str> = trace.lines().collect();
    let tail = lines[lines.len().saturating_sub(40)..].join("\n");
    assert!(status.success(), "{page}: {status}; the trace and logs are in {dir}\n{tail}");
    fs::remove_dir_all(&dir).expect("the directory is removed");
}

fn script(page: &str, first_port: u16) -> String {
    assert!(page.contains("# prints "), "the page checks no output");
    let is_recipe = |block: &&str| RECIPES.iter().any(|language| block.starts_with(language));
    let blocks = page.split("```").skip(1).step_by(2).filter(|block| !is_recipe(block));
    let lines = blocks.flat_map(|block| block.strip_prefix("sh\n").expect("every block is marked sh").lines());
    let mut script = PRELUDE.to_owned();
    for line in lines.filter(|line| !EXCLUDED.iter().any(|command| line.starts_with(command))) {
        script += &match line.split_once("# prints ") {
            Some((command, text)) => format!("prints '{text}' '{}'\n", command.replace('\'', r"'\''")),
            None => format!("{line}\n"),
        };
    }
    replace_ports(&script, first_port)
}

fn replace_ports(text: &str, first_port: u16) -> String {
    let numbers = regex::bytes::Regex::new("(?-u)[0-9]+").expect("a valid pattern");
    let replaced = numbers.replace_all(text.as_bytes(), |found: &regex::bytes::Captures| {
        match PORTS.iter().position(|port| port.to_string().as_bytes() == &found[0]) {
            Some(index) => (first_port + index as u16).to_string().into_bytes(),
            None => found[0].to_vec(),
        }
    });
    String::from_utf8_lossy(&replaced).into_owned()
}
