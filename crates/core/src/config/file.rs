//! Loads a [`Config`] from configuration files, standard input and the command line.
//!
//! A redis.conf is lines of words ([`super::words`]); `#` begins a comment only at the start of a line; names are
//! case-insensitive. A repeated directive overrides the earlier value, or extends it if the value is a list of rules.
//! Command-line options are converted to redis.conf lines and read last. A file whose name ends in `.toml` is read by
//! [`super::toml`].

use crate::base::disk::reason;
use crate::base::text::{with_line_feeds, without_mark};

use super::choice::not_one_of;
use super::directive::Directive;
use super::modules::{self, BuiltInModule};
use super::protected_mode;
use super::rewrite::SIGNATURE;
use super::setting::{Origin, Shape};
use super::source_lines::without_secrets;
use super::table::{Config, DIRECTIVES};
use super::words::{quote, split_words};
use std::fmt::Write as _;
use std::io;

/// The file system operations that the loader needs.
pub trait ConfigFiles {
    /// The content of a file.
    fn read(&mut self, path: &[u8]) -> io::Result<Vec<u8>>;
    /// The paths that an `include` pattern matches, in order. Matching no file is not an error.
    fn expand(&mut self, pattern: &[u8]) -> Vec<Vec<u8>>;
    /// Makes `dir` the working directory: later relative paths start there.
    fn enter(&mut self, dir: &[u8]) -> io::Result<()>;
}

/// Whether the process is a server or a sentinel: only the latter may have `sentinel` lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// An ordinary server.
    Server,
    /// Started as redis-sentinel or with `--sentinel`.
    Sentinel,
}

/// The sources of a configuration. Each is optional.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sources<'a> {
    /// Path of the file.
    pub path: Option<&'a [u8]>,
    /// The content of standard input, if the command line requested reading it.
    pub stdin: Option<&'a [u8]>,
    /// The command-line options, converted to configuration lines.
    pub options: &'a [u8],
}

/// A line that another module interprets, with the context for error messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The 1-based line number. None for a command-line option when no configuration file was given.
    pub(crate) number: Option<usize>,
    /// The line as written.
    pub(crate) text: Vec<u8>,
    /// The line's words. The first is converted to lower case.
    pub words: Vec<Vec<u8>>,
}

impl Entry {
    /// Creates an error that refers to this line.
    pub fn error(&self, message: impl Into<String>) -> LoadError {
        LoadError::Line { number: self.number, text: self.text.clone(), message: message.into() }
    }
}

/// A loaded configuration, and the lines that other modules interpret because they are not in the directive table. Each
/// list of lines is in order of appearance.
#[derive(Clone, Debug, Default)]
pub struct Loaded {
    /// The directives.
    pub config: Config,
    /// The `user` lines, which define ACL users. Each user name occurs once.
    pub users: Vec<Entry>,
    /// The `rename-command` lines, with three words each. The loader does not check that the command exists.
    pub rename_commands: Vec<Entry>,
    /// `loadmodule` lines.
    pub load_modules: Vec<Entry>,
    /// `sentinel` lines.
    pub sentinel: Vec<Entry>,
    /// The lines whose name contains a dot, which are settings of modules.
    pub module_settings: Vec<Entry>,
    /// Directives that requested an unsupported feature, and were reset to their defaults.
    pub left_out: Vec<&'static Directive>,
    /// The names of skipped directives and module arguments, which configure features that this server lacks. Their
    /// values are not kept.
    pub skipped: Vec<String>,
    /// Whether the operator has turned `protected-mode` off. Neither a sentinel's default counts, nor a line below the
    /// signature of a rewrite, because Redis and Russet 0.9.0 write that default there unasked.
    pub waives_protected_mode: bool,
}

/// Why a configuration was refused.
#[derive(Debug)]
pub enum LoadError {
    /// A line is invalid.
    Line {
        /// The 1-based line number. None for a command-line option when no configuration file was given.
        number: Option<usize>,
        /// The line as written.
        text: Vec<u8>,
        /// A description of the error.
        message: String,
    },
    /// The lines contradict each other.
    Whole(String),
    /// A file cannot be read.
    Open {
        /// The file's path.
        path: Vec<u8>,
        /// The cause of the failure.
        error: io::Error,
    },
}

impl LoadError {
    /// The text for standard error. `product` names the server and its version.
    pub fn report(&self, product: &str) -> String {
        let mut out = String::new();
        // Writing to a String cannot fail.
        let _ = match self {
            LoadError::Open { path, error } => {
                let path = String::from_utf8_lossy(path);
                writeln!(out, "Fatal error, can't open config file '{path}': {}", reason(error))
            }
            LoadError::Whole(message) => writeln!(out, "\n*** FATAL CONFIG FILE ERROR ({product}) ***\n{message}"),
            LoadError::Line { number, text, message } => {
                let text = without_secrets(text);
                let place = match number {
                    Some(number) => format!("configuration file, at line {number}"),
                    None => "command line".to_owned(),
                };
                writeln!(
                    out,
                    "\n*** FATAL CONFIG FILE ERROR ({product}) ***\nReading the {place}\n>>> '{text}'\n{message}"
                )
            }
        };
        out
    }
}

/// The default port of a sentinel.
const SENTINEL_PORT: u16 = 26_379;

/// Reads all sources in order: file, standard input, command line.
pub fn load(sources: Sources<'_>, role: Role, files: &mut dyn ConfigFiles) -> Result<Loaded, LoadError> {
    load_with_overrides(sources, role, files).map(|(loaded, _)| loaded)
}

/// Like [`load`]. Also returns the directives that are set by a file which an option or standard input includes, and
/// `user` if any included file defines a user or a role. CONFIG REWRITE cannot save changes to those.
pub fn load_with_overrides(
    sources: Sources<'_>,
    role: Role,
    files: &mut dyn ConfigFiles,
) -> Result<(Loaded, Vec<&'static str>), LoadError> {
    let has_file = sources.path.is_some() || sources.stdin.is_some();
    let seen = Vec::new();
    let overridden = Vec::new();
    let mut loader = Loader {
        loaded: Loaded::default(),
        seen,
        overridden,
        role,
        has_file,
        main_line_count: 0,
        is_past_main_file: false,
        operator_protected_mode: None,
        files_left: FILES_MAX,
        files,
    };
    if role == Role::Sentinel {
        // Clients expect sentinels on this port, and a sentinel must be reachable from other machines.
        loader.loaded.config.port = SENTINEL_PORT;
        loader.loaded.config.protected_mode = false;
    }
    let mut text = Vec::new();
    if let Some(path) = sources.path {
        let content = loader.open(path)?;
        if is_toml(path) {
            loader.read_toml(&content)?;
        } else {
            text = content;
        }
    }
    let main_line_count = text.split_inclusive(|byte| *byte == b'\n').count();
    if let Some(stdin) = sources.stdin {
        if !text.is_empty() && !text.ends_with(b"\n") {
            text.push(b'\n');
        }
        text.extend(text_of("standard input", stdin)?);
    }
    // Add a newline before the options, so that errors report the same line numbers as Redis.
    text.push(b'\n');
    text.extend_from_slice(sources.options);
    loader.main_line_count = main_line_count;
    loader.read_lines(&text, 0)?;
    let mut loaded = loader.loaded;
    loaded.config.settle();
    let operator_wants_protected_mode = loader.operator_protected_mode;
    if role == Role::Sentinel {
        // The `protected-mode no` that a rewrite has generated must not override the operator's line.
        loaded.config.protected_mode |= operator_wants_protected_mode == Some(true);
    }
    loaded.waives_protected_mode =
        !loaded.config.protected_mode && !operator_wants_protected_mode.unwrap_or(protected_mode::is_default());
    loaded.left_out = reset_unsupported(&mut loaded.config);
    loaded.config.check_bus_secrets().map_err(|reason| LoadError::Whole(reason.to_owned()))?;
    loaded.config.check_databases().map_err(LoadError::Whole)?;
    if loaded.config.cluster_enabled && !loaded.config.replicaof.host.is_empty() {
        return Err(LoadError::Whole("replicaof directive not allowed in cluster mode".to_owned()));
    }
    Ok((loaded, loader.overridden))
}

/// The parsed command line, before any file is read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandLine {
    /// The file, if the first argument names one.
    pub path: Option<Vec<u8>>,
    /// Whether to read standard input too. A lone `-` as the first or last argument requests that.
    pub reads_stdin: bool,
    /// The options, converted to redis.conf lines.
    pub options: Vec<u8>,
}

/// Parses the arguments after the program's name into a [`CommandLine`]. Each `--name` starts a directive, and the
/// following arguments are its values. The argument directly after a `--name` is a value even if it starts with dashes,
/// except after `--save` and `--sentinel`, which need no value.
pub fn parse_command_line(arguments: &[&[u8]]) -> CommandLine {
    let mut line = CommandLine::default();
    let mut rest = arguments;
    if let [first, tail @ ..] = arguments
        && !first.starts_with(b"-")
    {
        line.path = Some(first.to_vec());
        rest = tail;
    }
    let has_path = line.path.is_some();
    let mut may_begin_name = true;
    for (place, argument) in rest.iter().enumerate() {
        let is_last = place + 1 == rest.len();
        if *argument == b"-" && (is_last || (place == 0 && !has_path)) {
            line.reads_stdin = true;
            continue;
        }
        let name = if may_begin_name { argument.strip_prefix(b"--") } else { None };
        let Some(name) = name else {
            line.options.extend(quote(argument));
            line.options.push(b' ');
            may_begin_name = true;
            continue;
        };
        if !line.options.is_empty() {
            line.options.push(b'\n');
        }
        line.options.extend_from_slice(name);
        line.options.push(b' ');
        let is_alone = split_words(argument).is_ok_and(|words| words.len() == 1);
        let next_is_name = rest.get(place + 1).is_none_or(|next| next.starts_with(b"--"));
        let may_stand_alone = match name.to_ascii_lowercase().as_slice() {
            b"save" => {
                if next_is_name {
                    line.options.extend_from_slice(b"\"\"");
                }
                true
            }
            name => name == b"sentinel",
        };
        may_begin_name = !is_alone || (may_stand_alone && next_is_name);
    }
    line
}

/// The maximum number of files read for one configuration. It bounds the work for a file that includes itself twice.
pub(super) const FILES_MAX: usize = 1000;
/// The maximum nesting depth of `include`.
pub(super) const DEPTH_MAX: usize = 32;

/// Obsolete directives of older servers. They are accepted with one value, and ignored.
const OBSOLETE: [&[u8]; 3] = [b"list-max-ziplist-entries", b"list-max-ziplist-value", b"lua-replicate-commands"];

/// Name prefixes of the directives of Redis's modules, and of those that earlier releases have skipped. A line with such
/// a prefix is skipped unless the directive table accepts it. None of them may protect data or restrict access.
const SKIPPED: &[&[u8]] = &[
    b"search-",
    b"ts-",
    b"bgsave-default-method",
    b"cluster-replica-priority",
    b"forkless-",
    b"json-legacy-rdb-depth-limit",
    b"maxmemory-scripts",
    b"off-cpu-tracking",
    b"priority-preemptive-poll-interval-us",
    b"repl-compression",
    b"repl-throttling-enabled",
    b"stream-stats",
    b"tls-alt-",
    b"tls-groups",
];

struct Loader<'a> {
    loaded: Loaded,
    /// The directives seen so far, and the number of lines of each.
    seen: Vec<(&'static Directive, usize)>,
    /// See [`load_with_overrides`].
    overridden: Vec<&'static str>,
    role: Role,
    /// Whether a configuration file precedes the command-line options.
    has_file: bool,
    /// How many lines of the outermost text come from the main file. Standard input and the options follow them.
    main_line_count: usize,
    is_past_main_file: bool,
    /// The value of the last `protected-mode` line that the operator has written.
    operator_protected_mode: Option<bool>,
    files_left: usize,
    files: &'a mut dyn ConfigFiles,
}

impl Loader<'_> {
    fn open(&mut self, path: &[u8]) -> Result<Vec<u8>, LoadError> {
        let content = match self.files_left.checked_sub(1) {
            Some(left) => {
                self.files_left = left;
                self.files.read(path)
            }
            None => Err(io::Error::other("too many included files")),
        };
        let content = content.map_err(|error| LoadError::Open { path: path.to_vec(), error })?;
        text_of(&String::from_utf8_lossy(path), &content)
    }

    fn read_lines(&mut self, text: &[u8], depth: usize) -> Result<(), LoadError> {
        let operator_line_count = lines_before_signature(text);
        for (place, line) in text.split(|byte| *byte == b'\n').enumerate() {
            let is_invocation = depth == 0 && place >= self.main_line_count;
            self.is_past_main_file |= is_invocation;
            let line = line.trim_ascii();
            // Editors show a new line there, so skipping the rest could skip a password unnoticed.
            if line.starts_with(b"#") && line.contains(&b'\r') {
                let message = format!("The comment on line {} contains a CR. End all lines with LF or CRLF", place + 1);
                return Err(LoadError::Whole(message));
            }
            if line.is_empty() || line[0] == b'#' {
                continue;
            }
            let number = (self.has_file || depth > 0).then_some(place + 1);
            let entry = Entry { number, text: line.to_vec(), words: Vec::new() };
            let words = split_words(line).map_err(|_| entry.error("Unbalanced quotes in configuration line"))?;
            if place < operator_line_count || is_invocation {
                self.note_protected_mode(&words);
            }
            if !words.is_empty() {
                self.read_entry(Entry { words, ..entry }, depth)?;
            }
        }
        Ok(())
    }

    fn read_toml(&mut self, content: &[u8]) -> Result<(), LoadError> {
        let operator_line_count = lines_before_signature(content);
        for entry in super::toml::parse(content)? {
            if entry.number.is_some_and(|number| number <= operator_line_count) {
                self.note_protected_mode(&entry.words);
            }
            self.read_entry(entry, 0)?;
        }
        Ok(())
    }

    /// Call this for each line that the operator has written.
    fn note_protected_mode(&mut self, words: &[Vec<u8>]) {
        if let [name, value] = words
            && name.eq_ignore_ascii_case(b"protected-mode")
        {
            self.operator_protected_mode = Some(!value.eq_ignore_ascii_case(b"no"));
        }
    }

    fn read_entry(&mut self, mut entry: Entry, depth: usize) -> Result<(), LoadError> {
        entry.words[0].make_ascii_lowercase();
        if let Some(directive) = Directive::find(&entry.words[0]) {
            let result = self.read_directive(directive, &entry);
            // Existing files may have invalid values for these directives, and must still load.
            let was_skipped = SKIPPED.iter().any(|prefix| directive.name().as_bytes().starts_with(prefix));
            if result.is_ok() || entry.words.len() < 2 || !was_skipped || directive.name() == "search-timeout" {
                return result;
            }
        }
        match (entry.words[0].as_slice(), entry.words.len()) {
            (b"include", 2) => {
                let before = self.seen.clone();
                let users = self.loaded.users.len();
                self.include(&entry, depth)?;
                if self.is_past_main_file {
                    for (index, (directive, count)) in self.seen.iter().enumerate() {
                        let is_set = before.get(index).is_none_or(|(_, earlier_count)| count > earlier_count);
                        if is_set && !self.overridden.contains(&directive.name()) {
                            self.overridden.push(directive.name());
                        }
                    }
                }
                self.overridden.extend((self.loaded.users.len() > users).then_some("user"));
            }
            (b"rename-command", 3) => self.loaded.rename_commands.push(entry),
            (b"loadmodule", 2..) => return self.add_module(entry),
            (b"user" | b"role", 2..) => return self.add_user(entry),
            (b"sentinel", 1) if self.role == Role::Sentinel => {}
            (b"sentinel", _) if self.role == Role::Sentinel => self.loaded.sentinel.push(entry),
            (b"sentinel", 2..) => return Err(entry.error("sentinel directive while not in sentinel mode")),
            (name, 2) if OBSOLETE.contains(&name) => {}
            (name, 2..) if name.contains(&b'.') => self.loaded.module_settings.push(entry),
            (name, 2..) if SKIPPED.iter().any(|prefix| name.starts_with(prefix)) => {
                self.loaded.skipped.push(name.escape_ascii().to_string());
            }
            _ => return Err(entry.error("Bad directive or wrong number of arguments")),
        }
        Ok(())
    }

    fn read_directive(&mut self, directive: &'static Directive, entry: &Entry) -> Result<(), LoadError> {
        let words = words_of(directive, &entry.words[1..]).map_err(|message| entry.error(message))?;
        let index = self.seen.iter().position(|(known, _)| std::ptr::eq(*known, directive));
        let origin = if index.is_some() { Origin::FurtherLine } else { Origin::FirstLine };
        directive.read(&mut self.loaded.config, &words, origin).map_err(|message| entry.error(message))?;
        match index {
            Some(index) => self.seen[index].1 += 1,
            None => self.seen.push((directive, 1)),
        }
        if directive.name() == "dir" {
            self.files.enter(&self.loaded.config.dir).map_err(|error| entry.error(reason(&error)))?;
        }
        Ok(())
    }

    fn include(&mut self, entry: &Entry, depth: usize) -> Result<(), LoadError> {
        if depth == DEPTH_MAX {
            return Err(entry.error("include files are nested too deeply"));
        }
        for path in included_paths(self.files, &entry.words[1]) {
            let content = match self.open(&path) {
                // Skip directories such as `..data`.
                Err(LoadError::Open { error, .. }) if error.kind() == io::ErrorKind::IsADirectory => continue,
                content => content?,
            };
            if is_toml(&path) {
                self.read_toml(&content)?;
            } else {
                self.read_lines(&content, depth + 1)?;
            }
        }
        Ok(())
    }

    /// Records a `loadmodule` line. The arguments of RedisBloom and RedisTimeSeries are applied as pairs of a directive
    /// and its value. The arguments of other modules are skipped.
    fn add_module(&mut self, entry: Entry) -> Result<(), LoadError> {
        if BuiltInModule::of_path(&entry.words[1]).is_some_and(|module| module.name == "bf") {
            for pair in entry.words[2..].chunks(2) {
                let directive = modules::directive_of(&pair[0]).and_then(|name| Directive::find(&name));
                let directive = directive.ok_or_else(|| entry.error("Unknown module argument"))?;
                self.read_directive(directive, &Entry { words: pair.to_vec(), ..entry.clone() })?;
            }
        } else if modules::is_time_series(&entry.words[1]) {
            for [name, value] in entry.words[2..].as_chunks().0 {
                let words = vec![modules::time_series_directive(name), value.clone()];
                self.read_entry(Entry { words, ..entry.clone() }, 0)?;
            }
        } else if entry.words.len() > 2 {
            self.loaded.skipped.push(format!("the arguments of {}", entry.words[1].escape_ascii()));
        }
        self.loaded.load_modules.push(entry);
        Ok(())
    }

    fn add_user(&mut self, entry: Entry) -> Result<(), LoadError> {
        if self.loaded.users.iter().any(|known| known.words[..2] == entry.words[..2]) {
            let noun = entry.words[0].escape_ascii();
            let name = String::from_utf8_lossy(&entry.words[1]);
            let found = format!("Duplicate {noun} found. A {noun} can only be defined once in config files");
            return Err(entry.error(format!("Error in {noun} declaration '{name}': {found}")));
        }
        self.loaded.users.push(entry);
        Ok(())
    }
}

/// The number of lines before those that a rewrite has appended.
fn lines_before_signature(text: &[u8]) -> usize {
    text.split(|byte| *byte == b'\n').take_while(|line| line.trim_ascii() != SIGNATURE).count()
}

/// The files that the argument of `include` names.
pub(super) fn included_paths(files: &mut dyn ConfigFiles, pattern: &[u8]) -> Vec<Vec<u8>> {
    let is_pattern = pattern.iter().any(|byte| matches!(byte, b'*' | b'?' | b'['));
    if is_pattern { files.expand(pattern) } else { vec![pattern.to_vec()] }
}

/// Finds the directives that request unsupported features, resets each to its default, and returns those directives.
fn reset_unsupported(config: &mut Config) -> Vec<&'static Directive> {
    let default = Config::default();
    let in_vain: Vec<&Directive> = DIRECTIVES.iter().filter(|directive| directive.is_in_vain(config)).collect();
    for directive in &in_vain {
        let read = directive.read(config, &[&directive.show(&default)], Origin::Set);
        debug_assert!(read.is_ok(), "{}: {read:?}", directive.name());
    }
    in_vain
}

/// The text of a file, without any byte-order mark, and with lines that end in LF.
pub(super) fn text_of(name: &str, content: &[u8]) -> Result<Vec<u8>, LoadError> {
    let text = without_mark(content).map_err(|why| LoadError::Whole(format!("Reading '{name}': {why}")))?;
    Ok(with_line_feeds(text))
}

/// Converts a directive's arguments in a file to the words that its field parses.
pub(super) fn words_of<'a>(directive: &Directive, values: &'a [Vec<u8>]) -> Result<Vec<&'a [u8]>, String> {
    match values {
        [] if directive.is_list && matches!(directive.shape, Shape::Choice(_)) => Err(not_one_of(&directive.shape)),
        // `save` without arguments means no save points.
        [] if directive.name() == "save" => Ok(vec![b""]),
        [] => Err("wrong number of arguments".to_owned()),
        [value] if directive.is_list => Ok(split_list(value)),
        _ => Ok(values.iter().map(Vec::as_slice).collect()),
    }
}

/// Splits a list that was given as one argument. Its words may still have their quotes, as when `--save ""` reaches the
/// server without a shell. An empty list is one empty word.
fn split_list(value: &[u8]) -> Vec<&[u8]> {
    let mut words: Vec<&[u8]> = Vec::new();
    for word in value.split(u8::is_ascii_whitespace) {
        match word {
            [] => {}
            [b'"', inner @ .., b'"'] | [b'\'', inner @ .., b'\''] => words.push(inner),
            _ => words.push(word),
        }
    }
    if words.is_empty() {
        words.push(b"");
    }
    words
}

/// Whether a path names a TOML file.
pub fn is_toml(path: &[u8]) -> bool {
    path.to_ascii_lowercase().ends_with(b".toml")
}

#[cfg(test)]
pub(crate) mod tests;
