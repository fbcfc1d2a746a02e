//! Finds out whether a server hides keys from the tool's user. Russet omits the keys that a user may not access from SCAN,
//! KEYS and CLUSTER GETKEYSINSLOT, so a tool must ask before it takes such a list for complete.

use super::Result;
use super::address::Address;
use super::client::Client;
use super::connection::Connection;

/// The remedy for a tool that needs every key.
pub const REMEDY: &str = "log in as a user who may access all keys (~*)";

/// Ends the name of a key that no pattern matches by accident.
const ARBITRARY_SUFFIX: &str = "\u{1}russet-probe\u{7f}";

/// Whether the server hides keys of the connection's database. A user who may not run SCAN gets false, because the
/// server reveals nothing about that user's keys.
pub async fn has_hidden_keys(connection: &mut Connection) -> Result<bool> {
    match connection.call(&["SCAN", "0", "COUNT", "1", "UNFILTERED"]).await {
        Ok(_) => Ok(false),
        Err(error) if error.code() == "NOPERM" => Ok(!error.reply().contains("'scan' command")),
        // A server that does not know the option does not filter.
        Err(error) if error.code() == "ERR" => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether the server may hide keys of a database that begin with one of `prefixes`. Without prefixes, all keys count.
pub async fn hides_keys(client: &Client, address: &Address, db: u16, prefixes: &[&str]) -> Result<bool> {
    let mut connection = client.connect(address).await?;
    if db != 0 {
        connection.call(&["SELECT", &db.to_string()]).await?;
    }
    if !has_hidden_keys(&mut connection).await? {
        return Ok(false);
    }
    for prefix in prefixes {
        if !may_read_prefix(&mut connection, prefix).await? {
            return Ok(true);
        }
    }
    Ok(prefixes.is_empty())
}

/// Tries to read the prefix itself and an arbitrary key below it, because few users may list their own patterns.
async fn may_read_prefix(connection: &mut Connection, prefix: &str) -> Result<bool> {
    let longer_key = format!("{prefix}{ARBITRARY_SUFFIX}");
    for reply in connection.pipeline([&["PTTL", prefix], &["PTTL", &longer_key]]).await? {
        match reply {
            Err(error) if error.code() == "NOPERM" => return Ok(false),
            // A cluster node checks the permissions before it redirects.
            Err(error) if !matches!(error.code(), "MOVED" | "ASK") => return Err(error),
            _ => {}
        }
    }
    Ok(true)
}
