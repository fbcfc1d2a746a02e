//! The cache of TLS sessions, limited by `tls-session-cache-size`, by `tls-session-cache-timeout` and in bytes.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustls::pki_types::UnixTime;
use rustls::server::StoresServerSessions;

use super::session_chain::ChainCheck;
use crate::state::TLS_SESSION_BYTES;
use crate::storage::alloc::good_size;

/// The limit of a new cache, until `maintain` sets the one that suits the server's memory.
const INITIAL_BYTES_MAX: usize = 1 << 20;
/// An estimate of one session's share of the nodes of both maps.
const MAP_BYTES: usize = 144;
/// The most sessions that one call removes, because the event loop waits for it.
const REMOVED_MAX: usize = 1024;

/// Sessions that clients may resume. At a limit, the oldest are removed.
#[derive(Debug)]
pub(crate) struct SessionCache {
    sessions: Mutex<Sessions>,
    count_max: usize,
    timeout: Duration,
    /// None if clients are not asked for certificates.
    chain_check: Option<ChainCheck>,
}

#[derive(Debug, Default)]
struct Sessions {
    by_id: BTreeMap<Box<[u8]>, Session>,
    /// The session IDs by `Session::sequence`, which is the order of insertion.
    order: BTreeMap<u64, Box<[u8]>>,
    next_sequence: u64,
    /// This cache's part of `TLS_SESSION_BYTES`.
    bytes: usize,
    bytes_max: usize,
}

#[derive(Debug)]
struct Session {
    sequence: u64,
    stored_at: Instant,
    value: Box<[u8]>,
}

impl SessionCache {
    /// A `count_max` of zero is no limit.
    pub(super) fn new(count_max: usize, timeout: Duration, chain_check: Option<ChainCheck>) -> SessionCache {
        let count_max = if count_max == 0 { usize::MAX } else { count_max };
        let sessions = Sessions { bytes_max: INITIAL_BYTES_MAX, ..Sessions::default() };
        SessionCache { sessions: Mutex::new(sessions), count_max, timeout, chain_check }
    }

    /// Sets the limit in bytes, and removes expired sessions.
    pub(crate) fn maintain(&self, bytes_max: usize) {
        let mut sessions = self.lock();
        sessions.bytes_max = bytes_max;
        self.trim(&mut sessions);
    }

    /// Removes all sessions, and stores no more. Dropping a replaced configuration is not enough, because its open
    /// connections keep it alive.
    pub(crate) fn close(&self) {
        let sessions = std::mem::take(&mut *self.lock());
        let bytes = sessions.bytes;
        drop(sessions);
        TLS_SESSION_BYTES.fetch_sub(bytes, Relaxed);
    }

    fn trim(&self, sessions: &mut Sessions) {
        for _ in 0..REMOVED_MAX {
            let Some(oldest_id) = sessions.order.values().next() else { return };
            let is_over_limit = sessions.by_id.len() > self.count_max || sessions.bytes > sessions.bytes_max;
            let is_expired = sessions.by_id.get(oldest_id).is_some_and(|oldest| self.is_expired(oldest));
            if !is_over_limit && !is_expired {
                return;
            }
            let oldest_id = oldest_id.clone();
            sessions.remove(&oldest_id);
        }
    }

    fn is_expired(&self, session: &Session) -> bool {
        session.stored_at.elapsed() >= self.timeout
    }

    fn may_resume(&self, session: &Session) -> bool {
        if self.is_expired(session) {
            return false;
        }
        self.chain_check.as_ref().is_none_or(|check| check.is_valid(&session.value, UnixTime::now()))
    }

    fn lock(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for SessionCache {
    fn drop(&mut self) {
        self.close();
    }
}

impl StoresServerSessions for SessionCache {
    /// Returns whether the session was stored.
    fn put(&self, id: Vec<u8>, value: Vec<u8>) -> bool {
        let mut sessions = self.lock();
        if memory_of(&id, &value) > sessions.bytes_max {
            return false;
        }
        sessions.insert(&id, &value);
        self.trim(&mut sessions);
        true
    }

    fn get(&self, id: &[u8]) -> Option<Vec<u8>> {
        let sessions = self.lock();
        let session = sessions.by_id.get(id)?;
        self.may_resume(session).then(|| session.value.to_vec())
    }

    fn take(&self, id: &[u8]) -> Option<Vec<u8>> {
        let session = self.lock().remove(id)?;
        self.may_resume(&session).then(|| session.value.into_vec())
    }

    fn can_cache(&self) -> bool {
        true
    }
}

impl Sessions {
    fn insert(&mut self, id: &[u8], value: &[u8]) {
        self.remove(id);
        let bytes = memory_of(id, value);
        self.bytes += bytes;
        TLS_SESSION_BYTES.fetch_add(bytes, Relaxed);
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        self.order.insert(sequence, id.into());
        self.by_id.insert(id.into(), Session { sequence, stored_at: Instant::now(), value: value.into() });
    }

    fn remove(&mut self, id: &[u8]) -> Option<Session> {
        let session = self.by_id.remove(id)?;
        self.order.remove(&session.sequence);
        let bytes = memory_of(id, &session.value);
        self.bytes -= bytes;
        TLS_SESSION_BYTES.fetch_sub(bytes, Relaxed);
        Some(session)
    }
}

fn memory_of(id: &[u8], value: &[u8]) -> usize {
    2 * good_size(id.len()) + good_size(value.len()) + MAP_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_sessions_are_evicted_by_count_and_by_age() {
        let cache = SessionCache::new(2, Duration::from_secs(3600), None);
        for id in [b"one", b"two", b"six"] {
            assert!(cache.put(id.to_vec(), b"state".to_vec()));
        }
        assert_eq!(cache.get(b"one"), None);
        assert_eq!(cache.take(b"two").as_deref(), Some(b"state".as_slice()));
        assert_eq!(cache.take(b"two"), None);
        assert_eq!(cache.get(b"six").as_deref(), Some(b"state".as_slice()));
        let cache = SessionCache::new(2, Duration::ZERO, None);
        cache.put(b"one".to_vec(), Vec::new());
        assert_eq!(cache.get(b"one"), None);
    }
}
