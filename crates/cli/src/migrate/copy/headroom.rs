//! Stops the copy before a master of the target would evict keys or refuse its clients' writes.

use std::cell::Cell;

use indicatif::HumanBytes;

use super::Job;
use crate::admin::{Fields, Node, Result, bail};
use crate::migrate::capacity;

pub(super) const REMEDIES: &str = "raise its maxmemory, add shards, or for a cache pass --allow-eviction";
const CREDIT_BYTES_MAX: u64 = 32 << 20;

pub(super) struct Headroom<'a> {
    job: &'a Job<'a>,
    masters: &'a [Node],
    /// The bytes that each master may receive before its memory is measured again.
    credits: Vec<Cell<u64>>,
}

impl<'a> Headroom<'a> {
    pub(super) fn new(job: &'a Job<'a>, masters: &'a [Node]) -> Headroom<'a> {
        Headroom { job, masters, credits: vec![Cell::new(0); masters.len()] }
    }

    pub(super) async fn reserve(&self, master: usize, bytes: u64) -> Result<()> {
        let credit = &self.credits[master];
        let address = &self.masters[master].address;
        if let Some(rest) = credit.get().checked_sub(bytes) {
            credit.set(rest);
            return Ok(());
        }
        let info = self.job.target.session.client.fields(address, &["INFO", "memory"]).await?;
        let Some(rest) = free_bytes(self.job, &info).checked_sub(bytes) else {
            let used = HumanBytes(capacity::used(&info));
            let limit = HumanBytes(capacity::limit(&info));
            bail!("{address} is too small: it uses {used} of {limit}; {REMEDIES}");
        };
        // Grant only an eighth of the free memory, because sizes are estimates and other clients may write too.
        credit.set((rest / 8).min(CREDIT_BYTES_MAX));
        Ok(())
    }
}

/// The bytes that the copy may write to a master: its free memory, less a margin for the writes in flight.
pub(super) fn free_bytes(job: &Job<'_>, info: &Fields) -> u64 {
    if job.arguments.allow_eviction && capacity::can_evict(info) {
        return u64::MAX;
    }
    let limit = capacity::limit(info);
    limit.saturating_sub(capacity::used(info)).saturating_sub((limit / 50).clamp(256 << 10, 32 << 20))
}
