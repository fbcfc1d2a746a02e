//! `russet cluster add-node`.

use clap::Args;
use futures_util::future::join_all;

use super::slot_migration::{self, MigrationOptions, Scope};
use super::{Seed, join, placement};
use crate::admin::{FrameExt, Layout, Node, Result, Shard, Survey, bail};
use crate::endpoint::{Endpoint, addresses, parse_node};
use crate::output::{Outcome, counted};
use crate::session::{Session, concurrently};

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// The running, empty nodes to add
    #[arg(required = true)]
    pub(super) new: Vec<Endpoint>,
    /// Form new shards with this many replicas per master
    #[arg(long, value_name = "N", default_value_t = 0, group = "role")]
    replicas: u16,
    /// Add the nodes as replicas of this master (address or ID)
    #[arg(long, value_name = "NODE", group = "role", value_parser = parse_node)]
    replica_of: Option<String>,
    /// Add the nodes as replicas of the masters that have the fewest, or that need one in another zone or on another host
    #[arg(long, group = "role")]
    as_replica: bool,
    /// Leave new masters without slots
    #[arg(long)]
    no_rebalance: bool,
    #[command(flatten)]
    migration: MigrationOptions,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let survey = slot_migration::settled(session, arguments.seed.address()).await?;
    let new = join::inspect(session, &addresses(&arguments.new)).await?;
    let is_new = |id: &str| new.iter().any(|node| node.id() == id);
    for node in new.iter().filter(|node| survey.node(node.id()).is_none()) {
        if !is_empty(node) || node.view.iter().any(|known| survey.node(&known.id).is_none() && !is_new(&known.id)) {
            bail!("{} has keys or slots, or belongs to another cluster; only empty nodes can be added", node.address);
        }
    }
    let roles = Roles::choose(session, arguments, &survey, &new).await?;
    let result = roles.result(&survey, &new);
    let Roles { masters, replicas } = roles;
    let nodes: Vec<&Node> = survey.reachable().filter(|node| !is_new(node.id())).chain(&new).collect();
    join::check_settings(session, &nodes, &replicas).await?;

    let mut moves = Vec::new();
    if !masters.is_empty() && !arguments.no_rebalance {
        let joining = masters.iter().copied().filter(|node| survey.owners().all(|owner| owner.id() != node.id()));
        let weights: Vec<(&Node, f64)> = survey.owners().chain(joining).map(|node| (node, 1.0)).collect();
        moves = slot_migration::plan(session, &weights, Scope::All { threshold: 0.0 }, &arguments.migration).await?;
    }
    concurrently(moves.iter().map(|planned| planned.require_access(session))).await?;
    let mut plan: Vec<String> =
        masters.iter().map(|node| format!("add {} as a master", node.address_and_zone())).collect();
    plan.extend(replicas.iter().map(|(replica, master)| join::describe_replica(replica, master)));
    plan.extend(moves.iter().map(ToString::to_string));
    if plan.is_empty() {
        return Ok(
            Outcome::message("The nodes already are replicas in this cluster.".to_owned()).with("moved_slots", 0)
        );
    }
    let mut comparisons = Vec::new();
    for node in &new {
        let own_master = replicas.iter().find(|(replica, master)| replica.id() == node.id() && !is_new(master.id()));
        if let Some(reference) =
            own_master.map(|(_, master)| *master).or(survey.owners().find(|owner| !is_new(owner.id())))
        {
            comparisons.push(join::warn_of_differences(session, reference, node));
        }
    }
    plan.extend(join_all(comparisons).await.concat());
    plan.extend(placement::warnings(&result, &nodes));
    if let Some(dry_run) = session.options.confirm(&plan)? {
        return Ok(dry_run);
    }
    if let Some(source) = survey.owners().find(|node| node.info.number("number_of_libraries") > 0) {
        // Copy the functions separately, because slot migration transfers only keys.
        let functions = session.client.call(&source.address, &["FUNCTION", "DUMP"]).await?;
        for master in masters.iter().filter(|node| node.member.slots.is_empty()) {
            let mut connection = session.client.connect(&master.address).await?;
            connection.call_bytes(&[b"FUNCTION", b"RESTORE", functions.bytes(), b"REPLACE"]).await?;
        }
    }
    join::join(session, &nodes, nodes.len() - new.len(), &replicas).await?;
    let moved = slot_migration::apply(session, &moves, &arguments.migration).await?;
    let text = format!("Added {} and moved {}.", counted(new.len(), "node"), counted(moved, "slot"));
    Ok(Outcome::message(text).with("moved_slots", moved))
}

/// The roles of the new nodes.
struct Roles<'a> {
    masters: Vec<&'a Node>,
    /// Each node that has yet to become a replica, with its master.
    replicas: Vec<(&'a Node, &'a Node)>,
}

impl<'a> Roles<'a> {
    async fn choose(
        session: &Session<'_>,
        arguments: &Arguments,
        survey: &'a Survey,
        new: &'a [Node],
    ) -> Result<Roles<'a>> {
        let mut layout = survey.settled_layout();
        // Ignore the roles that an interrupted run has assigned, so that a second run forms the same shards.
        for node in new.iter().filter(|node| node.member.is_master()) {
            layout.remove(node.id());
        }
        let mut roles = Roles { masters: Vec::new(), replicas: Vec::new() };
        if let Some(name) = &arguments.replica_of {
            let master = session.find_master(survey, name).await?;
            roles.replicas = new.iter().map(|node| (node, master)).collect();
        } else if arguments.as_replica {
            let unattached: Vec<&Node> = new.iter().filter(|node| node.member.is_master()).collect();
            roles.replicas = placement::choose_masters(survey, &layout, &unattached)?;
        } else {
            let master_of = join::form_shards(&layout, new, arguments.replicas)?;
            for (index, node) in new.iter().enumerate().filter(|(_, node)| node.member.is_master()) {
                let planned = &new[master_of[index]];
                // A failover between two runs can change the plan. The roles from the first run then remain.
                let is_followed = new.iter().any(|other| other.member.replicates(&node.member));
                if planned.id() == node.id() || is_followed || !is_empty(node) {
                    roles.masters.push(node);
                } else {
                    let followed = new.iter().find(|other| planned.member.replicates(&other.member));
                    roles.replicas.push((node, followed.unwrap_or(planned)));
                }
            }
        }
        for (node, master) in &roles.replicas {
            if (node.member.is_master() && !is_empty(node)) || master.id() == node.id() || !master.member.is_master() {
                bail!("{} is in use and cannot become a replica of {}", node.address, master.address);
            }
        }
        Ok(roles)
    }

    /// The layout once the new masters own slots.
    fn result(&self, survey: &'a Survey, new: &'a [Node]) -> Layout<'a> {
        let mut layout = survey.settled_layout();
        for master in self.masters.iter().filter(|master| master.member.slots.is_empty()) {
            let attached = new.iter().filter(|node| node.member.replicates(&master.member));
            layout.shards.push(Shard { master: master.server(), replicas: attached.map(Node::server).collect() });
        }
        placement::with_attached(layout, &self.replicas)
    }
}

fn is_empty(node: &Node) -> bool {
    node.member.slots.is_empty() && node.info.key_count() == 0
}
