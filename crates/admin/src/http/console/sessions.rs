//! The sessions of logged-in browsers. A session is identified by a bearer token rather than a cookie, because a cookie
//! would also be sent to every other port of the host.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use sha2::{Digest, Sha256};

use super::budget::Budget;
use super::dialer::Dialer;
use crate::acl::User;
use crate::client::Client;
use crate::http::access::Caller;
use crate::http::message::{Refusal, Result};
use crate::http::state::State;

/// The maximum number of sessions. At the limit, the least recently used session of the user with the most sessions is
/// closed.
const SESSIONS_MAX: usize = 64;
const IDLE_MAX: Duration = Duration::from_secs(30 * 60);
const AGE_MAX: Duration = Duration::from_secs(12 * 60 * 60);
/// An idle session's connections to nodes are closed after this time.
const LINKS_IDLE_MAX: Duration = Duration::from_secs(15);

pub(super) struct Session {
    pub(super) dialer: Dialer,
    pub(super) client: Client,
    pub(super) budget: Arc<Budget>,
    opened: Instant,
}

/// The sessions and their times of last use. They are keyed by the token's hash, so that lookup timing reveals nothing
/// about valid tokens.
#[derive(Default)]
pub(super) struct Sessions(BTreeMap<[u8; 32], (Arc<Session>, Instant)>);

impl Sessions {
    /// Opens a session, and returns its token.
    pub(super) fn open(&mut self, dialer: Dialer) -> Result<String> {
        let mut random = [0; 32];
        let filled = getrandom::fill(&mut random);
        filled.map_err(|_| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "The system's random generator failed"))?;
        let share = |user: &str| Reverse(self.0.values().filter(|(session, _)| session.dialer.user == user).count());
        if self.0.len() >= SESSIONS_MAX
            && let Some((&key, _)) =
                self.0.iter().min_by_key(|(_, (session, used))| (share(&session.dialer.user), *used))
        {
            self.0.remove(&key);
        }
        let sibling = self.0.values().find(|(session, _)| session.dialer.user == dialer.user);
        let budget = sibling.map(|(session, _)| session.budget.clone()).unwrap_or_default();
        let token = hex::encode(random);
        let now = Instant::now();
        let client = Client::new(Box::new(dialer.clone()));
        let session = Session { dialer, client, budget, opened: now };
        self.0.insert(key_of(&token), (Arc::new(session), now));
        Ok(token)
    }

    /// Looks up the session of a token. Closes the session if its password is no longer valid.
    pub(super) fn resume<'a>(
        &mut self,
        token: &str,
        caller: Caller,
        state: &'a State,
    ) -> Option<(Arc<Session>, &'a User)> {
        let (session, used) = self.0.get_mut(&key_of(token))?;
        // A session cannot switch between local and remote callers, because a local session has privileges such as
        // `enable-debug-command local`.
        if session.dialer.caller.is_local() != caller.is_local() {
            return None;
        }
        let Some(user) = state.authenticate(session.dialer.user.as_bytes(), session.dialer.password.as_bytes()) else {
            self.close(token);
            return None;
        };
        *used = Instant::now();
        Some((session.clone(), user))
    }

    pub(super) fn close(&mut self, token: &str) {
        self.0.remove(&key_of(token));
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, (session, used)| now - *used < IDLE_MAX && now - session.opened < AGE_MAX);
        self.close_idle_links(now, LINKS_IDLE_MAX);
    }

    pub(super) fn close_idle_links(&self, now: Instant, idle_min: Duration) {
        for (session, _) in self.0.values().filter(|(_, used)| now - *used >= idle_min) {
            session.client.close_idle();
        }
    }
}

fn key_of(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}
