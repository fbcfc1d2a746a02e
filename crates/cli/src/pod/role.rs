//! Chooses the role of a new pod. Pods join one at a time, so each plans for all pods that have no role yet, and takes
//! its own part of that plan. Otherwise the last pod could be left with a master in its own zone.

use crate::admin::topology::Member;
use crate::admin::{Balance, Layout, Node, Server, Shard};

pub(super) struct Vacancies<'a> {
    layout: Layout<'a>,
    /// The pods without a role, this pod first.
    newcomers: Vec<Server<'a>>,
}

impl<'a> Vacancies<'a> {
    pub(super) fn new(pods: &'a [Node], seed: &'a Node, myself: &'a Node) -> Vacancies<'a> {
        let pod_of = |member: &Member| pods.iter().find(|pod| pod.id() == member.id);
        // A pod that is down keeps its role, because it is expected to return.
        let server = |member: &'a Member| {
            let absent =
                Server { id: &member.id, host: &member.address.host, zone: "", is_reachable: true, is_candidate: true };
            pod_of(member).map_or(absent, Node::server)
        };
        let owners = seed.view.iter().filter(|member| !member.slots.is_empty());
        let mut layout = Layout { shards: owners.map(|owner| Shard::new(server(owner))).collect() };
        for seen in seed.view.iter().filter(|member| member.slots.is_empty()) {
            // Prefer each pod's own report, because the pod may have become a replica too recently for the seed to
            // know.
            let member = pod_of(seen).map_or(seen, |pod| &pod.member);
            if let Some(master_id) = &member.master_id {
                layout.attach(server(member), master_id);
            }
        }
        let others = pods.iter().filter(|pod| pod.id() != myself.id() && !has_role(pod));
        Vacancies { layout, newcomers: std::iter::once(myself).chain(others).map(Node::server).collect() }
    }

    /// Why a later choice could give a better layout, for a cluster that is to have these numbers of shards and pods.
    pub(super) fn reason_to_wait(&self, shard_count: usize, pod_count: usize) -> Option<&'static str> {
        let myself = self.newcomers[0];
        if myself.zone.is_empty() || pod_count == shard_count {
            return None;
        }
        if self.layout.servers().count() + self.newcomers.len() < pod_count {
            return Some("other new pods have not reported their zones");
        }
        let missing = shard_count.saturating_sub(self.layout.shards.len()).min(self.newcomers.len());
        if missing == 0 {
            return None;
        }
        let planned = self.layout.with_shards(&self.newcomers, missing);
        let is_master = planned.shards.iter().any(|shard| shard.master.id == myself.id);
        (!is_master).then_some("a pod in a zone with fewer masters should become the new master")
    }

    /// The ID of the master that this pod should follow.
    pub(super) fn master_id(&self) -> Option<&'a str> {
        let planned = self.layout.with_replicas(&self.newcomers, Balance::Strict);
        planned.shard_of(self.newcomers[0].id).map(|shard| shard.master.id)
    }
}

pub(super) fn has_role(node: &Node) -> bool {
    !node.member.is_master() || !node.member.slots.is_empty()
}
