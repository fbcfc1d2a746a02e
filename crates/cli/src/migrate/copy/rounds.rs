//! Scans one database in rounds. The lanes work on the keys of one round while the next is fetched.

use bytes::Bytes;

use super::Job;
use super::side::Side;
use super::window::{self, Window};
use crate::admin::{Node, Result};
use crate::migrate::keys::{Database, Scan};

pub(super) struct Rounds<'a> {
    job: &'a Job<'a>,
    database: Database<'a>,
    scan: Scan,
    page_count: usize,
    /// The keys of the round that was fetched last. None after the last round.
    pub(super) keys: Option<Vec<Bytes>>,
}

impl<'a> Rounds<'a> {
    /// Fetches the first round.
    pub(super) async fn start(
        job: &'a Job<'a>,
        side: &'a Side<'a>,
        masters: &'a [Node],
        db: u16,
        window: Window,
    ) -> Result<Rounds<'a>> {
        let mut database = Database::new(&side.session, masters, db);
        database.scan_count_max = window::scan_count_max(job, side);
        // Use a single page under a rate limit, because a long round would delay the changed keys.
        let page_count =
            if job.arguments.copy.rate.is_some() { 1 } else { window.round_pages(database.scan_count_max) };
        let mut rounds = Rounds { job, database, scan: Scan::default(), page_count, keys: None };
        rounds.fetch().await?;
        Ok(rounds)
    }

    pub(super) async fn fetch(&mut self) -> Result<()> {
        self.keys = self.scan.next(&mut self.database).await?;
        let Some(keys) = &mut self.keys else { return Ok(()) };
        for _ in 1..self.page_count {
            keys.extend(self.scan.next(&mut self.database).await?.unwrap_or_default());
        }
        self.job.throttle.spend(keys.iter().map(|key| key.len() as u64).sum()).await;
        Ok(())
    }
}
