//! Scans the keys of one node, and queries each page of keys in a pipeline. Called by `estimate`, `client` and
//! `migrate`.

use crate::admin::address::Address;
use crate::admin::{Client, Connection, Fields, Frame, FrameExt, Result};
use crate::resp::client::write_request;

/// What a report says if the server hides keys from its user.
pub(super) const HIDDEN_KEYS_NOTICE: &str = "This covers only the keys that this user may access.";

/// Prepares a connection for scanning, where the server supports it: enables reads on a cluster replica, and keeps the
/// scan from affecting the eviction order.
pub(super) async fn prepare(connection: &mut Connection, is_cluster: bool) -> Result<()> {
    if is_cluster {
        connection.call(&["READONLY"]).await?;
    }
    match connection.call(&["CLIENT", "NO-TOUCH", "ON"]).await {
        Err(error) if error.is_connection_failure() => Err(error),
        _ => Ok(()),
    }
}

/// Adds the key counts to the fields of an INFO reply that omits them, as on some managed services.
pub(super) async fn complete_databases(client: &Client, address: &Address, info: &mut Fields) -> Result<()> {
    const DATABASES_MAX: u16 = 256;
    if info.key_count() > 0
        || client.call(address, &["INFO"]).await?.text().contains("# Keyspace")
            && !client.call(address, &["DBSIZE"]).await.is_ok_and(|keys| keys.count() > 0)
    {
        return Ok(());
    }
    let mut connection = client.connect(address).await?;
    for db in 0..DATABASES_MAX {
        match connection.call(&["SELECT", &db.to_string()]).await {
            Err(error) if error.is_connection_failure() => return Err(error),
            Err(_) if db > 0 => break,
            _ => {}
        }
        let hint = "INFO does not list the databases, so DBSIZE is required.";
        if let keys @ 1.. = connection.call(&["DBSIZE"]).await.map_err(|error| error.with_hint(hint))?.count() {
            info.0.insert(format!("db{db}"), format!("keys={keys}"));
        }
    }
    Ok(())
}

/// The cursor of SCAN, HSCAN, SSCAN or ZSCAN.
#[derive(Default)]
pub(super) struct Cursor(Option<Frame>);

impl Cursor {
    /// Fetches the next page. The cursor is sent between `command` and `options`. Returns None after the last page.
    pub(super) async fn next_page(
        &mut self,
        connection: &mut Connection,
        command: &[&[u8]],
        options: &[&[u8]],
    ) -> Result<Option<Vec<Frame>>> {
        let cursor = match self.0.as_ref().map(Frame::bytes) {
            Some(b"0") => return Ok(None),
            cursor => cursor.unwrap_or(b"0"),
        };
        let reply = connection.call_bytes(&[command, &[cursor], options].concat()).await?;
        let [next, page] = reply.elements() else { return Err(connection.failure("invalid reply to SCAN")) };
        self.0 = Some(next.clone());
        Ok(Some(page.elements().to_vec()))
    }
}

/// Runs commands on keys. A key that has migrated or changed its type yields null, like a deleted key.
pub(super) async fn pipeline(
    connection: &mut Connection,
    commands: impl Iterator<Item = Vec<&[u8]>>,
) -> Result<Vec<Frame>> {
    let mut count = 0;
    let mut requests = Vec::new();
    let mut replies = Vec::new();
    for words in commands {
        write_request(&mut requests, &words);
        count += 1;
    }
    connection.send(&requests).await?;
    for _ in 0..count {
        replies.push(match connection.reply().await {
            Err(error) if matches!(error.code(), "MOVED" | "ASK" | "WRONGTYPE") => Frame::Null,
            reply => reply?,
        });
    }
    Ok(replies)
}

/// The command that returns the length of a key of this type, and the unit of that length.
pub(super) fn length_command(kind: &[u8]) -> Option<(&'static [u8], &'static str)> {
    Some(match kind {
        b"string" => (b"STRLEN", "bytes"),
        b"list" => (b"LLEN", "items"),
        b"hash" => (b"HLEN", "fields"),
        b"set" => (b"SCARD", "members"),
        b"zset" => (b"ZCARD", "members"),
        b"stream" => (b"XLEN", "entries"),
        _ => return None,
    })
}
