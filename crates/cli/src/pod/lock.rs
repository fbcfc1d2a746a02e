//! Lets one pod at a time change the cluster. A pod subscribes to a channel on its own node, and holds the lock if no
//! other node has a subscriber. Unlike a key, this works while the cluster is down, and the lock is released when the
//! process exits.

use crate::admin::address::Address;
use crate::admin::{Client, Connection, Frame, FrameExt, Node, Result, bail};
use crate::session::concurrently;

const CHANNEL: &str = "russet:pod-joining";
/// The chart's script `shrink` waits until this channel has no subscriber on any pod.
const WAITING_CHANNEL: &str = "russet:pod-waiting";

/// Announces that this pod may still acquire the lock, until the returned connection is dropped.
pub(super) async fn announce(client: &Client, myself: &Address) -> Result<Connection> {
    subscribe(client, myself, WAITING_CHANNEL).await
}

/// Acquires the lock, which is held until the returned connection is dropped. Pods that try at the same time may all
/// fail.
pub(super) async fn acquire(client: &Client, myself: &Address, pods: &[Node]) -> Result<Connection> {
    let subscription = subscribe(client, myself, CHANNEL).await?;
    let others = || pods.iter().filter(|pod| pod.address != *myself);
    let replies = concurrently(others().map(|pod| client.call(&pod.address, &["PUBSUB", "NUMSUB", CHANNEL]))).await?;
    for (pod, reply) in others().zip(replies) {
        if !matches!(reply.elements(), [_, Frame::Integer(0)]) {
            bail!("{} is changing the cluster", pod.address);
        }
    }
    Ok(subscription)
}

async fn subscribe(client: &Client, myself: &Address, channel: &str) -> Result<Connection> {
    let mut subscription = client.connect(myself).await?;
    subscription.call(&["SUBSCRIBE", channel]).await?;
    Ok(subscription)
}
