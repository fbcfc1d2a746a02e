//! Makes the sentinels adopt a switchover. Redis's SENTINEL FAILOVER leaves two masters for some seconds, and loses
//! writes. So the servers swap roles first, and the sentinel then "promotes" the new master, its only candidate. If the
//! tool is killed in between, the sentinels do the same once they consider the old master down.

use crate::admin::address::Address;
use crate::admin::{ErrorKind, Fields, FrameExt, Node, Result, bail};
use crate::session::Session;

pub(super) struct Sentinel {
    address: Address,
    master_name: String,
}

impl Sentinel {
    pub(super) async fn find(session: &Session<'_>, address: &Address, wanted: Option<&str>) -> Result<Sentinel> {
        let masters = session.client.call(address, &["SENTINEL", "MASTERS"]).await?;
        let names: Vec<String> =
            masters.elements().iter().map(|master| Fields::parse(master).text("name").to_owned()).collect();
        match names.iter().find(|name| wanted.map_or(names.len() == 1, |wanted| wanted == *name)) {
            Some(name) => Ok(Sentinel { address: address.clone(), master_name: name.clone() }),
            None => bail!("{address} monitors {names:?}; choose one with --master-name"),
        }
    }

    /// The master's address according to this sentinel, after waiting for any failover to finish.
    pub(super) async fn master(&self, session: &Session<'_>) -> Result<Address> {
        let deadline = session.options.deadline();
        loop {
            let master = session.client.fields(&self.address, &["SENTINEL", "MASTER", &self.master_name]).await?;
            if !master.text("flags").contains("failover_in_progress") {
                return address_of(&master);
            }
            deadline.pause(&format!("the sentinel {} is running a failover", self.address)).await?;
        }
    }

    /// Waits until the sentinel would promote no replica other than `successor`. A sentinel refreshes its view every
    /// ten seconds.
    pub(super) async fn await_sole_candidate(&self, session: &Session<'_>, successor: &Node) -> Result<()> {
        let deadline = session.options.deadline();
        loop {
            let mut candidates = self.running(session, "REPLICAS").await?;
            candidates.retain(|replica| replica.number("slave-priority") > 0);
            if matches!(&candidates[..], [sole] if sole.text("runid") == successor.info.text("run_id")) {
                return Ok(());
            }
            let names: Vec<&str> = candidates.iter().map(|replica| replica.text("name")).collect();
            deadline
                .pause(&format!("the sentinel's candidates are {names:?}, instead of only {}", successor.address))
                .await?;
        }
    }

    /// Makes the sentinels adopt the new master, which they know at `address`, and returns once they report it.
    pub(super) async fn adopt(&self, session: &Session<'_>, master: &Node, address: &Address) -> Result<()> {
        let client = &session.client;
        let deadline = session.options.deadline();
        let adopted = loop {
            let named = self.master(session).await?;
            // Close idle connections, because a sentinel disconnects the clients of the servers that it reconfigures.
            client.close_idle();
            if named == *address
                || client.fields(&named, &["INFO", "server"]).await?.text("run_id") == master.info.text("run_id")
            {
                break named;
            }
            self.await_sole_candidate(session, master).await?;
            match client.call(&self.address, &["SENTINEL", "FAILOVER", &self.master_name]).await {
                Err(error) if error.kind != ErrorKind::Reply => return Err(error),
                Err(error) => deadline.pause(&error.message).await?,
                Ok(_) => deadline.pause(&format!("the sentinel {} has not adopted {address}", self.address)).await?,
            }
        };
        for peer in self.running(session, "SENTINELS").await? {
            let peer = Sentinel { address: address_of(&peer)?, master_name: self.master_name.clone() };
            // Sentinels that the tool cannot query learn the new master from the other sentinels.
            while peer.master(session).await.is_ok_and(|named| named != adopted) {
                deadline.pause(&format!("the sentinel {} has not adopted {address}", peer.address)).await?;
            }
        }
        Ok(())
    }

    async fn running(&self, session: &Session<'_>, kind: &str) -> Result<Vec<Fields>> {
        let reply = session.client.call(&self.address, &["SENTINEL", kind, &self.master_name]).await?;
        let is_up =
            |instance: &Fields| !["s_down", "disconnected"].iter().any(|flag| instance.text("flags").contains(flag));
        Ok(reply.elements().iter().map(Fields::parse).filter(is_up).collect())
    }
}

fn address_of(instance: &Fields) -> Result<Address> {
    let text = format!("{}:{}", instance.text("ip"), instance.text("port"));
    text.parse().map_err(|_| format!("a sentinel lists the invalid address {text}").into())
}
