//! The replicas that the cluster could elect in place of this master.

use super::{ClientId, Server};
use crate::cluster::{NodeId, ReplicaIdentity};
use crate::replication::replicas::Replica;
use crate::state::client::ip_of;

impl Server {
    /// The candidates that are online, or in a full sync.
    pub(crate) fn attached_candidates(&self) -> impl Iterator<Item = &Replica> {
        let attached = self.replication.replicas.attached();
        attached.filter(|(client, replica)| self.is_candidate(ClientId(*client), replica)).map(|(_, replica)| replica)
    }

    pub(crate) fn has_online_candidate(&self) -> bool {
        self.attached_candidates().any(Replica::is_online)
    }

    /// Is there any candidate with data? It may be disconnected.
    pub(crate) fn has_candidate(&self) -> bool {
        // The bus may not have reported yet that an online replica has data.
        self.has_online_candidate() || self.cluster.as_ref().is_some_and(|cluster| cluster.has_candidate())
    }

    fn is_candidate(&self, client: ClientId, replica: &Replica) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        let Some(client) = self.clients.get(client) else { return false };
        cluster.is_candidate(ReplicaIdentity {
            node_id: NodeId::parse(&replica.node_id),
            peer_ip: ip_of(&client.addr).unwrap_or_default(),
            announced_ip: &replica.announced_ip,
            port: replica.port,
        })
    }
}
