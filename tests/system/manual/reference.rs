//! The pages generated from the tables of commands, directives and INFO fields. `RUSSET_REWRITE=1` regenerates them.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};

use russet_core::config::{Config, DIRECTIVES, Directive, Flags, Shape};
use russet_core::spec::{ArgKind, Argument, CommandInfo, Group};
use russet_node::commands::{FAMILIES, sentinel};
use russet_server::state::CommandTable;

use super::{ROOT, RUSSET, info_fields};
use crate::environment;
use crate::server::Server;

/// Text above this line is edited directly; text below it is generated.
const MARKER: &str =
    "<!-- Generated below this line: RUSSET_REWRITE=1 cargo test --test system manual::reference -->\n";

/// The directives that Redis, its modules or Valkey have too.
const SHARED_DIRECTIVES: &str = include_str!("../../data/shared_directives.txt");

#[test]
fn the_command_reference_is_current() {
    let sentinel = sentinel::COMMANDS.iter().filter(|command| command.info.name == "sentinel");
    let table = CommandTable::of(FAMILIES.iter().copied().flatten().chain(sentinel));
    let mut groups: BTreeMap<&str, BTreeMap<String, &CommandInfo>> = BTreeMap::new();
    for (id, entry) in table.iter() {
        let info = entry.info();
        let needs_subcommand = !entry.subcommands.is_empty() && !info.arity.allows(1);
        let is_for_nodes = info.name.trim_start_matches("ft.").starts_with('_') && info.name != "ft._list";
        if needs_subcommand || is_for_nodes {
            continue;
        }
        let heading = group_heading(table.entry(entry.parent.unwrap_or(id)).info());
        groups.entry(heading).or_default().insert(entry.full_name.replace('|', " ").to_uppercase(), info);
    }
    let mut text = contents(groups.keys().copied());
    for (heading, commands) in groups {
        text += &format!("\n## {heading}\n\n| syntax | description |\n|---|---|\n");
        for (name, info) in commands {
            let usage = format!("{name} {}", join(info.arguments, " "));
            let note = if info.deprecated.is_some() { " Deprecated." } else { "" };
            text += &format!("| `{}` | {}{note} |\n", cell(usage.trim_end()), cell(info.summary));
        }
    }
    check("docs/reference/commands.md", &text);
}

#[test]
fn the_directive_reference_is_current() {
    let is_ignored = |flags: Flags| flags.contains(Flags::UNUSED) || flags.contains(Flags::ABSENT);
    let directives: Vec<&Directive> = DIRECTIVES.iter().filter(|directive| !is_ignored(directive.flags)).collect();
    let sections: Vec<&[&Directive]> = directives.chunk_by(|one, next| one.section == next.section).collect();
    let mut text = contents(sections.iter().map(|section| section[0].section));
    for section in sections {
        text += &format!("\n## {}\n\n", section[0].section);
        text += "| directive | default | `CONFIG SET` | meaning |\n|---|---|---|---|\n";
        for directive in section {
            text += &directive_row(directive);
        }
    }
    check("docs/reference/directives.md", &text);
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
    check("docs/reference/ignored-directives.md", &text);
}

#[test]
fn the_info_reference_is_current() {
    let rows = info_fields::rows();
    let sections: Vec<_> = rows.chunk_by(|one, next| one.section == next.section).collect();
    let mut text = contents(sections.iter().map(|section| section[0].section));
    for section in sections {
        text += &format!("\n## {}\n\n| field | meaning |\n|---|---|\n", section[0].section);
        for row in section {
            let note = match row.origin {
                "redis" => "",
                "valkey" => " **From Valkey.**",
                "russet" => " **Russet only.**",
                other => panic!("unknown origin {other}"),
            };
            text += &format!("| `{}` | {}{note} |\n", row.names.join("`, `"), cell(row.meaning));
        }
    }
    check("docs/reference/info.md", &text);
}

#[test]
fn the_testing_page_shows_the_tested_example() {
    let page = fs::read_to_string(format!("{ROOT}/docs/applications/testing.md")).expect("the page");
    assert!(page.contains(include_str!("library.rs")), "copy tests/system/manual/library.rs into the page");
}

#[test]
fn one_notice_names_the_ignored_directives() {
    let notices = no_effect_lines("--lookahead 4 --activerehashing no --dynamic-hz yes --hz 20");
    assert_eq!(notices.len(), 1, "{notices:?}");
    assert!(notices[0].ends_with(": activerehashing, lookahead"), "{notices:?}");
    assert_eq!(no_effect_lines("--bind 127.0.0.1 --cluster-enabled yes --shutdown-on-sigterm safe"), [""; 0]);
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

fn group_heading(info: &CommandInfo) -> &'static str {
    match info.group {
        Group::Array => "Arrays",
        Group::PathHash => "Path hashes",
        Group::Bitmap => "Bitmaps",
        Group::Cache => "Leases and rate limits",
        Group::Cluster => "Cluster",
        Group::Connection => "Connections",
        Group::Generic => "Keys",
        Group::Geo => "Geospatial indexes",
        Group::Hash => "Hashes",
        Group::Hyperloglog => "HyperLogLog",
        Group::List => "Lists",
        Group::Pubsub => "Publish and subscribe",
        Group::Scripting => "Scripts and functions",
        Group::Sentinel => "Sentinel",
        Group::Server => "Server",
        Group::Set => "Sets",
        Group::SortedSet => "Sorted sets",
        Group::Stream => "Streams",
        Group::String => "Strings",
        Group::Transactions => "Transactions",
        // COMMAND DOCS has one group for all modules, as in Redis.
        Group::Module => match info.name.split_once('.') {
            None => "Vector sets",
            Some(("json", _)) => "JSON",
            Some(("ft", _)) => "Search",
            Some(("ts", _)) => "Time series",
            Some(("bf" | "cf" | "cms" | "tdigest" | "topk", _)) => "Bloom filters and sketches",
            Some((prefix, _)) => panic!("add a heading for the commands {prefix}.*"),
        },
    }
}

fn join(arguments: &[Argument], separator: &str) -> String {
    arguments.iter().map(syntax).collect::<Vec<_>>().join(separator)
}

/// An argument in the notation that docs/reference/commands.md explains.
fn syntax(argument: &Argument) -> String {
    let needs_no_delimiters = argument.is_optional && !argument.is_multiple && argument.token.is_none();
    let value = match argument.kind {
        ArgKind::PureToken => String::new(),
        ArgKind::OneOf(choices) if needs_no_delimiters => join(choices, " | "),
        ArgKind::OneOf(choices) => format!("<{}>", join(choices, " | ")),
        ArgKind::Block(parts) => join(parts, " "),
        _ => argument.display.unwrap_or(argument.name).to_owned(),
    };
    let token = match argument.token {
        Some("") if argument.name == "empty-string" => "\"\"".to_owned(),
        Some("") => argument.name.to_uppercase(),
        token => token.unwrap_or_default().to_owned(),
    };
    let mut text = format!("{token} {value}").trim().to_owned();
    if argument.is_multiple && argument.token.is_none() && matches!(argument.kind, ArgKind::OneOf(_)) {
        text += " ...";
    } else if argument.is_multiple {
        let repeated = if argument.is_multiple_token || value.is_empty() { &text } else { &value };
        text = format!("{text} [{repeated} ...]");
    }
    if argument.is_optional { format!("[{text}]") } else { text }
}

fn directive_row(directive: &Directive) -> String {
    let config = Config::default();
    let lines = directive.lines(&config, &config);
    let values: Vec<String> = lines.iter().map(|line| format!("`{}`", String::from_utf8_lossy(&line.words))).collect();
    let default = if values.is_empty() { "none".to_owned() } else { values.join(", ") };
    let config_set = if directive.flags.contains(Flags::IMMUTABLE) {
        "no"
    } else if directive.flags.contains(Flags::PROTECTED) {
        "protected"
    } else {
        "yes"
    };
    let mut meaning = directive.doc.to_owned();
    if let Shape::Choice(names) = &directive.shape {
        meaning += &format!(" Values: `{}`.", names.join("`, `"));
    }
    let mut shared = SHARED_DIRECTIVES.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace);
    if !shared.any(|name| name == directive.name()) {
        meaning += " **Russet only.**";
    }
    format!("| `{}` | {} | {config_set} | {} |\n", directive.names.join("`, `"), cell(&default), cell(&meaning))
}

/// A list of links to the headings of a page.
fn contents<'a>(headings: impl Iterator<Item = &'a str>) -> String {
    let mut text = "\n".to_owned();
    for heading in headings {
        text += &format!("- [{heading}](#{})\n", heading.to_lowercase().replace(' ', "-"));
    }
    text
}

/// Escapes the character that would end a table cell.
fn cell(text: &str) -> String {
    text.replace('|', "\\|")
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
