//! Counts the requests to a standalone server that a Redis cluster would refuse, for
//! `cluster-compatibility-sample-ratio`. A transaction or script counts at most once.

use crate::base::Slot;
use crate::base::number::parse_i64;
use crate::keyspace::DbIndex;
use crate::scripting::ScriptFlags;
use crate::spec::CommandInfo;

use super::Stats;

/// The check of the running request.
#[derive(Debug, Default)]
pub struct CompatibilityCheck {
    /// Whether the request is sampled, and has not been counted yet.
    is_active: bool,
    /// The slot of the request's keys so far.
    slot: Option<Slot>,
    /// Whether all commands of the running script must use that slot.
    is_script_bound: bool,
}

impl CompatibilityCheck {
    /// The check of a request that is in the sample.
    pub(crate) fn sampled() -> CompatibilityCheck {
        CompatibilityCheck { is_active: true, ..CompatibilityCheck::default() }
    }

    /// Checks the flags that a script declares.
    #[inline]
    pub(crate) fn begin_script(&mut self, stats: &mut Stats, flags: Option<ScriptFlags>) {
        self.is_script_bound = flags.is_some_and(|flags| !flags.has(ScriptFlags::ALLOW_CROSS_SLOT_KEYS));
        if flags.is_some_and(|flags| flags.has(ScriptFlags::NO_CLUSTER)) {
            self.count(stats);
        }
    }

    /// Checks a request, or a command of its transaction.
    pub(crate) fn check_command(&mut self, stats: &mut Stats, info: &CommandInfo, db: DbIndex, argv: &[&[u8]]) {
        if self.is_active && !is_compatible(info, db, argv, &mut self.slot) {
            self.count(stats);
        }
    }

    /// Checks a command that the request's script calls.
    pub(crate) fn check_script_command(&mut self, stats: &mut Stats, info: &CommandInfo, db: DbIndex, argv: &[&[u8]]) {
        if self.is_script_bound {
            self.check_command(stats, info, db, argv);
        } else if self.is_active && !is_compatible(info, db, argv, &mut None) {
            self.count(stats);
        }
    }

    fn count(&mut self, stats: &mut Stats) {
        if self.is_active {
            stats.cluster_incompatible_ops += 1;
            self.is_active = false;
        }
    }
}

/// Whether a command stays in one database and one slot. Its first key sets `slot`, unless that is known.
fn is_compatible(info: &CommandInfo, db: DbIndex, argv: &[&[u8]], slot: &mut Option<Slot>) -> bool {
    // SUNSUBSCRIBE works on any node.
    if info.name == "sunsubscribe" {
        return true;
    }
    for (at, _) in info.find_keys(argv).unwrap_or_default() {
        let Some(key) = argv.get(at) else { continue };
        let key_slot = Slot::of_key(key);
        if *slot.get_or_insert(key_slot) != key_slot {
            return false;
        }
    }
    let is_other_db = |word: &[u8], own: u16| parse_i64(word).is_some_and(|index| index != i64::from(own));
    match (info.name, argv) {
        ("select", [_, index]) => !is_other_db(index, 0),
        ("swapdb" | "move", _) => false,
        ("copy", [_, _, _, options @ ..]) => {
            !options.windows(2).any(|pair| pair[0].eq_ignore_ascii_case(b"DB") && is_other_db(pair[1], db.0))
        }
        ("sort" | "sort_ro", [_, key, options @ ..]) => sort_patterns_stay_in(Slot::of_key(key), options),
        _ => true,
    }
}

fn sort_patterns_stay_in(slot: Slot, options: &[&[u8]]) -> bool {
    let mut words = options.iter();
    while let Some(word) = words.next() {
        let is_by = word.eq_ignore_ascii_case(b"BY");
        let is_get = word.eq_ignore_ascii_case(b"GET");
        if !is_by && !is_get && !word.eq_ignore_ascii_case(b"STORE") {
            continue;
        }
        let Some(&pattern) = words.next() else { break };
        let forms_keys = (is_by && pattern.contains(&b'*')) || (is_get && pattern != b"#");
        if forms_keys && Slot::of_sort_pattern(pattern) != Some(slot) {
            return false;
        }
    }
    true
}
