//! Checks that the user's ACL key patterns cover the restored keys. The user need not be allowed to read its own rules,
//! so each master is asked with a RESTORE whose payload is invalid. Such a request writes nothing.

use futures_util::future::try_join_all;

use super::source::Source;
use super::target::Target;
use crate::admin::{Connection, Node, Result, bail};
use crate::output::{BYTES, bar};
use crate::resp::client::write_request;
use crate::session::Session;

/// The size of one pipeline to a master, and the bytes that a request or its reply takes besides the key.
const BATCH_BYTES_MAX: usize = 128 << 10;
const OVERHEAD_BYTES: usize = 64;

/// A master on which the user may write only some keys.
pub(super) struct RestrictedMaster<'a> {
    master: &'a Node,
    connection: Connection,
    batch: Vec<Vec<u8>>,
    batch_bytes: usize,
}

/// Returns an element for each master with slots, which is None if the user may write all keys there.
pub(super) async fn find_restrictions<'a>(
    session: &Session<'_>,
    target: &'a Target,
) -> Result<Vec<Option<RestrictedMaster<'a>>>> {
    try_join_all(target.survey.owners().map(|master| RestrictedMaster::detect(session, master))).await
}

/// Reads the files again only if a master restricts the user's keys.
pub(super) async fn check_keys(
    mut masters: Vec<Option<RestrictedMaster<'_>>>,
    target: &Target,
    source: &Source,
) -> Result<()> {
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
                master.batch_bytes += entry.key().len() + OVERHEAD_BYTES;
            }
            if master.batch_bytes >= BATCH_BYTES_MAX {
                master.check_batch().await?;
            }
        }
    }
    try_join_all(masters.iter_mut().flatten().map(RestrictedMaster::check_batch)).await.map(drop)
}

impl<'a> RestrictedMaster<'a> {
    /// Returns None if the user may write all keys.
    async fn detect(session: &Session<'_>, master: &'a Node) -> Result<Option<RestrictedMaster<'a>>> {
        let mut connection = session.client.connect(&master.address).await?;
        // A pattern with any character other than `*` does not match the empty name.
        if first_denied(&mut connection, &[Vec::new()]).await?.is_none() {
            return Ok(None);
        }
        Ok(Some(RestrictedMaster { master, connection, batch: Vec::new(), batch_bytes: 0 }))
    }

    async fn check_batch(&mut self) -> Result<()> {
        if let Some(key) = first_denied(&mut self.connection, &self.batch).await? {
            let key = key.escape_ascii();
            let address = &self.master.address;
            bail!("{address}: NOPERM the user may not write the key \"{key}\"; add ~* to its ACL rules");
        }
        self.batch.clear();
        self.batch_bytes = 0;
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
            Err(error) if error.code() == "NOPERM" => return Ok(Some(key.as_slice())),
            _ => {}
        }
    }
    Ok(None)
}
