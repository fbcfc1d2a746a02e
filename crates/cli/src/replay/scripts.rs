//! Knows which scripts and functions the servers can execute.

use std::collections::{BTreeMap, BTreeSet};

use super::Pair;
use super::link::Link;
use super::reply::excerpt;
use super::request::Request;
use super::script_files::ScriptFiles;
use crate::admin::Result;
use crate::base::sha::sha1_hex;
use crate::output::note;

/// The total size of the remembered scripts of the recording. Further ones are unknown to EVALSHA.
const SOURCE_BYTES_MAX: usize = 16 << 20;
const ENTRY_BYTES: usize = 128;

#[derive(Default)]
pub(super) struct Scripts {
    files: ScriptFiles,
    /// For the name of each library that was loaded from a file, the index of that file.
    library_files: BTreeMap<Vec<u8>, usize>,
    /// The source of each script, by its SHA-1.
    sources: BTreeMap<String, Vec<u8>>,
    source_bytes: usize,
    /// The scripts that the tool has loaded into both servers.
    loaded: BTreeSet<String>,
    /// The reference's functions, in lower case, each with its library. None if they may have changed.
    functions: Option<BTreeMap<Vec<u8>, Vec<u8>>>,
}

impl Scripts {
    pub(super) fn new(files: ScriptFiles) -> Scripts {
        Scripts { files, ..Scripts::default() }
    }

    /// Loads the libraries among the files into both servers. They replace those of the RDB file.
    pub(super) fn load_libraries(&mut self, links: &mut Pair<Link>) -> Result<()> {
        for (index, file) in self.files.libraries.iter().enumerate() {
            let words: [&[u8]; 4] = [b"FUNCTION", b"LOAD", b"REPLACE", &file.content];
            let reference = links.reference.call(&words)?;
            // If only the candidate rejects the library, the replies to FCALL differ.
            let candidate = links.candidate.call(&words)?;
            for (role, reply) in [("reference", &reference), ("candidate", &candidate)] {
                if reply.is_error() {
                    note(&format!("The {role} rejects the library {}: {}", file.path.display(), excerpt(reply.text())));
                }
            }
            if !reference.is_error() {
                self.library_files.insert(reference.text().to_vec(), index);
            }
        }
        Ok(())
    }

    /// The files that match no recorded script, and the libraries none of whose functions was called.
    pub(super) fn unmatched_files(&self) -> BTreeSet<String> {
        self.files.unmatched()
    }

    fn remember(&mut self, source: &[u8]) {
        let sha = sha1_hex(source);
        self.files.note_match(&sha);
        let bytes = source.len() + ENTRY_BYTES;
        if self.source_bytes + bytes <= SOURCE_BYTES_MAX && self.sources.insert(sha, source.to_vec()).is_none() {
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
        if !self.sources.contains_key(&sha)
            && let Some(source) = self.files.source(&sha)
        {
            self.files.note_match(&sha);
            self.sources.insert(sha.clone(), source);
        }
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
        let functions = match &self.functions {
            Some(functions) => functions,
            None => self.functions.insert(list_functions(reference)?),
        };
        let Some(library) = functions.get(&name.to_ascii_lowercase()) else { return Ok(false) };
        if let Some(index) = self.library_files.get(library) {
            self.files.libraries[*index].is_matched = true;
        }
        Ok(true)
    }
}

/// The name of each function, in lower case, with that of its library.
fn list_functions(link: &mut Link) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
    let mut functions = BTreeMap::new();
    for library in link.call(&[b"FUNCTION", b"LIST"])?.elements() {
        let Some(library_name) = library.field("library_name") else { continue };
        let own = library.field("functions").map(|list| list.elements()).unwrap_or_default();
        for name in own.iter().filter_map(|function| function.field("name")) {
            functions.insert(name.text().to_ascii_lowercase(), library_name.text().to_vec());
        }
    }
    Ok(functions)
}
