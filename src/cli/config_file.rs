//! Reads a server's configuration without changing the working directory.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use super::output::PathContext;
use crate::admin::Result;
use crate::config::file::{self, ConfigFiles, Loaded, Role, Sources};
use crate::reactor::start::{PRODUCT, RealFiles};

/// Loads a file and then the lines in `options`. The paths of the ACL file and of TLS files become absolute.
pub(super) fn load(path: Option<&Path>, options: &[u8], role: Role) -> Result<Loaded> {
    Ok(load_with_dirs(path, options, role)?.0)
}

/// Also returns the directory of each `dir` line. A server enters all of them in turn.
pub(super) fn load_with_dirs(path: Option<&Path>, options: &[u8], role: Role) -> Result<(Loaded, Vec<PathBuf>)> {
    let mut files = Files { dir: std::env::current_dir().at(Path::new("."))?, entered: Vec::new() };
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

/// Removes the heading of a server's start-up error.
pub(super) fn without_banner(report: &str) -> String {
    report.split_once("***\n").map_or(report, |(_, cause)| cause).trim().to_owned()
}

struct Files {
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
        self.dir.push(OsStr::from_bytes(dir));
        self.entered.push(if dir.is_empty() { PathBuf::new() } else { self.dir.clone() });
        Ok(())
    }
}
