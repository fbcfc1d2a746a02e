//! The manifest: which files the append-only file consists of, in the text form that Redis 7 and later write.
//!
//! ```text
//! file appendonly.aof.2.base.rdb seq 2 type b
//! file appendonly.aof.1.incr.aof seq 1 type h
//! file appendonly.aof.2.incr.aof seq 2 type i
//! ```
//! `b` is the base, `h` an obsolete file that awaits removal, `i` an incremental file. A name with spaces or other
//! special bytes is in double quotes, with escapes. Unknown key-value pairs are ignored.
//!
//! `startoffset 5 endoffset 9` may follow, as Redis 8.2 writes it: the replication offset at the beginning of the file,
//! and at its end once it is closed. They are written if the loaded manifest had them, and in backups; otherwise the
//! text is what Redis 7 and Valkey write.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::base::quote::quoted;
use crate::resp::split_args;

/// The maximum line length, including the line ending.
const LINE_MAX: usize = 1024;

/// The role of a file in the AOF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    /// A snapshot of the dataset.
    Base,
    /// An obsolete file that awaits removal.
    History,
    /// Writes after the snapshot.
    Incremental,
}

impl FileKind {
    fn letter(self) -> char {
        match self {
            FileKind::Base => 'b',
            FileKind::History => 'h',
            FileKind::Incremental => 'i',
        }
    }
}

/// One file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileInfo {
    /// The file's name in the directory of the manifest.
    pub name: Vec<u8>,
    /// The file's sequence number among files of its kind.
    pub seq: u64,
    /// The file's role in the AOF.
    pub(crate) kind: FileKind,
    /// The replication offsets of the file's first byte and of the byte after its last. Each is None if it is unknown.
    pub(crate) offsets: (Option<i64>, Option<i64>),
}

impl FileInfo {
    fn new(name: Vec<u8>, seq: u64, kind: FileKind) -> FileInfo {
        FileInfo { name, seq, kind, offsets: (None, None) }
    }

    /// Appends this file's line of the manifest to `text`.
    fn emit(&self, text: &mut Vec<u8>, with_offsets: bool) {
        let is_plain = |byte: &u8| byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\'' | b'\\');
        text.extend_from_slice(b"file ");
        if !self.name.is_empty() && self.name.iter().all(is_plain) {
            text.extend_from_slice(&self.name);
        } else {
            text.extend_from_slice(quoted(&self.name).as_bytes());
        }
        text.extend_from_slice(format!(" seq {} type {}", self.seq, self.kind.letter()).as_bytes());
        if with_offsets {
            let (start_offset, end_offset) = self.offsets;
            if let Some(offset) = start_offset {
                text.extend_from_slice(format!(" startoffset {offset}").as_bytes());
            }
            if let Some(offset) = end_offset {
                text.extend_from_slice(format!(" endoffset {offset}").as_bytes());
            }
        }
        text.push(b'\n');
    }

    /// Parses one line of key-value pairs. It must have a file name, a positive sequence number and a type.
    fn parse(line: &[u8]) -> Result<FileInfo, &'static str> {
        const BAD: &str = "Invalid AOF manifest file format";
        let words = split_args(line).ok_or(BAD)?;
        // The three required pairs take six words.
        if words.len() < 6 || !words.len().is_multiple_of(2) {
            return Err(BAD);
        }
        let number = |word: &[u8]| std::str::from_utf8(word).ok().and_then(|word| word.parse::<i64>().ok());
        let mut name = Vec::new();
        let mut seq = 0;
        let mut kind = None;
        let mut start_offset = None;
        let mut end_offset = None;
        for [key, value] in words.as_chunks().0 {
            match key.to_ascii_lowercase().as_slice() {
                b"file" => {
                    if value.contains(&b'/') {
                        return Err("File can't be a path, just a filename");
                    }
                    name.clone_from(value);
                }
                b"seq" => seq = number(value).unwrap_or(0),
                b"type" => {
                    kind = Some(match value.first() {
                        Some(b'b') => FileKind::Base,
                        Some(b'h') => FileKind::History,
                        Some(b'i') => FileKind::Incremental,
                        _ => return Err("Unknown AOF file type"),
                    });
                }
                b"startoffset" => start_offset = number(value),
                b"endoffset" => end_offset = number(value),
                _ => {}
            }
        }
        let kind = kind.ok_or(BAD)?;
        if name.is_empty() || seq <= 0 {
            return Err(BAD);
        }
        Ok(FileInfo { name, seq: seq.unsigned_abs(), kind, offsets: (start_offset, end_offset) })
    }
}

/// A manifest parse error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadManifest {
    /// A description of the problem.
    pub(crate) what: &'static str,
    /// The number and text of the invalid line, if the error concerns one line.
    pub(crate) line: Option<(usize, String)>,
}

impl BadManifest {
    /// The log messages for this error.
    pub fn report(&self) -> Vec<String> {
        let mut lines = vec!["\n*** FATAL AOF MANIFEST FILE ERROR ***\n".to_owned()];
        if let Some((number, text)) = &self.line {
            lines.push(format!("Reading the manifest file, at line {number}\n"));
            lines.push(format!(">>> '{text}'\n"));
        }
        lines.push(format!("{}\n", self.what));
        lines
    }
}

/// The files of an append-only file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The snapshot of the dataset.
    pub base: Option<FileInfo>,
    /// Files to be removed, the latest first.
    pub history: Vec<FileInfo>,
    /// The files with the writes after the base, in order.
    pub incremental: Vec<FileInfo>,
    /// The last sequence numbers assigned.
    base_seq: u64,
    incremental_seq: u64,
    /// Whether the manifest's text includes the `startoffset` and `endoffset` fields.
    shows_offsets: bool,
}

impl Manifest {
    /// Parses a manifest.
    ///
    /// # Errors
    /// If the text is malformed.
    pub fn parse(text: &[u8]) -> Result<Manifest, BadManifest> {
        if text.is_empty() {
            return Err(BadManifest { what: "Found an empty AOF manifest", line: None });
        }
        let mut manifest = Manifest::default();
        for (index, line) in text.split_inclusive(|&byte| byte == b'\n').enumerate() {
            if line.first() == Some(&b'#') {
                continue;
            }
            if line.last() != Some(&b'\n') || line.len() >= LINE_MAX {
                return Err(BadManifest { what: "The AOF manifest file contains too long line", line: None });
            }
            let line = line.trim_ascii();
            let bad_line =
                |what| BadManifest { what, line: Some((index + 1, String::from_utf8_lossy(line).into_owned())) };
            let file = FileInfo::parse(line).map_err(bad_line)?;
            manifest.add(file).map_err(bad_line)?;
        }
        manifest.reserve_history();
        Ok(manifest)
    }

    fn add(&mut self, file: FileInfo) -> Result<(), &'static str> {
        if file.offsets != (None, None) {
            self.shows_offsets = true;
        }
        match file.kind {
            FileKind::Base if self.base.is_some() => return Err("Found duplicate base file information"),
            FileKind::Base => {
                self.base_seq = file.seq;
                self.base = Some(file);
            }
            FileKind::History => self.history.push(file),
            FileKind::Incremental if file.seq <= self.incremental_seq => {
                return Err("Found a non-monotonic sequence number");
            }
            FileKind::Incremental => {
                self.incremental_seq = file.seq;
                self.incremental.push(file);
            }
        }
        Ok(())
    }

    /// Keeps the removal of the history from deleting a file that is in use.
    fn reserve_history(&mut self) {
        // A manifest may list the same name as obsolete and as current.
        let current: BTreeSet<Vec<u8>> = self.files().map(|file| file.name.clone()).collect();
        self.history.retain(|file| !current.contains(&file.name));
        // New files are numbered after the obsolete ones, whose former kind only their names show.
        for file in &self.history {
            let last_seq =
                if file.name.ends_with(b".incr.aof") { &mut self.incremental_seq } else { &mut self.base_seq };
            *last_seq = file.seq.max(*last_seq);
        }
    }

    /// Serializes the manifest.
    pub fn emit(&self) -> Vec<u8> {
        let mut text = Vec::new();
        let files = self.base.iter().chain(&self.history).chain(&self.incremental);
        for file in files {
            file.emit(&mut text, self.shows_offsets);
        }
        text
    }

    /// Is there nothing to load?
    pub fn is_empty(&self) -> bool {
        self.base.is_none() && self.incremental.is_empty()
    }

    /// The files to load, in order.
    pub fn files(&self) -> impl Iterator<Item = &FileInfo> {
        self.base.iter().chain(&self.incremental)
    }

    /// Adopts a legacy single-file AOF as the base.
    pub fn adopt_base(&mut self, name: &[u8]) {
        self.base_seq = 1;
        self.base = Some(FileInfo::new(name.to_vec(), 1, FileKind::Base));
    }

    /// Lists a new base file, and marks the old one as obsolete. Returns the name of the new base.
    pub fn new_base(&mut self, names: &Names, is_rdb: bool) -> Vec<u8> {
        if let Some(mut old) = self.base.take() {
            old.kind = FileKind::History;
            self.history.insert(0, old);
        }
        self.base_seq += 1;
        let name = names.base(self.base_seq, is_rdb);
        self.base = Some(FileInfo::new(name.clone(), self.base_seq, FileKind::Base));
        name
    }

    /// Lists a new incremental file that begins at the replication offset `offset`. Returns its name.
    pub fn new_incremental(&mut self, names: &Names, offset: u64) -> Vec<u8> {
        self.incremental_seq += 1;
        let name = names.incremental(self.incremental_seq);
        let start_offset = i64::try_from(offset).ok();
        let mut file = FileInfo::new(name.clone(), self.incremental_seq, FileKind::Incremental);
        file.offsets = (start_offset, None);
        self.incremental.push(file);
        name
    }

    /// Numbers new files after those of `other`, so that none of its files is overwritten.
    pub fn skip_numbers_of(&mut self, other: &Manifest) {
        self.base_seq = self.base_seq.max(other.base_seq);
        self.incremental_seq = self.incremental_seq.max(other.incremental_seq);
    }

    /// Records `offset` as the replication offset at the end of the last incremental file. Returns whether the
    /// manifest's text changes.
    pub fn end_last_incremental(&mut self, offset: u64) -> bool {
        let Some(file) = self.incremental.last_mut() else { return false };
        let (start_offset, end_offset) = &mut file.offsets;
        // The format has `endoffset` only after a `startoffset`.
        if start_offset.is_none() {
            return false;
        }
        *end_offset = i64::try_from(offset).ok();
        self.shows_offsets
    }

    /// Clears the recorded end offset of the last incremental file, so that it can be appended to. Returns the
    /// replication offset at its end, which is computed from its size, `bytes`, if none was recorded.
    pub fn reopen_last_incremental(&mut self, bytes: u64) -> u64 {
        let Some(file) = self.incremental.last_mut() else { return 0 };
        let (start_offset, end_offset) = file.offsets;
        file.offsets = (start_offset, None);
        let recorded_end = end_offset.and_then(|end| u64::try_from(end).ok());
        let start = start_offset.and_then(|start| u64::try_from(start).ok()).unwrap_or(0);
        recorded_end.unwrap_or_else(|| start.saturating_add(bytes))
    }

    /// The manifest for a backup of these files.
    pub fn for_backup(&self) -> Manifest {
        Manifest { history: Vec::new(), shows_offsets: true, ..self.clone() }
    }

    /// Marks all incremental files except the last `keep` as obsolete (`FileKind::History`).
    pub fn retire_incrementals(&mut self, keep: usize) {
        let count = self.incremental.len().saturating_sub(keep);
        for mut file in self.incremental.drain(..count) {
            file.kind = FileKind::History;
            self.history.insert(0, file);
        }
    }
}

/// The file names, derived from `appenddirname` and `appendfilename`.
#[derive(Clone, Debug, Default)]
pub struct Names {
    dir: PathBuf,
    file: Vec<u8>,
}

fn with_suffix(stem: &[u8], suffix: &str) -> Vec<u8> {
    [stem, suffix.as_bytes()].concat()
}

impl Names {
    /// The names for the directory `dir` (`appenddirname`) and the name prefix `file` (`appendfilename`).
    pub fn new(dir: &Path, file: &[u8]) -> Names {
        Names { dir: dir.to_owned(), file: file.to_vec() }
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The common prefix of the file names, which is also the name of a legacy single-file AOF.
    pub fn stem(&self) -> &[u8] {
        &self.file
    }

    /// The path of a file in the directory.
    pub fn path(&self, name: &[u8]) -> PathBuf {
        self.dir.join(path_of(name))
    }

    /// The name of the manifest file.
    pub fn manifest(&self) -> Vec<u8> {
        with_suffix(&self.file, ".manifest")
    }

    /// The temporary name of the manifest while it is being written.
    pub fn temp_manifest(&self) -> Vec<u8> {
        [b"temp-", self.file.as_slice(), b".manifest"].concat()
    }

    /// The temporary name of an incremental file that takes effect only if its rewrite succeeds.
    pub fn temp_incremental(&self) -> Vec<u8> {
        [b"temp-", self.file.as_slice(), b".incr"].concat()
    }

    /// The name of a rewrite's base file while it is being written. Each rewrite uses a unique name, because the writer
    /// thread of an earlier rewrite may still be about to delete its own file. The file is created in its final
    /// directory, because a rename cannot cross file systems.
    pub fn temp_base(&self, process: u32, number: u64) -> Vec<u8> {
        [b"temp-", self.file.as_slice(), format!(".{process}.{number}.base").as_bytes()].concat()
    }

    /// Is this the name of a temporary base, whichever process wrote it?
    pub fn is_temp_base(&self, name: &[u8]) -> bool {
        // The pattern is `temp-<appendfilename>.<process>.<number>.base`.
        let prefix = [b"temp-", self.file.as_slice(), b"."].concat();
        let Some(rest) = name.strip_prefix(prefix.as_slice()) else { return false };
        let Some(numbers) = rest.strip_suffix(b".base") else { return false };
        let is_number = |part: &[u8]| !part.is_empty() && part.iter().all(u8::is_ascii_digit);
        let mut parts = numbers.split(|&byte| byte == b'.');
        parts.clone().count() == 2 && parts.all(is_number)
    }

    fn base(&self, seq: u64, is_rdb: bool) -> Vec<u8> {
        with_suffix(&self.file, &format!(".{seq}.base.{}", if is_rdb { "rdb" } else { "aof" }))
    }

    fn incremental(&self, seq: u64) -> Vec<u8> {
        with_suffix(&self.file, &format!(".{seq}.incr.aof"))
    }
}

/// Converts a name of arbitrary bytes to a path.
pub fn path_of(name: &[u8]) -> PathBuf {
    PathBuf::from(OsStr::from_bytes(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(text: &str) -> String {
        Manifest::parse(text.as_bytes()).unwrap_err().report().concat()
    }

    #[test]
    fn the_temporary_base_of_a_rewrite_is_recognized_by_its_name() {
        let names = Names::new(Path::new("dir"), b"a");
        assert!(names.is_temp_base(&names.temp_base(17, 3)));
        assert!(!names.is_temp_base(&Names::new(Path::new("dir"), b"a.5").temp_base(17, 3)));
        let others = [names.temp_incremental(), names.temp_manifest(), names.base(1, true), b"temp-a.1..base".to_vec()];
        assert!(others.iter().all(|name| !names.is_temp_base(name)));
    }

    #[test]
    fn a_manifest_round_trips() {
        let texts: [&[u8]; 3] = [
            b"file appendonly.aof.1.base.rdb seq 1 type b\nfile appendonly.aof.1.incr.aof seq 1 type i\n",
            b"file a.7.base.rdb seq 7 type b\nfile a.2.incr.aof seq 2 type h\nfile a.3.incr.aof seq 3 type i startoffset 5 endoffset 9\n",
            b"file \" file seq \\n\\n.aof .2.base.rdb\" seq 2 type b\n",
        ];
        for text in texts {
            assert_eq!(Manifest::parse(text).unwrap().emit(), text);
        }
        let loose = b"# a comment\n  FILE a SEQ 1 TYPE incr newkey newvalue \r\n";
        assert_eq!(Manifest::parse(loose).unwrap().emit(), b"file a seq 1 type i\n");
    }

    #[test]
    fn a_file_name_may_contain_any_byte_but_a_slash() {
        for byte in (1..=u8::MAX).filter(|&byte| byte != b'/') {
            let mut manifest = Manifest::default();
            manifest.new_base(&Names::new(Path::new("dir"), &[b'a', byte, b'b']), true);
            assert_eq!(Manifest::parse(&manifest.emit()), Ok(manifest));
        }
    }

    #[test]
    fn offsets_are_written_only_to_backups_and_to_manifests_that_had_them() {
        let names = Names::new(Path::new("dir"), b"a");
        let mut manifest = Manifest::default();
        manifest.new_incremental(&names, 5);
        assert!(!manifest.end_last_incremental(9));
        assert_eq!(manifest.emit(), b"file a.1.incr.aof seq 1 type i\n");
        let noted = b"file a.1.incr.aof seq 1 type i startoffset 5 endoffset 9\n";
        assert_eq!(manifest.for_backup().emit(), noted);
        let mut manifest = Manifest::parse(noted).unwrap();
        assert_eq!((manifest.reopen_last_incremental(100), manifest.reopen_last_incremental(100)), (9, 105));
        assert_eq!(manifest.emit(), b"file a.1.incr.aof seq 1 type i startoffset 5\n");
        manifest.new_incremental(&names, 110);
        assert!(manifest.end_last_incremental(112));
        assert!(manifest.emit().ends_with(b"file a.2.incr.aof seq 2 type i startoffset 110 endoffset 112\n"));
    }

    #[test]
    fn a_malformed_manifest_is_refused_with_its_line() {
        let line = "file a.1.incr.aof seq 1 type i\n";
        assert_eq!(
            refusal(&format!("{line}\n")),
            "\n*** FATAL AOF MANIFEST FILE ERROR ***\nReading the manifest file, at line 2\n>>> ''\nInvalid AOF manifest file format\n"
        );
        assert!(refusal("").contains("Found an empty AOF manifest"));
        assert!(refusal(line.trim()).contains("The AOF manifest file contains too long line"));
        assert!(refusal(&format!("file {} seq 1 type i\n", "a".repeat(1024))).contains("too long line"));
        assert!(
            refusal(&format!("{line}{line}")).contains(">>> 'file a.1.incr.aof seq 1 type i'\nFound a non-monotonic")
        );
        let base = "file a.1.base.aof seq 1 type b\n";
        assert!(refusal(&format!("{base}{base}")).contains("Found duplicate base file information"));
        assert!(refusal("file a seq 1 type x\n").contains("Unknown AOF file type"));
        assert!(refusal("file a/b seq 1 type i\n").contains("File can't be a path, just a filename"));
        for bad in [
            "filx a seq 1 type i",
            "file a seq 0 type i",
            "file a type i",
            "file a seq 1 type i x",
            "file \"a seq 1 type i",
        ] {
            assert!(refusal(&format!("{bad}\n")).contains("Invalid AOF manifest file format"), "{bad}");
        }
    }

    #[test]
    fn new_files_are_numbered_after_the_history() {
        let names = Names::new(Path::new("dir"), b"a");
        let text = b"file a.2.base.rdb seq 2 type b\nfile a.7.incr.aof seq 7 type h\nfile a.4.base.aof seq 4 type h\n";
        let mut manifest = Manifest::parse(text).unwrap();
        assert_eq!(manifest.new_incremental(&names, 0), b"a.8.incr.aof");
        assert_eq!(manifest.new_base(&names, true), b"a.5.base.rdb");
    }

    #[test]
    fn a_current_file_is_never_history() {
        let manifest = Manifest::parse(b"file a.1.incr.aof seq 1 type h\nfile a.1.incr.aof seq 1 type i\n").unwrap();
        assert_eq!(manifest.emit(), b"file a.1.incr.aof seq 1 type i\n");
    }

    #[test]
    fn a_rewrite_turns_earlier_files_into_history() {
        let names = Names::new(Path::new("dir"), b"appendonly.aof");
        let mut manifest = Manifest::default();
        manifest.new_base(&names, true);
        manifest.new_incremental(&names, 0);
        for _ in 0..2 {
            manifest.new_incremental(&names, 7);
            manifest.new_base(&names, true);
            manifest.retire_incrementals(1);
        }
        assert_eq!(
            String::from_utf8(manifest.emit()).unwrap(),
            "file appendonly.aof.3.base.rdb seq 3 type b\n\
             file appendonly.aof.2.incr.aof seq 2 type h\n\
             file appendonly.aof.2.base.rdb seq 2 type h\n\
             file appendonly.aof.1.incr.aof seq 1 type h\n\
             file appendonly.aof.1.base.rdb seq 1 type h\n\
             file appendonly.aof.3.incr.aof seq 3 type i\n"
        );
    }
}
