//! Lists the lines that a start would read, each with its source. CONFIG REWRITE uses them to find the values and users
//! that are defined outside the main file.
//!
//! Unlike the loader, this skips whatever is invalid or unreadable: it also runs on files that would not start.

use super::file::{ConfigFiles, DEPTH_MAX, FILES_MAX, Sources, included_paths, is_toml, text_of, words_of};
use super::words::split_words;
use super::{Config, Directive, Flags, Origin, modules};
use crate::base::disk::Readers;

/// A line of the configuration.
pub struct SourceLine {
    pub source: LineSource,
    /// The first word, in lower case.
    pub name: Vec<u8>,
    pub arguments: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, Eq)]
pub enum LineSource {
    MainFile,
    /// An argument of a `loadmodule` line of the main file. A rewrite removes it.
    ModuleArgument,
    /// The command line or standard input.
    Invocation,
    Included {
        path: Vec<u8>,
        /// Which `include` line of the main file leads to this file, counting from 1. None if the invocation includes
        /// it.
        include_number: Option<usize>,
    },
}

impl SourceLine {
    pub(super) fn is_included(&self) -> bool {
        matches!(self.source, LineSource::Included { .. })
    }

    pub(super) fn include_number(&self) -> Option<usize> {
        match self.source {
            LineSource::Included { include_number, .. } => include_number,
            _ => None,
        }
    }

    /// Whether a start would read this line even if it were given nothing but the main file.
    pub(super) fn is_reached_from_main_file(&self) -> bool {
        self.source == LineSource::MainFile || self.include_number().is_some()
    }
}

/// Reads the sources in the loader's order.
pub fn read_source_lines(sources: Sources<'_>, files: &mut dyn ConfigFiles) -> Vec<SourceLine> {
    let mut reader = Reader { files, files_left: FILES_MAX, main_include_count: 0, lines: Vec::new() };
    if let Some(path) = sources.path {
        reader.read_file(path, &LineSource::MainFile, 0);
    }
    for content in [sources.stdin.unwrap_or_default(), sources.options] {
        for words in parse_lines(b"", content) {
            reader.read_line(&words, &LineSource::Invocation, 0);
        }
    }
    reader.lines
}

/// The configuration that these lines give, for the directives whose last line decides. Invalid lines are skipped.
pub fn config_of(lines: &[SourceLine]) -> Config {
    let mut config = Config::default();
    for line in lines {
        let Some(directive) = Directive::find(&line.name) else { continue };
        let Ok(words) = words_of(directive, &line.arguments) else { continue };
        _ = directive.read(&mut config, &words, Origin::FirstLine);
    }
    config
}

/// Who may read a configuration file with this content.
pub fn readers_of_config(path: &[u8], content: &[u8]) -> Readers {
    let has_secret = parse_lines(path, content).iter().any(|words| is_secret(words));
    if has_secret { Readers::OwnerAndGroup } else { Readers::Unchanged }
}

/// An invalid line as an error may quote it: without its values if one of them can be a secret.
pub(super) fn without_secrets(line: &[u8]) -> String {
    // The line may be TOML, or have unbalanced quotes, so it cannot be parsed.
    let pieces = line.split(|byte| byte.is_ascii_whitespace() || b"=\"'".contains(byte));
    let words: Vec<Vec<u8>> = pieces.filter(|piece| !piece.is_empty()).map(<[u8]>::to_vec).collect();
    let [name, first, ..] = words.as_slice() else { return String::from_utf8_lossy(line).into_owned() };
    let (name, first) = (String::from_utf8_lossy(name), String::from_utf8_lossy(first));
    let lower_name = name.to_ascii_lowercase();
    let is_misspelled_secret = Directive::find(lower_name.as_bytes()).is_none()
        && ["pass", "auth", "secret"].iter().any(|part| lower_name.contains(part));
    if !is_secret(&words) && !is_misspelled_secret {
        return String::from_utf8_lossy(line).into_owned();
    }
    match lower_name.as_str() {
        "user" | "sentinel" | "rename-command" => format!("{name} {first} (redacted)"),
        _ => format!("{name} (redacted)"),
    }
}

/// Whether a line holds a password, the hash of one, or another secret.
fn is_secret(words: &[Vec<u8>]) -> bool {
    let [name, first, rest @ ..] = words else { return false };
    match name.to_ascii_lowercase().as_slice() {
        b"user" => rest.iter().any(|rule| matches!(rule.first(), Some(b'>' | b'#'))),
        b"sentinel" => first.eq_ignore_ascii_case(b"auth-pass") || first.eq_ignore_ascii_case(b"sentinel-pass"),
        // Any client that knows the new name of a command can run it.
        b"rename-command" => rest.iter().any(|new_name| !new_name.is_empty()),
        name => !first.is_empty() && Directive::find(name).is_some_and(|it| it.flags.contains(Flags::SENSITIVE)),
    }
}

struct Reader<'a> {
    files: &'a mut dyn ConfigFiles,
    files_left: usize,
    main_include_count: usize,
    lines: Vec<SourceLine>,
}

impl Reader<'_> {
    fn read_file(&mut self, path: &[u8], source: &LineSource, depth: usize) {
        if self.files_left == 0 || depth > DEPTH_MAX {
            return;
        }
        self.files_left -= 1;
        let Ok(content) = self.files.read(path) else { return };
        for words in parse_lines(path, &content) {
            self.read_line(&words, source, depth);
        }
    }

    fn read_line(&mut self, words: &[Vec<u8>], source: &LineSource, depth: usize) {
        let [name, arguments @ ..] = words else { return };
        let name = name.to_ascii_lowercase();
        match (name.as_slice(), arguments) {
            ([b'#', ..], _) => return,
            (b"dir", [dir]) => _ = self.files.enter(dir),
            (b"include", [pattern]) => self.include(pattern, source, depth),
            (b"loadmodule", _) if modules::sets_directives(arguments) => self.read_module_arguments(arguments, source),
            _ => {}
        }
        self.lines.push(SourceLine { source: source.clone(), name, arguments: arguments.to_vec() });
    }

    fn include(&mut self, pattern: &[u8], source: &LineSource, depth: usize) {
        let include_number = match source {
            LineSource::MainFile => {
                self.main_include_count += 1;
                Some(self.main_include_count)
            }
            LineSource::Included { include_number, .. } => *include_number,
            LineSource::ModuleArgument | LineSource::Invocation => None,
        };
        for path in included_paths(self.files, pattern) {
            let source = LineSource::Included { path: path.clone(), include_number };
            self.read_file(&path, &source, depth + 1);
        }
    }

    /// Adds a line for each directive that the arguments of `loadmodule` set.
    fn read_module_arguments(&mut self, arguments: &[Vec<u8>], source: &LineSource) {
        let [path, pairs @ ..] = arguments else { return };
        let source = if *source == LineSource::MainFile { &LineSource::ModuleArgument } else { source };
        for [argument, value] in pairs.as_chunks().0 {
            let name = if modules::is_time_series(path) {
                Some(modules::time_series_directive(argument))
            } else {
                modules::directive_of(argument)
            };
            if let Some(name) = name {
                self.lines.push(SourceLine { source: source.clone(), name, arguments: vec![value.clone()] });
            }
        }
    }
}

/// The words of each line. The first word of a comment begins with `#`.
fn parse_lines(path: &[u8], content: &[u8]) -> Vec<Vec<Vec<u8>>> {
    let text = text_of("", content).unwrap_or_default();
    if is_toml(path) {
        return super::toml::parse(&text).unwrap_or_default().into_iter().map(|entry| entry.words).collect();
    }
    text.split(|&byte| byte == b'\n').filter_map(|line| split_words(line.trim_ascii()).ok()).collect()
}
