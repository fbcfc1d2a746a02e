//! `russet pod join`. Each attempt derives one step from the state of all pods, until this pod's node has a role.

use std::time::{Duration, Instant};

use clap::{Args, Parser};
use futures_util::future::join_all;

use super::lost_nodes::{self, is_lost};
use super::role::{Vacancies, has_role};
use super::{addresses, is_other_pod, lock};
use crate::admin::address::Address;
use crate::admin::{Node, Result, bail};
use crate::base::SLOTS;
use crate::cluster::{self, create};
use crate::output::{Outcome, note};
use crate::reactor::start::random_seed;
use crate::session::Session;

/// How long a pod waits for other new pods, while the number of masters does not change. It then takes any free role.
const PLACEMENT_WAIT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub(crate) struct Arguments {
    /// This pod's HOST:PORT
    #[arg(long, value_name = "ADDR")]
    myself: Address,
    /// HOST:PORT of all pods, with % in place of the ordinal
    #[arg(long, value_name = "PATTERN")]
    pods: Address,
    /// The number of masters
    #[arg(long, value_name = "N")]
    shards: u16,
    /// Replicas per master
    #[arg(long, value_name = "N")]
    replicas: u16,
}

#[derive(Parser)]
struct ClusterCommandLine {
    #[command(subcommand)]
    command: cluster::Command,
}

struct Joiner<'a> {
    session: &'a Session<'a>,
    arguments: &'a Arguments,
    addresses: Vec<Address>,
    /// Is this node a new master that has yet to receive its full share of the slots?
    is_growing: bool,
    wait: Option<PlacementWait>,
}

struct PlacementWait {
    since: Instant,
    master_count: usize,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let Arguments { myself, pods, shards, replicas } = arguments;
    let addresses = addresses(pods, shards.saturating_mul(replicas.saturating_add(1)));
    if !addresses.contains(myself) {
        bail!("{myself} is not one of the first {} pods of {pods}", addresses.len());
    }
    session.options.confirm(&[format!("make {myself} a member of a cluster with {shards} shards")])?;
    let mut joiner = Joiner { session, arguments, addresses, is_growing: false, wait: None };
    let mut reported = String::new();
    let mut _announcement;
    for attempts in 1u64.. {
        // Each attempt renews it, because the server may have restarted.
        _announcement = lock::announce(&session.client, myself).await;
        match joiner.attempt().await {
            Ok(true) => break,
            Err(error) if error.message != reported => {
                note(&format!("Waiting: {error}"));
                reported = error.message;
            }
            _ => {}
        }
        // The pause grows to about two seconds. Its random jitter separates pods that compete for the lock.
        tokio::time::sleep(Duration::from_millis(50 + u64::from(random_seed()[0]) * attempts.div_ceil(4).min(16)))
            .await;
    }
    Ok(Outcome::message(format!("{myself} is a member of the cluster.")))
}

impl Joiner<'_> {
    /// Performs one step of joining. Returns true if nothing is left to do.
    async fn attempt(&mut self) -> Result<bool> {
        let client = &self.session.client;
        let pods = self.query().await?;
        let myself = self.myself(&pods);
        let is_first = self.arguments.myself == self.addresses[0];
        lost_nodes::forget(client, &pods).await?;
        for pod in pods.iter().filter(|pod| is_renamed(myself, pod)) {
            self.meet(pod).await?;
        }
        let must_create = is_first && seed_of(&pods).is_none() && !myself.is_cluster_up();
        let has_predecessor =
            pods.iter().flat_map(|pod| &pod.view).any(|member| is_lost(std::slice::from_ref(myself), member));
        if has_role(myself) && myself.view.len() > 1 && !(self.is_growing || must_create || has_predecessor) {
            let mut names = myself.view.iter().filter_map(|member| member.hostname.as_ref());
            if let Some(name) = names.find(|name| self.addresses.iter().all(|address| address.host != **name))
                && !myself.is_cluster_up()
            {
                bail!("the cluster is down, and its member {name} is not one of the configured pods");
            }
            return Ok(true);
        }
        if !is_first && seed_of(&pods).is_none() {
            bail!("{} has not created the cluster, or some slots have no master", self.addresses[0]);
        }
        let _lock = lock::acquire(client, &myself.address, &pods).await?;
        let pods = self.query().await?;
        match seed_of(&pods) {
            Some(seed) => self.join(&pods, seed).await?,
            // Forming a cluster requires that every pod is reachable and unused.
            None => create::form(self.session, &self.addresses, self.arguments.replicas).await?,
        }
        Ok(false)
    }

    async fn join(&mut self, pods: &[Node], seed: &Node) -> Result<()> {
        let client = &self.session.client;
        let myself = self.myself(pods);
        if has_role(myself) && !self.is_growing {
            for pod in pods.iter().filter(|pod| myself.view.len() == 1 && pod.view.len() > 1) {
                self.meet(pod).await?;
            }
            return Ok(());
        }
        let owners = || seed.view.iter().filter(|member| !member.slots.is_empty());
        if let Some(lost) = owners().find(|member| is_lost(std::slice::from_ref(myself), member)) {
            return lost_nodes::replace_master(client, pods, seed, myself, lost).await;
        }
        if let Some(lost) = seed.view.iter().find(|member| is_lost(pods, member)) {
            bail!("the lost node {} has not been replaced", lost.id);
        }
        let vacancies = Vacancies::new(pods, seed, myself);
        if !has_role(myself)
            && !self.is_growing
            && let Some(reason) = vacancies.reason_to_wait(self.arguments.shards.into(), self.addresses.len())
            && self.may_wait(owners().count())
        {
            bail!("{reason}");
        }
        let mut words = vec!["add-node".to_owned(), seed.address.to_string(), myself.address.to_string()];
        self.is_growing = has_role(myself) || owners().count() < self.arguments.shards.into();
        if !self.is_growing {
            words.extend(vacancies.master_id().map(|id| format!("--replica-of={id}")));
        }
        let line = ClusterCommandLine::try_parse_from([String::new()].into_iter().chain(words));
        cluster::run(&line.map_err(|error| error.to_string())?.command, self.session.options).await?;
        self.is_growing = false;
        Ok(())
    }

    /// Starts or continues the wait for other new pods. Returns false once it has lasted `PLACEMENT_WAIT`.
    fn may_wait(&mut self, master_count: usize) -> bool {
        self.wait.take_if(|wait| wait.master_count != master_count);
        let wait = self.wait.get_or_insert(PlacementWait { since: Instant::now(), master_count });
        wait.since.elapsed() < PLACEMENT_WAIT
    }

    async fn meet(&self, pod: &Node) -> Result<()> {
        // A node reports its former IP address until a peer has contacted it.
        let ip = cluster::join::resolve(pod).await?;
        let port = pod.member.address.port.to_string();
        let bus_port = pod.member.bus_port.to_string();
        let command = ["CLUSTER", "MEET", &ip, &port, &bus_port];
        self.session.client.call(&self.arguments.myself, &command).await.map(drop)
    }

    /// Queries the reachable pods, including this one. Fails while a DNS name resolves to the wrong pod.
    async fn query(&self) -> Result<Vec<Node>> {
        let replies = join_all(self.addresses.iter().map(|address| Node::query(&self.session.client, address))).await;
        let mut pods = Vec::new();
        for (reply, address) in replies.into_iter().zip(&self.addresses) {
            if let Some(name) = reply.as_ref().ok().and_then(|pod| pod.member.hostname.as_ref())
                && is_other_pod(&self.arguments.pods, address, name)
            {
                // Close idle connections, because only a new connection resolves the name again.
                self.session.client.close_idle();
                bail!("{address} still resolves to the IP address of {name}");
            }
            if reply.is_ok() || *address == self.arguments.myself {
                pods.push(reply?);
            }
        }
        lost_nodes::complete_hostnames(&mut pods);
        Ok(pods)
    }

    fn myself<'p>(&self, pods: &'p [Node]) -> &'p Node {
        pods.iter().find(|pod| pod.address == self.arguments.myself).expect("the query includes this pod")
    }
}

/// Does `myself` know `pod` under another host name, as after the volumes were restored into another namespace?
fn is_renamed(myself: &Node, pod: &Node) -> bool {
    let known = myself.view.iter().find(|member| member.id == pod.id()).and_then(|member| member.hostname.as_ref());
    known.zip(pod.member.hostname.as_ref()).is_some_and(|(known, current)| known != current)
}

/// The pod whose view of the cluster is used: the member with the highest current epoch among those that see every slot
/// assigned.
fn seed_of(pods: &[Node]) -> Option<&Node> {
    let members = pods.iter().filter(|pod| has_role(pod) && pod.info.number("cluster_slots_assigned") == SLOTS as u64);
    members.max_by_key(|pod| (pod.info.number("cluster_current_epoch"), pod.info.number("cluster_size")))
}
