//! What commands say of themselves, held against itself and against what the real servers say of theirs.

use std::collections::BTreeMap;

use russet_core::spec::{ArgKind, Argument, Arity, Begin, CommandInfo, Find, Group, KeySpec};
use russet_node::commands::{FAMILIES, sentinel};
use russet_server::state::{CommandTable, Handler, permission};

fn all() -> Vec<(String, &'static CommandInfo, bool)> {
    let of_sentinels = sentinel::COMMANDS.iter().filter(|command| command.info.name == "sentinel");
    let table = CommandTable::of(FAMILIES.iter().copied().flatten().chain(of_sentinels));
    let is_container = |handler| !matches!(handler, Handler::Data(_) | Handler::Server(_));
    table
        .iter()
        .map(|(_, entry)| (entry.full_name.clone(), entry.info(), is_container(entry.command.handler)))
        .collect()
}

#[test]
fn names_are_unique_and_everything_is_described() {
    let mut seen = BTreeMap::new();
    for (name, info, _) in all() {
        assert_eq!(seen.insert(name.clone(), ()), None, "{name} is declared twice");
        assert!(name.bytes().all(|byte| byte.is_ascii_lowercase() || b"-|_.".contains(&byte) || byte.is_ascii_digit()));
        assert!(!info.summary.is_empty() && !info.summary.contains("TODO"), "{name}: summary");
        assert!(!info.complexity.is_empty() && !info.complexity.contains("TODO"), "{name}: complexity");
        assert!(info.since.split('.').count() == 3, "{name}: since");
    }
}

/// The fewest words that an argument takes.
fn words_min(argument: &Argument) -> usize {
    if argument.is_optional {
        return 0;
    }
    let token = usize::from(argument.token.is_some_and(|token| !token.is_empty()));
    match argument.kind {
        ArgKind::PureToken => 1,
        ArgKind::OneOf(choices) => token + choices.iter().map(words_min).min().unwrap_or(0),
        ArgKind::Block(parts) => token + parts.iter().map(words_min).sum::<usize>(),
        _ => token + 1,
    }
}

#[test]
fn arity_agrees_with_arguments() {
    for (name, info, is_container) in all() {
        // Valkey's MIGRATESLOTS and HOTKEYS START take fewer words than they need, and say themselves what is missing.
        if is_container || ["debug", "migrateslots"].contains(&info.name) || name == "hotkeys|start" {
            continue;
        }
        let names = name.split('|').count();
        let least = names + info.arguments.iter().map(words_min).sum::<usize>();
        // A minimum may be more than the arguments need: some of what is optional must be given.
        let agrees = match info.arity {
            Arity::Exactly(stated) => usize::from(stated) == least,
            Arity::AtLeast(stated) => usize::from(stated) >= least,
        };
        assert!(agrees, "{name}: the arguments need {least} words, the arity says {:?}", info.arity);
    }
}

#[test]
fn key_specs_and_key_arguments_agree() {
    fn visit(name: &str, arguments: &[Argument], specs: usize) {
        for argument in arguments {
            if let Some(spec) = argument.key_spec {
                assert!(usize::from(spec) < specs, "{name}: {} names key spec {spec} of {specs}", argument.name);
            }
            if let ArgKind::OneOf(nested) | ArgKind::Block(nested) = argument.kind {
                visit(name, nested, specs);
            }
        }
    }
    for (name, info, _) in all().iter() {
        visit(name, info.arguments, info.keys.len());
    }
}

/// What the real servers say, one command a line; see `line_of`. Left out is what is prose there, and in words of our own here or
/// not at all: summaries, complexities, what deprecated commands are replaced by, histories, notes of key specs.
const FACTS: &str = include_str!("../../data/commands.tsv");

/// Groups of commands that are meant to be whole.
const GROUPS: [&str; 18] = [
    "array",
    "bitmap",
    "cluster",
    "connection",
    "generic",
    "geo",
    "hash",
    "hyperloglog",
    "list",
    "module",
    "pubsub",
    "scripting",
    "server",
    "set",
    "sorted-set",
    "stream",
    "string",
    "transactions",
];

fn facts() -> BTreeMap<&'static str, &'static str> {
    let lines = FACTS.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| (line.split('\t').next().unwrap_or_default(), line)).collect()
}

#[test]
fn command_metadata_equals_that_of_the_reference_servers() {
    let facts = facts();
    let mut wrong: Vec<String> = Vec::new();
    // No other server has these commands.
    for (name, info, _) in
        all().into_iter().filter(|(name, info, _)| info.group != Group::Cache && name != "client|async-replication")
    {
        // No server of these releases has described its commands. They also added an option to CMS.INIT*.
        if ["8.12.0", "9.2.0"].contains(&info.since) || name.starts_with("cms.init") {
            continue;
        }
        let ours = line_of(&name, info);
        match facts.get(name.as_str()) {
            // The versions of RedisJSON, RediSearch and RedisTimeSeries at hand do not describe their commands.
            None if ["json.", "ft.", "_ft.", "ts.", "_ts.", "_proxy"].iter().any(|prefix| name.starts_with(prefix)) => {
            }
            None => wrong.push(format!("{name}: no such command")),
            Some(theirs) if is_sketch(&name) && without_permissions(theirs) == without_permissions(&ours) => {}
            Some(theirs) if changes_role(&name) && *theirs == ours.replace(" noscript", "") => {}
            Some(theirs) if name.starts_with('z') && with_fractions(theirs) == ours => {}
            Some(theirs) if name == "scan" && *theirs == ours.replace(" unfiltered:pure-token=UNFILTERED?", "") => {}
            Some(theirs) if *theirs != ours => wrong.push(format!("  ours: {ours}\ntheirs: {theirs}")),
            Some(_) => {}
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The commands that the reference servers allow in scripts, although they change a node's role.
fn changes_role(name: &str) -> bool {
    matches!(name, "cluster|failover" | "cluster|replicate")
}

/// Corrects the arguments of sorted sets that the reference servers declare as integers, although they accept
/// fractions.
fn with_fractions(line: &str) -> String {
    line.replace("increment:integer", "increment:double").replace("weight:integer", "weight:double")
}

#[test]
fn increments_and_weights_of_sorted_sets_are_declared_as_doubles() {
    for (name, info, _) in all().into_iter().filter(|(name, ..)| name.starts_with('z')) {
        let line = line_of(&name, info);
        assert_eq!(line, with_fractions(&line));
    }
}

fn is_sketch(name: &str) -> bool {
    ["bf.", "cf.", "cms.", "topk.", "tdigest."].iter().any(|prefix| name.starts_with(prefix))
}

/// Removes the key flags that Russet adds to RedisBloom's in order to enforce ACL key permissions.
fn without_permissions(line: &str) -> String {
    line.replace(",access", "").replace(",update", "")
}

#[test]
fn every_reference_command_is_implemented() {
    let ours: Vec<String> = all().into_iter().map(|(name, ..)| name).collect();
    let is_there = |name: &str| ours.iter().any(|known| known == name);
    let mut absent = Vec::new();
    for (name, line) in facts() {
        let group = line.split('\t').nth(1).unwrap_or_default();
        if GROUPS.contains(&group) && !is_there(name) {
            absent.push(name);
        }
    }
    assert!(absent.is_empty(), "missing: {}", absent.join(" "));
}

#[test]
fn rules_may_name_every_command_of_the_real_servers() {
    let catalog = permission::catalog(&CommandTable::new(FAMILIES));
    let mut seen = BTreeMap::new();
    for (_, entry) in catalog.iter() {
        assert_eq!(seen.insert(&entry.name, ()), None, "{} is listed twice", entry.name);
    }
    for (name, line) in facts() {
        let mut fields = line.split('\t').skip(1);
        // Sentinel speaks of none of our users; vector sets have categories of their own.
        if ["sentinel", "module"].contains(&fields.next().unwrap_or_default()) {
            continue;
        }
        let number = catalog.find(name.as_bytes()).unwrap_or_else(|| panic!("{name}: unknown to rules"));
        let categories = catalog.entry(number).map(|entry| entry.categories).expect("an entry");
        let ours = sorted(categories.names().map(|name| format!("@{name}")), " ");
        assert_eq!(Some(ours.as_str()), fields.nth(3), "{name}");
    }
}

/// A command as a line of the facts: name, group, since, arity, flags, categories, tips, key specs and arguments; what has
/// no order of its own is sorted.
fn line_of(name: &str, info: &CommandInfo) -> String {
    let categories = info.all_categories();
    let fields = [
        name.to_owned(),
        info.group.name().to_owned(),
        info.since.to_owned(),
        info.arity.number().to_string(),
        sorted(info.flags.names().map(str::to_owned), " "),
        sorted(categories.names().map(|name| format!("@{name}")), " "),
        sorted(info.tips.iter().map(|tip| (*tip).to_owned()), " "),
        info.keys.iter().map(spec_text).collect::<Vec<_>>().join("; "),
        arguments_text(info.arguments),
    ];
    fields.join("\t")
}

fn sorted(names: impl Iterator<Item = String>, between: &str) -> String {
    let mut names: Vec<String> = names.collect();
    names.sort();
    names.join(between)
}

/// `RW,access index 1 range 0 1 0`: flags, where keys begin, how they are found.
fn spec_text(spec: &KeySpec) -> String {
    let begin = match spec.begin {
        Begin::Index(index) => format!("index {index}"),
        Begin::Keyword(word, from) => format!("keyword {word} {from}"),
        Begin::Unknown => "unknown".to_owned(),
    };
    let find = match spec.find {
        Find::Range { last, step, limit } => format!("range {last} {step} {limit}"),
        Find::KeyNum { index, first, step } => format!("keynum {index} {first} {step}"),
        Find::Unknown => "unknown".to_owned(),
    };
    format!("{} {begin} {find}", sorted(spec.flags.names().map(str::to_owned), ","))
}

/// `name:type=TOKEN@spec?*+<since>deprecated!display{parts}`, each part where there is something to say.
fn arguments_text(arguments: &[Argument]) -> String {
    let texts: Vec<String> = arguments.iter().map(argument_text).collect();
    texts.join(" ")
}

fn argument_text(argument: &Argument) -> String {
    let mut text = format!("{}:{}", argument.name, argument.kind.name());
    let key_spec = argument.key_spec.map(|spec| spec.to_string());
    let marked = |mark: &str, value: Option<&str>| {
        value.filter(|value| !value.is_empty()).map_or(String::new(), |value| format!("{mark}{value}"))
    };
    text += &marked("=", argument.token);
    text += &marked("@", key_spec.as_deref());
    let flags = [(argument.is_optional, '?'), (argument.is_multiple, '*'), (argument.is_multiple_token, '+')];
    text.extend(flags.iter().filter(|(is_set, _)| *is_set).map(|(_, mark)| mark));
    text += &marked("<", argument.since);
    text += &marked(">", argument.deprecated_since);
    text += &marked("!", argument.display);
    if let ArgKind::OneOf(parts) | ArgKind::Block(parts) = argument.kind {
        text += &format!("{{{}}}", arguments_text(parts));
    }
    text
}

#[test]
fn lookup_ignores_case_and_nothing_else() {
    let table = CommandTable::new(FAMILIES);
    // Names of up to seven bytes are compared as one word.
    for name in ["get", "hgetall", "smembers", "zrevrangebyscore"] {
        let id = table.lookup(name.as_bytes()).expect(name);
        assert_eq!(table.lookup(name.to_uppercase().as_bytes()), Some(id));
        let padding = "\0".repeat(8);
        for other in
            [format!("\0{name}"), format!("{name}\0"), format!("{padding}{name}"), name.replacen('e', "\x05", 1)]
        {
            assert_eq!(table.lookup(other.as_bytes()), None, "{other:?}");
        }
    }
    // Bytes that are eight apart fold into the same position.
    assert_eq!(table.lookup(b"erevrangzbyscore"), None);
}
