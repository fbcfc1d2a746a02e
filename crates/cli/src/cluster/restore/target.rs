//! The server or cluster that receives a restore, and the settings that determine how much memory the keys need there.

use futures_util::future::{try_join, try_join_all};

use super::MARKER;
use super::indexes::{self, ExistingIndex};
use crate::admin::address::Address;
use crate::admin::{Fields, Node, Result, Survey, bail};
use crate::base::{PinnedDatabases, SLOTS, Slot};
use crate::cluster::slot_migration::settled;
use crate::config::{Config, Directive, Origin};
use crate::output::counted;
use crate::session::Session;

/// The beginnings of the directives that select the encodings of values.
const ENCODING_PREFIXES: [&str; 5] = ["hash-", "list-", "set-max-", "zset-", "array-"];
/// The directives that limit the size of one request.
pub(super) const REQUEST_LIMITS: [&str; 2] = ["proto-max-bulk-len", "client-query-buffer-limit"];
/// The directives that limit the requests which a master has received but not executed.
pub(super) const INPUT_LIMITS: [&str; 3] = ["client-query-buffer-limit", "maxmemory-clients", "working-memory"];

pub(super) struct Target {
    pub(super) survey: Survey,
    /// Directives of each master, in the order of `Survey::owners`. Empty if the user may not run CONFIG GET.
    pub(super) configs: Vec<Fields>,
    pub(super) layout: Layout,
}

/// Everything about the target on which the measurement of the files depends.
#[derive(PartialEq)]
pub(super) struct Layout {
    /// One for each master, in the order of `Survey::owners`.
    pub(super) policies: Vec<Policy>,
    master_by_slot: Vec<usize>,
    /// The pinned databases of the target, which may differ from those of the files.
    pub(super) pinned: PinnedDatabases,
    pub(super) is_cluster: bool,
    pub(super) compresses_values: bool,
    /// The first master's encoding directives. The other masters are assumed to agree.
    encodings: Vec<(String, String)>,
    pub(super) indexes: Vec<ExistingIndex>,
}

/// Which keys a master can evict.
#[derive(Clone, PartialEq)]
pub(super) struct Policy {
    pub(super) name: String,
    pub(super) exempt_databases: Vec<u16>,
}

impl Target {
    pub(super) async fn survey(session: &Session<'_>, seed: &Address) -> Result<Target> {
        let survey = match session.survey_standalone(seed).await? {
            Some(survey) if survey.nodes[0].info.text("role") != "master" => {
                bail!("{seed} is a replica; restore into its master")
            }
            Some(survey) => survey,
            None => settled(session, seed).await?,
        };
        let coordinator = marker_owner(&survey)?;
        let pinned = pinned_databases(coordinator)?;
        let mut master_by_slot = vec![0; SLOTS];
        for (index, master) in survey.owners().enumerate() {
            let address = &master.address;
            let (product, _) = master.product();
            if product != "Russet" {
                bail!("{address} runs {product}; restoring requires Russet on every master");
            }
            if pinned_databases(master)? != pinned {
                bail!("cluster-pinned-databases differs between the masters; see `russet cluster check {address}`");
            }
            for slot in master.member.slots.iter() {
                master_by_slot[slot.index()] = index;
            }
        }
        let configs = try_join_all(survey.owners().map(|master| read_config(session, master)));
        let (configs, indexes) = try_join(configs, indexes::existing(session, coordinator)).await?;
        let is_encoding = |name: &str| ENCODING_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        let layout = Layout {
            policies: survey.owners().zip(&configs).map(|(master, config)| Policy::of(master, config)).collect(),
            master_by_slot,
            pinned,
            is_cluster: !coordinator.is_standalone(),
            compresses_values: survey.owners().all(Node::compresses_values),
            encodings: configs[0].0.clone().into_iter().filter(|(name, _)| is_encoding(name)).collect(),
            indexes,
        };
        Ok(Target { survey, configs, layout })
    }

    pub(super) fn marker_owner(&self) -> Result<&Node> {
        marker_owner(&self.survey)
    }

    pub(super) fn key_count(&self) -> u64 {
        self.survey.owners().map(|node| node.info.key_count()).sum()
    }

    /// The earliest Unix time among the masters' clocks.
    pub(super) fn now_ms(&self) -> i64 {
        let now_us = self.survey.owners().map(|node| node.info.number("server_time_usec")).min().unwrap_or(0);
        (now_us / 1000) as i64
    }

    pub(super) fn noun(&self) -> &'static str {
        if self.layout.is_cluster { "cluster" } else { "server" }
    }

    pub(super) fn describe(&self) -> String {
        match &self.survey.nodes[..] {
            [server] if server.is_standalone() => server.address.to_string(),
            _ => counted(self.survey.owners().count(), "shard"),
        }
    }
}

impl Layout {
    /// The index of the slot's master in `Survey::owners`.
    pub(super) fn master_of(&self, slot: Slot) -> usize {
        self.master_by_slot[slot.index()]
    }

    /// A configuration under which values get the encodings that the target will give them.
    pub(super) fn encoding_config(&self) -> Config {
        let mut config = Config::default();
        for (name, value) in &self.encodings {
            // Another release may have directives or values that this one lacks.
            let Some(directive) = Directive::find(name.as_bytes()) else { continue };
            let mut changed = config.clone();
            if directive.read(&mut changed, &[value.as_bytes()], Origin::Set).is_ok() {
                config = changed;
            }
        }
        config
    }
}

impl Policy {
    fn of(master: &Node, config: &Fields) -> Policy {
        let is_importing = config.text("import-mode") == "yes";
        let name = if is_importing { "noeviction" } else { master.info.text("maxmemory_policy") };
        let exempt = config.text("maxmemory-exempt-databases").split(' ').filter_map(|db| db.parse().ok());
        Policy { name: name.to_owned(), exempt_databases: exempt.collect() }
    }
}

async fn read_config(session: &Session<'_>, master: &Node) -> Result<Fields> {
    let patterns = ENCODING_PREFIXES.map(|prefix| format!("{prefix}*"));
    let mut command = vec!["CONFIG", "GET", "import-mode", "maxmemory-exempt-databases"];
    command.extend(REQUEST_LIMITS);
    command.extend(INPUT_LIMITS);
    command.extend(patterns.iter().map(String::as_str));
    match session.client.fields(&master.address, &command).await {
        Err(error) if !error.is_connection_failure() => Ok(Fields::default()),
        result => result,
    }
}

fn pinned_databases(master: &Node) -> Result<PinnedDatabases> {
    PinnedDatabases::parse(master.pinned_databases().as_bytes())
        .ok_or_else(|| format!("{} reports an invalid list of pinned databases", master.address).into())
}

fn marker_owner(survey: &Survey) -> Result<&Node> {
    survey.owner_of(Slot::of_key(MARKER.as_bytes())).ok_or_else(|| "some slots have no master".to_owned().into())
}
