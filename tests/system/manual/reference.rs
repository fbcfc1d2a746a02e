//! The pages generated from the command and directive tables. `RUSSET_REWRITE=1` regenerates them.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};

use russet::commands::{FAMILIES, sentinel};
use russet::config::{DIRECTIVES, Flags};
use russet::server::CommandTable;

use super::{ROOT, RUSSET};
use crate::environment;
use crate::server::Server;

type Rows = BTreeMap<String, Vec<String>>;

/// Text above this line is edited directly; text below it is generated.
const MARKER: &str =
    "<!-- Generated below this line: RUSSET_REWRITE=1 cargo test --test system manual::reference -->\n";

#[test]
fn the_command_list_is_current() {
    let sentinel = sentinel::COMMANDS.iter().filter(|command| command.info.name == "sentinel");
    let table = CommandTable::of(FAMILIES.iter().copied().flatten().chain(sentinel));
    let name = |id| format!("`{}`", table.entry(id).info().name.to_uppercase());
    let (mut groups, mut containers) = (Rows::new(), Rows::new());
    for (id, entry) in table.iter() {
        let row = match (entry.parent, entry.info().group.name()) {
            (Some(parent), _) => containers.entry(name(parent)),
            // COMMAND DOCS has one group for all modules, as in Redis.
            (None, "module") => {
                groups.entry(entry.full_name.split_once('.').map_or("vector-set", |(prefix, _)| prefix).to_owned())
            }
            (None, group) => groups.entry(group.to_owned()),
        };
        row.or_default().push(name(id));
    }
    let mut text = String::new();
    for (header, rows) in [("group | commands", groups), ("command | subcommands", containers)] {
        text += &format!("\n| {header} |\n|---|---|\n");
        for (label, mut names) in rows {
            names.sort_by_key(|name| name.replace('`', ""));
            text += &format!("| {label} | {} |\n", names.join(", "));
        }
    }
    check("docs/commands.md", &text);
}

#[test]
fn the_list_of_ignored_directives_is_current() {
    let mut text = String::new();
    for (heading, flag) in [("No effect", Flags::UNUSED), ("Not supported", Flags::ABSENT)] {
        text += &format!("\n## {heading}\n\n| directive | purpose in Redis or Valkey |\n|---|---|\n");
        let mut directives: Vec<_> = DIRECTIVES.iter().filter(|directive| directive.flags.contains(flag)).collect();
        directives.sort_by_key(|directive| directive.name());
        for directive in directives {
            text += &format!("| `{}` | {} |\n", directive.names.join("`, `"), directive.doc);
        }
    }
    check("docs/ignored-directives.md", &text);
}

#[test]
fn one_notice_names_the_ignored_directives() {
    let notices = no_effect_lines("--lookahead 4 --list-compress-depth 1 --dynamic-hz yes --hz 20");
    assert_eq!(notices.len(), 1, "{notices:?}");
    assert!(notices[0].ends_with(": list-compress-depth, lookahead"), "{notices:?}");
    assert_eq!(no_effect_lines("--cluster-enabled yes --shutdown-on-sigterm safe"), [""; 0]);
}

fn no_effect_lines(options: &str) -> Vec<String> {
    let log = format!("{}/manual-{}.log", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let options: Vec<&str> = options.split(' ').chain(["--logfile", &log]).collect();
    let server = Server::start(RUSSET, &options);
    let mut connection = server.connect();
    connection.write_all(b"SHUTDOWN NOSAVE\r\n").expect("a request");
    connection.read_to_end(&mut Vec::new()).expect("the server exits");
    let text = fs::read_to_string(&log).expect("the log");
    fs::remove_file(&log).expect("the log is removed");
    text.lines().filter(|line| line.contains("no effect")).map(str::to_owned).collect()
}

fn check(page: &str, generated: &str) {
    let path = format!("{ROOT}/{page}");
    let text = fs::read_to_string(&path).expect("the page");
    let (introduction, committed) = text.split_once(MARKER).expect("the marker");
    if environment::flag("RUSSET_REWRITE") {
        fs::write(&path, [introduction, MARKER, generated].concat()).expect("the page is writable");
    } else {
        assert!(committed == generated, "{page} is stale: run this test with RUSSET_REWRITE=1");
    }
}
