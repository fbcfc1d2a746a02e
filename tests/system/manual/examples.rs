//! Runs the code blocks of a page, in order, as one bash script in a private directory.
//!
//! | block | treatment |
//! |---|---|
//! | `sh` | Every command must succeed. A line that ends in `# prints TEXT` is repeated until it prints that text. |
//! | `text` | The preceding `sh` block must have printed each of its words. Figures and IDs may differ. |
//! | `python` that begins with `# NAME` | The block is saved under that name, for a later command to run. |
//!
//! The ports in `PORTS` are replaced by free ones, and `russet` is the binary under test.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use regex::Regex;

use super::{ROOT, RUSSET};
use crate::environment;
use crate::executable::write_executable;
use crate::server::free_ports;

/// Commands that are not run: they need Kubernetes, or would run this test again.
const EXCLUDED: [&str; 3] = ["kubectl ", "helm ", "scripts/test"];
/// The beginnings of the blocks that `tests/interop/clients/recipes.rs` runs.
const RECIPES: [&str; 3] = ["python\nimport logging\n", "js\nconst viaIoredis ", "java\nimport java.util.List;\n"];
/// The beginning of the block that `tests/guest/containers.py` runs.
const GUEST_EXAMPLE: &str = "sh\ndocker run --rm --network none ";
const PORTS: [u16; 18] =
    [7000, 7001, 7002, 7003, 7004, 7005, 7006, 7007, 6379, 6380, 8000, 8001, 8002, 8003, 8004, 8005, 8006, 8007];

const PRELUDE: &str = r#"
exec {BASH_XTRACEFD}>&2
set -eux
type -P redis-cli || { echo 'redis-cli is missing: apt install redis-tools'; exit 1; }
redis-cli() { command redis-cli -e -p "$DEFAULT_PORT" "$@"; }
python3() { command "${RUSSET_TEST_PYTHON:-python3}" "$@"; }
prints() { until [ "$(eval "$2")" = "$1" ]; do sleep 0.2; done; }
"#;

/// The `russet` on the script's PATH. It listens on loopback, and never on the real default port.
const WRAPPER: &str = r#"#!/bin/sh
case "$*" in
  --version | check-* | cli* | cluster* | migrate* | ping* | replay*) exec "$TEST_BINARY" "$@" ;;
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
    run("docs/operations/cluster.md");
}

#[test]
fn the_backups_page_runs() {
    run("docs/operations/backups.md");
}

#[test]
fn the_restoring_page_runs() {
    run("docs/operations/restoring.md");
}

#[test]
fn the_caching_page_runs() {
    run("docs/applications/caching.md");
}

#[test]
fn the_tutorial_runs() {
    run("docs/start/tutorial.md");
}

#[test]
fn the_recipes_page_runs() {
    run("docs/applications/recipes.md");
}

#[test]
fn the_migration_trial_runs() {
    if environment::reference_server("RUSSET_TEST_REDIS_7").is_some() {
        run("docs/start/migration-trial.md");
    }
}

#[test]
fn the_replay_page_runs() {
    if environment::reference_server("RUSSET_TEST_REDIS_7").is_some() {
        run("docs/start/replay.md");
    }
}

#[test]
fn shown_output_may_differ_in_figures_and_layout_but_not_in_words() {
    let printed = "127.0.0.1:12001   deadbeef  master  1.5M\nOK: 6 nodes\n";
    assert_eq!(missing_word("OK: 6 nodes\n...\n127.0.0.1:7000 0a1b2c3d master 900K\n", printed), None);
    assert_eq!(missing_word("OK: 6 replicas\n", printed), Some("replicas"));
}

fn run(page: &str) {
    let text = fs::read_to_string(format!("{ROOT}/{page}")).expect("the page");
    run_text(page, &text, Command::new("timeout"));
}

/// `timeout` is that program, with any environment that the page needs.
pub(super) fn run_text(page: &str, text: &str, mut timeout: Command) {
    let first_port = free_ports(PORTS.len() as u16);
    assert!(text.contains("# prints "), "the page checks no output");
    let blocks: Vec<&str> = text.split("```").skip(1).step_by(2).collect();
    let script = replace_ports(&script(&blocks), first_port);
    let dir = format!("{}/manual-{}-{first_port}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let (wrapper, trace) = (format!("{dir}/bin/russet"), format!("{dir}/trace"));
    fs::create_dir_all(format!("{dir}/bin")).expect("a private directory");
    write_executable(&wrapper, WRAPPER);
    write_executable(format!("{dir}/bin/redis-server"), "#!/bin/sh\nexec \"$RUSSET_TEST_REDIS_7\" \"$@\"\n");
    std::os::unix::fs::symlink(format!("{ROOT}/scripts"), format!("{dir}/scripts")).expect("a link to the scripts");
    let output = File::create(&trace).expect("the trace file");
    let mut shell = timeout
        .args(["240", "bash", "-c", &script])
        .current_dir(&dir)
        .env("PATH", format!("{dir}/bin:{}", std::env::var("PATH").expect("PATH")))
        .env("TEST_BINARY", RUSSET)
        .env("TEST_DIR", &dir)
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
    for (index, block) in blocks.iter().enumerate() {
        let Some(shown) = block.strip_prefix("text\n") else { continue };
        let printed = fs::read_to_string(format!("{dir}/output-{index}")).expect("an sh block precedes its output");
        if let Some(word) = missing_word(shown, &printed) {
            panic!("{page} shows {word:?}, but the commands printed:\n{printed}");
        }
    }
    fs::remove_dir_all(&dir).expect("the directory is removed");
}

fn script(blocks: &[&str]) -> String {
    let mut script = PRELUDE.to_owned();
    for (index, block) in blocks.iter().enumerate() {
        let runs_elsewhere = block.starts_with(GUEST_EXAMPLE) || RECIPES.iter().any(|recipe| block.starts_with(recipe));
        if block.starts_with("text\n") || runs_elsewhere {
            continue;
        }
        if let Some(file) = block.strip_prefix("python\n# ") {
            let (name, source) = file.split_once('\n').expect("a file name and a program");
            script += &format!("cat > {name} <<'EOF'\n{source}EOF\n");
            continue;
        }
        let commands = commands(block.strip_prefix("sh\n").expect("every other block is marked sh"));
        let next = index + 1;
        if blocks.get(next).is_some_and(|block| block.starts_with("text\n")) {
            script += &format!("{{\n{commands}}} > \"$TEST_DIR/output-{next}\" 2>&1\n");
        } else {
            script += &commands;
        }
    }
    script
}

fn commands(block: &str) -> String {
    let mut commands = String::new();
    for line in block.lines().filter(|line| !EXCLUDED.iter().any(|command| line.starts_with(command))) {
        commands += &match line.split_once("# prints ") {
            Some((command, text)) => format!("prints '{text}' '{}'\n", command.replace('\'', r"'\''")),
            None => format!("{line}\n"),
        };
    }
    commands
}

/// The first word that a page shows but its commands did not print. Three dots mark omitted output.
///
/// Lines are not compared, because the width of the figures decides where a table is folded.
fn missing_word<'a>(shown: &'a str, printed: &str) -> Option<&'a str> {
    let variable = Regex::new("^[0-9a-f]{8,}$|~?[0-9][0-9.]*[KMG]?").expect("a valid pattern");
    let shape = |word: &str| variable.replace_all(word, "0").into_owned();
    let printed: Vec<String> = printed.split_whitespace().map(shape).collect();
    shown.split_whitespace().find(|word| *word != "..." && !printed.contains(&shape(word)))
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
