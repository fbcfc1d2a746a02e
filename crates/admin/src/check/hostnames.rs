//! Follows the hostnames to which a cluster redirects its clients.

use std::net::IpAddr;

use futures_util::future::join_all;

use super::Severity::{Notice, Warning};
use super::{Checker, Finding};
use crate::address::{Address, resolve};
use crate::client::Client;
use crate::settings::Settings;
use crate::survey::{Node, Survey};
use crate::topology::View;
use crate::{Error, ErrorKind, Fault};

pub(super) async fn check_hostnames(client: &Client, survey: &Survey, all: &[&Settings<'_>]) -> Vec<Finding> {
    if !all.iter().any(|settings| settings.config.text("cluster-preferred-endpoint-type") == "hostname") {
        return Vec::new();
    }
    let with_endpoint = |node| Some((node, endpoint_of(node)?));
    let named: Vec<(&Node, Address)> = survey.reachable().filter_map(with_endpoint).collect();
    let queries: Vec<_> = named.iter().map(|(_, endpoint)| View::fetch(client, endpoint)).collect();
    let mut checker = Checker::of_cluster(survey);
    let mut unknown = None;
    for ((node, endpoint), result) in named.iter().zip(join_all(queries).await) {
        let problem = match result {
            Ok(view) if view.myself.id == node.id() => continue,
            Ok(_) => "leads to another node",
            Err(error) if error.kind == ErrorKind::Connection(Fault::Refused) => "refuses connections",
            // The name may be valid only in the network of the applications.
            Err(error) => {
                unknown.get_or_insert(error);
                continue;
            }
        };
        // Debian maps the machine's own name to a loopback address, which other machines do not see.
        if !node.address.is_loopback() && resolve(&endpoint.host).await.iter().any(IpAddr::is_loopback) {
            unknown.get_or_insert_with(|| Error::from(format!("{} is a loopback address here", endpoint.host)));
            continue;
        }
        let message = format!("clients are redirected to {endpoint} for {}, but that {problem}", node.address);
        checker.add(Warning, "no-failover", message, "Correct the DNS record, or its cluster-announce-hostname.");
    }
    if let Some(error) = unknown {
        let message = format!("the hostnames in redirections were not checked: {error}");
        checker.add(Notice, "not-checked", message, "Run the check where the applications run.");
    }
    checker.findings
}

fn endpoint_of(node: &Node) -> Option<Address> {
    Some(Address { host: node.member.hostname.clone()?, port: node.member.address.port })
}
