//! Values that have left the keyspace but cannot be freed, because a snapshot or a reply still refers to them. Their
//! memory moves from the data to the account of that holder at once, so that evicting such a key reduces the measured
//! size of the data.
//!
//! - A holder that clones a value registers a `Hold` under its key. When the value is deleted or overwritten, or a
//!   command replaces some of its nodes, the bytes are added to the hold. They are released with the holder.
//! - Replies share long strings too often for that. A string that is still shared when its key is deleted stays in a
//!   queue here, until the queue is its last owner.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use smallvec::SmallVec;

use crate::base::{Account, Charge, HashSeed, Ledger};
use crate::storage::{Object, Shared, alloc};

/// Keys whose holds have all been dropped are pruned only once at least this many keys are tracked.
const PRUNED_MIN: usize = 128;
/// The base number of queued strings that one sweep examines. It examines two more for each string added since the last
/// sweep.
const SWEPT_MIN: usize = 64;

/// The size of a changing value is estimated again after commands have allocated or freed this many bytes for it.
const ESTIMATE_STEP_BYTES: u64 = 16 * 1024;

/// The charge for the memory that one holder (a snapshot, reply or query) keeps alive.
pub type Hold = Arc<Charge>;

/// The holds of all keys, and the strings that only replies and pushes refer to.
pub struct Retention {
    ledger: Ledger,
    seed: HashSeed,
    /// The held keys by hash, across all databases. A hash collision only overstates an account temporarily.
    holds: BTreeMap<u64, HeldKey>,
    /// The number of tracked keys at which those without a remaining hold are pruned.
    prune_at: usize,
    strings: VecDeque<(Shared<Vec<u8>>, Charge)>,
    strings_added: usize,
    /// The charge for the memory of the `strings` queue itself.
    queue: Charge,
}

#[derive(Default)]
struct HeldKey {
    /// The holders of the key's value, oldest first.
    holders: SmallVec<Holder, 1>,
    /// The thread's allocation balance when a command obtained write access. Cleared when the command reports its
    /// change.
    opened_at: Option<i64>,
}

/// A snapshot, reply or query that shares a value, and what it has been charged for that value.
struct Holder {
    hold: Weak<Charge>,
    /// The size of the shared value, and the part of it that has been charged to this holder.
    bytes: usize,
    charged: usize,
    /// The net bytes that commands have allocated while changing the value since the hold began. The excess over the
    /// value's growth is memory that only the holder retains.
    allocated: i64,
    /// The value of `allocated` when the value's growth was last estimated, and that estimate.
    estimate: (i64, i64),
}

impl Retention {
    pub(super) fn new(ledger: Ledger, seed: HashSeed) -> Retention {
        let holds = BTreeMap::new();
        let strings = VecDeque::new();
        let queue = ledger.charge(Account::ClientOutput, 0);
        Retention { ledger, seed, holds, prune_at: PRUNED_MIN, strings, strings_added: 0, queue }
    }

    pub(super) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Whether any value may still be held.
    #[inline]
    pub(super) fn has_holds(&self) -> bool {
        !self.holds.is_empty()
    }

    /// Records that the owner of `hold` shares the current value of `key`, whose size is about `bytes`.
    pub fn hold(&mut self, key: &[u8], bytes: usize, hold: &Hold) {
        if self.holds.len() >= self.prune_at {
            self.prune();
        }
        let held = self.holds.entry(self.seed.hash(key)).or_default();
        held.has_holders();
        held.holders.push(Holder { hold: Arc::downgrade(hold), bytes, charged: 0, allocated: 0, estimate: (0, 0) });
    }

    /// Records that the value of the key `old` now belongs to the key `new`.
    #[cold]
    pub(super) fn rename(&mut self, old: &[u8], new: &[u8]) {
        if let Some(held) = self.holds.remove(&self.seed.hash(old)) {
            self.holds.entry(self.seed.hash(new)).or_default().holders.extend(held.holders);
        }
    }

    /// Does a holder share the value of `key`?
    pub(super) fn is_held(&self, key: &[u8]) -> bool {
        self.holds.get(&self.seed.hash(key)).is_some_and(|held| held.holders.iter().any(Holder::is_alive))
    }

    /// Notes that a command has obtained write access to the value of `key`.
    #[cold]
    pub(super) fn open(&mut self, key: &[u8]) {
        if let Some(held) = self.holds.get_mut(&self.seed.hash(key)) {
            held.opened_at = Some(alloc::thread_balance());
        }
    }

    /// Ends a command's write access, and charges the holders for the parts of the value that were copied or replaced.
    /// `size` estimates the size of the new value.
    #[cold]
    pub(super) fn close(&mut self, key: &[u8], size: impl Fn() -> usize) {
        let Some(held) = self.holds.get_mut(&self.seed.hash(key)) else { return };
        let Some(opened_at) = held.opened_at.take() else { return };
        let growth = alloc::thread_balance() - opened_at;
        for holder in held.charged_holders() {
            holder.allocated += growth;
            if holder.allocated.abs_diff(holder.estimate.0) >= ESTIMATE_STEP_BYTES {
                holder.estimate = (holder.allocated, size() as i64 - holder.bytes as i64);
            }
            holder.charge((holder.allocated - holder.estimate.1).max(0) as usize);
        }
    }

    /// Charges every held value to its holder, because a whole database is about to be dropped.
    pub(super) fn note_flush(&mut self) {
        for mut held in std::mem::take(&mut self.holds).into_values() {
            for holder in held.charged_holders() {
                holder.charge(usize::MAX);
            }
        }
    }

    /// Records that the keyspace is about to drop the value of `key`. Returns true if a snapshot or reply still shares
    /// the value, and has now been charged for its memory.
    #[inline]
    pub(super) fn note_removal(&mut self, key: &[u8], object: &Object) -> bool {
        match object {
            Object::Blob(string) if string.owners() == 1 => false,
            Object::Blob(_) => self.charge_removed(key, object),
            _ => self.has_holds() && self.charge_removed(key, object),
        }
    }

    #[cold]
    fn charge_removed(&mut self, key: &[u8], object: &Object) -> bool {
        let mut held = self.holds.remove(&self.seed.hash(key)).unwrap_or_default();
        match (held.has_holders(), object) {
            // A reply shares the string, possibly in addition to a registered holder.
            (is_held, Object::Blob(string)) if string.owners() > 1 + usize::from(is_held) => {
                self.keep_string(string.clone(), Account::ClientOutput);
            }
            (true, _) => {
                for holder in held.charged_holders() {
                    holder.charge(usize::MAX);
                }
            }
            (false, _) => return false,
        }
        true
    }

    /// Charges a string that no longer belongs to a key to `account`, until its other owners have dropped it. Call this
    /// only once per string.
    pub fn keep_string(&mut self, string: Shared<Vec<u8>>, account: Account) {
        const HEADER_BYTES: usize = 32;
        let charge = self.ledger.charge(account, alloc::good_size(string.capacity()) + HEADER_BYTES);
        string.mark_retained();
        self.strings.push_back((string, charge));
        self.strings_added += 1;
        self.charge_queue();
    }

    fn charge_queue(&mut self) {
        self.queue.set(self.strings.capacity() * size_of::<(Shared<Vec<u8>>, Charge)>());
    }

    /// Is there anything for `sweep` to examine?
    #[inline]
    pub fn has_strings(&self) -> bool {
        !self.strings.is_empty()
    }

    /// Frees some of the strings that have no other owner. Returns whether there were any.
    pub fn sweep(&mut self) -> bool {
        let count = SWEPT_MIN + 2 * std::mem::take(&mut self.strings_added);
        self.sweep_up_to(count)
    }

    fn sweep_up_to(&mut self, count: usize) -> bool {
        let before = self.strings.len();
        for _ in 0..count.min(before) {
            let still_shared = self.strings.pop_front().filter(|(string, _)| string.owners() > 1);
            self.strings.extend(still_shared);
        }
        if self.strings.len() < self.strings.capacity() / 4 {
            self.strings.shrink_to(SWEPT_MIN.max(2 * self.strings.len()));
            self.charge_queue();
        }
        self.strings.len() < before
    }

    /// Removes the keys whose holders have all been dropped.
    pub fn prune(&mut self) {
        self.holds.retain(|_, held| held.has_holders());
        self.prune_at = PRUNED_MIN.max(2 * self.holds.len());
    }
}

impl HeldKey {
    /// Removes the holders that have been dropped, and returns whether any remain.
    fn has_holders(&mut self) -> bool {
        self.holders.retain(|holder| holder.is_alive());
        !self.holders.is_empty()
    }

    /// The holders to charge: the oldest, which tends to live longest, and the newest, which alone is certain to share
    /// the current value. Charging all holders would overstate a value that many clients read.
    fn charged_holders(&mut self) -> impl Iterator<Item = &mut Holder> {
        self.has_holders();
        let mut holders = self.holders.iter_mut();
        [holders.next(), holders.next_back()].into_iter().flatten()
    }
}

impl Holder {
    fn is_alive(&self) -> bool {
        self.hold.strong_count() > 0
    }

    /// Sets this holder's charge for the value to `bytes`, limited to the value's size.
    fn charge(&mut self, bytes: usize) {
        let (Some(hold), bytes) = (self.hold.upgrade(), bytes.min(self.bytes)) else { return };
        hold.add(bytes);
        hold.subtract(std::mem::replace(&mut self.charged, bytes));
    }
}
