//! Ownership of data files. Two servers that write the same RDB file or AOF would overwrite each other's data, so a
//! server claims a file by locking a hidden file beside it, such as `.dump.rdb.lock`. The data file cannot hold the
//! lock, since each save replaces it. Nothing is enforced on file systems without locks.

use std::path::{Path, PathBuf};

use crate::base::disk::{Disk, FileLock};
use crate::base::log;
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
}

struct Claim {
    file: PathBuf,
    /// The lock, or None if the file system does not support locking.
    _lock: Option<FileLock>,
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
    /// is enabled. If another server has claimed the RDB file, each save asks for it again.
    ///
    /// # Errors
    /// If another server has claimed the AOF, or an RDB file that would replace one that this server can write.
    pub fn follow(&mut self, claimant: Claimant<'_>) -> Result<(), String> {
        if claimant.config.appendonly {
            self.claim(Written::Aof, claimant)?;
        }
        if !claimant.config.save.0.is_empty()
            && let Err(why) = self.claim(Written::Rdb, claimant)
        {
            if self.rdb.is_some() {
                return Err(why);
            }
            log::warning(&format!(
                "WARNING: {why}. This server cannot save until that process exits. Give it its own dir or dbfilename."
            ));
        }
        Ok(())
    }

    /// Claims a file, and releases the previous claim of the same kind.
    ///
    /// # Errors
    /// If another server has claimed the file.
    pub fn claim(&mut self, written: Written, claimant: Claimant<'_>) -> Result<(), String> {
        let Claimant { disk, config, process_id } = claimant;
        let name = match written {
            Written::Rdb => config.dbfilename.display().into_owned(),
            Written::Aof => format!("{}/{}", config.appenddirname.display(), config.appendfilename.display()),
        };
        let dir = PathBuf::from(config.dir.display().as_ref());
        let file = disk.absolute(&dir.join(&name));
        let place = self.place(written);
        if place.as_ref().is_some_and(|claim| claim.file == file) {
            return Ok(());
        }
        let lock_file = disk.absolute(&dir.join(format!(".{}.lock", name.replace('/', "."))));
        let lock = disk.lock(&lock_file, &process_id.to_string()).map_err(|owner| refusal(&file, &owner))?;
        *place = Some(Claim { file, _lock: lock });
        Ok(())
    }

    /// Releases the claim.
    pub fn give_back(&mut self, written: Written) {
        *self.place(written) = None;
    }

    pub(crate) fn holds_rdb(&self) -> bool {
        self.rdb.is_some()
    }

    fn place(&mut self, written: Written) -> &mut Option<Claim> {
        match written {
            Written::Rdb => &mut self.rdb,
            Written::Aof => &mut self.aof,
        }
    }
}

fn refusal(file: &Path, owner: &str) -> String {
    format!("{} is written by another server (process {owner})", file.display())
}
