//! Logs in to the cache, and finds its masters.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use russet_invalidator::checkpoint::{self, Checkpoint};
use russet_invalidator::{Deployment, Digest};
use russet_protocols::cluster::SlotSet;
use tokio::task::spawn_blocking;

use crate::admin::address::Address;
use crate::admin::topology::{View, all_slots};
use crate::admin::{Client, Connection, Connector, CurrentMaster, Error, ErrorKind, Fields, FrameExt, Result, bail};
use crate::base::SLOTS;
use crate::dialer::{ConnectionOptions, Dialer};
use crate::endpoint::{Endpoint, addresses};
use crate::sentinel_login::SentinelLogin;
use crate::session::concurrently;

/// A purge scans the whole keyspace before it replies.
const PURGE_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Cache {
    sources: Sources,
    master_name: Option<String>,
    logins: RefCell<Logins>,
    /// The highest configuration epoch that a sentinel has reported.
    config_epoch: Cell<u64>,
}

/// A master that owns slots. Outside a cluster, that is the only master.
pub(super) struct Owner {
    pub(super) address: Address,
    pub(super) slots: Box<SlotSet>,
    shard_id: String,
    pub(super) info: Fields,
}

#[derive(Clone)]
struct Sources {
    endpoints: Vec<Endpoint>,
    connection: ConnectionOptions,
    sentinel_login: SentinelLogin,
}

#[derive(Clone)]
struct Logins {
    server: ServerLogin,
    sentinel: Dialer,
}

/// Opens connections that have the URL's database selected.
#[derive(Clone)]
pub(super) struct ServerLogin {
    pub(super) dialer: Dialer,
    db: u32,
}

impl Cache {
    pub(super) fn new(
        endpoints: Vec<Endpoint>,
        master_name: Option<String>,
        connection: &ConnectionOptions,
        sentinel_login: &SentinelLogin,
    ) -> Result<Cache> {
        let sources = Sources { endpoints, connection: connection.clone(), sentinel_login: sentinel_login.clone() };
        Ok(Cache { logins: RefCell::new(sources.load()?), sources, master_name, config_epoch: Cell::new(0) })
    }

    pub(super) fn login(&self) -> ServerLogin {
        self.logins.borrow().server.clone()
    }

    pub(super) fn client(&self) -> Client {
        Client::new(Box::new(self.login()))
    }

    /// None unless the file names sentinels.
    pub(super) fn sentinel_client(&self) -> Option<Client> {
        self.master_name.is_some().then(|| Client::new(Box::new(self.logins.borrow().sentinel.clone())))
    }

    /// Reads the passwords and certificates again, on another thread. If that fails, the present ones remain.
    pub(super) async fn reload_logins(&self) {
        let sources = self.sources.clone();
        if let Ok(Ok(logins)) = spawn_blocking(move || sources.load()).await {
            *self.logins.borrow_mut() = logins;
        }
    }

    /// Finds out what the file's addresses belong to, and refuses a cache that cannot give the guarantee.
    pub(super) async fn deployment(&self, client: &Client) -> Result<Deployment> {
        let mut seeds = match self.sentinel_client() {
            Some(sentinels) => vec![self.ask_sentinels(&sentinels).await?],
            None => addresses(&self.sources.endpoints),
        };
        let mut replies = join_all(seeds.iter().map(|seed| client.fields(seed, &["INFO"]))).await;
        let index = replies.iter().position(Result::is_ok).unwrap_or(0);
        let info = replies.swap_remove(index)?;
        seeds.swap(0, index);
        let address = &seeds[0];
        if [info.text("redis_mode"), info.text("server_mode")].contains(&"sentinel") {
            bail!("{address} is a sentinel; set `master_name` in the file");
        }
        require_russet(address, &info)?;
        if info.number("cluster_enabled") == 1 {
            return Ok(Deployment::Cluster(seeds));
        }
        if client.fields(address, &["INFO", "proxy"]).await?.number("proxy_clients") > 0 {
            bail!("{address} is the proxy port of a cluster, which hides failovers; give a node's ordinary port");
        }
        if seeds.len() > 1 {
            bail!("{address} is no node of a cluster, so `cache` must have only one address");
        }
        Ok(Deployment::Standalone(seeds.swap_remove(0)))
    }

    /// The master that the sentinels name with the highest epoch.
    pub(super) async fn ask_sentinels(&self, client: &Client) -> Result<Address> {
        let name = self.master_name.as_deref().unwrap_or_default();
        let query = |sentinel| CurrentMaster::query(client, sentinel, name);
        let replies = join_all(self.sources.endpoints.iter().map(|endpoint| query(&endpoint.address))).await;
        let failure = replies.iter().find_map(|reply| reply.as_ref().err()).cloned();
        let newest = replies.into_iter().flatten().max_by_key(|master| master.config_epoch);
        match (newest, failure) {
            // An isolated sentinel may be outdated. Only all of them together can start again from a lower epoch.
            (Some(master), Some(failure)) if master.config_epoch < self.config_epoch.get() => Err(failure),
            (Some(master), _) => {
                self.config_epoch.set(master.config_epoch);
                Ok(master.address)
            }
            (None, failure) => Err(failure.unwrap_or_else(|| Error::from("no sentinel is given".to_owned()))),
        }
    }

    /// Fails unless every slot has a master that replies.
    pub(super) async fn owners(&self, client: &Client) -> Result<Vec<Owner>> {
        let seed = match self.deployment(client).await? {
            Deployment::Standalone(address) => {
                return Ok(vec![Owner::query(client, address, Box::new(all_slots()), String::new()).await?]);
            }
            Deployment::Cluster(mut seeds) => seeds.swap_remove(0),
        };
        let mut view = View::fetch(client, &seed).await?;
        view.complete_own_address(&seed);
        let members = view.members.into_iter().filter(|member| member.is_master() && !member.slots.is_empty());
        let owners = concurrently(members.map(async |member| {
            let shard_id = client.call(&member.address, &["CLUSTER", "MYSHARDID"]).await?.text();
            Owner::query(client, member.address, member.slots, shard_id).await
        }))
        .await?;
        if owners.iter().map(|owner| owner.slots.len()).sum::<usize>() != SLOTS {
            return Err(transient(format!("some slots have no master; run `russet check {seed}`")));
        }
        Ok(owners)
    }
}

impl Owner {
    async fn query(client: &Client, address: Address, slots: Box<SlotSet>, shard_id: String) -> Result<Owner> {
        let info = client.fields(&address, &["INFO"]).await?;
        require_russet(&address, &info)?;
        if info.text("role") != "master" {
            return Err(transient(format!("{address} is a replica; give its master, or the sentinels")));
        }
        Ok(Owner { address, slots, shard_id, info })
    }

    pub(super) fn checkpoint_key(&self, name: &str) -> String {
        checkpoint::key(name, &self.slots).expect("an owner has slots")
    }
}

pub(super) fn layout(owners: &[Owner]) -> Digest {
    checkpoint::layout(owners.iter().map(|owner| (owner.shard_id.as_str(), &*owner.slots)))
}

pub(super) async fn read_checkpoints(client: &Client, owners: &[Owner], name: &str) -> Result<Vec<Option<Checkpoint>>> {
    concurrently(owners.iter().map(async |owner| {
        let value = client.call(&owner.address, &["GET", &owner.checkpoint_key(name)]).await?;
        Ok(Checkpoint::parse(value.bytes()))
    }))
    .await
}

/// Deletes the keys with a prefix on all shards, and returns their number.
pub(super) async fn purge(client: &Client, owners: &[Owner], prefix: &str) -> Result<u64> {
    let mut connection = client.connect(&owners[0].address).await?;
    connection.timeout = connection.timeout.max(PURGE_TIMEOUT);
    Ok(connection.call(&["CACHE.PURGE", prefix]).await?.count())
}

fn require_russet(address: &Address, info: &Fields) -> Result<()> {
    if info.text("russet_version").is_empty() {
        bail!("{address} is not a Russet server; the invalidator needs Russet's leases and CACHE.PURGE");
    }
    Ok(())
}

/// An error that a failover or a migration may end.
fn transient(message: String) -> Error {
    Error::new(ErrorKind::Reply, message)
}

impl Sources {
    fn load(&self) -> Result<Logins> {
        let endpoints: Vec<&Endpoint> = self.endpoints.iter().collect();
        let dialer = self.connection.dialer(&self.connection.server_config()?, &endpoints)?;
        let sentinel = self.sentinel_login.dialer(&dialer)?.unwrap_or_else(|| {
            // The operator has named every sentinel, so they may get the general login. One without a password has no
            // other users, and accepts any password for its default user.
            let mut general = dialer.clone();
            general.fallbacks.extend(dialer.credentials.is_some().then(|| (b"default".to_vec(), Vec::new())));
            general
        });
        let db = self.endpoints.iter().find_map(|endpoint| endpoint.db).unwrap_or(0);
        Ok(Logins { server: ServerLogin { dialer, db }, sentinel })
    }
}

impl Connector for ServerLogin {
    fn note_hostname(&self, address: &Address, hostname: &str) {
        self.dialer.note_hostname(address, hostname);
    }

    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, Result<Connection>> {
        Box::pin(async move {
            let mut connection = self.dialer.connect(address).await?;
            if self.db != 0 {
                connection.call(&["SELECT", &self.db.to_string()]).await?;
            }
            Ok(connection)
        })
    }
}
