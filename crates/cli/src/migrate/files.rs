//! Finds a target that would overwrite the files of another server.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::Arguments;
use super::facts::{is_same, optional};
use crate::admin::address::Address;
use crate::admin::{Fields, FrameExt, Node, Result, bail};
use crate::config_file;
use crate::session::{Session, concurrently, require_rewritable_users};

pub(super) struct Files<'a> {
    node: &'a Node,
    /// The server's directives. Empty if the server forbids CONFIG.
    config: Fields,
    /// The server's own view of its IP address, which port mappings do not change. None for the tool's machine.
    host: Option<String>,
}

pub(super) async fn inspect<'a>(session: &Session<'_>, nodes: Vec<&'a Node>) -> Result<Vec<Files<'a>>> {
    let client = &session.client;
    let queries = nodes.into_iter().map(async |node| {
        let [config, line] = client.pipeline(&node.address, [&["CONFIG", "GET", "*"], &["CLIENT", "INFO"]]).await?;
        let config = optional(config)?.as_ref().map(Fields::parse).unwrap_or_default();
        let line = optional(line)?.map(|line| line.text());
        let end = |name| line.as_ref()?.split(' ').find_map(|field| field.strip_prefix(name))?.parse::<Address>().ok();
        let own = end("laddr=").unwrap_or_else(|| node.address.clone());
        let is_local =
            own.is_loopback() || own.host == "localhost" || end("addr=").is_some_and(|tool| tool.host == own.host);
        Ok(Files { node, config, host: (!is_local).then_some(own.host) })
    });
    concurrently(queries).await
}

pub(super) fn require_separate(arguments: &Arguments, old: &[Files<'_>], targets: &[Files<'_>]) -> Result<()> {
    for target in targets.iter().filter(|target| arguments.rewrites_files() && target.config_file().is_some()) {
        require_rewritable_users(target.node)?;
    }
    if !arguments.skips("dir") {
        for (index, target) in targets.iter().enumerate() {
            for other in old.iter().chain(&targets[..index]).filter(|other| target.shares_machine(other)) {
                if let Some(path) = target.shared_path(arguments, other) {
                    bail!(
                        "{} and {} both use {}, and would overwrite each other's files; nothing was changed\n\
                     Stop the new server with SHUTDOWN NOSAVE, and give it its own directory and configuration file. \
                     If the servers have separate file systems, pass --skip dir.",
                        other.node.address,
                        target.node.address,
                        path.display()
                    );
                }
            }
        }
    }
    Ok(())
}

impl Files<'_> {
    /// Whether two servers run on the same machine. Equal process IDs mean that they run in separate containers.
    fn shares_machine(&self, other: &Files<'_>) -> bool {
        self.host == other.host
            && !is_same(self.node, other.node)
            && self.node.info.text("process_id") != other.node.info.text("process_id")
    }

    fn shared_path(&self, arguments: &Arguments, other: &Files<'_>) -> Option<PathBuf> {
        let either = |name, off| [self, other].iter().any(|files| files.config.text(name) != off);
        let rewrites = arguments.rewrites_files();
        let written = [
            (either("appendonly", "no"), &["appenddirname", "appendfilename"][..]),
            (either("save", ""), &["dbfilename"]),
            (rewrites, &["aclfile"]),
        ];
        let path = |files: &Files<'_>, names: &[&str]| {
            files.resolve(&names.iter().map(|name| files.config.text(name)).collect::<PathBuf>())
        };
        let mut written = written.iter().filter(|(is_written, _)| *is_written);
        let reads =
            |reader: &Files<'_>, writer: &Files<'_>| writer.config_file().filter(|file| rewrites && reader.reads(file));
        (reads(self, other).or_else(|| reads(other, self))).or_else(|| {
            written.find_map(|(_, names)| path(self, names).filter(|own| Some(own) == path(other, names).as_ref()))
        })
    }

    fn config_file(&self) -> Option<PathBuf> {
        self.resolve(Path::new(self.node.info.text("config_file")))
    }

    /// Whether this file is the server's configuration file, or is included by it.
    fn reads(&self, file: &Path) -> bool {
        let Some(own) = self.config_file() else { return false };
        let is_readable = self.host.is_none() && own.is_file();
        let lines = if is_readable { config_file::lines(&own).unwrap_or_default() } else { Vec::new() };
        let includes_file = |words: &Vec<Vec<u8>>| {
            let [name, path] = &words[..] else { return false };
            name == b"include" && self.resolve(Path::new(OsStr::from_bytes(path))).as_deref() == Some(file)
        };
        own == file || lines.iter().any(includes_file)
    }

    fn resolve(&self, name: &Path) -> Option<PathBuf> {
        name.file_name()?;
        let path = Path::new(self.config.text("dir")).join(name);
        Some(self.host.is_none().then(|| path.canonicalize().ok()).flatten().unwrap_or(path))
    }
}
