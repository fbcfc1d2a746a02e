//! Checks a master and its replicas outside a cluster, with or without sentinels.

use super::Severity::{Critical, Warning};
use super::announced::is_replicating;
use super::{Checker, WRONG_ADDRESS_HINT};
use crate::ErrorKind;
use crate::group::listed_replicas;
use crate::peer_access::{Purpose, obstacle};
use crate::settings::Settings;
use crate::survey::Node;

impl Checker<'_> {
    pub(super) fn servers(&mut self, all: &[&Settings<'_>]) {
        for node in &self.survey.nodes {
            self.server(node);
        }
        self.versions();
        self.writes(all);
        self.users_of_read_replicas(all);
        for settings in all {
            self.replication_timeout(settings, all);
            self.certificates(&settings.node.address.to_string(), &settings.certificates);
            self.databases(settings, all);
        }
    }

    /// Checks that each replica could log in to its present master again.
    pub(super) fn reconnections(&mut self, all: &[&Settings<'_>]) {
        for master in all {
            let listed = listed_replicas(master.node);
            for replica in all.iter().filter(|replica| listed.contains(&replica.node.address)) {
                self.replication_login(replica, master);
            }
        }
    }

    pub(super) fn replication_login(&mut self, replica: &Settings<'_>, master: &Settings<'_>) {
        if let Some(message) = obstacle(replica, master, Purpose::Replication) {
            let remedy = "Existing links work only until they reconnect. Correct this with CONFIG SET or ACL SETUSER, \
                          and save the change.";
            self.add(Warning, "peer-access", message, remedy);
        }
    }

    /// A replica applies the writes for a database that it lacks to another database, or fails to load them.
    fn databases(&mut self, replica: &Settings<'_>, all: &[&Settings<'_>]) {
        let Some(master) = self.survey.master_of(replica.node) else { return };
        let Some(master) = all.iter().find(|settings| settings.node.id() == master.id()) else { return };
        let count_of = |settings: &Settings<'_>| settings.config.text("databases").parse::<u64>().ok();
        if let Some(own) = count_of(replica)
            && let Some(needed) = count_of(master)
            && own < needed
        {
            let message = format!("replica {} has {own} databases, but its master has {needed}", replica.node.address);
            let remedy = format!("Restart the replica with `databases {needed}`.");
            self.add(Warning, "config-differs", message, &remedy);
        }
    }

    fn server(&mut self, node: &Node) {
        let address = &node.address;
        let is_master = node.member.is_master();
        let impact = if is_master { Critical } else { Warning };
        let role = if is_master { "master" } else { "replica" };
        let reports_master = node.info.text("role") == "master";
        match &node.error {
            Some(error) if error.kind == ErrorKind::Denied => {
                let remedy = "Pass a user and password that every server accepts, with +info.";
                self.add(Warning, "not-checked", format!("{role} not checked: {error}"), remedy);
            }
            Some(error) => {
                let remedy = if is_master {
                    "Check whether it is only busy, or unreachable only from here. If it is down and has replicas, let \
                     one be promoted before you restart it. If no sentinel can promote one, run REPLICAOF NO ONE on the \
                     replica with the newest data, and make the sentinels monitor that address."
                        .to_owned()
                } else if is_replicating(self.survey, node) {
                    "It is running, because it acknowledges its master's writes. If this persists, check its \
                     replica-announce-port, replica-announce-ip and bind, and the network from here."
                        .to_owned()
                } else {
                    format!(
                        "Restart the replica. If it was removed, run SENTINEL RESET on any sentinels, one at a time and \
                     only while the master is up. {WRONG_ADDRESS_HINT}"
                    )
                };
                self.add(impact, "unreachable", format!("{role}: {error}"), &remedy);
            }
            None if is_master && !reports_master => {
                let message = format!("{address} should be the master, but is a replica");
                let remedy = "If this persists, run REPLICAOF NO ONE on the server with the newest data.";
                self.add(Critical, "disagreement", message, remedy);
            }
            None if !is_master && (reports_master || self.follows_another_master(node)) => {
                let actual = if reports_master { "is a master too" } else { "follows another master" };
                let remedy = "If this persists, decide which data to keep, and run REPLICAOF on the server whose data \
                              may be replaced.";
                self.add(Warning, "disagreement", format!("{address} should be a replica, but {actual}"), remedy);
            }
            None => self.health(node, impact),
        }
    }

    pub(super) fn follows_another_master(&self, replica: &Node) -> bool {
        let Some(master) = self.survey.master_of(replica) else { return false };
        master.error.is_none()
            && replica.is_link_up()
            && replica.info.text("master_replid") != master.info.text("master_replid")
    }
}
