//! Checks that the user's ACL key patterns cover the restored keys. The user need not be allowed to read its own rules,
//! so each master is asked with a RESTORE whose payload is invalid. Such a request writes nothing.

use futures_util::future::try_join_all;

use super::source::Source;
use super::target::Target;
use crate::admin::connection::Connection;
use crate::admin::survey::Node;
use crate::admin::{Result, bail};
use crate::cli::output::{BYTES, bar};
use crate::cli::session::Session;
use crate::resp::client::write_request;

/// The number of requests that are pipelined to one master.
const BATCH_KEYS_MAX: usize = 256;

/// A master on which the user may write only some keys.
struct RestrictedMaster<'a> {
    master: &'a Node,
    connection: Connection,
    batch: Vec<Vec<u8>>,
}

/// Reads the files again only if a master restricts the user's keys.
pub(super) async fn check_keys(session: &Session<'_>, target: &Target, source: &Source) -> Result<()> {
    let detections = target.survey.owners().map(|master| RestrictedMaster::detect(session, master));
    let mut masters = try_join_all(detections).await?;
    if masters.iter().all(Option::is_none) {
        return Ok(());
    }
    let layout = &target.layout;
    let bar = bar("checking permissions", source.bytes, BYTES);
    for file in &source.files {
        let mut rdb = source.open(file, layout, &bar)?;
        while let Some((_, key)) = rdb.next_key()? {
            let entry = key.entry.read();
            let slot = layout.pinned.slot_in(key.db.0, entry.key());
            let Some(master) = &mut masters[layout.master_of(slot)] else { continue };
            if source.selects(entry) && !source.has_expired(entry) {
                master.batch.push(entry.key().to_vec());
            }
            if master.batch.len() == BATCH_KEYS_MAX {
                master.check_batch().await?;
            }
        }
    }
    for master in masters.iter_mut().flatten() {
        master.check_batch().await?;
    }
    Ok(())
}

impl<'a> RestrictedMaster<'a> {
    /// Returns None if the user may write all keys.
    async fn detect(session: &Session<'_>, master: &'a Node) -> Result<Option<RestrictedMaster<'a>>> {
        let mut connection = session.client.connect(&master.address).await?;
        // A pattern with any character other than `*` does not match the empty name.
        if first_denied(&mut connection, &[Vec::new()]).await?.is_none() {
            return Ok(None);
        }
        Ok(Some(RestrictedMaster { master, connection, batch: Vec::new() }))
    }

    async fn check_batch(&mut self) -> Result<()> {
        if let Some(key) = first_denied(&mut self.connection, &self.batch).await? {
            let key = key.escape_ascii();
            let address = &self.master.address;
            bail!("{address}: NOPERM the user may not write the key \"{key}\"; add ~* to its ACL rules");
        }
        self.batch.clear();
        Ok(())
    }
}

/// A server checks permissions before slots, memory and the payload, so any other error means that a key is permitted.
async fn first_denied<'k>(connection: &mut Connection, keys: &'k [Vec<u8>]) -> Result<Option<&'k [u8]>> {
    let mut requests = Vec::new();
    for key in keys {
        write_request(&mut requests, &[b"RESTORE", key.as_slice(), b"0", b""]);
    }
    connection.send(&requests).await?;
    for key in keys {
        match connection.reply().await {
            Err(error) if error.is_connection_failure() => return Err(error),
            Err(error) if error.message.contains("NOPERM") => return Ok(Some(key.as_slice())),
            _ => {}
        }
    }
    Ok(None)
}
