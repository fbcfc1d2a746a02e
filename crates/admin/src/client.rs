//! Sends commands to any node, and keeps one idle connection per address.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;

use super::address::Address;
use super::connection::{Connection, Frame, FrameExt};
use super::{Error, ErrorKind, Result};

/// A connection that has been idle for longer than this is tested before use, because a failed command is never
/// retried. The test is HELLO, which every user may run.
const IDLE_UNTESTED_MAX: Duration = Duration::from_millis(500);
/// The maximum number of idle connections. Beyond it, connections are closed after use.
const IDLE_COUNT_MAX: usize = 512;

/// Opens authenticated connections. Addresses come from `CLUSTER NODES`: the implementation decides which of them may
/// be contacted and receive credentials.
pub trait Connector: Send + Sync {
    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, Result<Connection>>;

    /// Reports the hostname that a node announces, for which its certificate may be issued.
    fn note_hostname(&self, _address: &Address, _hostname: &str) {}
}

pub struct Client {
    pub(super) connector: Box<dyn Connector>,
    idle: Mutex<BTreeMap<Address, (Connection, Instant)>>,
}

impl Client {
    pub fn new(connector: Box<dyn Connector>) -> Client {
        Client { connector, idle: Mutex::default() }
    }

    /// Opens a dedicated connection, for pipelines and for commands that change the connection's state.
    pub async fn connect(&self, address: &Address) -> Result<Connection> {
        self.connector.connect(address).await
    }

    /// Runs a command. An error reply is returned as `Err`.
    pub fn call<'a>(&'a self, address: &'a Address, words: &'a [&'a str]) -> BoxFuture<'a, Result<Frame>> {
        // Boxing keeps the futures of the many callers small.
        Box::pin(async move {
            let mut connection = self.reuse_or_connect(address).await?;
            let reply = connection.call(words).await;
            if !is_broken(&reply) {
                self.keep(connection);
            }
            reply
        })
    }

    /// Runs commands in one round trip, and returns the result of each.
    pub fn pipeline<'a, const N: usize>(
        &'a self,
        address: &'a Address,
        commands: [&'a [&'a str]; N],
    ) -> BoxFuture<'a, Result<[Result<Frame>; N]>> {
        Box::pin(async move {
            let mut connection = self.reuse_or_connect(address).await?;
            let replies = connection.pipeline(commands).await?;
            if !replies.iter().any(is_broken) {
                self.keep(connection);
            }
            Ok(replies)
        })
    }

    /// Runs a command such as INFO or CONFIG GET, and parses its reply into named fields.
    pub async fn fields(&self, address: &Address, words: &[&str]) -> Result<Fields> {
        Ok(Fields::parse(&self.call(address, words).await?))
    }

    /// Keeps a connection for reuse. It must be in its initial state, with no reply outstanding.
    pub(crate) fn keep(&self, mut connection: Connection) {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        // Free the input buffer, which has grown to the size of the largest reply.
        if std::mem::take(&mut connection.input).is_empty() && idle.len() < IDLE_COUNT_MAX {
            idle.insert(connection.address.clone(), (connection, Instant::now()));
        }
    }

    pub fn close_idle(&self) {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    pub(crate) async fn reuse_or_connect(&self, address: &Address) -> Result<Connection> {
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).remove(address);
        if let Some((mut connection, since)) = idle
            && (since.elapsed() < IDLE_UNTESTED_MAX || !is_broken(&connection.call(&["HELLO"]).await))
        {
            return Ok(connection);
        }
        self.connect(address).await
    }
}

fn is_broken(reply: &Result<Frame>) -> bool {
    matches!(reply, Err(Error { kind: ErrorKind::Connection(_), .. }))
}

/// Named values, from `name:value` lines or from an array of names and values.
#[derive(Clone, Debug, Default)]
pub struct Fields(pub BTreeMap<String, String>);

impl Fields {
    pub fn parse(reply: &Frame) -> Fields {
        let text = reply.text();
        let lines =
            text.lines().filter_map(|line| line.split_once(':')).map(|(name, value)| (name.into(), value.into()));
        let pairs = reply.elements().as_chunks().0.iter().map(|[name, value]| (name.text(), value.text()));
        Fields(lines.chain(pairs).collect())
    }

    /// The value of a field, or an empty string if it is missing.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// The numeric value of a field, or zero if it is missing.
    pub fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(0)
    }

    /// The index and key count of each non-empty database in INFO.
    pub fn databases(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix("db")?, value.strip_prefix("keys=")?.split(',').next()?.parse().ok()?))
        })
    }

    /// The part of INFO's `used_memory` that counts toward `maxmemory`.
    pub fn data_memory(&self) -> u64 {
        self.number("used_memory").saturating_sub(self.number("mem_not_counted_for_evict"))
    }

    /// The number of keys in INFO that these values of `maxmemory-policy` and `maxmemory-exempt-databases` can evict.
    pub fn evictable_keys(&self, policy: &str, exempt_databases: &str) -> u64 {
        let evictable = |(db, keys): (&str, u64)| match policy.split('-').next() {
            _ if exempt_databases.split(' ').any(|exempt| exempt == db) => None,
            Some("allkeys") => Some(keys),
            Some("volatile") => {
                self.text(&format!("db{db}")).split(',').find_map(|field| field.strip_prefix("expires=")?.parse().ok())
            }
            _ => None,
        };
        self.databases().filter_map(evictable).fold(0, u64::saturating_add)
    }

    pub fn key_count(&self) -> u64 {
        self.databases().fold(0, |sum, (_, keys)| sum.saturating_add(keys))
    }
}
