//! A replica's attempts to connect to its master, and the outages of that link, for INFO.

use crate::base::MonoTime;
use crate::replication::master_link::Master;

/// An *outage* lasts from the loss of an established link until the next sync succeeds, with any master.
#[derive(Debug, Default)]
pub(crate) struct MasterLinkStats {
    /// The attempts to connect to the current master.
    pub(crate) total_attempts: u64,
    /// Those of the current outage or, while the link is up, of the last one.
    pub(crate) current_attempts: u64,
    link: LinkState,
    past_outages_us: u64,
}

#[derive(Clone, Copy, Debug, Default)]
enum LinkState {
    #[default]
    NeverUp,
    /// The link may have closed since, which `Master::down_since` shows.
    Established,
    DownSince(MonoTime),
}

impl MasterLinkStats {
    pub(crate) fn count_attempt(&mut self, master: &Master, now: MonoTime) {
        self.begin_outage(master, now);
        self.total_attempts += 1;
        self.current_attempts += 1;
    }

    pub(crate) fn handle_connected(&mut self, now: MonoTime) {
        if let LinkState::DownSince(since) = self.link {
            self.past_outages_us += now.since(since);
        }
        self.link = LinkState::Established;
    }

    /// Handles a promotion, or a change to another master.
    pub(crate) fn handle_master_left(&mut self, master: &Master, now: MonoTime) {
        self.begin_outage(master, now);
        self.total_attempts = 0;
        self.current_attempts = 0;
    }

    /// The total duration of all outages, including the current one.
    pub(crate) fn outages_us(&self, master: &Master, now: MonoTime) -> u64 {
        let down_since = match self.link {
            LinkState::NeverUp => None,
            LinkState::Established => master.down_since,
            LinkState::DownSince(since) => Some(since),
        };
        self.past_outages_us + down_since.map_or(0, |since| now.since(since))
    }

    fn begin_outage(&mut self, master: &Master, now: MonoTime) {
        if matches!(self.link, LinkState::Established) {
            self.link = LinkState::DownSince(master.down_since.unwrap_or(now));
            self.current_attempts = 0;
        }
    }
}
