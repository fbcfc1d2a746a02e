//! Knows which scripts and functions the servers can execute.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use super::Pair;
use super::link::Link;
use super::request::Request;
use crate::admin::{Result, bail};
use crate::base::sha::sha1_hex;
use crate::cli::output::PathContext;

/// The total size of the remembered scripts. Further ones are unknown to EVALSHA.
const SOURCE_BYTES_MAX: usize = 16 << 20;
const ENTRY_BYTES: usize = 128;

#[derive(Default)]
pub(super) struct Scripts {
    /// The source of each script, by its SHA-1.
    sources: BTreeMap<String, Vec<u8>>,
    source_bytes: usize,
    /// The scripts that the tool has loaded into both servers.
    loaded: BTreeSet<String>,
    /// The reference's functions, in lower case. None if they may have changed.
    functions: Option<BTreeSet<Vec<u8>>>,
}

impl Scripts {
    /// Reads all files in a directory and below it.
    pub(super) fn load(dir: Option<&Path>) -> Result<Scripts> {
        let mut scripts = Scripts::default();
        let mut pending = Vec::from_iter(dir.map(Path::to_owned));
        while let Some(dir) = pending.pop() {
            for entry in fs::read_dir(&dir).at(&dir)? {
                let entry = entry.at(&dir)?;
                let path = entry.path();
                if entry.file_type().at(&path)?.is_dir() {
                    pending.push(path);
                } else if path.is_file() {
                    scripts.add_file(&path)?;
                }
            }
        }
        Ok(scripts)
    }

    fn add_file(&mut self, path: &Path) -> Result<()> {
        let size = path.metadata().at(path)?.len();
        if self.source_bytes as u64 + size > SOURCE_BYTES_MAX as u64 {
            bail!("{}: the files of --scripts exceed {} MiB", path.display(), SOURCE_BYTES_MAX >> 20);
        }
        let source = fs::read(path).at(path)?;
        // An application may have sent the script without the newline that ends its file.
        self.remember(source.trim_ascii_end());
        self.remember(&source);
        Ok(())
    }

    fn remember(&mut self, source: &[u8]) {
        let bytes = source.len() + ENTRY_BYTES;
        if self.source_bytes + bytes <= SOURCE_BYTES_MAX
            && self.sources.insert(sha1_hex(source), source.to_vec()).is_none()
        {
            self.source_bytes += bytes;
        }
    }

    /// Call this for each request that was sent.
    pub(super) fn note(&mut self, request: &Request<'_>) {
        match &*request.name {
            "script|load" => self.remember(request.word(2)),
            "script|flush" => self.loaded.clear(),
            name if name.starts_with("function|") => self.functions = None,
            _ => {}
        }
    }

    /// Returns whether the script or function of this request is known. If so, both servers have it afterwards.
    pub(super) fn prepare(&mut self, request: &Request<'_>, links: &mut Pair<Link>) -> Result<bool> {
        if request.name.starts_with("fcall") {
            return self.has_function(request.word(1), &mut links.reference);
        }
        if !request.name.starts_with("evalsha") {
            self.remember(request.word(1));
            return Ok(true);
        }
        let sha = String::from_utf8_lossy(request.word(1)).to_lowercase();
        let Some(source) = self.sources.get(&sha) else { return Ok(false) };
        if self.loaded.insert(sha) {
            // If one server rejects the script, the replies to EVALSHA show that.
            links.reference.call(&[b"SCRIPT", b"LOAD", source])?;
            links.candidate.call(&[b"SCRIPT", b"LOAD", source])?;
        }
        Ok(true)
    }

    pub(super) fn uses_random_numbers(&self, request: &Request<'_>) -> bool {
        let source = match request.name.starts_with("evalsha") {
            true => self.sources.get(&String::from_utf8_lossy(request.word(1)).to_lowercase()).map(Vec::as_slice),
            false => Some(request.word(1)),
        };
        request.is_script() && source.is_some_and(|source| memchr::memmem::find(source, b"math.random").is_some())
    }

    fn has_function(&mut self, name: &[u8], reference: &mut Link) -> Result<bool> {
        if self.functions.is_none() {
            let mut names = BTreeSet::new();
            for library in reference.call(&[b"FUNCTION", b"LIST"])?.elements() {
                let functions = library.field("functions").map(|list| list.elements()).unwrap_or_default();
                let own = functions.iter().filter_map(|function| function.field("name"));
                names.extend(own.map(|name| name.text().to_ascii_lowercase()));
            }
            self.functions = Some(names);
        }
        Ok(self.functions.as_ref().is_some_and(|names| names.contains(&name.to_ascii_lowercase())))
    }
}
