//! Help, completions and hints, from the server's reply to COMMAND DOCS.

use std::collections::{BTreeMap, BTreeSet};

use crate::admin::{Frame, FrameExt};
use crate::output::{printable, wrap};
use crate::resp::split_args;

/// Commands and subcommands by their names in upper case, such as `CLIENT KILL`.
#[derive(Default)]
pub(super) struct Help(BTreeMap<String, Entry>);

struct Entry {
    /// The syntax of each argument.
    arguments: Vec<String>,
    keywords: BTreeSet<String>,
    summary: String,
    since: String,
    group: String,
}

impl Help {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, docs: &Frame) {
        for [name, doc] in docs.elements().as_chunks().0 {
            let mut keywords = BTreeSet::new();
            let arguments = syntax(doc, &mut keywords);
            let [summary, since, group] = ["summary", "since", "group"].map(|name| text(doc, name));
            let name = printable(&name.text()).to_uppercase().replace('|', " ");
            self.0.insert(name, Entry { arguments, keywords, summary, since, group });
            self.add(field(doc, "subcommands"));
        }
    }

    /// Describes a command with its subcommands, or an `@group`. For any other topic, it lists the groups.
    pub(super) fn describe(&self, topic: &str) -> String {
        if self.is_empty() {
            return "There is no help, because the server has not answered COMMAND DOCS.\n".to_owned();
        }
        let prefix = format!("{} ", topic.to_uppercase());
        let group = topic.strip_prefix('@');
        let mut text = String::new();
        for (name, entry) in &self.0 {
            if format!("{name} ").starts_with(&prefix)
                || group.is_some_and(|group| entry.group.eq_ignore_ascii_case(group))
            {
                text += &wrap(format!("{name} {}", entry.arguments.join(" ")).trim_end());
                text += &wrap(&format!("  {} (@{}, since {})\n", entry.summary, entry.group, entry.since));
            }
        }
        if text.is_empty() {
            let groups: BTreeSet<String> = self.0.values().map(|entry| format!(" @{}", entry.group)).collect();
            text += "Type `help COMMAND` or `help @GROUP`. Tab completes, Ctrl-R searches the\nhistory, and `quit` exits.\n";
            text += &wrap(&format!("Groups:{}", String::from_iter(groups)));
        }
        text
    }

    /// The commands, subcommands or keywords that start with `word` and may follow `before`. They use the same letter
    /// case as `word`.
    pub(super) fn completions(&self, before: &str, word: &str) -> Vec<String> {
        let before: String = before.split_whitespace().map(|word| word.to_uppercase() + " ").collect();
        let before = before.strip_prefix("HELP ").unwrap_or(&before);
        let names = self.0.keys().filter_map(|name| name.strip_prefix(before)).filter(|rest| !rest.contains(' '));
        let keywords = self.find(before).into_iter().flat_map(|(entry, _)| &entry.keywords).map(String::as_str);
        let upper = word.to_uppercase();
        let matches = names.chain(keywords).filter(|candidate| candidate.starts_with(&upper));
        matches.map(|candidate| if word == upper { candidate.to_owned() } else { candidate.to_lowercase() }).collect()
    }

    /// A hint with the arguments that may follow. There is no hint once it is ambiguous which argument comes next.
    pub(super) fn hint(&self, line: &str) -> Option<String> {
        let (entry, typed_count) = self.find(line)?;
        let (typed, rest) = entry.arguments.split_at_checked(typed_count)?;
        let space = if line.ends_with(' ') { "" } else { " " };
        typed.iter().all(|argument| !argument.contains([' ', '['])).then(|| format!("{space}{}", rest.join(" ")))
    }

    /// Finds the command in an input line, and returns it with the number of arguments typed so far.
    fn find(&self, line: &str) -> Option<(&Entry, usize)> {
        let words = split_args(line.as_bytes())?;
        [2, 1].into_iter().find_map(|length| {
            let name = String::from_utf8_lossy(&words.get(..length)?.join(&b' ')).to_uppercase();
            Some((self.0.get(&name)?, words.len() - length))
        })
    }
}

/// The syntax of each argument of a command, a block or a choice.
fn syntax(parent: &Frame, keywords: &mut BTreeSet<String>) -> Vec<String> {
    let describe = |argument: &Frame| {
        let has_flag = |flag: &str| field(argument, "flags").elements().iter().any(|own| own.text() == flag);
        let value = match text(argument, "type").as_str() {
            "pure-token" => String::new(),
            "oneof" => syntax(argument, keywords).join("|"),
            "block" => syntax(argument, keywords).join(" "),
            _ => Some(text(argument, "display_text")).filter(|text| !text.is_empty()).unwrap_or(text(argument, "name")),
        };
        let keyword = text(argument, "token");
        let mut whole = format!("{keyword} {value}").trim().to_owned();
        keywords.extend(Some(keyword).filter(|keyword| !keyword.is_empty()));
        if has_flag("multiple") {
            whole = format!("{whole} [{} ...]", if has_flag("multiple_token") { &whole } else { &value });
        }
        if has_flag("optional") { format!("[{whole}]") } else { whole }
    };
    field(parent, "arguments").elements().iter().map(describe).collect()
}

fn field<'a>(map: &'a Frame, name: &str) -> &'a Frame {
    let pair = map.elements().as_chunks().0.iter().find(|[key, _]| key.bytes() == name.as_bytes());
    pair.map_or(&Frame::Null, |[_, value]| value)
}

fn text(map: &Frame, name: &str) -> String {
    printable(&field(map, name).text())
}
