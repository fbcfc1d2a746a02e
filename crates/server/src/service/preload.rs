//! `preload-file`: a start from a backup instead of the server's own files.
//!
//! The backup is only read. The files that it supersedes are kept under other names, because an operator who leaves the
//! directive in place would otherwise lose every write at the next start.

use std::path::{Path, PathBuf};

use crate::base::disk::{self, parent, reason};
use crate::base::log;
use crate::config::Config;
use crate::keyspace::OnExisting;
use crate::persistence::aof::{AofState, FileToLoad, Lineage, Manifest, Relation, TornEnd, path_of};
use crate::persistence::rdb::LoadError;
use crate::service::PersistenceContext;
use crate::state::Server;

use super::aof::{self, rewrite};
use super::{decoder, lineage, snapshot_queue};

/// The file that `preload-file` names.
pub(super) enum Backup {
    Rdb(PathBuf),
    /// A manifest, or a single file.
    Aof(PathBuf),
}

impl Backup {
    pub(super) fn of(config: &Config) -> Option<Backup> {
        match config.preload_file.split_at_checked(4)? {
            (b"rdb:", path) => Some(Backup::Rdb(path_of(path))),
            (b"aof:", path) => Some(Backup::Aof(path_of(path))),
            _ => None,
        }
    }

    fn path(&self) -> &Path {
        let (Backup::Rdb(path) | Backup::Aof(path)) = self;
        path
    }

    /// Starts loading.
    ///
    /// # Errors
    /// If a file is missing, or the manifest is invalid.
    pub(super) fn begin(&self, server: &mut Server) -> Result<(), LoadError> {
        let disk = server.host.disk();
        let path = &disk.absolute(self.path());
        let refusal = |why: &str| LoadError::Unwanted(format!("Cannot load preload-file {}: {why}", path.display()));
        disk.size(path).map_err(|error| refusal(&reason(&error)))?;
        log::warning(&format!(
            "Loading {} instead of this server's own files. Remove preload-file before the next start, which would \
             otherwise discard all later writes.",
            path.display()
        ));
        let has_begun = match self {
            Backup::Rdb(_) => decoder::begin_rdb(server, path, OnExisting::Refuse)?,
            Backup::Aof(_) => {
                let mut manifest = Manifest::default();
                if path.extension().is_some_and(|extension| extension == "manifest") {
                    let text = disk::read_all(&*disk, path).map_err(|error| refusal(&reason(&error)))?;
                    manifest = Manifest::parse(&text).map_err(|bad| refusal(bad.report().join(" ").trim()))?;
                } else {
                    manifest.adopt_base(path.file_name().unwrap_or_default().as_encoded_bytes());
                }
                let (files, total_bytes) = FileToLoad::all(&*disk, &manifest, |name| parent(path).join(path_of(name)))?;
                // A backup is never repaired in place, and an incomplete one is refused.
                decoder::begin_aof(server, files, total_bytes, TornEnd { truncate: false, corrupt_max: 0 })?
            }
        };
        if has_begun { Ok(()) } else { Err(refusal("it has no data files")) }
    }

    /// Makes the loaded data the server's own, so that a start without the directive finds them.
    ///
    /// # Errors
    /// If the server's own files cannot be kept, or the AOF is enabled and cannot be written.
    pub(super) fn adopt(&self, server: &mut Server) -> Result<(), LoadError> {
        let cx = &mut PersistenceContext::of(server);
        lineage::keep_rdb_unless_loaded(cx, self.path())?;
        cx.persistence.aof.lineage = Lineage { relation: Some(Relation::Diverged), unchanged_at: None };
        if !cx.config.appendonly {
            cx.persistence.rdb_scheduled = !cx.config.save.0.is_empty();
            return Ok(());
        }
        if !cx.persistence.aof.manifest.is_empty() {
            lineage::keep_aof(cx, &format!("Loaded {} instead of the AOF", self.path().display()))?;
        }
        // No client is served until the AOF is complete. A crash would otherwise lose acknowledged writes.
        rewrite::turn_on(server).map_err(LoadError::Aof)?;
        snapshot_queue::wait_until_free(server);
        aof::wait_for_background(server);
        if server.persistence.aof.state != AofState::On {
            return Err(LoadError::Aof("Cannot write the data of preload-file to the append-only file".to_owned()));
        }
        Ok(())
    }
}
