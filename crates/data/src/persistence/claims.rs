//! Whose files these are. Two servers that write one RDB file, or one append-only file, would overwrite each other's data, so a
//! server claims what it writes: it locks a hidden file beside it, `.dump.rdb.lock`. The files themselves are no place for a
//! lock, since each save puts another one under their name. Where files cannot be locked, nobody is kept from anything.

use std::path::{Path, PathBuf};

use crate::base::disk::{Disk, FileLock};
use crate::config::Config;

/// What a server may write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// The RDB file.
    Rdb,
    /// The append-only file: its manifest and all that this names.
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
    /// None where files cannot be locked.
    _lock: Option<FileLock>,
}

/// Who claims, and by which configuration.
#[derive(Clone, Copy)]
pub struct Claimant<'a> {
    /// Where the files are.
    pub disk: &'a dyn Disk,
    /// Names them.
    pub config: &'a Config,
    /// The number of this process, which others are told.
    pub process_id: u32,
}

impl Claims {
    /// Claims what the configuration has the server write without being asked: the RDB file for save points, the append-only
    /// file where it is on.
    ///
    /// # Errors
    /// Which of them another server writes.
    pub fn follow(&mut self, claimant: Claimant<'_>) -> Result<(), String> {
        if !claimant.config.save.0.is_empty() {
            self.claim(Written::Rdb, claimant)?;
        }
        if claimant.config.appendonly {
            self.claim(Written::Aof, claimant)?;
        }
        Ok(())
    }

    /// Claims one, in the place of the file that went by that name before.
    ///
    /// # Errors
    /// That another server writes it.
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

    /// Lets others have it.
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

fn refusal(file: &Path, owner: &str) -> String {
    format!("{} is written by another server (process {owner})", file.display())
}
