//! Checks an AOF without a server (`russet check-aof`): finds the valid prefix of each file, and can truncate to that
//! prefix or to a timestamp.

use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use crate::base::disk::{Disk, reason};
use crate::persistence::rdb;
use crate::persistence::rdb::{LoadOptions, RdbLoader, Reader};

use super::manifest::{Manifest, path_of};

/// The requested operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Only report the findings.
    Check,
    /// Truncate the invalid tail.
    Fix,
    /// Truncate everything after this time, in Unix seconds.
    TruncateTo(i64),
}

/// The maximum length of a command name that is kept for comparison. All names that the check looks for are shorter.
const NAME_MAX: usize = 64;

/// Prints the report and prompts the operator.
pub trait Console {
    /// Prints text without adding a line ending.
    fn show(&mut self, text: &str);

    /// Reads one line from the operator.
    fn answer(&mut self) -> String;
}

/// The result of checking one file.
enum Found {
    Valid,
    Empty,
    Truncated,
}

/// The commands of a file, which follow its RDB preamble if it has one.
struct Tail {
    /// The first bytes, which were read together with the preamble.
    buffered: Vec<u8>,
    stream: Box<dyn Read + Send>,
    /// The file offset at which the commands start.
    offset: u64,
}

/// Stops the check with this exit code.
struct Exit(u8);

/// The state of one run of `russet check-aof`.
pub struct Check<'a> {
    /// The disk.
    pub(crate) disk: &'a dyn Disk,
    /// How RDB files are read.
    pub(crate) options: LoadOptions,
    /// The requested operation.
    pub(crate) mode: Mode,
    /// Receives the report.
    pub(crate) console: &'a mut dyn Console,
    /// The current line number, which is not reset between files.
    line: u64,
}

fn name_of(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

impl<'a> Check<'a> {
    /// Creates a checker.
    pub fn new(disk: &'a dyn Disk, options: LoadOptions, mode: Mode, console: &'a mut dyn Console) -> Check<'a> {
        Check { disk, options, mode, console, line: 1 }
    }

    /// Checks a manifest with all its files, or one file. Returns the exit code.
    pub fn run(&mut self, path: &Path) -> u8 {
        let mut head = Vec::new();
        if let Err(error) = self.disk.open(path).and_then(|file| file.take(64 * 1024).read_to_end(&mut head)) {
            self.console.show(&format!("Cannot open file {}: {}\n", path.display(), reason(&error)));
            return 1;
        }
        let first = head.split(|&byte| byte == b'\n').find(|line| line.first() != Some(&b'#'));
        let is_manifest = first.is_some_and(|line| line.starts_with(b"file"));
        let result = if is_manifest {
            self.check_manifest(path)
        } else {
            self.console.show("Start checking Old-Style AOF\n");
            let is_last = true;
            self.check_and_report("AOF", path, rdb::has_signature(&head), is_last)
        };
        match result {
            Ok(()) => 0,
            Err(Exit(code)) => code,
        }
    }

    /// Checks the manifest at `path`, and each file that a server would load from it.
    fn check_manifest(&mut self, path: &Path) -> Result<(), Exit> {
        self.console.show("Start checking Multi Part AOF\n");
        let text = crate::base::disk::read_all(self.disk, path).map_err(|_| Exit(1))?;
        let manifest = match Manifest::parse(&text) {
            Ok(manifest) => manifest,
            Err(bad) => {
                for line in bad.report() {
                    self.console.show(&format!("{line}\n"));
                }
                return Err(Exit(1));
            }
        };
        let path_beside_manifest = |name: &[u8]| -> PathBuf { path.with_file_name(path_of(name)) };
        if let Some(base) = &manifest.base {
            let path = path_beside_manifest(&base.name);
            let mut head = Vec::new();
            // Six bytes cover the longest RDB signature. A failure to open the file is reported below.
            let _ = self.disk.open(&path).and_then(|file| file.take(6).read_to_end(&mut head));
            let is_rdb = rdb::has_signature(&head);
            let format = if is_rdb { "RDB" } else { "RESP" };
            self.console.show(&format!("Start to check BASE AOF ({format} format).\n"));
            let is_last = manifest.incremental.is_empty();
            self.check_and_report("BASE AOF", &path, is_rdb, is_last)?;
        }
        if let Some(last) = manifest.incremental.last() {
            self.console.show("Start to check INCR files.\n");
            for file in &manifest.incremental {
                let is_rdb = false;
                let is_last = file == last;
                self.check_and_report("INCR AOF", &path_beside_manifest(&file.name), is_rdb, is_last)?;
            }
        }
        self.console.show("All AOF files and manifest are valid\n");
        Ok(())
    }

    /// Checks one file, and prints the result under `label`.
    fn check_and_report(&mut self, label: &str, path: &Path, is_rdb: bool, is_last: bool) -> Result<(), Exit> {
        let name = name_of(path);
        let found = self.check_file(path, &name, is_rdb, is_last)?;
        self.console.show(&match found {
            Found::Valid => format!("{label} {name} is valid\n"),
            Found::Empty => format!("{label} {name} is empty\n"),
            Found::Truncated => format!("Successfully truncated AOF {name}\n"),
        });
        Ok(())
    }

    /// Prints `text`, and returns the value that stops the check with exit code 1.
    fn fail(&mut self, text: &str) -> Exit {
        self.console.show(text);
        Exit(1)
    }

    /// Finds the valid prefix of one file, and truncates the file if the mode asks for that. Only the last file of an
    /// AOF may be truncated.
    fn check_file(&mut self, path: &Path, name: &str, is_rdb: bool, is_last: bool) -> Result<Found, Exit> {
        let opened = self.disk.size(path).and_then(|size| Ok((size, self.disk.open(path)?)));
        let (size, stream) = opened.map_err(|error| {
            self.fail(&format!("Cannot open file {}: {}, aborting...\n", path.display(), reason(&error)))
        })?;
        if size == 0 {
            return Ok(Found::Empty);
        }
        let tail = if is_rdb {
            self.check_preamble(path, stream, size)?
        } else {
            Tail { buffered: Vec::new(), stream, offset: 0 }
        };
        let mut scan = Scan {
            source: BufReader::new(Box::new(io::Cursor::new(tail.buffered).chain(tail.stream))),
            at: tail.offset,
            read_start: tail.offset,
            valid: tail.offset,
            line: self.line,
        };
        let until = if let Mode::TruncateTo(time) = self.mode { Some(time) } else { None };
        let problem = scan.run(until).err();
        let valid = scan.valid;
        self.line = scan.line;
        match problem {
            Some(Problem::Later) => return self.truncate_to_time(path, name, valid, is_last),
            Some(Problem::Format) => self.console.show(&format!("AOF {name} format error\n")),
            Some(Problem::At(offset, what)) => {
                self.console.show(&format!("0x{offset:16x}: {what} \n").replace(" \n", "\n"))
            }
            Some(Problem::Unexpected(offset, what)) => {
                self.console.show(&format!("0x{offset:16x}: Unexpected {what} in AOF {name}\n"));
            }
            None => {}
        }
        let excess = size.saturating_sub(valid);
        if excess == 0
            && let Some(time) = until
        {
            self.console.show(&format!("Truncate nothing in AOF {name} to timestamp {time}\n"));
            return Ok(Found::Valid);
        }
        let line = self.line;
        self.console.show(&format!(
            "AOF analyzed: filename={name}, size={size}, ok_up_to={valid}, ok_up_to_line={line}, diff={excess}\n"
        ));
        if excess == 0 {
            return Ok(Found::Valid);
        }
        if self.mode != Mode::Fix {
            return Err(self.fail(&format!("AOF {name} is not valid. Use the --fix option to try fixing it.\n")));
        }
        if !is_last {
            return Err(self.fail(&format!("Failed to truncate AOF {name} because it is not the last file\n")));
        }
        self.truncate_if_confirmed(path, name, size, valid)
    }

    /// Truncates a file of `size` bytes to its first `valid` bytes, if the operator agrees.
    fn truncate_if_confirmed(&mut self, path: &Path, name: &str, size: u64, valid: u64) -> Result<Found, Exit> {
        let excess = size - valid;
        self.console.show(&format!(
            "This will shrink the AOF {name} from {size} bytes, with {excess} bytes, to {valid} bytes\nContinue? [y/N]: "
        ));
        if !self.console.answer().starts_with(['y', 'Y']) {
            return Err(self.fail("Aborting...\n"));
        }
        match self.disk.truncate(path, valid) {
            Ok(()) => Ok(Found::Truncated),
            Err(_) => Err(self.fail(&format!("Failed to truncate AOF {name}\n"))),
        }
    }

    /// Truncates a file to the `valid` bytes that precede the requested time. This ends the whole check, so success is
    /// returned as `Err(Exit(0))`.
    fn truncate_to_time(&mut self, path: &Path, name: &str, valid: u64, is_last: bool) -> Result<Found, Exit> {
        let Mode::TruncateTo(time) = self.mode else { return Ok(Found::Valid) };
        if !is_last {
            return Err(self.fail(&format!(
                "Failed to truncate AOF {} to timestamp {time} to offset {valid} because it is not the last file.\n\
                 If you insist, please delete all files after this file according to the manifest file and delete the \
                 corresponding records in manifest file manually. Then re-run redis-check-aof.\n",
                path.display()
            )));
        }
        if valid == 0 {
            return Err(self.fail(&format!("AOF {name} has nothing before timestamp {time}, aborting...\n")));
        }
        if self.disk.truncate(path, valid).is_err() {
            return Err(self.fail(&format!("Failed to truncate AOF {name} to timestamp {time}\n")));
        }
        self.console.show(&format!("Successfully truncated AOF {name} to timestamp {time}\n"));
        Err(Exit(0))
    }

    /// Reads the RDB preamble. Returns the data after it.
    fn check_preamble(&mut self, path: &Path, stream: Box<dyn Read + Send>, size: u64) -> Result<Tail, Exit> {
        let mut loader = RdbLoader::new(Reader::of_stream(stream, Some(size)), self.options);
        let console = &mut *self.console;
        let now = self.options.now;
        let path = path.display().to_string();
        let is_valid = rdb::check::check(&mut loader, &path, now, &mut |line| console.show(&format!("{line}\n")));
        if !is_valid {
            return Err(self.fail("RDB preamble of AOF file is not sane, aborting.\n"));
        }
        self.console.show("RDB preamble is OK, proceeding with AOF tail...\n");
        let offset = loader.offset();
        let (buffered, stream) = loader.into_reader().into_rest();
        let stream = stream.unwrap_or_else(|| Box::new(io::empty()));
        Ok(Tail { buffered, stream, offset })
    }
}

/// What is wrong with a file.
enum Problem {
    /// Neither a command nor an annotation.
    Format,
    /// An error at this file offset, with its description.
    At(u64, String),
    /// A nested MULTI, or an EXEC without MULTI: its file offset and the command's name.
    Unexpected(u64, &'static str),
    /// A timestamp annotation after the requested time.
    Later,
}

impl Problem {
    fn read_error(offset: u64, error: &io::Error) -> Problem {
        Problem::At(offset, format!("Reading failed: {}", reason(error)))
    }
}

/// The parts that a scan keeps of the bytes that it has skipped.
struct Skipped {
    prefix: Vec<u8>,
    /// The last two bytes, which are the line ending of a valid argument.
    ending: [u8; 2],
    /// The number of bytes consumed.
    len: u64,
}

/// A scan of one file.
struct Scan {
    source: BufReader<Box<dyn Read>>,
    /// The file offset of the next byte to read.
    at: u64,
    /// The file offset at which the last read began.
    read_start: u64,
    /// The length of the valid prefix so far, which excludes an unfinished transaction.
    valid: u64,
    line: u64,
}

impl Scan {
    /// Advances `valid` to the end of the file, or to the first problem. A timestamp after `until` counts as a problem.
    fn run(&mut self, until: Option<i64>) -> Result<(), Problem> {
        let mut in_multi = false;
        loop {
            if !in_multi {
                self.valid = self.at;
            }
            let buffered = self.source.fill_buf().map_err(|error| Problem::read_error(self.at, &error))?;
            match buffered.first() {
                None if in_multi => {
                    return Err(Problem::At(self.read_start, "Reached EOF before reading EXEC for MULTI".to_owned()));
                }
                None => return Ok(()),
                Some(b'#') => self.read_annotation(until)?,
                Some(b'*') => {
                    let name = self.read_command()?;
                    if name.eq_ignore_ascii_case(b"multi") {
                        if in_multi {
                            return Err(Problem::Unexpected(self.read_start, "MULTI"));
                        }
                        in_multi = true;
                    } else if name.eq_ignore_ascii_case(b"exec") {
                        if !in_multi {
                            return Err(Problem::Unexpected(self.read_start, "EXEC"));
                        }
                        in_multi = false;
                    }
                }
                Some(_) => return Err(Problem::Format),
            }
        }
    }

    /// Reads a line with its line ending, or the first 64 KiB of a longer one.
    fn read_line(&mut self) -> Result<Vec<u8>, Problem> {
        self.read_start = self.at;
        let mut line = Vec::new();
        let result = (&mut self.source).take(64 * 1024).read_until(b'\n', &mut line);
        result.map_err(|error| Problem::read_error(self.read_start, &error))?;
        self.at += line.len() as u64;
        Ok(line)
    }

    /// Reads an annotation. Fails with `Problem::Later` if it is a timestamp after `until`.
    fn read_annotation(&mut self, until: Option<i64>) -> Result<(), Problem> {
        let begin = self.at;
        let line = self.read_line()?;
        if !line.ends_with(b"\n") {
            self.at = begin;
            return Err(Problem::Format);
        }
        let time = line.strip_prefix(b"#TS:").map(|rest| String::from_utf8_lossy(rest).trim().parse::<i64>());
        match (time, until) {
            (Some(Ok(time)), Some(until)) if time > until => Err(Problem::Later),
            _ => Ok(()),
        }
    }

    /// Reads a line that consists of `prefix` and a number.
    fn read_number(&mut self, prefix: u8) -> Result<u64, Problem> {
        let line = self.read_line()?;
        if line.first() != Some(&prefix) {
            let want = char::from(prefix);
            let got = line.first().copied().map(char::from);
            return Err(Problem::At(
                self.read_start,
                format!("Expected prefix '{want}', got: '{}'", got.unwrap_or(' ')),
            ));
        }
        let digits = line[1..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.check_line_end(&line[1 + digits..])?;
        let number = String::from_utf8_lossy(&line[1..1 + digits]).parse();
        number.map_err(|_| Problem::At(self.read_start, format!("Expected a number, got: {}", line.escape_ascii())))
    }

    /// Checks that `bytes` start with CRLF, and counts the line.
    fn check_line_end(&mut self, bytes: &[u8]) -> Result<(), Problem> {
        if bytes.starts_with(b"\r\n") {
            self.line += 1;
            return Ok(());
        }
        let got = hex::encode(&bytes[..bytes.len().min(2)]);
        Err(Problem::At(self.read_start, format!("Expected \\r\\n, got: {got}")))
    }

    /// Reads a command and returns its name.
    fn read_command(&mut self) -> Result<Vec<u8>, Problem> {
        let count = self.read_number(b'*')?;
        let mut name = Vec::new();
        for index in 0..count {
            // The length includes the CRLF after the argument.
            let len = self.read_number(b'$')?.saturating_add(2);
            self.read_start = self.at;
            let kept = if index == 0 { NAME_MAX } else { 0 };
            let skipped = self.skip(len, kept).map_err(|error| Problem::read_error(self.read_start, &error))?;
            let got = skipped.len;
            self.at += got;
            if got < len {
                return Err(Problem::At(self.read_start, format!("Expected to read {len} bytes, got {got} bytes")));
            }
            self.check_line_end(&skipped.ending)?;
            if index == 0 {
                name = skipped.prefix;
                // The prefix of a short name includes the CRLF.
                name.truncate(usize::try_from(len - 2).unwrap_or(usize::MAX));
            }
        }
        Ok(name)
    }

    /// Consumes up to `len` bytes, and keeps only the first `kept` and the last two of them.
    fn skip(&mut self, len: u64, kept: usize) -> io::Result<Skipped> {
        let mut first = Vec::new();
        let mut last = [0; 2];
        let mut got = 0;
        while got < len {
            let bytes = match self.source.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                bytes => bytes?,
            };
            let remaining = usize::try_from(len - got).unwrap_or(usize::MAX);
            let bytes = &bytes[..bytes.len().min(remaining)];
            match bytes {
                [] => break,
                [only] => last = [last[1], *only],
                [.., before, end] => last = [*before, *end],
            }
            let keep_count = bytes.len().min(kept - first.len());
            first.extend_from_slice(&bytes[..keep_count]);
            let count = bytes.len();
            self.source.consume(count);
            got += count as u64;
        }
        Ok(Skipped { prefix: first, ending: last, len: got })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::disk::MemoryDisk;
    use crate::base::{HashSeed, UnixMillis};
    use crate::persistence::convert;

    #[derive(Default)]
    struct Shown(String);

    impl Console for Shown {
        fn show(&mut self, text: &str) {
            self.0 += text;
        }

        fn answer(&mut self) -> String {
            "y\n".to_owned()
        }
    }

    fn check(disk: &MemoryDisk, path: &str, mode: Mode) -> (u8, String) {
        let options = convert::load_options(HashSeed::new(1), 16, UnixMillis(0));
        let mut shown = Shown::default();
        let code = Check::new(disk, options, mode, &mut shown).run(Path::new(path));
        (code, shown.0)
    }

    fn put(disk: &MemoryDisk, path: &str, text: &str) {
        disk.put(Path::new(path), text.replace(' ', "\r\n").as_bytes());
    }

    const SET: &str = "*3 $3 set $3 foo $5 hello ";

    #[test]
    fn errors_are_reported_as_by_redis_check_aof() {
        let disk = MemoryDisk::default();
        let cases = [
            ("", "a size=33, ok_up_to=33, ok_up_to_line=8, diff=0"),
            ("!!!", "AOF a format error|size=36, ok_up_to=33, ok_up_to_line=8, diff=3"),
            (
                "*1 $5 multi *3 $3 set $1 a $1 b ",
                "0x              48: Reached EOF before reading EXEC for MULTI|size=75, ok_up_to=33, ok_up_to_line=18, diff=42",
            ),
            ("*1 $5 multi *1 $5 multi ", "0x              38: Unexpected MULTI in AOF a|ok_up_to=33"),
            ("*1 $4 exec ", "0x              29: Unexpected EXEC in AOF a|ok_up_to_line=11"),
            ("*1 $100 abc", "0x              2b: Expected to read 102 bytes, got 3 bytes|ok_up_to_line=10, diff=13"),
            ("*1 $x abc", "0x              25: Expected \\r\\n, got: 780d|ok_up_to_line=9"),
            ("*1 $3 abcxx", "0x              29: Expected \\r\\n, got: 7878|ok_up_to_line=10"),
        ];
        for (tail, expected) in cases {
            put(&disk, "a", &format!("{SET}{tail}"));
            let (code, text) = check(&disk, "a", Mode::Check);
            assert_eq!(code, u8::from(!tail.is_empty()));
            for part in expected.trim_start_matches("a ").split('|') {
                assert!(text.contains(part), "{tail}: {text}");
            }
        }
        assert!(check(&disk, "a", Mode::Fix).1.ends_with("Continue? [y/N]: Successfully truncated AOF a\n"));
        assert_eq!(disk.size(Path::new("a")).unwrap(), 33);
    }

    #[test]
    fn only_the_last_file_of_a_manifest_is_truncated() {
        let disk = MemoryDisk::default();
        disk.put(Path::new("d/m"), b"file b seq 1 type b\nfile i seq 1 type i\n");
        put(&disk, "d/b", &format!("#TS:100 {SET}#TS:200 {SET}"));
        put(&disk, "d/i", &format!("{SET}!!!"));
        let (code, text) = check(&disk, "d/m", Mode::Fix);
        assert!(
            code == 0 && text.ends_with("Successfully truncated AOF i\nAll AOF files and manifest are valid\n"),
            "{text}"
        );
        let (code, text) = check(&disk, "d/m", Mode::TruncateTo(150));
        assert!(code == 1 && text.contains("to timestamp 150 to offset 42 because it is not the last file"), "{text}");
        let (code, text) = check(&disk, "d/b", Mode::TruncateTo(150));
        assert!(code == 0 && text.ends_with("Successfully truncated AOF b to timestamp 150\n"), "{text}");
        assert!(
            check(&disk, "d/b", Mode::TruncateTo(50))
                .1
                .ends_with("AOF b has nothing before timestamp 50, aborting...\n")
        );
    }
}
