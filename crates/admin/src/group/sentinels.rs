//! Queries the sentinels of one master name, each in one round trip.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use futures_util::future::join_all;

use super::{ADDRESSES_MAX, reported_address};
use crate::address::{Address, resolve};
use crate::client::{Client, Fields};
use crate::connection::{Frame, FrameExt};
use crate::{Error, Result};

/// A sentinel promotes no replica whose last valid reply to PING, or to INFO, is older than this.
const PING_AGE_MS_MAX: u64 = 5_000;
const INFO_AGE_MS_MAX: u64 = 30_000;
/// A sentinel publishes a hello every two seconds.
const HELLO_AGE_MS_MAX: u64 = 3_000;

#[derive(Default)]
pub(crate) struct Sentinels {
    /// Sorted by address.
    pub(crate) reachable: Vec<Sentinel>,
    pub(crate) failed: BTreeMap<Address, Error>,
    queried: BTreeSet<Address>,
}

/// A sentinel's report on one master name.
pub(crate) struct Sentinel {
    pub(crate) address: Address,
    pub(crate) id: String,
    pub(crate) info: Fields,
    /// The TLS section of INFO, which only Russet's sentinels have.
    pub(crate) certificates: Fields,
    pub(crate) master: Instance,
    /// The IP addresses of the host by which this sentinel knows the master. Empty unless `discover` has resolved it.
    pub(crate) master_ips: Vec<IpAddr>,
    /// Without the replicas that have `replica-announced no`.
    pub(crate) replicas: Vec<Instance>,
    pub(crate) peers: Vec<Instance>,
    /// The error reply of SENTINEL CKQUORUM.
    pub(crate) quorum_error: Option<Error>,
}

/// A sentinel's record of a server or of another sentinel.
pub(crate) struct Instance {
    /// None for a sentinel whose address another one has taken.
    pub(crate) address: Option<Address>,
    pub(crate) fields: Fields,
}

pub(crate) async fn master_names(client: &Client, sentinel: &Address) -> Result<Vec<String>> {
    let reply = client.call(sentinel, &["SENTINEL", "MASTERS"]).await?;
    let mut names: Vec<String> =
        reply.elements().iter().map(|master| Fields::parse(master).text("name").to_owned()).collect();
    names.sort();
    Ok(names)
}

impl Sentinels {
    /// Adds the sentinels at these addresses, and all sentinels that they know.
    pub(super) async fn discover(&mut self, client: &Client, name: &str, mut pending: Vec<Address>) {
        while !pending.is_empty() {
            let mut addresses = std::mem::take(&mut pending);
            addresses.retain(|address| self.queried.len() < ADDRESSES_MAX && self.queried.insert(address.clone()));
            let queries: Vec<_> = addresses.iter().map(|address| Sentinel::query(client, address, name)).collect();
            let results = join_all(queries).await;
            for (address, result) in addresses.into_iter().zip(results) {
                match result {
                    Ok(sentinel) => {
                        pending.extend(sentinel.peers.iter().filter_map(|peer| peer.address.clone()));
                        // The announced address replaces the seed's, which may be that of a load balancer.
                        self.reachable.retain(|known| known.info.text("run_id") != sentinel.info.text("run_id"));
                        self.reachable.push(sentinel);
                    }
                    Err(error) => {
                        self.failed.insert(address, error);
                    }
                }
            }
        }
        self.reachable.sort_by(|one, other| one.address.cmp(&other.address));
        self.resolve_masters().await;
    }

    /// Resolves the master's host, but only if the sentinels spell it differently.
    async fn resolve_masters(&mut self) {
        let hosts: BTreeSet<&str> = self.reachable.iter().map(|sentinel| sentinel.master.host()).collect();
        if hosts.len() == 1 {
            return;
        }
        let lookups: Vec<_> = self.reachable.iter().map(|sentinel| resolve(sentinel.master.host())).collect();
        let results = join_all(lookups).await;
        for (sentinel, ips) in self.reachable.iter_mut().zip(results) {
            sentinel.master_ips = ips;
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.reachable.len() + self.failed.len()
    }

    /// The master of the newest configuration. Among equally new ones, the master that most sentinels name.
    pub(super) fn master_address(&self) -> Option<Address> {
        let masters = || self.reachable.iter().map(|sentinel| &sentinel.master);
        let newest = masters().max_by_key(|master| {
            let supporters = masters().filter(|other| other.address == master.address).count();
            (master.fields.number("config-epoch"), supporters)
        });
        newest?.address.clone()
    }
}

impl Sentinel {
    pub(crate) async fn query(client: &Client, address: &Address, name: &str) -> Result<Sentinel> {
        let commands: [&[&str]; _] = [
            &["INFO"],
            &["INFO", "tls"],
            &["SENTINEL", "MYID"],
            &["SENTINEL", "MASTER", name],
            &["SENTINEL", "REPLICAS", name],
            &["SENTINEL", "SENTINELS", name],
            &["SENTINEL", "CKQUORUM", name],
        ];
        let [info, certificates, id, master, replicas, peers, quorum] = client.pipeline(address, commands).await?;
        let instance = |reply: &Frame| {
            let fields = Fields::parse(reply);
            Instance { address: reported_address(address, fields.text("ip"), fields.text("port")), fields }
        };
        Ok(Sentinel {
            address: address.clone(),
            info: Fields::parse(&info?),
            id: id?.text(),
            certificates: Fields::parse(&certificates?),
            master: instance(&master?),
            master_ips: Vec::new(),
            replicas: replicas?.elements().iter().map(instance).collect(),
            peers: peers?.elements().iter().map(instance).collect(),
            quorum_error: quorum.err(),
        })
    }

    /// How many sentinels, this one included, must take part in a failover that this one leads.
    pub(crate) fn votes_needed(&self) -> usize {
        let known = self.peers.len() + 1;
        let majority = known / 2 + 1;
        majority.max(self.master.fields.number("quorum") as usize)
    }

    /// Do both sentinels know the master at the same address? A request for a vote names the master only by its address.
    pub(crate) fn shares_master_address(&self, other: &Sentinel) -> bool {
        if self.master.fields.text("port") != other.master.fields.text("port") {
            return false;
        }
        // The master's run ID must do if a hostname cannot be resolved from here.
        if self.master_ips.is_empty() || other.master_ips.is_empty() {
            return self.master.is_same(&other.master);
        }
        self.master_ips.iter().any(|ip| other.master_ips.contains(ip))
    }

    /// Does it have `SENTINEL FAILOVER NAME COORDINATED`? Redis's sentinels do not, nor Valkey's before version 9.
    pub(crate) fn can_coordinate(&self) -> bool {
        let valkey_major = self.info.text("valkey_version").split('.').next().and_then(|major| major.parse().ok());
        self.info.0.contains_key("russet_version") || valkey_major.is_some_and(|major: u32| major >= 9)
    }

    pub(crate) fn is_tilted(&self) -> bool {
        self.info.number("sentinel_tilt") == 1
    }

    pub(crate) fn has_unannounced_replicas(&self) -> bool {
        self.master.fields.number("num-slaves") > self.replicas.len() as u64
    }
}

impl Instance {
    /// A server's run ID, or a sentinel's ID. Empty until a server has answered INFO.
    pub(crate) fn id(&self) -> &str {
        self.fields.text("runid")
    }

    /// The IP address or hostname as the sentinel announces it. Unlike `address`, it may mean the sentinel's own machine.
    pub(crate) fn host(&self) -> &str {
        self.fields.text("ip")
    }

    pub(crate) fn announced_address(&self) -> String {
        format!("{}:{}", self.host(), self.fields.text("port"))
    }

    pub(crate) fn has_flag(&self, flag: &str) -> bool {
        self.fields.text("flags").split(',').any(|name| name == flag)
    }

    /// Does the sentinel get valid replies? Its flags alone show a refused login only after `down-after-milliseconds`.
    pub(crate) fn is_responsive(&self) -> bool {
        !self.has_flag("s_down")
            && !self.has_flag("disconnected")
            && !self.id().is_empty()
            && self.fields.number("last-ok-ping-reply") <= PING_AGE_MS_MAX
            && self.fields.number("info-refresh") <= INFO_AGE_MS_MAX
    }

    /// Does this sentinel still publish hellos, long after its last reply to PING?
    pub(crate) fn is_only_heard(&self) -> bool {
        let hello_age_ms = self.fields.number("last-hello-message");
        hello_age_ms <= HELLO_AGE_MS_MAX && self.fields.number("last-ok-ping-reply") > hello_age_ms + HELLO_AGE_MS_MAX
    }

    pub(crate) fn is_promotable(&self) -> bool {
        self.is_responsive() && self.fields.number("slave-priority") > 0
    }

    /// Do two records describe the same process? Sentinels may know it by different addresses.
    pub(crate) fn is_same(&self, other: &Instance) -> bool {
        self.address == other.address || (!self.id().is_empty() && self.id() == other.id())
    }
}
