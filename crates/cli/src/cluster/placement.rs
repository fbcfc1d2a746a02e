//! Connects the commands' plans to `admin::placement`: the roles of new nodes, and the warnings about a plan's result.

use crate::admin::{Balance, Domain, Layout, Node, Result, Server, Survey, Survival, Verdict};

/// Splits `nodes` into `count` shards that join `layout`. Returns the index of each node's master; a master has its own
/// index.
pub(super) fn form_shards(layout: &Layout<'_>, nodes: &[Node], count: usize) -> Vec<usize> {
    // The indexes serve as IDs, because a server without cluster mode has none.
    let ids: Vec<String> = (0..nodes.len()).map(|index| index.to_string()).collect();
    let servers: Vec<Server<'_>> = nodes.iter().zip(&ids).map(|(node, id)| Server { id, ..node.server() }).collect();
    let result = layout.with_shards(&servers, count);
    let master_index = |id: &String| result.shard_of(id)?.master.id.parse().ok();
    ids.iter().map(|id| master_index(id).expect("each node is in a new shard")).collect()
}

/// Pairs each of `replicas` with a master of `layout`.
pub(super) fn choose_masters<'a>(
    survey: &'a Survey,
    layout: &Layout<'a>,
    replicas: &[&'a Node],
) -> Result<Vec<(&'a Node, &'a Node)>> {
    let servers: Vec<Server<'a>> = replicas.iter().map(|node| node.server()).collect();
    let result = layout.with_replicas(&servers, Balance::UnlessFatal);
    let mut pairs = Vec::new();
    for &replica in replicas {
        let master = result.shard_of(replica.id()).and_then(|shard| survey.node(shard.master.id));
        pairs.push((replica, master.ok_or_else(|| format!("no master is available for {}", replica.address))?));
    }
    Ok(pairs)
}

/// The layout after each replica has been attached to its master.
pub(super) fn with_attached<'a>(mut layout: Layout<'a>, replicas: &[(&'a Node, &'a Node)]) -> Layout<'a> {
    for (replica, master) in replicas {
        layout.attach(replica.server(), master.id());
    }
    layout
}

/// The lines of a plan about the losses that `result` does not survive. A cluster without zones gets no warning about
/// zones, and a cluster on one loopback address gets none about hosts.
pub(super) fn warnings(result: &Layout<'_>, nodes: &[&Node]) -> Vec<String> {
    let is_local = result.names(Domain::Host).len() == 1 && nodes.iter().any(|node| node.member.address.is_loopback());
    let seed = nodes.iter().find(|node| node.error.is_none() && result.shard_of(node.id()).is_some());
    let seed = seed.map_or("ADDR".to_owned(), |node| node.address.to_string());
    let mut lines = Vec::new();
    for domain in Domain::ALL {
        if result.names(domain).is_empty() || (domain == Domain::Host && is_local) {
            continue;
        }
        let survival = Survival::of_layout(result, domain, nodes);
        let verb = match survival.verdict {
            Verdict::Survives => continue,
            Verdict::Exposed => "does not",
            Verdict::Unknown => "may not",
        };
        lines.push(format!(
            "warning: the layout {verb} survive the loss of a {}: {}",
            survival.loss,
            survival.summary()
        ));
        lines.push(format!("  {}", survival.remedy.replace("ADDR", &seed)));
    }
    lines
}
