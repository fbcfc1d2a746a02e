//! Decides how a rewrite treats the directives that included files set. The rule is:
//!
//! **A restart after a rewrite gives the running configuration, and a value that only an included file sets still
//! follows that file.**
//!
//! A value *follows* an included file if the next start takes it from there, and it either equals the running value or
//! has not changed at run time. In the second case the file has been edited, and the edit is meant for the next start.
//! A rewrite leaves such a value alone. It writes any other value after the last `include` that sets the directive, and
//! leaves the main file's lines before that `include` as they are. Options are read last, so they still win.
//!
//! Each client class of `client-output-buffer-limit`, each user of `user-limit` and each setting of a sentinel is a
//! value of its own. The save points are one value.

use std::collections::{BTreeMap, BTreeSet};

use super::directive::{Directive, Flags};
use super::file::words_of;
use super::rewrite::Extent;
use super::setting::{Origin, Shape};
use super::source_lines::{LineSource, SourceLine};
use super::table::{Config, DIRECTIVES};
use super::words::{quote_if_needed, split_words};

/// The arguments that clear a value.
const EMPTY: &[u8] = b"\"\"";

/// How to rewrite the directives that included files set. The default plan suits a file without includes.
#[derive(Default)]
pub struct RewritePlan {
    actions: BTreeMap<&'static str, Action>,
    /// Whether the key `sentinel` of a TOML file must come after the key `include`.
    pub(super) moves_sentinel_key: bool,
}

pub(super) enum Action {
    /// Leaves the main file's lines as they are.
    Keep,
    /// Replaces the lines that come after the main file's first `include_count` includes.
    Write { include_count: usize, lines: Vec<Vec<u8>> },
}

/// The running configuration, and how it has changed at run time.
pub struct Changes<'a> {
    pub running: &'a Config,
    /// The configuration at the start, or at the last successful rewrite.
    pub saved: &'a Config,
    /// The directives that commands have assigned since then, even if they left them with the saved value.
    pub assigned: &'a BTreeSet<&'static str>,
}

/// The value of each setting of a sentinel, by its option and, if it has one, its master's name.
pub type SentinelSettings = BTreeMap<Vec<Vec<u8>>, Vec<u8>>;

/// The lines that express each value of a directive, by client class or user. Other directives have one empty key.
type Values = BTreeMap<Vec<u8>, Vec<Vec<u8>>>;

impl RewritePlan {
    /// `lines` are those that a start would read with the main file's old content.
    pub fn new(lines: &[SourceLine], changes: &Changes<'_>, extent: Extent) -> RewritePlan {
        let mut plan = RewritePlan::default();
        let mut by_directive: BTreeMap<&str, Vec<&SourceLine>> = BTreeMap::new();
        for line in lines {
            if let Some(directive) = Directive::find(&line.name) {
                by_directive.entry(directive.name()).or_default().push(line);
            }
        }
        for directive in DIRECTIVES {
            let Some(lines) = by_directive.get(directive.name()) else { continue };
            let is_moot = directive.name() == "replicaof" && changes.running.cluster_enabled;
            let is_included = lines.iter().any(|line| line.is_included());
            let is_source_aware = changes.running.config_rewrite_source_aware && extent == Extent::Needed;
            let is_settled = is_source_aware && !is_moot && is_settled_by_source(directive, lines, changes.running);
            if is_settled || has_foreign_value(directive, lines, changes) {
                plan.keep(directive.name());
                continue;
            }
            // Without a plan, a line for one client class makes a rewrite add the defaults of the others. They would
            // override an included file that sets those classes later.
            let has_classes = directive.name() == "client-output-buffer-limit" && extent == Extent::Needed;
            let needs_plan = is_included || has_classes;
            if is_moot || !needs_plan {
                continue;
            }
            let directive_lines = DirectiveLines { directive, lines };
            let own_keys = directive_lines.own_keys(changes, extent);
            plan.actions.insert(directive.name(), directive_lines.action(&own_keys, changes.running, extent));
        }
        plan
    }

    /// A plan that rewrites nothing but `dir`, which decides which files a relative `include` names.
    pub fn for_dir_only(mut self) -> RewritePlan {
        for name in DIRECTIVES.iter().map(Directive::name).chain(["loadmodule"]) {
            if name != "dir" {
                self.actions.insert(name, Action::Keep);
            }
        }
        self
    }

    /// Treats `dir` as the other plan does.
    pub fn adopt_dir(&mut self, mut other: RewritePlan) {
        match other.actions.remove("dir") {
            Some(action) => self.actions.insert("dir", action),
            None => self.actions.remove("dir"),
        };
    }

    /// Leaves the main file's lines of this directive as they are, and adds none.
    pub fn keep(&mut self, name: &'static str) {
        self.actions.insert(name, Action::Keep);
    }

    /// Removes the main file's lines of this directive.
    pub fn remove(&mut self, name: &'static str) {
        self.actions.insert(name, Action::Write { include_count: 0, lines: Vec::new() });
    }

    /// Applies the rule to `wanted`, the `sentinel` lines that express a sentinel's state without any included file.
    pub fn adjust_sentinel_lines(
        &mut self,
        wanted: &mut Vec<Vec<u8>>,
        lines: &[SourceLine],
        running: &SentinelSettings,
        saved: &SentinelSettings,
        is_toml: bool,
    ) {
        let mut overridden = Vec::new();
        let mut overriding = Vec::new();
        for (key, value) in running {
            let sets_key = |line: &&SourceLine| line.name == b"sentinel" && sentinel_key(&line.arguments) == *key;
            let lines: Vec<&SourceLine> = lines.iter().filter(sets_key).collect();
            let Some(last_included) = lines.iter().rposition(|line| line.is_included()) else { continue };
            wanted.retain(|line| sentinel_key(&split_words(line).unwrap_or_default()) != *key);
            let earlier = lines[..last_included].iter().filter(|line| line.source == LineSource::MainFile);
            overridden.extend(earlier.map(|line| join_quoted(&line.arguments)));
            let is_included = last_included + 1 == lines.len();
            let is_equal = lines[last_included].arguments.last() == Some(value);
            let is_unchanged = saved.get(key) == Some(value);
            if !(is_included && (is_equal || is_unchanged)) {
                overriding.push([join_quoted(key), quote_if_needed(value)].join(&b' '));
            }
        }
        // A TOML file has all the lines in one array, so it cannot keep some of them before the `include`.
        self.moves_sentinel_key = is_toml && !overriding.is_empty();
        if !self.moves_sentinel_key {
            wanted.extend(overridden);
        }
        wanted.extend(overriding);
    }

    /// None if the directive is rewritten as in a file without includes.
    pub(super) fn action(&self, name: &str) -> Option<&Action> {
        self.actions.get(name)
    }

    pub(super) fn keeps(&self, name: &str) -> bool {
        matches!(self.action(name), Some(Action::Keep))
    }
}

/// All the lines of one directive, in the order in which a start reads them.
struct DirectiveLines<'a> {
    directive: &'static Directive,
    lines: &'a [&'a SourceLine],
}

impl DirectiveLines<'_> {
    /// The keys of the values that do not follow an included file.
    fn own_keys(&self, changes: &Changes<'_>, extent: Extent) -> BTreeSet<Vec<u8>> {
        let directive = self.directive;
        let running = values_of(directive, changes.running);
        let saved = values_of(directive, changes.saved);
        let next_config = evaluate(directive, self.lines.iter().copied());
        let next = values_of(directive, &next_config);
        // A relative `dir` would name another directory after a start from elsewhere.
        let is_relative_dir = directive.name() == "dir" && !next_config.dir.starts_with(b"/");
        let default = values_of(directive, &Config::default());
        // CONFIG SET may have named another class or user, so only a difference counts for those.
        let is_assigned = !is_keyed(directive) && changes.assigned.contains(directive.name());
        let mut keys: BTreeSet<Vec<u8>> = self.lines.iter().flat_map(|line| self.keys_in(line)).collect();
        keys.extend(running.keys().filter(|key| running.get(*key) != default.get(*key)).cloned());
        keys.retain(|key| {
            let is_unchanged = !is_assigned && running.get(key) == saved.get(key);
            let is_equal = running.get(key) == next.get(key);
            let follows = self.is_included(key) && !is_relative_dir && (is_unchanged || is_equal);
            !follows || extent == Extent::All
        });
        keys
    }

    fn action(&self, own_keys: &BTreeSet<Vec<u8>>, running: &Config, extent: Extent) -> Action {
        let directive = self.directive;
        let running = values_of(directive, running);
        // The value of an option is saved too, because the next start may omit the option.
        let file_lines = self.lines.iter().copied().filter(|line| line.is_reached_from_main_file());
        let in_files = values_of(directive, &evaluate(directive, file_lines));
        if extent == Extent::Needed && own_keys.iter().all(|key| running.get(key) == in_files.get(key)) {
            return Action::Keep;
        }
        let last_included = self.lines.iter().rposition(|line| line.include_number().is_some());
        let (earlier, later) = self.lines.split_at(last_included.map_or(0, |index| index + 1));
        let mut lines = Vec::new();
        let needs_clearing = match directive.name() {
            // Save points accumulate, so those of the included files must be cleared first.
            "save" => !earlier.is_empty() && running.values().flatten().any(|line| line != EMPTY),
            "user-limit" => later.iter().any(|line| line.source == LineSource::MainFile && self.clears(line)),
            _ => false,
        };
        if needs_clearing {
            lines.push(EMPTY.to_vec());
        }
        let earlier_keys: BTreeSet<Vec<u8>> = earlier.iter().flat_map(|line| self.keys_in(line)).collect();
        let mut keys = Vec::from_iter(own_keys);
        // Files usually list this class last, and their comments should stay beside its line.
        keys.sort_by_key(|key| *key == b"pubsub");
        for key in keys {
            match running.get(key) {
                Some(value) => lines.extend_from_slice(value),
                // Only a user without limits has no value.
                None if earlier_keys.contains(key) => lines.push([&quote_if_needed(key)[..], b" 0 0 0"].concat()),
                None => {}
            }
        }
        let include_count = earlier.last().and_then(|line| line.include_number()).unwrap_or(0);
        Action::Write { include_count, lines }
    }

    /// Whether the next start takes the value of this key, or one of the save points, from an included file.
    fn is_included(&self, key: &[u8]) -> bool {
        let accumulates = self.directive.name() == "save";
        for line in self.lines.iter().rev() {
            let clears = self.clears(line);
            if !clears && !self.keys_in(line).iter().any(|own| own == key) {
                continue;
            }
            if line.is_included() || clears || !accumulates {
                return line.is_included();
            }
        }
        false
    }

    /// Whether the line discards what earlier lines have accumulated.
    fn clears(&self, line: &SourceLine) -> bool {
        let can_be_cleared = matches!(self.directive.name(), "save" | "user-limit");
        can_be_cleared && words_of(self.directive, &line.arguments).is_ok_and(|words| words == [b""])
    }

    /// The keys of the values that the line sets.
    fn keys_in(&self, line: &SourceLine) -> Vec<Vec<u8>> {
        if !is_keyed(self.directive) {
            return vec![Vec::new()];
        }
        let words = words_of(self.directive, &line.arguments).unwrap_or_default();
        let key_of = |[name, ..]: &[&[u8]; 4]| match self.directive.name() {
            "user-limit" => name.to_vec(),
            _ if name.eq_ignore_ascii_case(b"slave") => b"replica".to_vec(),
            _ => name.to_ascii_lowercase(),
        };
        words.as_chunks().0.iter().map(key_of).collect()
    }
}

/// Whether the directive's lines are groups of four words, each of which sets the value of one client class or user.
fn is_keyed(directive: &Directive) -> bool {
    matches!(directive.name(), "client-output-buffer-limit" | "user-limit")
}

/// The configuration that these lines of the directive give. Invalid lines are skipped.
fn evaluate<'a>(directive: &Directive, lines: impl Iterator<Item = &'a SourceLine>) -> Config {
    let mut config = Config::default();
    let mut origin = Origin::FirstLine;
    for line in lines {
        let Ok(words) = words_of(directive, &line.arguments) else { continue };
        let mut candidate = config.clone();
        if directive.read(&mut candidate, &words, origin).is_ok() {
            config = candidate;
            origin = Origin::FurtherLine;
        }
    }
    config.settle();
    config
}

fn values_of(directive: &Directive, config: &Config) -> Values {
    let mut lines: Vec<Vec<u8>> =
        directive.lines(config, &Config::default()).into_iter().map(|line| line.words).collect();
    if is_keyed(directive) {
        let entry_of = |line: Vec<u8>| Some((split_words(&line).ok()?.into_iter().next()?, vec![line]));
        return lines.into_iter().filter(|line| line != EMPTY).filter_map(entry_of).collect();
    }
    // An unset value usually has no line, but needs one to override an included file.
    if lines.is_empty() {
        lines.push(if directive.name() == "replicaof" { b"no one".to_vec() } else { EMPTY.to_vec() });
    }
    Values::from([(Vec::new(), lines)])
}

/// The words of a `sentinel` line without its value, in the spelling of [`SentinelSettings`].
fn sentinel_key(arguments: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let [option, names @ .., _] = arguments else { return Vec::new() };
    let option = String::from_utf8_lossy(option).to_ascii_lowercase().replace("primary-", "master-");
    [&[option.into_bytes()], names].concat()
}

fn join_quoted(words: &[Vec<u8>]) -> Vec<u8> {
    words.iter().map(|word| quote_if_needed(word)).collect::<Vec<_>>().join(&b' ')
}

/// For `config-rewrite-source-aware`: whether the invocation sets the directive, or its lines give the running value.
fn is_settled_by_source(directive: &Directive, lines: &[&SourceLine], running: &Config) -> bool {
    let is_of_invocation = |line: &&SourceLine| {
        matches!(line.source, LineSource::Invocation | LineSource::Included { include_number: None, .. })
    };
    if lines.iter().any(is_of_invocation) {
        return true;
    }
    let are_lines_kept = lines.iter().all(|line| line.is_reached_from_main_file());
    let next = evaluate(directive, lines.iter().copied());
    are_lines_kept && values_of(directive, &next) == values_of(directive, running)
}

/// Whether the file has a value that Russet replaces with another, which is still in effect. Its lines stay, so that
/// the server that the file was written for finds its setting again.
fn has_foreign_value(directive: &Directive, lines: &[&SourceLine], changes: &Changes<'_>) -> bool {
    if directive.flags.contains(Flags::ABSENT) {
        return true;
    }
    let [line] = lines else { return false };
    let [word] = &line.arguments[..] else { return false };
    let shown = directive.show(changes.running);
    let is_synonym = matches!(directive.shape, Shape::Bool) && !word.eq_ignore_ascii_case(&shown);
    if !is_synonym || line.source != LineSource::MainFile || changes.assigned.contains(directive.name()) {
        return false;
    }
    let mut config = Config::default();
    directive.read(&mut config, &[word], Origin::FirstLine).is_ok() && directive.show(&config) == shown
}
