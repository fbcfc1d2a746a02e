//! Checks for conditions that would make the next failover fail even though every node is running and connected.

use std::net::IpAddr;

use super::Checker;
use super::Severity::{Notice, Warning};
use crate::client::Fields;
use crate::peer_access;
use crate::placement::Domain;
use crate::settings::Settings;
use crate::survey::Node;

const DAY_SECONDS: u64 = 86_400;
const CERTIFICATE_NOTICE_DAYS: u64 = 7;
const OBSTACLES_SHOWN_MAX: usize = 6;

impl Checker<'_> {
    pub(super) fn failover(&mut self, all: &[&Settings<'_>]) {
        self.quorum();
        for master in self.survey.owners() {
            self.candidates(master, all);
        }
        for obstacle in peer_access::obstacles(all).into_iter().take(OBSTACLES_SHOWN_MAX) {
            let remedy = "Existing links work only until they reconnect. Correct this with `russet cluster set-config`, \
                          `set-user` or `rotate-password`.";
            self.add(Warning, "peer-access", obstacle, remedy);
        }
        for settings in all {
            self.promotion(settings);
            self.replication_timeout(settings, all);
            self.certificates(&settings.node.address.to_string(), &settings.certificates);
        }
    }

    /// Reports a host or zone with so many masters that its loss would leave no majority for an election.
    fn quorum(&mut self) {
        let layout = self.survey.layout();
        let total = layout.shards.len();
        if total < 3 {
            return;
        }
        let remedy = "Spread the masters over at least three hosts or zones, with `russet cluster spread ADDR`.";
        for (host, count) in layout.crowded(Domain::Host) {
            if host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()) {
                continue;
            }
            let message =
                format!("{count} of {total} masters run on {host}; without that host, no replica can be elected");
            self.add(Warning, "single-host", message, remedy);
        }
        for (zone, count) in layout.crowded(Domain::Zone) {
            let message =
                format!("{count} of {total} masters run in {zone:?}; without that zone, no replica can be elected");
            self.add(Notice, "single-host", message, remedy);
        }
    }

    fn candidates(&mut self, master: &Node, all: &[&Settings<'_>]) {
        let (unwilling, willing): (Vec<&Node>, Vec<&Node>) = self.survey.replicas_of(master).partition(|replica| {
            match all.iter().find(|settings| settings.node.id() == replica.id()) {
                Some(settings) => settings.is_enabled("cluster-replica-no-failover"),
                None => replica.member.has_flag("nofailover"),
            }
        });
        let shares_host =
            |replica: &&Node| !master.address.is_loopback() && replica.address.host == master.address.host;
        if !unwilling.is_empty() && willing.iter().all(shares_host) {
            let scope = if willing.is_empty() { "" } else { " on another host" };
            let message = format!("no replica of {}{scope} may be promoted automatically", master.address);
            self.add(Warning, "no-failover", message, &self.set_config_remedy("cluster-replica-no-failover", "no"));
        }
    }

    fn promotion(&mut self, Settings { node, config, .. }: &Settings<'_>) {
        let address = &node.address;
        if config.text("cluster-preferred-endpoint-type") == "hostname" && node.member.hostname.is_none() {
            let message = format!("redirects name hosts, but {address} announces no hostname");
            self.add(Warning, "no-failover", message, "Set cluster-announce-hostname on that node.");
        }
    }

    /// An idle master pings at its own period. The replica's period counts too, because it may become the master.
    pub(super) fn replication_timeout(&mut self, Settings { node, config, .. }: &Settings<'_>, all: &[&Settings<'_>]) {
        if node.member.is_master() {
            return;
        }
        let address = &node.address;
        let own_period = config.number("repl-ping-replica-period");
        let master = all.iter().find(|other| node.member.master_id.as_deref() == Some(other.node.id()));
        // Outside a cluster, the messages of sentinels may keep the link busy.
        let master_period = match master {
            Some(master) if self.is_cluster => master.config.number("repl-ping-replica-period"),
            _ => 0,
        };
        if (1..=own_period.max(master_period)).contains(&config.number("repl-timeout")) {
            let message = format!("replica {address} disconnects whenever its master is idle");
            self.add(Warning, "no-failover", message, "Raise repl-timeout above repl-ping-replica-period.");
        }
        // Russet measures the age of a replica's data from the master's last ping.
        let validity_ms =
            config.number("cluster-node-timeout").saturating_mul(config.number("cluster-replica-validity-factor"));
        let excess_ms = master_period.saturating_sub(own_period).saturating_mul(1000);
        if self.is_cluster && node.product().0 == "Russet" && validity_ms > 0 && excess_ms >= validity_ms {
            let message = format!("replica {address} considers its data outdated whenever its master is idle");
            let remedy = self.set_config_remedy("repl-ping-replica-period", &own_period.to_string());
            self.add(Warning, "no-failover", message, &remedy);
        }
    }

    /// `certificates` is the TLS section of the owner's INFO.
    pub(super) fn certificates(&mut self, owner: &str, certificates: &Fields) {
        let kinds = ["server", "client", "ca"]
            .into_iter()
            .filter(|kind| !matches!(certificates.text(&format!("tls_{kind}_cert_serial")), "" | "none"));
        for kind in kinds {
            let (severity, state) =
                match certificates.number(&format!("tls_{kind}_cert_expires_in_seconds")).div_ceil(DAY_SECONDS) {
                    // An expired CA is only a notice: INFO reports the earliest date among all CAs, and that CA may no
                    // longer be in use.
                    0 => (if kind == "ca" { Notice } else { Warning }, "has expired"),
                    1..=CERTIFICATE_NOTICE_DAYS => (Notice, "expires within a week"),
                    _ => continue,
                };
            let message = format!("the {kind} certificate of {owner} {state}");
            self.add(
                severity,
                "certificate",
                message,
                "Renew it as docs/operations/tls.md describes; new connections need it.",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survey::Survey;
    use crate::topology::Member;

    fn fields(pairs: &[(&str, &str)]) -> Fields {
        Fields(pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect())
    }

    /// The failover warnings for a cluster with one master on each host `192.0.2.N`, for each N in `hosts`. Every
    /// master has `values` as its directives and as its INFO fields.
    fn warnings(hosts: &[u8], values: &[(&str, &str)]) -> String {
        let nodes = hosts.iter().zip(7000..).map(|(host, port)| {
            let address = format!("192.0.2.{host}:{port}").parse().expect("an address");
            let mut member = Member::standalone(&address);
            member.id = format!("{port}");
            Node { address, member, error: None, info: Fields::default(), view: Vec::new(), migrations: Vec::new() }
        });
        let survey = Survey { nodes: nodes.collect() };
        let settings = Vec::from_iter(survey.nodes.iter().map(|node| Settings {
            node,
            config: fields(&[&[("port", "1"), ("proxy-port", "2")], values].concat()),
            users: fields(&[("default", "on nopass +@all"), ("peer", "on >secret +psync +replconf")]),
            masterauth: fields(values).text("masterauth").into(),
            certificates: fields(values),
        }));
        let mut checker = Checker::of_cluster(&survey);
        checker.failover(&Vec::from_iter(&settings));
        checker
            .findings
            .into_iter()
            .filter(|finding| finding.severity == Warning)
            .map(|finding| finding.message)
            .collect()
    }

    #[test]
    fn no_host_may_run_half_of_the_masters() {
        assert!(warnings(&[1, 1, 2, 3], &[]).contains("2 of 4 masters"));
        assert_eq!(warnings(&[1, 1, 2, 2, 3], &[]), "");
    }

    #[test]
    fn settings_that_reject_new_connections_are_reported() {
        let certificate = |seconds| [("tls_server_cert_serial", "1"), ("tls_server_cert_expires_in_seconds", seconds)];
        assert_eq!(warnings(&[1, 2, 3], &certificate("1")), "");
        for (values, cause) in [
            (&certificate("0")[..], "has expired"),
            (&[("protected-mode", "yes")], "only loopback"),
            (&[("tls-cluster", "yes")], "selects tls-port"),
            (&[("masterauth", "secret")], "has no password"),
            (&[("masteruser", "peer"), ("masterauth", "secret")], "lacks +_proxy|hello +acl|setuser"),
        ] {
            assert!(warnings(&[1, 2, 3], values).contains(cause), "{cause}");
        }
    }
}
