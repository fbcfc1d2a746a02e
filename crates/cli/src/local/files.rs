//! The files in a node's directory, which only their owner may read.

use std::fs;
use std::fs::{DirBuilder, File};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use crate::admin::Result;
use crate::config::file::{Loaded, Role};
use crate::config::words::quote_if_needed;
use crate::config_file;
use crate::output::PathContext;

pub(crate) const CONFIG: &str = "node.conf";
pub(super) const BASELINE: &str = "node.conf.baseline";
pub(super) const LOG: &str = "log";
pub(super) const OUTPUT: &str = "output";
pub(super) const PID: &str = "pid";

pub(super) fn is_node_dir(dir: &Path) -> bool {
    dir.join(OUTPUT).is_file()
}

/// Creates a directory and its missing parents, which only their owner can enter.
pub(super) fn create_private_dir(dir: &Path) -> Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir).at(dir)
}

/// Atomically replaces a file with one that only its owner can read.
pub(crate) fn write_private(path: &Path, content: &[u8]) -> Result<()> {
    let temporary = path.with_added_extension("tmp");
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary);
    file.and_then(|mut file| file.write_all(content)).and_then(|()| fs::rename(&temporary, path)).at(path)
}

/// Loads a node's configuration file, or returns the defaults if it does not exist. Paths in it are relative to the
/// node's directory.
pub(super) fn load(dir: &Path, name: &str, role: Role) -> Result<Loaded> {
    let path = dir.join(name);
    let dir = std::path::absolute(dir).at(dir)?;
    let options = [b"dir ", &quote_if_needed(dir.as_os_str().as_bytes())[..], b"\n"].concat();
    config_file::load(path.exists().then_some(&path), &options, role)
        .map_err(|error| format!("{}: {error}", path.display()).into())
}
