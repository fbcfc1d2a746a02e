//! Finds the old servers, and assigns each target to a shard. A deployment without cluster mode is one shard.

use super::facts::{follows, is_failing_over, is_master, is_same, upstream, version};
use super::sentinel::Sentinel;
use super::{Arguments, Findings, files};
use crate::admin::address::Address;
use crate::admin::{FrameExt, Node, Result, Survey, bail};
use crate::cluster::join;
use crate::cluster::slot_migration::settled;
use crate::output::counted;
use crate::session::{Session, concurrently};

/// A hint added to errors that advise emptying or resetting a target. That advice would destroy production data if the
/// operator has swapped the arguments.
pub(super) const SWAP_HINT: &str = "Are the source and the target swapped? The server that has the data comes first.";
pub(super) const COPY_HINT: &str = "Pass --copy to copy the keys instead of replicating them.";

pub(super) struct Layout {
    pub(super) shards: Vec<Shard>,
    pub(super) sentinel: Option<Sentinel>,
}

pub(super) struct Shard {
    /// The master when the command started. `member.address` is where its replicas reach it.
    pub(super) master: Node,
    /// Whether the shard has switched over, meaning that its master is already one of the targets.
    pub(super) is_switched: bool,
    /// The targets other than the shard's master. The first one is promoted, unless the shard has already switched
    /// over.
    pub(super) targets: Vec<Node>,
    pub(super) old_replicas: Vec<Node>,
}

impl Layout {
    pub(super) async fn discover(
        session: &Session<'_>,
        arguments: &Arguments,
        targets: &[Address],
        findings: &mut Findings,
    ) -> Result<Layout> {
        let mut source = query(session, &arguments.source.address).await?;
        let mut sentinel = None;
        if source.is_sentinel() {
            let found =
                sentinel.insert(Sentinel::find(session, &source.address, arguments.master_name.as_deref()).await?);
            source = query(session, &found.master(session).await?).await?;
        } else if arguments.master_name.is_some() {
            bail!("{} is not a sentinel, so --master-name does not apply", source.address);
        } else if is_monitored(session, &source).await? {
            bail!("sentinels monitor {}; give the address of one of them as the source", source.address);
        }
        let mut nodes = Vec::new();
        let queries = targets.iter().map(async |address| {
            let node = query(session, address).await?;
            let has_sentinels = is_monitored(session, &node).await;
            Ok((node, has_sentinels))
        });
        for (node, has_sentinels) in concurrently(queries).await? {
            let address = &node.address;
            if node.is_sentinel() {
                bail!("the target {address} is a sentinel\n{SWAP_HINT}");
            }
            if node.is_standalone() != source.is_standalone() {
                let mode = if source.is_standalone() { "no" } else { "yes" };
                bail!("{address} must be a server with cluster-enabled {mode}, like {}\n{COPY_HINT}", source.address);
            }
            if let Some(other) =
                nodes.iter().chain(sentinel.is_none().then_some(&source)).find(|other| is_same(other, &node))
            {
                bail!("{} and {address} are the same server", other.address);
            }
            // Reject a target that its own sentinels monitor: they would treat it as failed when it becomes a replica,
            // and promote a second master.
            let is_promoted = is_same(&source, &node) || follows(&source, &node);
            if is_master(&node) && !is_promoted && has_sentinels? {
                bail!(
                    "sentinels monitor the target {address}, and would fail it over during the sync; use a server that they do not monitor\n{SWAP_HINT}"
                );
            }
            nodes.push(node);
        }
        // Check for shared files first: a target that has loaded the source's files is not empty, but emptying it would
        // damage those files.
        let new_files = files::inspect(session, nodes.iter().collect()).await?;
        files::require_separate(arguments, &files::inspect(session, vec![&source]).await?, &new_files)?;
        if !source.is_standalone() && source.info.number("cluster_slots_assigned") == 0 {
            bail!("the cluster of {} has no slots\n{SWAP_HINT}", source.address);
        }
        let shards = match source.is_standalone() {
            true => vec![standalone(session, source, nodes, findings).await?],
            false => cluster(session, &source.address, targets, findings).await?,
        };
        let old = shards.iter().flat_map(|shard| shard.old_replicas.iter().chain([&shard.master])).collect();
        let new = shards.iter().flat_map(|shard| &shard.targets).collect();
        files::require_separate(arguments, &files::inspect(session, old).await?, &files::inspect(session, new).await?)?;
        Ok(Layout { shards, sentinel })
    }

    /// Are replicas promoted automatically?
    pub(super) fn has_elections(&self) -> bool {
        self.sentinel.is_some() || !self.shards[0].master.is_standalone()
    }

    /// Fails if the servers have changed since they were inspected. The inspection and the prompt may have taken a long
    /// time, and a sync deletes a target's data.
    pub(super) async fn require_unchanged(&self, session: &Session<'_>) -> Result<()> {
        let checks = self.shards.iter().map(async |shard| {
            shard.current_master(session).await?;
            for target in &shard.targets {
                require_unused(&Node::query_any(&session.client, &target.address).await?)?;
            }
            Ok(())
        });
        concurrently(checks).await.map(drop)
    }
}

impl Shard {
    /// The target that has yet to be promoted.
    pub(super) fn successor(&self) -> Option<&Node> {
        if self.is_switched { None } else { self.targets.first() }
    }

    pub(super) fn new_master(&self) -> &Node {
        self.successor().unwrap_or(&self.master)
    }

    pub(super) fn new_replicas(&self) -> &[Node] {
        &self.targets[usize::from(!self.is_switched)..]
    }

    pub(super) fn has_new_replica(&self) -> bool {
        !self.new_replicas().is_empty()
    }

    pub(super) fn old_servers(&self) -> impl Iterator<Item = &Node> {
        (!self.is_switched).then_some(&self.master).into_iter().chain(&self.old_replicas)
    }

    /// Queries the master again, and fails if the plan no longer applies to it.
    pub(super) async fn current_master(&self, session: &Session<'_>) -> Result<Node> {
        let current = Node::query_any(&session.client, &self.master.address).await?;
        if !is_same(&current, &self.master) || !is_master(&current) || current.member.slots != self.master.member.slots
        {
            bail!("{} has restarted, failed over or migrated slots meanwhile", current.address);
        }
        Ok(current)
    }
}

fn require_unused(target: &Node) -> Result<()> {
    let info = &target.info;
    if is_master(target) && (info.key_count() > 0 || info.number("number_of_libraries") > 0 || target.is_loading()) {
        bail!(
            "{} has keys or functions, which a sync would delete; a target must be empty\n{SWAP_HINT}",
            target.address
        );
    }
    Ok(())
}

async fn is_monitored(session: &Session<'_>, node: &Node) -> Result<bool> {
    let channels = session.client.call(&node.address, &["PUBSUB", "CHANNELS", "__sentinel__:hello"]).await?;
    Ok(!channels.elements().is_empty())
}

/// Queries a server, after waiting for any FAILOVER that an interrupted run has started.
async fn query(session: &Session<'_>, address: &Address) -> Result<Node> {
    let deadline = session.options.deadline();
    loop {
        let node = Node::query_any(&session.client, address).await?;
        if !node.is_sentinel() && version(&node) < (7, 0) {
            bail!("{address} runs Redis {}, but 7.0 is required\n{COPY_HINT}", node.product().1);
        }
        if !is_failing_over(&node) {
            return Ok(node);
        }
        deadline
            .pause(&format!("{address} is in a FAILOVER; if the target is still a replica, send FAILOVER ABORT"))
            .await?;
    }
}

async fn standalone(
    session: &Session<'_>,
    source: Node,
    mut targets: Vec<Node>,
    findings: &mut Findings,
) -> Result<Shard> {
    let mut listed = source.online_replicas();
    let promoted =
        targets.iter().position(|target| is_master(target) && (is_same(target, &source) || follows(&source, target)));
    let (master, mut old_replicas) = match (promoted.map(|index| targets.remove(index)), upstream(&source)) {
        (_, None) => (source, Vec::new()),
        (Some(mut master), Some(address)) => {
            master.member.address = address;
            listed.extend(master.online_replicas());
            (master, vec![source])
        }
        (None, Some(address)) if targets.iter().any(|target| target.address == address) => {
            bail!(
                "{} and {address} are both replicas; send REPLICAOF NO ONE to the one with the newer data",
                source.address
            )
        }
        (None, Some(address)) => bail!("{} is a replica of {address}; the source must be the master", source.address),
    };
    for address in listed {
        match Node::query_any(&session.client, &address).await {
            Ok(node) if targets.iter().chain(&old_replicas).any(|known| is_same(known, &node)) => {}
            Ok(node) if old_replicas.iter().chain([&master]).any(|known| follows(&node, known)) => {
                old_replicas.push(node)
            }
            Ok(_) => findings
                .warnings
                .push(format!("the replica listed as {address} is not reconfigured: another server has that address")),
            Err(error) => findings.warnings.push(format!("a replica is not reconfigured: {error}")),
        }
    }
    for target in &targets {
        require_unused(target)?;
        let mut known = targets.iter().filter(|other| is_master(other)).chain(&old_replicas).chain([&master]);
        if let Some(address) = upstream(target)
            && !known.any(|known| follows(target, known))
        {
            bail!("{} is a replica of another server, {address}; a target must be empty\n{SWAP_HINT}", target.address);
        }
    }
    // Reject a loopback address if any server is remote. A target that syncs over loopback is listed with a loopback
    // address, which remote replicas would then be given as their master's address.
    let is_local = |address: &Address| address.is_loopback() || address.host == "localhost";
    if is_local(&master.member.address)
        && let Some(remote) = targets.iter().chain(&old_replicas).find(|node| !is_local(&node.address))
    {
        bail!(
            "{} could not reach {} at a loopback address; give its network address",
            remote.address,
            master.member.address
        );
    }
    Ok(Shard { master, is_switched: promoted.is_some(), targets, old_replicas })
}

async fn cluster(
    session: &Session<'_>,
    seed: &Address,
    targets: &[Address],
    findings: &mut Findings,
) -> Result<Vec<Shard>> {
    let survey = settled(session, seed).await?;
    let targets = join::inspect(session, targets).await?;
    let is_target = |id: &str| targets.iter().any(|target| target.id() == id);
    for target in &targets {
        let is_foreign = target.view.iter().any(|known| survey.node(&known.id).is_none() && !is_target(&known.id));
        if survey.node(target.id()).is_none() && (is_foreign || !target.member.slots.is_empty()) {
            bail!(
                "{} belongs to another cluster; the targets must be new nodes, unless you pass --copy\n{SWAP_HINT}",
                target.address
            );
        }
        if target.member.slots.is_empty() {
            require_unused(target)?;
        }
    }
    join::check_settings(session, &survey.reachable().chain(&targets).collect::<Vec<_>>(), &[]).await?;
    let mut shards = old_shards(survey, &is_target, findings);
    if targets.len() < shards.len() {
        bail!("the cluster has {}; list at least as many targets", counted(shards.len(), "shard"));
    }
    assign(&mut shards, targets);
    if let Some(shard) = shards.iter().find(|shard| !shard.is_switched && shard.targets.is_empty()) {
        bail!("no target is left for {}, because all replicate other masters", shard.master.address);
    }
    Ok(shards)
}

/// The shards in the order of their slots, which a failover does not change.
fn old_shards(survey: Survey, is_target: &dyn Fn(&str) -> bool, findings: &mut Findings) -> Vec<Shard> {
    let (mut owners, others): (Vec<_>, Vec<_>) =
        survey.nodes.into_iter().partition(|node| !node.member.slots.is_empty());
    owners.sort_by_key(|node| node.member.slots.iter().next());
    let shard = |master: Node| Shard {
        is_switched: is_target(master.id()),
        master,
        targets: Vec::new(),
        old_replicas: Vec::new(),
    };
    let mut shards: Vec<Shard> = owners.into_iter().map(shard).collect();
    for node in others.into_iter().filter(|node| !is_target(node.id())) {
        if let Some(error) = &node.error {
            findings.warnings.push(format!("a node is not reconfigured: {error}"));
        } else if let Some(index) = shard_of(&shards, &node) {
            shards[index].old_replicas.push(node);
        }
    }
    shards
}

/// The shard whose master `replica` follows, either directly or through another replica.
fn shard_of(shards: &[Shard], replica: &Node) -> Option<usize> {
    let followed = replica.view.iter().find(|member| replica.member.replicates(member));
    shards.iter().position(|shard| {
        let master = &shard.master.member;
        replica.member.replicates(master) || followed.is_some_and(|member| member.replicates(master))
    })
}

/// Assigns targets to shards. A target that already belongs to a shard stays there. The others are spread over hosts
/// and zones.
fn assign(shards: &mut [Shard], targets: Vec<Node>) {
    let head_of = join::spread(&targets, shards.len());
    let mut targets: Vec<_> =
        targets.into_iter().enumerate().filter(|(_, node)| node.member.slots.is_empty()).collect();
    targets
        .sort_by_key(|(index, node)| (shard_of(shards, node).is_none(), head_of[*index] != *index && is_master(node)));
    for (index, target) in targets {
        let preferred = (0..head_of[index]).filter(|earlier| head_of[*earlier] == *earlier).count();
        let load = |shard: &usize| {
            (shards[*shard].targets.len() + usize::from(shards[*shard].is_switched), *shard != preferred)
        };
        let shard = shard_of(shards, &target).or((0..shards.len()).min_by_key(load)).unwrap_or(preferred);
        let members = &mut shards[shard].targets;
        members.insert(if head_of[index] == index && shard == preferred { 0 } else { members.len() }, target);
    }
}
