//! Compares the memory that a restore needs on one master with that master's limits.

use indicatif::HumanBytes;

use super::demand::Demand;
use super::target::INPUT_LIMITS;
use crate::admin::{Capacity, Fields, Node, Result, bail};

/// Covers the error of a `Demand`, together with `1 / MARGIN_DIVISOR` of it, and a partly received request.
const MARGIN_BYTES: u64 = 128 << 10;
const MARGIN_DIVISOR: u64 = 200;
/// What a server allocates after its start, and keeps through a flush.
const RETAINED_BYTES: u64 = 256 << 10;
/// The state of a cluster, which `used_memory_startup` omits.
const CLUSTER_BYTES: u64 = 192 << 10;
const BYTES_PER_NODE: u64 = 4 << 10;
/// The largest window fills a link of 1.6 Gbit/s with a round trip of 40 ms.
const WINDOW_BYTES_MAX: u64 = 8 << 20;
const WINDOW_BYTES_MIN: u64 = 128 << 10;

/// What happens to the keys that the target has before the restore.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum ExistingKeys {
    /// The restore deletes them, so a failure would lose data.
    Flushed,
    /// There are none, or they are those of an interrupted attempt of this restore.
    Replaced,
    Kept,
}

/// The values of `maxmemory` that a master needs.
pub(super) struct Forecast<'a> {
    master: &'a Node,
    capacity: Capacity,
    /// To evict nothing. Keys that will be overwritten count twice.
    all_bytes: u64,
    /// To complete the restore on an empty master that evicts whatever it can.
    unevictable_bytes: u64,
    /// `unevictable_bytes` without its extrapolated part.
    measured_bytes: u64,
    existing: ExistingKeys,
    keeps_keys: bool,
}

impl<'a> Forecast<'a> {
    pub(super) fn new(master: &'a Node, demand: &Demand, existing: ExistingKeys) -> Forecast<'a> {
        let info = &master.info;
        let mut empty_bytes = info.number("used_memory_startup") + info.number("used_memory_scripts") + RETAINED_BYTES;
        if !master.is_standalone() {
            empty_bytes += CLUSTER_BYTES + BYTES_PER_NODE * master.view.len() as u64;
        }
        let needed = |base_bytes: u64, added_bytes: u64| {
            // The most recently restored values are not compressed yet, and the master trains other dictionaries.
            let plain_bytes = if master.compresses_values() { added_bytes / 25 + (1 << 20) } else { 0 };
            base_bytes + added_bytes + plain_bytes + added_bytes / MARGIN_DIVISOR + MARGIN_BYTES
        };
        let keeps_keys = existing == ExistingKeys::Kept && info.key_count() > 0;
        let mut all_bytes = needed(empty_bytes, demand.all_bytes);
        if keeps_keys {
            all_bytes = all_bytes.max(needed(info.data_memory(), demand.key_bytes));
        }
        let unevictable_bytes = needed(empty_bytes, demand.unevictable_bytes);
        let measured_bytes = needed(empty_bytes, demand.unevictable_bytes - demand.extrapolated_bytes);
        let capacity = Capacity::of(info);
        Forecast { master, capacity, all_bytes, unevictable_bytes, measured_bytes, existing, keeps_keys }
    }

    /// Fails if even eviction cannot make the restore fit. A restore that may fit is refused only if it deletes keys.
    pub(super) fn require_completion(&self) -> Result<()> {
        if self.unevictable_bytes <= self.capacity.bytes() {
            return Ok(());
        }
        let may_fit = self.measured_bytes <= self.capacity.bytes();
        if may_fit && self.existing != ExistingKeys::Flushed {
            return Ok(());
        }
        let mut remedy = self.remedy(self.unevictable_bytes);
        if self.all_bytes > self.unevictable_bytes {
            remedy += &format!("; all keys need {}", HumanBytes(self.all_bytes));
        }
        if may_fit {
            remedy += "; the search indexes may be smaller than predicted, so --allow-eviction tries it on a target \
                       without keys";
        }
        bail!(
            "{} would need about {} for data that it cannot evict under {}, but {}; {remedy}",
            self.master.address,
            HumanBytes(self.unevictable_bytes),
            self.master.info.text("maxmemory_policy"),
            self.describe_limit()
        )
    }

    /// Fails if the restore would evict keys.
    pub(super) fn require_no_eviction(&self) -> Result<()> {
        if self.all_bytes > self.capacity.maxmemory || (self.all_bytes > self.capacity.bytes() && !self.keeps_keys) {
            bail!("{}; {}, or pass --allow-eviction", self.describe_excess(), self.remedy(self.all_bytes));
        }
        Ok(())
    }

    pub(super) fn warning(&self) -> Option<String> {
        let consequence = if self.keeps_keys {
            "unless enough keys are overwritten, it will evict keys, or stop the restore with OOM"
        } else if self.unevictable_bytes > self.capacity.bytes() {
            "unless that prediction is too high, it will stop the restore with OOM"
        } else {
            "it will evict keys"
        };
        (self.all_bytes > self.capacity.bytes()).then(|| format!("warning: {}; {consequence}", self.describe_excess()))
    }

    /// How many bytes of requests may be unanswered. A master that delays writes buffers all of them, which must neither
    /// close the connection, nor evict keys, nor take the memory that the remaining keys need.
    pub(super) fn window_bytes(&self, config: &Fields) -> usize {
        let needed_bytes =
            if self.all_bytes <= self.capacity.bytes() { self.all_bytes } else { self.unevictable_bytes };
        let spare_bytes = self.capacity.bytes().saturating_sub(needed_bytes);
        let bytes_of = |name: &str| match config.text(name).strip_suffix('%') {
            Some(percent) => (self.capacity.maxmemory / 100).saturating_mul(percent.parse().unwrap_or(0)),
            None => config.number(name),
        };
        let smallest = INPUT_LIMITS.into_iter().map(bytes_of).filter(|bytes| *bytes > 0).fold(spare_bytes, u64::min);
        // A buffer's capacity can be twice its content, and other clients share some of the limits.
        (smallest / 4).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX) as usize
    }

    fn describe_excess(&self) -> String {
        format!(
            "{} would need about {}, but {}",
            self.master.address,
            HumanBytes(self.all_bytes),
            self.describe_limit()
        )
    }

    fn describe_limit(&self) -> String {
        if self.capacity.maxmemory <= self.capacity.process_bytes {
            format!("its maxmemory is {}", HumanBytes(self.capacity.maxmemory))
        } else {
            format!("its process's memory limit leaves {}", HumanBytes(self.capacity.process_bytes))
        }
    }

    fn remedy(&self, needed_bytes: u64) -> String {
        let megabytes = needed_bytes.div_ceil(1 << 20);
        if needed_bytes <= self.capacity.process_bytes {
            format!("raise maxmemory to {megabytes}mb")
        } else {
            format!("give it the memory for a maxmemory of {megabytes}mb")
        }
    }
}
