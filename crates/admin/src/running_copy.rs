//! How `russet migrate --copy` asks other tools not to write to its target.
//!
//! The copy counts the target's write commands, and cannot tell which of them have changed nothing. After any that was
//! not its own, it must compare all keys while the applications are stopped. It therefore subscribes to a channel on
//! each master. Unlike a key, a subscription ends with its process.

use super::Result;
use super::address::Address;
use super::client::Client;
use super::connection::{Connection, FrameExt};

const CHANNEL: &str = "russet:copy";

/// Announces a copy into `master`, until the returned connection is dropped.
pub async fn announce_copy(client: &Client, master: &Address) -> Result<Connection> {
    let mut connection = client.connect(master).await?;
    connection.call(&["SUBSCRIBE", CHANNEL]).await?;
    Ok(connection)
}

/// False also if the server does not tell.
pub(super) async fn is_copy_announced(client: &Client, master: &Address) -> bool {
    let reply = client.call(master, &["PUBSUB", "NUMSUB", CHANNEL]).await;
    reply.is_ok_and(|reply| reply.elements().get(1).is_some_and(|subscribers| subscribers.count() > 0))
}
