//! Finds the sentinels of a server. A server does not know their ports, but each sentinel publishes its address there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use russet_protocols::sentinel::{HELLO_CHANNEL, Hello};
use tokio::time::{Instant, timeout_at};

use super::{ADDRESSES_MAX, reported_address};
use crate::Result;
use crate::address::Address;
use crate::client::Client;
use crate::connection::FrameExt;

/// A sentinel publishes every two seconds.
const LISTEN_MAX: Duration = Duration::from_secs(3);

/// The number of subscribers of the sentinels' channel. Any client can be among them.
pub(crate) async fn hello_subscribers(client: &Client, server: &Address) -> Result<usize> {
    let channel = String::from_utf8_lossy(HELLO_CHANNEL);
    let reply = client.call(server, &["PUBSUB", "NUMSUB", &channel]).await?;
    Ok(reply.elements().get(1).map_or(0, FrameExt::count) as usize)
}

/// Listens until `expected` sentinels have published, or all have had the time to. Returns their addresses by master
/// name.
pub(crate) async fn announced_sentinels(
    client: &Client,
    server: &Address,
    expected: usize,
) -> Result<BTreeMap<String, Vec<Address>>> {
    let mut connection = client.connect(server).await?;
    connection.call_bytes(&[b"SUBSCRIBE", HELLO_CHANNEL]).await?;
    // Silence is not a failure of this connection.
    connection.timeout += LISTEN_MAX;
    let deadline = Instant::now() + LISTEN_MAX;
    let mut heard = BTreeSet::new();
    while heard.len() < expected.min(ADDRESSES_MAX) && Instant::now() < deadline {
        let Ok(message) = timeout_at(deadline, connection.reply()).await else { break };
        if let [_, _, payload] = message?.elements()
            && let Some(hello) = Hello::parse(payload.bytes())
            && let Some(address) = reported_address(server, &hello.sentinel.host, &hello.sentinel.port.to_string())
        {
            heard.insert((hello.name, address));
        }
    }
    let mut by_name: BTreeMap<String, Vec<Address>> = BTreeMap::new();
    for (name, address) in heard {
        by_name.entry(name).or_default().push(address);
    }
    Ok(by_name)
}
