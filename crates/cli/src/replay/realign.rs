//! Makes a key equal on both servers again, after they have legitimately diverged. Otherwise one such event would cause
//! further differences.

use std::time::Instant;

use super::Pair;
use super::expiry::{MISSING, PERSISTENT};
use super::link::{Link, Target};
use super::port::Port;
use super::request::{Key, Request};
use super::verdict::is_permutation;
use crate::admin::Result;
use crate::base::PinnedDatabases;
use crate::base::number::parse_u64;

/// A larger key is deleted on both servers, because copying it again and again would take too long.
const COPY_BYTES_MAX: i64 = 1 << 20;

/// The tool's own connections, which belong to no recorded client.
pub(super) struct Aligner {
    pub(super) links: Pair<Link>,
    db: u16,
    pub(super) database_count: u64,
    pub(super) copied_count: u64,
    pub(super) deleted_count: u64,
}

impl Aligner {
    pub(super) fn connect(targets: &Pair<Target>) -> Result<Aligner> {
        let mut reference = targets.reference.connect_as_tool()?;
        let databases = reference.require(&[b"CONFIG", b"GET", b"databases"])?.field("databases");
        let database_count = databases.and_then(|count| parse_u64(count.text())).unwrap_or(u64::MAX);
        let candidate = targets.candidate.connect_as_tool()?;
        Ok(Aligner { links: Pair { reference, candidate }, db: 0, database_count, copied_count: 0, deleted_count: 0 })
    }

    pub(super) fn realignment_count(&self) -> u64 {
        self.copied_count + self.deleted_count
    }

    /// Is the key known to be the same on both servers? Its TTLs may differ by `tolerance_ms`.
    pub(super) fn is_aligned(&mut self, key: &Key, tolerance_ms: i64) -> Result<bool> {
        // The destination of a failed MOVE or COPY can be in a database that does not exist.
        if u64::from(key.db) >= self.database_count {
            return Ok(true);
        }
        let start = Instant::now();
        let Pair { reference, candidate } = self.ttls(key)?;
        let between_readings_ms = start.elapsed().as_millis() as i64;
        if reference < 0 || candidate < 0 {
            if reference != candidate || reference == MISSING {
                return Ok(reference == candidate);
            }
        } else if (reference - candidate).abs() > tolerance_ms + between_readings_ms {
            return Ok(false);
        }
        let name = &key.name[..];
        let (words, width): (&[&[u8]], _) = match self.links.reference.call(&[b"TYPE", name])?.text() {
            b"string" => (&[b"GET", name], None),
            b"list" => (&[b"LRANGE", name, b"0", b"-1"], None),
            b"zset" => (&[b"ZRANGE", name, b"0", b"-1", b"WITHSCORES"], None),
            b"set" => (&[b"SMEMBERS", name], Some(1)),
            b"hash" => (&[b"HGETALL", name], Some(2)),
            _ => (&[b"DUMP", name], None),
        };
        if self.is_large(name)? {
            return Ok(false);
        }
        let expected = self.links.reference.call(words)?;
        let actual = self.links.candidate.call(words)?;
        Ok(!expected.is_too_large()
            && width.map_or(expected == actual, |width| is_permutation(&expected, &actual, width)))
    }

    /// Copies the key from the reference to the candidate, or else deletes it on both. It is not copied if it expires
    /// within `tolerance_ms`.
    pub(super) fn realign(&mut self, key: &Key, tolerance_ms: i64) -> Result<()> {
        self.select(key.db)?;
        if self.copy(&key.name, tolerance_ms)? {
            self.copied_count += 1;
        } else {
            self.links.reference.call(&[b"UNLINK", &key.name])?;
            self.links.candidate.call(&[b"UNLINK", &key.name])?;
            self.deleted_count += 1;
        }
        Ok(())
    }

    /// If only one server has executed a FLUSHDB or FLUSHALL, sends it to the other.
    pub(super) fn repeat_flush(&mut self, request: &Request<'_>, has_executed: &Pair<bool>) -> Result<()> {
        if has_executed.reference == has_executed.candidate {
            return Ok(());
        }
        self.select(request.db)?;
        let link = if has_executed.reference { &mut self.links.candidate } else { &mut self.links.reference };
        link.call(&request.argv()).map(drop)
    }

    /// The settings of the candidate, which must be a proxy port.
    pub(super) fn port(&mut self) -> Result<Port> {
        let pinned = PinnedDatabases::parse(&self.candidate_setting("cluster-pinned-databases")?).unwrap_or_default();
        let splits_transactions = self.candidate_setting("proxy-split-transactions")? == b"yes";
        Ok(Port { pinned, splits_transactions })
    }

    /// Does the reference list the fields of this hash in an order that other servers need not have? None if the key is
    /// missing.
    pub(super) fn has_unordered_fields(&mut self, key: &Key) -> Result<Option<bool>> {
        self.select(key.db)?;
        let encoding = self.links.reference.call(&[b"OBJECT", b"ENCODING", &key.name])?;
        if encoding.is_null() {
            return Ok(None);
        }
        Ok(Some(!matches!(encoding.text(), b"listpack" | b"ziplist")))
    }

    /// Can a server have keys that have expired, or are about to?
    pub(super) fn has_used_expiry(&mut self) -> Result<bool> {
        let info = self.links.reference.require(&[b"INFO"])?;
        let text = String::from_utf8_lossy(info.text());
        let has_expired = |line: &str| line.strip_prefix("expired_keys:").is_some_and(|count| count != "0");
        let has_ttls = |line: &str| line.contains(",expires=") && !line.contains(",expires=0,");
        Ok(text.lines().any(|line| has_expired(line) || has_ttls(line)))
    }

    pub(super) fn ttls(&mut self, key: &Key) -> Result<Pair<i64>> {
        self.select(key.db)?;
        let ttl_on =
            |link: &mut Link| -> Result<i64> { Ok(link.call(&[b"PTTL", &key.name])?.integer().unwrap_or(PERSISTENT)) };
        Ok(Pair { reference: ttl_on(&mut self.links.reference)?, candidate: ttl_on(&mut self.links.candidate)? })
    }

    pub(super) fn select(&mut self, db: u16) -> Result<()> {
        if self.db != db {
            select(&mut self.links, db)?;
            self.db = db;
        }
        Ok(())
    }

    fn candidate_setting(&mut self, directive: &str) -> Result<Vec<u8>> {
        let reply = self.links.candidate.require(&[b"CONFIG", b"GET", directive.as_bytes()])?;
        Ok(reply.field(directive).map(|value| value.text().to_vec()).unwrap_or_default())
    }

    fn is_large(&mut self, key: &[u8]) -> Result<bool> {
        let usage = self.links.reference.call(&[b"MEMORY", b"USAGE", key])?;
        Ok(usage.integer().is_some_and(|bytes| bytes > COPY_BYTES_MAX))
    }

    /// Returns whether the candidate now has the key. It may reject the payload of a newer reference.
    fn copy(&mut self, key: &[u8], tolerance_ms: i64) -> Result<bool> {
        if self.is_large(key)? {
            return Ok(false);
        }
        let reference = &mut self.links.reference;
        let payload = reference.call(&[b"DUMP", key])?;
        let ttl = match reference.call(&[b"PTTL", key])?.integer() {
            Some(PERSISTENT) => 0,
            Some(ttl) if ttl > tolerance_ms => ttl,
            _ => return Ok(false),
        };
        let restore: [&[u8]; 5] = [b"RESTORE", key, &ttl.to_string().into_bytes(), payload.text(), b"REPLACE"];
        Ok(payload.kind() == b'$' && !self.links.candidate.call(&restore)?.is_error())
    }
}

pub(super) fn select(links: &mut Pair<Link>, db: u16) -> Result<()> {
    let hint = format!("For database {db}, pass --reference-directive \"databases {}\".", u32::from(db) + 1);
    for link in [&mut links.reference, &mut links.candidate] {
        link.require(&[b"SELECT", db.to_string().as_bytes()]).map_err(|error| error.with_hint(&hint))?;
    }
    Ok(())
}
