//! The cache of TLS sessions, limited by `tls-session-cache-size` and `tls-session-cache-timeout`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustls::server::StoresServerSessions;

/// The maximum number of cached TLS sessions if `tls-session-cache-size` sets no limit.
const SESSIONS_MAX: usize = 1 << 20;

/// Sessions that clients may resume. Their number and age are limited.
#[derive(Debug)]
pub(super) struct SessionCache {
    sessions: Mutex<Sessions>,
    count_max: usize,
    timeout: Duration,
}

#[derive(Debug, Default)]
struct Sessions {
    by_id: BTreeMap<Vec<u8>, Session>,
    /// The session IDs in insertion order. Some of the sessions may have been removed since.
    order: VecDeque<Vec<u8>>,
}

#[derive(Debug)]
struct Session {
    stored_at: Instant,
    value: Vec<u8>,
}

impl SessionCache {
    pub(super) fn new(count_max: usize, timeout: Duration) -> SessionCache {
        let count_max = if count_max == 0 { SESSIONS_MAX } else { count_max };
        SessionCache { sessions: Mutex::default(), count_max, timeout }
    }

    fn is_expired(&self, session: &Session) -> bool {
        session.stored_at.elapsed() >= self.timeout
    }
}

impl StoresServerSessions for SessionCache {
    /// Stores a session, and evicts the oldest if the cache is full. Returning true reports that it was stored.
    fn put(&self, id: Vec<u8>, value: Vec<u8>) -> bool {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        while sessions.order.len() >= self.count_max {
            let Some(oldest) = sessions.order.pop_front() else { break };
            sessions.by_id.remove(&oldest);
        }
        let replaced = sessions.by_id.insert(id.clone(), Session { stored_at: Instant::now(), value });
        if replaced.is_none() {
            sessions.order.push_back(id);
        }
        true
    }

    fn get(&self, id: &[u8]) -> Option<Vec<u8>> {
        let sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        let session = sessions.by_id.get(id)?;
        if self.is_expired(session) { None } else { Some(session.value.clone()) }
    }

    fn take(&self, id: &[u8]) -> Option<Vec<u8>> {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        let session = sessions.by_id.remove(id)?;
        if self.is_expired(&session) { None } else { Some(session.value) }
    }

    fn can_cache(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_sessions_are_evicted_by_count_and_by_age() {
        let cache = SessionCache::new(2, Duration::from_secs(3600));
        for id in [b"one", b"two", b"six"] {
            assert!(cache.put(id.to_vec(), b"state".to_vec()));
        }
        assert_eq!(cache.get(b"one"), None);
        assert_eq!(cache.take(b"two").as_deref(), Some(b"state".as_slice()));
        assert_eq!(cache.take(b"two"), None);
        assert_eq!(cache.get(b"six").as_deref(), Some(b"state".as_slice()));
        let cache = SessionCache::new(2, Duration::ZERO);
        cache.put(b"one".to_vec(), Vec::new());
        assert_eq!(cache.get(b"one"), None);
    }
}
