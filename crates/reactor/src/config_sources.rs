//! Resolves the paths of a configuration: for the start, and again as the next start would, to find the values and
//! users that CONFIG REWRITE must leave out.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use crate::config::file::{CommandLine, ConfigFiles, Sources};
use crate::config::{SourceLine, read_source_lines};
use crate::state::config_rewrite::ConfigSource;

/// How the process was started.
#[derive(Debug)]
pub(super) struct ConfigSources {
    pub(super) line: CommandLine,
    pub(super) stdin: Vec<u8>,
    /// The working directory before `dir` changed it.
    pub(super) start_dir: PathBuf,
}

/// The file system for the start. `dir` changes the working directory of the process.
pub(super) struct StartFiles<'a> {
    pub(super) start_dir: &'a Path,
}

/// The file system as seen from `dir`. The working directory of the process does not change.
struct RelativeFiles<'a> {
    start_dir: &'a Path,
    dir: PathBuf,
    /// The result of the first read, which is that of the main file.
    main_file: Option<&'a [u8]>,
}

impl ConfigSources {
    fn files_with<'a>(&'a self, main_file: &'a [u8]) -> RelativeFiles<'a> {
        RelativeFiles { start_dir: &self.start_dir, dir: self.start_dir.clone(), main_file: Some(main_file) }
    }
}

impl ConfigSource for ConfigSources {
    fn read(&self, main_file: &[u8]) -> Vec<SourceLine> {
        let sources =
            Sources { path: self.line.path.as_deref(), stdin: Some(&self.stdin), options: &self.line.options };
        read_source_lines(sources, &mut self.files_with(main_file))
    }

    fn dir_after(&self, main_file: &[u8]) -> Vec<u8> {
        let sources = Sources { path: self.line.path.as_deref(), stdin: None, options: &[] };
        let mut files = self.files_with(main_file);
        // The reader follows every `dir` and `include`, as a start does.
        read_source_lines(sources, &mut files);
        let dir = files.dir.canonicalize().unwrap_or(files.dir);
        dir.into_os_string().into_vec()
    }
}

impl ConfigFiles for StartFiles<'_> {
    fn read(&mut self, path: &[u8]) -> io::Result<Vec<u8>> {
        RealFiles.read(path)
    }

    fn expand(&mut self, pattern: &[u8]) -> Vec<Vec<u8>> {
        RealFiles.expand(pattern)
    }

    fn enter(&mut self, dir: &[u8]) -> io::Result<()> {
        let is_entered = match std::env::current_dir() {
            Ok(current) => is_dir_entered(self.start_dir, &current, dir)?,
            Err(_) => false,
        };
        if is_entered { Ok(()) } else { RealFiles.enter(dir) }
    }
}

impl ConfigFiles for RelativeFiles<'_> {
    fn read(&mut self, path: &[u8]) -> io::Result<Vec<u8>> {
        if let Some(content) = self.main_file.take() {
            return Ok(content.to_vec());
        }
        let path = self.dir.join(OsStr::from_bytes(path));
        // Reading a pipe again could block the server.
        if !path.is_file() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        std::fs::read(path)
    }

    fn expand(&mut self, pattern: &[u8]) -> Vec<Vec<u8>> {
        let dir = glob::Pattern::escape(&self.dir.to_string_lossy());
        let pattern = Path::new(&dir).join(OsStr::from_bytes(pattern));
        RealFiles.expand(pattern.as_os_str().as_bytes())
    }

    fn enter(&mut self, dir: &[u8]) -> io::Result<()> {
        if !is_dir_entered(self.start_dir, &self.dir, dir)? {
            self.dir.push(OsStr::from_bytes(dir));
        }
        Ok(())
    }
}

/// Whether a relative `dir` names the directory `current`, which an earlier `dir` line has entered.
///
/// CONFIG REWRITE saves the result of `--dir data` as an absolute path, so the next start reads the option from within
/// `data`. If `dir` exists there too, it is entered, as in Redis.
///
/// # Errors
/// If `dir` can also mean another directory below `start_dir`. In a copy of a deployment, `current` holds the data of
/// the original.
pub fn is_dir_entered(start_dir: &Path, current: &Path, dir: &[u8]) -> io::Result<bool> {
    let dir = Path::new(OsStr::from_bytes(dir));
    if current == start_dir || current.join(dir).is_dir() {
        return Ok(false);
    }
    let Ok(current) = current.canonicalize() else { return Ok(false) };
    // The rewrite has replaced the `dir` line from which the option was resolved, if the file had one.
    let mut bases = current.ancestors().chain([start_dir]);
    let Some(base) = bases.find(|base| base.join(dir).canonicalize().is_ok_and(|path| path == current)) else {
        return Ok(false);
    };
    // That line may have been relative, in which case it named the last components of `base`.
    for ancestor in base.ancestors() {
        let Ok(former_dir) = base.strip_prefix(ancestor) else { continue };
        let Ok(other) = start_dir.join(former_dir).join(dir).canonicalize() else { continue };
        if other != current && other.is_dir() {
            return Err(io::Error::other(format!(
                "'{}' can mean {}, which an earlier dir line names, or {}. Give the right one as an absolute path",
                dir.display(),
                current.display(),
                other.display()
            )));
        }
    }
    Ok(true)
}

/// The file system, for reading configuration files.
pub struct RealFiles;

impl ConfigFiles for RealFiles {
    fn read(&mut self, path: &[u8]) -> io::Result<Vec<u8>> {
        std::fs::read(std::ffi::OsStr::from_bytes(path))
    }

    fn expand(&mut self, pattern: &[u8]) -> Vec<Vec<u8>> {
        let pattern = String::from_utf8_lossy(pattern);
        // As in a shell, a pattern matches hidden files only if it begins with a dot.
        let options = glob::MatchOptions { require_literal_leading_dot: true, ..glob::MatchOptions::new() };
        let paths =
            glob::glob_with(&pattern, options).map(|paths| paths.flatten().collect::<Vec<_>>()).unwrap_or_default();
        paths.into_iter().map(|path| path.into_os_string().into_vec()).collect()
    }

    fn enter(&mut self, dir: &[u8]) -> io::Result<()> {
        std::env::set_current_dir(std::ffi::OsStr::from_bytes(dir))
    }
}
