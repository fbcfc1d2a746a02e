//! Applies `placement` to surveyed nodes, and describes its judgement for operators.

use serde::Serialize;

use super::placement::{Domain, Layout, Outage, Server, Shard};
use super::survey::{Node, Survey};

const NAMES_SHOWN_MAX: usize = 3;

/// Whether a cluster survives the loss of any one host, or of any one zone.
#[derive(Debug, Serialize)]
pub struct Survival {
    /// `host` or `zone`.
    pub loss: &'static str,
    pub verdict: Verdict,
    /// Descriptions of each possible outage, and of missing information.
    pub(crate) problems: Vec<String>,
    /// Empty if the cluster survives. `ADDR` stands for the address of any node.
    pub remedy: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Survives,
    Exposed,
    Unknown,
}

impl Survival {
    /// Judges the cluster as it is now.
    pub(crate) fn of(survey: &Survey, domain: Domain) -> Survival {
        Survival::of_layout(&survey.layout(), domain, &Vec::from_iter(&survey.nodes))
    }

    /// Judges a layout that consists of `nodes`.
    pub fn of_layout(layout: &Layout<'_>, domain: Domain, nodes: &[&Node]) -> Survival {
        let loss = domain.noun();
        let outages = layout.outages(domain);
        let mut problems: Vec<String> = outages.iter().map(|outage| describe(layout, domain, outage, nodes)).collect();
        let unlabeled: Vec<&Server<'_>> =
            layout.servers().filter(|server| server.is_reachable && domain.of(server).is_empty()).collect();
        let (verdict, remedy) = if !unlabeled.is_empty() {
            problems.insert(0, format!("the {loss} of {} is unknown", list(&unlabeled, nodes)));
            (Verdict::Unknown, "Set availability-zone on every node.".to_owned())
        } else if layout.names(domain).is_empty() {
            problems.push("no shard with slots is reachable".to_owned());
            (Verdict::Unknown, "Start or create the cluster first.".to_owned())
        } else if outages.is_empty() {
            (Verdict::Survives, String::new())
        } else if is_degraded(layout, nodes) {
            (Verdict::Exposed, "First restore or remove the nodes that are unreachable or not in sync.".to_owned())
        } else {
            (Verdict::Exposed, remedy(layout, domain))
        };
        Survival { loss, verdict, problems, remedy }
    }

    /// The first few problems, in one line.
    pub fn summary(&self) -> String {
        abbreviated(&self.problems, "; ")
    }
}

impl Survey {
    /// The current layout, in which only replicas that are in sync are candidates.
    pub fn layout(&self) -> Layout<'_> {
        self.layout_with(|replica| replica.is_link_up() && !self.is_outside_in_sync_set(replica))
    }

    /// The layout once all reachable replicas are in sync.
    pub fn settled_layout(&self) -> Layout<'_> {
        self.layout_with(|_| true)
    }

    fn layout_with(&self, is_in_sync: impl Fn(&Node) -> bool) -> Layout<'_> {
        let mut layout = Layout::default();
        for master in self.owners() {
            let mut shard = Shard::new(master.server());
            for replica in self.replicas_of(master).filter(|replica| replica.error.is_none()) {
                let mut server = replica.server();
                server.is_candidate &= is_in_sync(replica);
                shard.replicas.push(server);
            }
            layout.shards.push(shard);
        }
        layout
    }
}

impl Node {
    /// The node's `availability-zone`. Empty if unknown.
    pub(crate) fn zone(&self) -> &str {
        self.info.text("availability_zone")
    }

    /// The node's address for a plan, with its zone if it has one.
    pub fn address_and_zone(&self) -> String {
        match self.zone() {
            "" => self.address.to_string(),
            zone => format!("{} (zone {zone:?})", self.address),
        }
    }

    /// This node as a part of a layout.
    pub fn server(&self) -> Server<'_> {
        // A node that has no peers yet does not know its own address.
        let address = if self.member.address.host.is_empty() { &self.address } else { &self.member.address };
        Server {
            id: self.id(),
            host: &address.host,
            zone: self.zone(),
            is_reachable: self.error.is_none(),
            is_candidate: !self.member.has_flag("nofailover"),
        }
    }
}

fn describe(layout: &Layout<'_>, domain: Domain, outage: &Outage<'_>, nodes: &[&Node]) -> String {
    let cause = match domain {
        Domain::Host => format!("losing host {}", outage.lost),
        Domain::Zone => format!("losing zone {:?}", outage.lost),
    };
    let mut effects = Vec::new();
    if outage.stops_cluster {
        effects.push(format!(
            "stops the cluster ({} of {} masters left)",
            outage.remaining_masters,
            layout.shards.len()
        ));
    }
    if !outage.shards.is_empty() {
        let masters: Vec<&Server<'_>> = outage.shards.iter().map(|index| &layout.shards[*index].master).collect();
        effects.push(format!("leaves no replica that can replace {}", list(&masters, nodes)));
    }
    format!("{cause} {}", effects.join(" and "))
}

/// Is a node unreachable, or is a replica no candidate only because it is not in sync?
fn is_degraded(layout: &Layout<'_>, nodes: &[&Node]) -> bool {
    let ineligible: Vec<&str> =
        layout.servers().filter(|server| !server.is_candidate).map(|server| server.id).collect();
    let is_out_of_sync = |node: &Node| node.server().is_candidate && ineligible.contains(&node.id());
    nodes.iter().any(|node| node.error.is_some() || is_out_of_sync(node))
}

/// The smallest kind of change after which the layout would survive.
fn remedy(layout: &Layout<'_>, domain: Domain) -> String {
    let noun = domain.noun();
    // Nodes that may not be elected, as at a second site, offer no further place for a master.
    let mut electable = layout.clone();
    for shard in &mut electable.shards {
        shard.replicas.retain(|replica| replica.is_candidate);
    }
    if layout.shards.len() < 3 {
        format!("Run at least three masters with replicas, across three {noun}s.")
    } else if electable.names(domain).len() < 3 {
        format!("Use at least three {noun}s: with fewer, one always has half of the masters or more.")
    } else if !electable.can_keep_majority(domain) {
        format!("Four masters need four {noun}s. With three {noun}s, run three masters or at least five.")
    } else if layout.with_even_masters(&|_, _| true).survives(domain) {
        "Run `russet cluster spread ADDR`.".to_owned()
    } else if layout.repair(&|_, _| true).result.survives(domain) {
        "Run `russet cluster spread ADDR --move-replicas`.".to_owned()
    } else {
        format!(
            "Add replicas until each shard spans two {noun}s and each {noun} serves several shards, and then run \
             `russet cluster spread ADDR`."
        )
    }
}

fn list(servers: &[&Server<'_>], nodes: &[&Node]) -> String {
    let listed = nodes.iter().filter(|node| servers.iter().any(|server| server.id == node.id()));
    abbreviated(&listed.map(|node| node.address.to_string()).collect::<Vec<_>>(), ", ")
}

fn abbreviated(items: &[String], separator: &str) -> String {
    if items.len() <= NAMES_SHOWN_MAX {
        return items.join(separator);
    }
    format!("{}{separator}and {} more", items[..NAMES_SHOWN_MAX].join(separator), items.len() - NAMES_SHOWN_MAX)
}
