//! Paused requests: by CLIENT PAUSE, and during a shutdown or failover.

use crate::base::MonoTime;

use crate::state::Server;

/// Why requests are held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseCause {
    /// This master has restarted after a crash, and a replica may have newer data.
    Restart,
    /// CLIENT PAUSE.
    Client,
    /// A shutdown is waiting for the replicas to catch up.
    Shutdown,
    /// A failover to a replica is in progress.
    Failover,
    /// This node has been promoted, but the promotion is not yet saved in nodes.conf.
    Promotion,
}

/// All causes, and how INFO names them.
const CAUSES: [(PauseCause, &str); 5] = [
    (PauseCause::Restart, "restart_in_progress"),
    (PauseCause::Client, "client_pause"),
    (PauseCause::Shutdown, "shutdown_in_progress"),
    (PauseCause::Failover, "failover_in_progress"),
    (PauseCause::Promotion, "failover_in_progress"),
];

/// Which commands are paused, and until when.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pause {
    /// When the pause must next be re-evaluated; `None` if nothing is paused.
    pub until: Option<MonoTime>,
    /// Are only writes held back?
    pub(crate) writes_only: bool,
    /// The pause of each cause, as `(until, writes_only)`. The fields above are derived from these.
    causes: [Option<(MonoTime, bool)>; CAUSES.len()],
}

impl Pause {
    /// Lifts the pause with this cause. Clients resume at the end of the turn, unless a pause with another cause is
    /// active.
    pub(crate) fn end(&mut self, now: MonoTime, cause: PauseCause) {
        if self.causes[index_of(cause)].take().is_some() {
            self.until = Some(now);
        }
    }

    /// The pause that is in force at this time. `until` alone does not show that, because it is also reached when one
    /// of several causes ends.
    pub(crate) fn at(mut self, now: MonoTime) -> Pause {
        self.follow(now);
        self
    }

    /// The effective cause of the pause, as INFO names it.
    pub(crate) fn reason(&self, now: MonoTime) -> &'static str {
        let active = |at: &usize| self.causes[*at].is_some_and(|(until, _)| until > now);
        (0..CAUSES.len()).rev().find(active).map_or("none", |at| CAUSES[at].1)
    }

    /// Whether a CLIENT PAUSE is active.
    pub fn is_by_client(&self) -> bool {
        self.causes[index_of(PauseCause::Client)].is_some()
    }

    /// Whether this is the cause of the pause, and the only one.
    pub(crate) fn is_only_by(&self, cause: PauseCause) -> bool {
        self.causes.iter().enumerate().all(|(index, pause)| pause.is_some() == (index == index_of(cause)))
    }

    fn follow(&mut self, now: MonoTime) {
        for cause in &mut self.causes {
            *cause = cause.filter(|(until, _)| *until > now);
        }
        let all = self.causes.iter().flatten();
        let whole = all.clone().filter(|(_, writes_only)| !writes_only).map(|(until, _)| *until).max();
        self.writes_only = whole.is_none();
        self.until = whole.or_else(|| all.map(|(until, _)| *until).max());
    }
}

fn index_of(cause: PauseCause) -> usize {
    CAUSES.iter().position(|(known, _)| *known == cause).unwrap_or(0)
}

impl Server {
    /// Pauses requests. An active pause with the same cause can only become longer or stricter.
    pub fn pause(&mut self, cause: PauseCause, until: MonoTime, writes_only: bool) {
        let now = self.now.mono;
        let place = &mut self.pause.causes[index_of(cause)];
        *place = Some(match place.filter(|(before, _)| *before > now) {
            Some((before, before_writes_only)) => (before.max(until), writes_only && before_writes_only),
            None => (until, writes_only),
        });
        let has_pause_ended = self.pause.until.is_some_and(|until| until <= now);
        self.pause.follow(now);
        if has_pause_ended {
            // Only `follow_pause` retries the clients that wait. The new pause may not apply to them.
            self.pause.until = Some(now);
        }
        self.update_write_restrictions();
    }

    /// Lifts the pause with this cause. Clients resume at the end of the turn, unless a pause with another cause is
    /// active.
    pub fn end_pause_of(&mut self, cause: PauseCause) {
        self.pause.end(self.now.mono, cause);
    }

    /// Recomputes the pause state once `Pause::until` has been reached. Returns whether it did.
    pub fn follow_pause(&mut self) -> bool {
        if self.pause.until.is_none_or(|until| self.now.mono < until) {
            return false;
        }
        self.pause.follow(self.now.mono);
        self.update_write_restrictions();
        true
    }
}
