//! Asks one sentinel where it sends clients.

use crate::address::Address;
use crate::client::{Client, Fields};
use crate::connection::FrameExt;
use crate::{Result, bail};

const ATTEMPTS_MAX: usize = 3;

/// A master's address, with the configuration epoch that belongs to it.
pub struct CurrentMaster {
    pub address: Address,
    pub config_epoch: u64,
    /// Does this sentinel lead a failover?
    pub is_failing_over: bool,
    /// The sentinels that this one knows, including itself and those that have stopped.
    pub sentinel_count: u64,
}

impl CurrentMaster {
    /// From the promotion until the end of a failover, its leader's `SENTINEL MASTER` has the new epoch with the old
    /// address. The address therefore comes from `GET-MASTER-ADDR-BY-NAME`, between two equal readings of the epoch.
    pub async fn query(client: &Client, sentinel: &Address, name: &str) -> Result<CurrentMaster> {
        let state: &[&str] = &["SENTINEL", "MASTER", name];
        let address: &[&str] = &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name];
        for _ in 0..ATTEMPTS_MAX {
            let [before, address, after] = client.pipeline(sentinel, [state, address, state]).await?;
            let before = Fields::parse(&before?);
            let address = address?;
            let after = Fields::parse(&after?);
            if before.text("config-epoch") != after.text("config-epoch") {
                continue;
            }
            let Ok(config_epoch) = after.text("config-epoch").parse() else {
                bail!("{sentinel}: the reply to SENTINEL MASTER has no config-epoch");
            };
            let [host, port] = address.elements() else { bail!("{sentinel}: no address is known for {name}") };
            let Ok(address) = format!("{}:{}", host.text(), port.text()).parse() else {
                bail!("{sentinel}: the address of {name} is invalid");
            };
            let is_failing_over = after.text("flags").contains("failover_in_progress");
            let sentinel_count = after.number("num-other-sentinels").saturating_add(1);
            return Ok(CurrentMaster { address, config_epoch, is_failing_over, sentinel_count });
        }
        bail!("{sentinel}: the configuration epoch of {name} keeps changing")
    }
}
