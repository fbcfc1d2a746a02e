//! The files of `--scripts`. An editor or a checkout may have changed their encoding and their line endings, and with
//! them the hash, so each file stands for several texts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use crate::admin::{Result, bail};
use crate::base::sha::sha1_hex;
use crate::base::text::decode;
use crate::output::PathContext;

/// The total size of the files, each of which also counts as `ENTRY_BYTES`.
const BYTES_MAX: u64 = 16 << 20;
const ENTRY_BYTES: u64 = 128;

#[derive(Default)]
pub(super) struct ScriptFiles {
    scripts: Vec<ScriptFile>,
    pub(super) libraries: Vec<ScriptFile>,
    /// For a hash, the indexes of the scripts that have a form with that hash.
    by_hash: BTreeMap<String, BTreeSet<usize>>,
    bytes: u64,
}

pub(super) struct ScriptFile {
    pub(super) path: PathBuf,
    pub(super) content: Vec<u8>,
    /// Whether the recording has used the file.
    pub(super) is_matched: bool,
}

impl ScriptFiles {
    /// Reads all files in a directory and below it.
    pub(super) fn load(dir: Option<&Path>) -> Result<ScriptFiles> {
        let mut files = ScriptFiles::default();
        let mut pending = Vec::from_iter(dir.map(Path::to_owned));
        while let Some(dir) = pending.pop() {
            for entry in fs::read_dir(&dir).at(&dir)? {
                let entry = entry.at(&dir)?;
                let path = entry.path();
                if entry.file_type().at(&path)?.is_dir() {
                    pending.push(path);
                } else if path.is_file() {
                    files.add(path)?;
                }
            }
        }
        files.libraries.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(files)
    }

    /// The text of a file that has this hash in one of its forms.
    pub(super) fn source(&self, hash: &str) -> Option<Vec<u8>> {
        let index = *self.by_hash.get(hash)?.first()?;
        forms(&self.scripts[index].content).into_iter().find(|form| sha1_hex(form) == hash)
    }

    /// Call this for the hash of each recorded script.
    pub(super) fn note_match(&mut self, hash: &str) {
        for index in self.by_hash.get(hash).into_iter().flatten() {
            self.scripts[*index].is_matched = true;
        }
    }

    pub(super) fn unmatched(&self) -> BTreeSet<String> {
        let files = self.scripts.iter().chain(&self.libraries);
        files.filter(|file| !file.is_matched).map(|file| file.path.display().to_string()).collect()
    }

    fn add(&mut self, path: PathBuf) -> Result<()> {
        let size = path.metadata().at(&path)?.len();
        if self.bytes + size > BYTES_MAX {
            bail!("{}: the files of --scripts exceed {} MiB", path.display(), BYTES_MAX >> 20);
        }
        self.bytes += size + ENTRY_BYTES;
        let content = fs::read(&path).at(&path)?;
        let text = decode(&content);
        if is_library(&text) {
            self.libraries.push(ScriptFile { path, content: text.into_owned(), is_matched: false });
            return Ok(());
        }
        for form in forms(&content) {
            self.by_hash.entry(sha1_hex(&form)).or_default().insert(self.scripts.len());
        }
        self.scripts.push(ScriptFile { path, content, is_matched: false });
        Ok(())
    }
}

/// A script can have a shebang too, but only a library's has a name.
fn is_library(text: &[u8]) -> bool {
    let first_line = text.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let is_name = |word: &[u8]| word.to_ascii_lowercase().starts_with(b"name=");
    first_line.starts_with(b"#!") && first_line.split(u8::is_ascii_whitespace).any(is_name)
}

/// The texts that an application may have sent for a file: its bytes, and its decoded text, unchanged or with either
/// line ending. The text keeps its final newlines, or has none, or has one. Some of the forms are equal.
fn forms(content: &[u8]) -> Vec<Vec<u8>> {
    let text = decode(content);
    let lines: Vec<&[u8]> =
        text.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line)).collect();
    let line_count = lines.iter().rposition(|line| !line.is_empty()).map_or(0, |last| last + 1);
    let mut forms = vec![content.to_vec(), text.to_vec()];
    for newline in [&b"\n"[..], b"\r\n"] {
        let unterminated = lines[..line_count].join(newline);
        forms.push(lines.join(newline));
        forms.push([&unterminated, newline].concat());
        forms.push(unterminated);
    }
    forms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_saved_form_yields_each_sent_form() {
        let sent = ["a\nb", "a\nb\n", "a\r\nb", "a\r\nb\r\n"];
        for saved in sent.iter().chain(&["a\nb\n\n\n", "a\r\nb\n"]) {
            let marked = format!("\u{feff}{saved}");
            let little_endian = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big_endian = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for content in [saved.as_bytes().to_vec(), marked.into_bytes(), little_endian, big_endian] {
                let forms = forms(&content);
                assert!(forms.contains(&content));
                assert!(forms.contains(&saved.as_bytes().to_vec()), "{saved:?} from {content:?}");
                for text in sent {
                    assert!(forms.contains(&text.as_bytes().to_vec()), "{text:?} from {content:?}");
                }
            }
        }
    }

    #[test]
    fn a_script_keeps_its_empty_lines_and_bytes_that_are_not_utf_8() {
        assert!(forms(b"return '\xe9'\r\n\r\n").contains(&b"return '\xe9'\n\n".to_vec()));
    }

    #[test]
    fn only_a_shebang_with_a_name_makes_a_library() {
        for (text, expected) in [
            ("#!lua name=jobs\r\n", true),
            ("#!lua flags=no-writes\nlocal name=1", false),
            ("local name=1", false),
            ("", false),
        ] {
            assert_eq!(is_library(text.as_bytes()), expected, "{text:?}");
        }
    }
}
