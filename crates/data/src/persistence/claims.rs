//! Ownership of data files. Two servers that write the same RDB file or AOF would overwrite each other's data, so a
//! server claims a file by locking a hidden file beside it, such as `.dump.rdb.lock`. The data file cannot hold the
//! lock, since each save replaces it. Nothing is enforced on file systems without locks.

pub mod lock_file;

use std::path::PathBuf;
use std::sync::Arc;

use self::lock_file::{Claim, DeferredClaim, LockFile};
use crate::base::disk::Disk;
use crate::config::Config;

/// A kind of file that a server writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// The RDB file.
    Rdb,
    /// The append-only file: its manifest and all files listed there.
    Aof,
}

/// The files that this server has claimed.
#[derive(Default)]
pub struct Claims {
    rdb: Option<Claim>,
    aof: Option<Claim>,
    /// The lock files of deferred claims. A save's writer may still hold them, even after the save was cancelled.
    deferred: Vec<Arc<LockFile>>,
}

/// The process that claims files, and its configuration.
#[derive(Clone, Copy)]
pub struct Claimant<'a> {
    /// The disk that holds the files.
    pub disk: &'a dyn Disk,
    /// Provides the file names.
    pub config: &'a Config,
    /// The process ID, which other servers report in their error.
    pub process_id: u32,
}

impl Claims {
    /// Claims the files that the server writes automatically: the RDB file if there are save points, and the AOF if it
    /// is enabled.
    ///
    /// # Errors
    /// If another server has claimed one of them.
    pub fn follow(&mut self, claimant: Claimant<'_>) -> Result<(), String> {
        if claimant.config.appendonly {
            self.claim(Written::Aof, claimant)?;
        }
        if !claimant.config.save.0.is_empty() {
            self.claim(Written::Rdb, claimant)?;
        } else if self.rdb.is_none() && self.deferred.is_empty() {
            self.lock_file(Written::Rdb, claimant).remove_if_stale(claimant.disk);
        }
        Ok(())
    }

    /// Claims a file, and releases the previous claim of the same kind.
    ///
    /// # Errors
    /// If another server has claimed the file.
    pub fn claim(&mut self, written: Written, claimant: Claimant<'_>) -> Result<(), String> {
        let lock_file = self.lock_file(written, claimant);
        let claim = self.place(written);
        if claim.as_ref().is_none_or(|claim| claim.data_file() != lock_file.data_file()) {
            *claim = Some(lock_file.claim(claimant.disk)?);
        }
        Ok(())
    }

    /// Claims the RDB file for one background save. Creating a lock file can block, so that is left to the save's
    /// writer. None if this server now holds the claim.
    ///
    /// # Errors
    /// If another server has claimed the file.
    pub fn claim_for_writer(&mut self, claimant: Claimant<'_>) -> Result<Option<DeferredClaim>, String> {
        let lock_file = self.lock_file(Written::Rdb, claimant);
        let is_deferred = self.deferred.iter().any(|deferred| Arc::ptr_eq(deferred, &lock_file));
        if self.rdb.is_some() || (!is_deferred && lock_file.exists(claimant.disk)) {
            self.claim(Written::Rdb, claimant)?;
            return Ok(None);
        }
        if !is_deferred {
            self.deferred.push(lock_file.clone());
        }
        Ok(Some(DeferredClaim::new(lock_file)))
    }

    /// The lock file for the configured data file. It is shared with any writer that still uses it.
    fn lock_file(&mut self, written: Written, claimant: Claimant<'_>) -> Arc<LockFile> {
        let Claimant { disk, config, process_id } = claimant;
        let name = match written {
            Written::Rdb => config.dbfilename.display().into_owned(),
            Written::Aof => format!("{}/{}", config.appenddirname.display(), config.appendfilename.display()),
        };
        let dir = PathBuf::from(config.dir.display().as_ref());
        let file = disk.absolute(&dir.join(&name));
        self.deferred.retain(|deferred| Arc::strong_count(deferred) > 1);
        if let Some(deferred) = self.deferred.iter().find(|deferred| deferred.data_file() == file) {
            return deferred.clone();
        }
        let path = disk.absolute(&dir.join(format!(".{}.lock", name.replace('/', "."))));
        Arc::new(LockFile::new(path, file, process_id))
    }

    /// Releases the claim.
    pub fn give_back(&mut self, written: Written) {
        *self.place(written) = None;
    }

    fn place(&mut self, written: Written) -> &mut Option<Claim> {
        match written {
            Written::Rdb => &mut self.rdb,
            Written::Aof => &mut self.aof,
        }
    }
}
