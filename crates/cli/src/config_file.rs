//! Reads a server's configuration without changing the working directory, and replaces a secret in it.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use super::output::PathContext;
use super::text_file;
use crate::admin::{Result, bail};
use crate::config::Directive;
use crate::config::file::{self, ConfigFiles, Loaded, Role, Sources};
use crate::config::words::{quote_if_needed, split_words};
use crate::reactor::start::PRODUCT;
use crate::reactor::{RealFiles, is_dir_entered};

/// Loads a file and then the lines in `options`. The paths of the ACL file and of TLS files become absolute.
pub(super) fn load(path: Option<&Path>, options: &[u8], role: Role) -> Result<Loaded> {
    Ok(load_with_dirs(path, options, role)?.0)
}

/// Like `load`, but also returns the directory of each `dir` line. A server changes into each of them in order.
pub(super) fn load_with_dirs(path: Option<&Path>, options: &[u8], role: Role) -> Result<(Loaded, Vec<PathBuf>)> {
    let start_dir = std::env::current_dir().at(Path::new("."))?;
    let mut files = Files { dir: start_dir.clone(), start_dir, entered: Vec::new() };
    let sources = Sources { path: path.map(|path| path.as_os_str().as_bytes()), stdin: None, options };
    let mut loaded = file::load(sources, role, &mut files).map_err(|error| without_banner(&error.report(PRODUCT)))?;
    let config = &mut loaded.config;
    for path in [
        &mut config.aclfile,
        &mut config.tls_cert_file,
        &mut config.tls_key_file,
        &mut config.tls_client_cert_file,
        &mut config.tls_client_key_file,
        &mut config.tls_ca_cert_file,
        &mut config.tls_ca_cert_dir,
    ] {
        if !path.is_empty() {
            path.0 = files.resolve(path);
        }
    }
    config.dir.0 = files.dir.into_os_string().into_vec();
    Ok((loaded, files.entered))
}

/// The words of each line of one file in the format of redis.conf, with the directive's name in lower case. Comments and
/// malformed lines are omitted.
pub(super) fn lines(path: &Path) -> Result<Vec<Vec<Vec<u8>>>> {
    let text = crate::base::text::with_line_feeds(&text_file::read(path)?);
    let mut lines = Vec::new();
    for line in text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.starts_with(b"#")) {
        let Ok(mut words) = split_words(line) else { continue };
        let Some(name) = words.first_mut() else { continue };
        name.make_ascii_lowercase();
        lines.push(words);
    }
    Ok(lines)
}

/// The last port that one of these directives enables in a file.
pub(super) fn last_port(path: &Path, directives: &[&str]) -> Option<u16> {
    lines(path).ok()?.iter().rev().find_map(|words| {
        let [name, port] = &words[..] else { return None };
        let port: u16 = str::from_utf8(port).ok()?.parse().ok()?;
        (port != 0 && directives.iter().any(|directive| directive.as_bytes() == name)).then_some(port)
    })
}

/// Sets a secret directive in a configuration file. The directive is moved to the end of the file, where it overrides
/// included files. The file's owner and mode are kept, except that others lose their access.
pub(super) fn replace_secret(path: &Path, name: &str, value: &[u8]) -> Result<()> {
    let is_other = |line: &&[u8]| {
        let word = line.trim_ascii_start().split(|byte| b" \t=".contains(byte)).next();
        word.and_then(Directive::find).is_none_or(|directive| directive.name() != name)
    };
    let old = crate::base::text::with_line_feeds(&text_file::read(path)?);
    let metadata = path.metadata().at(path)?;
    let kept: Vec<u8> = old.split_inclusive(|byte| *byte == b'\n').filter(is_other).flatten().copied().collect();
    if kept == old && metadata.mode() & 0o004 != 0 {
        bail!("{name} was not added to {}, which every user can read", path.display());
    }
    let value = match path.extension().is_some_and(|extension| extension == "toml") {
        true => format!("= {}", serde_json::Value::from(String::from_utf8_lossy(value))).into_bytes(),
        false => quote_if_needed(value),
    };
    let replace = || -> io::Result<()> {
        let target = path.canonicalize()?;
        let temporary = NamedTempFile::new_in(target.parent().unwrap_or(&target))?;
        let mut file = temporary.as_file();
        fchown(file, Some(metadata.uid()), Some(metadata.gid()))?;
        file.set_permissions(fs::Permissions::from_mode(metadata.mode() & 0o7770))?;
        file.write_all(&[kept.trim_ascii_end(), b"\n", name.as_bytes(), b" ", &value, b"\n"].concat())?;
        file.sync_all()?;
        temporary.persist(target)?;
        Ok(())
    };
    replace().at(path)
}

/// Removes the heading of a server's start-up error.
pub(super) fn without_banner(report: &str) -> String {
    report.split_once("***\n").map_or(report, |(_, cause)| cause).trim().to_owned()
}

struct Files {
    start_dir: PathBuf,
    dir: PathBuf,
    entered: Vec<PathBuf>,
}

impl Files {
    fn resolve(&self, path: &[u8]) -> Vec<u8> {
        self.dir.join(OsStr::from_bytes(path)).into_os_string().into_vec()
    }
}

impl ConfigFiles for Files {
    fn read(&mut self, path: &[u8]) -> io::Result<Vec<u8>> {
        RealFiles.read(&self.resolve(path))
    }

    fn expand(&mut self, pattern: &[u8]) -> Vec<Vec<u8>> {
        RealFiles.expand(&self.resolve(pattern))
    }

    fn enter(&mut self, dir: &[u8]) -> io::Result<()> {
        if is_dir_entered(&self.start_dir, &self.dir, dir)? {
            return Ok(());
        }
        self.dir.push(OsStr::from_bytes(dir));
        self.entered.push(if dir.is_empty() { PathBuf::new() } else { self.dir.clone() });
        Ok(())
    }
}
