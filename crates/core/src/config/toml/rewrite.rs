//! CONFIG REWRITE of a TOML file. Values are replaced in place; comments and order are preserved. An unchanged value
//! keeps its original spelling, including units. Missing directives are appended.

use std::ops::Range;

use super::{Pair, pairs, value_of};
use crate::config::directive::Directive;
use crate::config::file::{LoadError, words_of};
use crate::config::modules::sets_directives;
use crate::config::rewrite::{Extent, Owned, SIGNATURE, lines_of};
use crate::config::rewrite_plan::{Action, RewritePlan};
use crate::config::words::{quote, split_words};
use crate::config::{Config, DIRECTIVES, Origin};

/// Returns the rewritten content of a TOML file. `old` is the current content, which is empty if there is no file.
///
/// # Errors
/// If the old content is not a valid configuration, or TOML cannot represent a value.
pub(crate) fn rewrite(
    plan: &RewritePlan,
    old: &[u8],
    config: &Config,
    owned: &[Owned<'_>],
    extent: Extent,
) -> Result<Vec<u8>, String> {
    let pairs = pairs(old).map_err(|error| match error {
        LoadError::Line { number, message, .. } => format!("line {}: {message}", number.unwrap_or_default()),
        LoadError::Whole(message) => message,
        LoadError::Open { error, .. } => error.to_string(),
    })?;
    let mut file = OldFile { old, edits: Vec::new(), appended: Vec::new() };
    for pair in pairs.iter().filter(|pair| pair.name.eq_ignore_ascii_case("loadmodule")) {
        if !plan.keeps("loadmodule") && pair.lines.iter().any(|line| sets_directives(line)) {
            let kept = |line: &Vec<Vec<u8>>| {
                let words = if sets_directives(line) { &line[..1] } else { &line[..] };
                words.iter().map(|word| quote(word)).collect::<Vec<_>>().join(&b' ')
            };
            let lines: Vec<_> = pair.lines.iter().map(kept).collect();
            file.put("loadmodule", &[pair], &lines.iter().map(Vec::as_slice).collect::<Vec<_>>())?;
        }
    }
    let last_include = pairs.iter().rfind(|pair| pair.name.eq_ignore_ascii_case("include"));
    let default = Config::default();
    for directive in DIRECTIVES {
        let is_it = |pair: &&Pair| Directive::find(pair.name.as_bytes()).is_some_and(|it| std::ptr::eq(it, directive));
        let mine: Vec<&Pair> = pairs.iter().filter(is_it).collect();
        if let Some(action) = plan.action(directive.name()) {
            if let Action::Write { include_count, lines } = action {
                let include = if *include_count > 0 { last_include } else { None };
                file.put_after(include, directive.name(), &mine, lines)?;
            }
            continue;
        }
        if !mine.is_empty() && says(&mine, directive, config) {
            continue;
        }
        let mut lines = lines_of(directive, config, &default);
        if mine.is_empty() && extent == Extent::Needed {
            lines.retain(|line| line.is_forced);
        }
        let lines: Vec<&[u8]> = lines.iter().map(|line| line.words.as_slice()).collect();
        file.put(directive.name(), &mine, &lines)?;
    }
    for Owned { name, lines, .. } in owned {
        let mine: Vec<&Pair> = pairs.iter().filter(|pair| pair.name.eq_ignore_ascii_case(name)).collect();
        let there = mine.iter().flat_map(|pair| pair.lines.iter().cloned());
        let wanted = lines.iter().map(|line| split_words(line).unwrap_or_default());
        let include = if *name == "sentinel" && plan.moves_sentinel_key { last_include } else { None };
        if include.is_some() || !there.eq(wanted) {
            file.put_after(include, name, &mine, lines)?;
        }
    }
    Ok(file.into_bytes())
}

/// Whether the existing TOML `pairs` of `directive` already express its value in `config`.
fn says(pairs: &[&Pair], directive: &Directive, config: &Config) -> bool {
    let mut said = Config::default();
    let mut origin = Origin::FirstLine;
    for line in pairs.iter().flat_map(|pair| &pair.lines) {
        let is_read = words_of(directive, line).and_then(|words| directive.read(&mut said, &words, origin));
        if is_read.is_err() {
            return false;
        }
        origin = Origin::FurtherLine;
    }
    said.settle();
    directive.is_equal(&said, config)
}

struct OldFile<'a> {
    old: &'a [u8],
    /// The pending edits, each a byte range of the old content and its replacement. The ranges do not overlap.
    edits: Vec<(Range<usize>, String)>,
    appended: Vec<String>,
}

impl OldFile<'_> {
    /// Like `put`, but the value ends up after `include`. A key may occur only once, so an earlier one is moved.
    fn put_after(
        &mut self,
        include: Option<&Pair>,
        name: &str,
        pairs: &[&Pair],
        lines: &[Vec<u8>],
    ) -> Result<(), String> {
        let start = include.map_or(0, |include| include.value_at.end);
        let (earlier, later) = pairs.split_at(pairs.partition_point(|pair| pair.key_at.start < start));
        for pair in earlier {
            self.remove(pair);
        }
        self.put(name, later, &lines.iter().map(Vec::as_slice).collect::<Vec<_>>())
    }

    /// Writes the value given by `lines` at the first occurrence of the key `name`, or appends the key if the file
    /// lacks it. Removes the other occurrences. `pairs` are the existing occurrences.
    fn put(&mut self, name: &str, pairs: &[&Pair], lines: &[&[u8]]) -> Result<(), String> {
        if lines.is_empty() {
            for pair in pairs {
                self.remove(pair);
            }
            return Ok(());
        }
        let value = value_of(name, lines).ok_or_else(|| format!("the value of {name} is not UTF-8"))?;
        match pairs {
            [] => self.appended.push(format!("{name} = {value}\n")),
            [first, others @ ..] => {
                self.edits.push((first.value_at.clone(), value));
                for pair in others {
                    self.remove(pair);
                }
            }
        }
        Ok(())
    }

    /// Removes the lines of the document that hold `pair`, including a trailing comment.
    fn remove(&mut self, pair: &Pair) {
        let is_end = |byte: &u8| *byte == b'\n';
        let start = self.old[..pair.key_at.start].iter().rposition(is_end).map_or(0, |at| at + 1);
        let end = self.old[pair.value_at.end..]
            .iter()
            .position(is_end)
            .map_or(self.old.len(), |at| pair.value_at.end + at + 1);
        self.edits.push((start..end, String::new()));
    }

    fn into_bytes(mut self) -> Vec<u8> {
        self.edits.sort_by_key(|(range, _)| range.start);
        let mut out = Vec::new();
        let mut at = 0;
        for (range, text) in &self.edits {
            out.extend_from_slice(&self.old[at..range.start]);
            out.extend_from_slice(text.as_bytes());
            at = range.end;
        }
        out.extend_from_slice(&self.old[at..]);
        if !out.is_empty() && !out.ends_with(b"\n") {
            out.push(b'\n');
        }
        if !self.appended.is_empty() && !out.split(|byte| *byte == b'\n').any(|line| line.trim_ascii() == SIGNATURE) {
            if !out.is_empty() {
                out.push(b'\n');
            }
            out.extend_from_slice(SIGNATURE);
            out.push(b'\n');
        }
        for line in &self.appended {
            out.extend_from_slice(line.as_bytes());
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Text;
    use crate::config::file::tests::Memory;
    use crate::config::file::{Role, Sources, load};

    fn loaded(text: &str) -> Config {
        let mut files = Memory::new(&[("a.toml", text)]);
        let sources = Sources { path: Some(b"a.toml"), ..Sources::default() };
        load(sources, Role::Server, &mut files).unwrap_or_else(|error| panic!("{}\n{text}", error.report("x"))).config
    }

    /// Loads the file, changes the configuration, rewrites, and compares the new file with the configuration.
    fn rewritten(old: &str, change: impl Fn(&mut Config), extent: Extent) -> String {
        let mut config = loaded(old);
        change(&mut config);
        let new =
            rewrite(&RewritePlan::default(), old.as_bytes(), &config, &[], extent).expect("a file that can be written");
        let new = String::from_utf8(new).expect("UTF-8");
        assert_eq!(loaded(&new), config, "{new}");
        let again = rewrite(&RewritePlan::default(), new.as_bytes(), &config, &[], extent);
        assert_eq!(again.as_deref(), Ok(new.as_bytes()), "a rewritten file is not changed again");
        new
    }

    #[test]
    fn values_change_in_place_and_new_directives_are_appended() {
        let old = "# mine\nmaxmemory = \"100mb\" # much\n\n  'slave-read-only' = true\nport=1\nhz = 10\n\
                   rename-command = [[\"A\", \"B\"]]\nappendonly = true # go\nreplicaof = [\"h\", 1] # gone\n# the end";
        let new = rewritten(
            old,
            |config| {
                config.port = 7;
                config.requirepass = Text::from("a\"b c\u{1}\u{e9}");
                config.repl_backlog_size = 3 << 20;
                config.replicaof = Default::default();
                config.appendonly = false;
            },
            Extent::Needed,
        );
        let expected = "# mine\nmaxmemory = \"100mb\" # much\n\n  'slave-read-only' = true\nport=7\nhz = 10\n\
                        rename-command = [[\"A\", \"B\"]]\nappendonly = false # go\n# the end\n\n\
                        # Generated by CONFIG REWRITE\nrequirepass = 'a\"b c\u{1}\u{e9}'\nrepl-backlog-size = \"3mb\"\n";
        assert_eq!(new, expected.replace("'a\"b c\u{1}\u{e9}'", r#""a\"b c\u0001é""#));
    }

    #[test]
    fn module_arguments_become_directives() {
        let old = "loadmodule = [\"'my m/redistimeseries.so' RETENTION_POLICY 5\", \"m/redisearch.so NOGC\"]\n";
        for policy in [5, 7] {
            let changed = loaded(&format!("ts-retention-policy = {policy}"));
            let new = rewritten(old, |config| config.clone_from(&changed), Extent::Needed);
            assert!(new.contains("my m/redistimeseries.so") && new.contains("NOGC"), "{new}");
            assert!(!new.contains("RETENTION_POLICY"), "{new}");
        }
    }

    #[test]
    fn rules_on_several_lines_are_one_array() {
        let old = "save = [\n  [1, 2], # soon\n  \"3 4\"\n]\n";
        assert_eq!(rewritten(old, |_| {}, Extent::Needed), old);
        let two = |config: &mut Config| config.save.0.truncate(1);
        assert_eq!(rewritten(old, two, Extent::Needed), "save = [[1, 2]]\n");
        assert_eq!(rewritten(old, |config| config.save.0.clear(), Extent::Needed), "save = [[\"\"]]\n");
        let limits = |config: &mut Config| config.client_output_buffer_limit = loaded(LIMIT).client_output_buffer_limit;
        assert_eq!(rewritten("", limits, Extent::Needed), format!("# Generated by CONFIG REWRITE\n{LIMIT}"));
    }

    const LIMIT: &str = "client-output-buffer-limit = [[\"pubsub\", \"1mb\", 0, 7]]\n";

    #[test]
    fn every_directive_can_be_written_as_toml() {
        let all = rewritten("port = 3 # mine\n", |config| config.maxclients = 5, Extent::All);
        assert!(
            all.starts_with("port = 3 # mine\n\n# Generated by CONFIG REWRITE\nbind = [")
                && all.contains("\nmaxclients = 5\n")
        );
        assert_eq!(rewritten("", |_| {}, Extent::Needed), "");
    }

    #[test]
    fn acl_user_lines_replace_those_in_the_file() {
        let users = |lines: &[&[u8]]| Owned {
            name: "user",
            lines: lines.iter().map(|line| line.to_vec()).collect(),
            key: |_| 0,
        };
        let write = |old: &str, lines: &[&[u8]]| {
            let new =
                rewrite(&RewritePlan::default(), old.as_bytes(), &Config::default(), &[users(lines)], Extent::Needed);
            String::from_utf8(new.expect("a file that can be written")).expect("UTF-8")
        };
        let old = "user = [\"bob on\"] # who\n";
        assert_eq!(write(old, &[b"bob on"]), old);
        assert_eq!(
            write(old, &[b"default on", b"bob off"]),
            "user = [[\"default\", \"on\"], [\"bob\", \"off\"]] # who\n"
        );
        assert_eq!(write(old, &[]), "");
        assert_eq!(write("", &[b"bob"]), "# Generated by CONFIG REWRITE\nuser = [[\"bob\"]]\n");
    }

    #[test]
    fn values_that_toml_cannot_represent_are_refused() {
        let write = |old: &[u8], config: &Config| rewrite(&RewritePlan::default(), old, config, &[], Extent::Needed);
        let config = Config { requirepass: Text(vec![0xff]), ..Config::default() };
        assert_eq!(write(b"", &config), Err("the value of requirepass is not UTF-8".to_owned()));
        assert!(write(b"port = 1\nport 2", &Config::default()).is_err_and(|why| why.starts_with("line 2: ")));
    }
}
