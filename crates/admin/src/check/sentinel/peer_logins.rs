//! Checks that each sentinel could log in to the others again, and ask for their votes. An established link proves
//! nothing, because it survives a password change.

use std::net::IpAddr;
use std::sync::LazyLock;

use crate::Result;
use crate::acl::{Catalog, User};
use crate::address::Address;
use crate::check::Checker;
use crate::check::Severity::Warning;
use crate::client::{Client, Fields};
use crate::commands::of_sentinel;
use crate::connection::FrameExt;
use crate::group::Sentinel;
use crate::state::{CommandTable, permission};
use crate::users::{find_user, missing_rules_in, parse_users};

static CATALOG: LazyLock<Catalog> = LazyLock::new(|| permission::catalog(&CommandTable::of(of_sentinel())));

pub(super) struct PeerLogin<'a> {
    address: &'a Address,
    sentinel_user: String,
    sentinel_pass: Vec<u8>,
    users: Fields,
    /// The master's host, as this sentinel names it in a request for a vote.
    master_host: &'a str,
    resolves_hostnames: bool,
}

impl<'a> PeerLogin<'a> {
    pub(super) async fn fetch(client: &Client, sentinel: &'a Sentinel) -> Result<PeerLogin<'a>> {
        let address = &sentinel.address;
        let [config, users] = client.pipeline(address, [&["SENTINEL", "CONFIG", "GET", "*"], &["ACL", "LIST"]]).await?;
        let config = config?;
        let password = config.elements().as_chunks().0.iter().find(|[name, _]| name.bytes() == b"sentinel-pass");
        let fields = Fields::parse(&config);
        Ok(PeerLogin {
            address,
            master_host: sentinel.master.host(),
            resolves_hostnames: fields.text("resolve-hostnames") != "no",
            sentinel_user: fields.text("sentinel-user").to_owned(),
            sentinel_pass: password.map(|[_, value]| value.bytes().to_vec()).unwrap_or_default(),
            users: parse_users(&users?),
        })
    }

    fn user(&self, name: &str) -> Option<User> {
        find_user(&CATALOG, &self.users, name)
    }

    /// Why this sentinel could not get the vote of `peer` over a new connection.
    fn obstacle(&self, peer: &PeerLogin<'_>) -> Option<String> {
        // After a failed AUTH, a sentinel continues as the default user.
        let anonymous = peer.user("default").filter(|user| user.admits(b""));
        let Some(user) = self.authenticated_user(peer).or(anonymous) else {
            return Some("the login would be refused".to_owned());
        };
        let missing = missing_rules_in(&CATALOG, &user, &["ping", "sentinel|is-master-down-by-addr"])?;
        Some(format!("user \"{}\" lacks {missing}", user.name.escape_ascii()))
    }

    fn authenticated_user(&self, peer: &PeerLogin<'_>) -> Option<User> {
        if self.sentinel_pass.is_empty() {
            // The sentinel sends its own `requirepass`, of which only the hash is visible.
            let own = self.user("default")?.passwords;
            return peer
                .user("default")
                .filter(|user| user.is_on && user.passwords.iter().any(|hash| own.contains(hash)));
        }
        let name = if self.sentinel_user.is_empty() { "default" } else { &self.sentinel_user };
        peer.user(name).filter(|user| user.admits(&self.sentinel_pass))
    }
}

impl Checker<'_> {
    pub(super) fn peer_logins(&mut self, results: &[Result<PeerLogin<'_>>]) {
        if let Some(Err(error)) = results.iter().find(|result| result.is_err()) {
            let message = format!("the logins between sentinels were not checked: {error}");
            self.add(
                Warning,
                "not-checked",
                message,
                "Grant +sentinel|config and +acl|list to this user on the sentinels.",
            );
        }
        for to in results.iter().flatten() {
            let mut others = results.iter().flatten().filter(|from| from.address != to.address);
            if let Some((from, cause)) = others.find_map(|from| Some((from, from.obstacle(to)?))) {
                let message = format!("sentinel {} could not ask {} for its vote: {cause}", from.address, to.address);
                let remedy = "Give all sentinels the same users, and set sentinel-user and sentinel-pass with \
                              SENTINEL CONFIG SET.";
                self.add(Warning, "peer-access", message, remedy);
            }
        }
        self.hostnames(results);
    }

    fn hostnames(&mut self, results: &[Result<PeerLogin<'_>>]) {
        let peers = || results.iter().flatten();
        let Some(from) = peers().find(|peer| peer.master_host.parse::<IpAddr>().is_err()) else { return };
        for to in peers().filter(|to| !to.resolves_hostnames && to.master_host != from.master_host) {
            let message = format!(
                "sentinel {} names the master by a hostname, which {} does not resolve, so it gets no vote there",
                from.address, to.address
            );
            let remedy = format!("Run `russet cli {} SENTINEL CONFIG SET resolve-hostnames yes`.", to.address);
            self.add(Warning, "disagreement", message, &remedy);
        }
    }
}
