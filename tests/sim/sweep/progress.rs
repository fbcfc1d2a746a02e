//! The progress rule: which shards Redis would serve while a fault lasts. It is conservative, and makes no claim where
//! the result depends on timing. `scripts/sweep-calibrate` checks it against a real Redis.

use super::deployment::{SENTINELS, SERVERS_UNDER_SENTINEL};

/// What one node's failure detection sees of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    Up,
    Down,
    /// Some messages arrive, so the node may or may not be suspected.
    Partial,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The master keeps its role.
    Stays,
    /// A replica is promoted.
    Replaced,
    Unknown,
}

/// The roles in one shard.
pub struct Shard {
    pub master: usize,
    /// The replicas that have synced with that master since they started.
    pub replicas: Vec<usize>,
}

/// The rule for a cluster of three shards.
pub fn in_cluster(shards: &[Shard], link: impl Fn(usize, usize) -> Link) -> Vec<Expected> {
    let expected = |index: usize| {
        let shard = &shards[index];
        let voters = [shards[(index + 1) % 3].master, shards[(index + 2) % 3].master];
        // Two masters are a majority, so neither can be declared failed.
        if voters.iter().any(|voter| link(shard.master, *voter) == Link::Up) {
            return Expected::Stays;
        }
        let is_suspected = voters.iter().all(|voter| link(*voter, shard.master) == Link::Down);
        let can_agree = link(voters[0], voters[1]) == Link::Up;
        let can_win = |replica: &usize| voters.iter().all(|voter| link(*replica, *voter) == Link::Up);
        if is_suspected && can_agree && shard.replicas.iter().any(can_win) {
            Expected::Replaced
        } else {
            Expected::Unknown
        }
    };
    (0..3).map(expected).collect()
}

/// The rule for three sentinels with a quorum of two.
pub fn under_sentinel(shard: &Shard, link: impl Fn(usize, usize) -> Link) -> Expected {
    let reaches = |from: usize, to: usize| link(from, to) == Link::Up;
    let suspecting: Vec<usize> = SENTINELS.filter(|sentinel| !reaches(*sentinel, shard.master)).collect();
    if suspecting.len() < 2 {
        return Expected::Stays;
    }
    // A sentinel can lead only if another one confirms the failure.
    let can_lead = |sentinel: &usize| suspecting.iter().any(|other| other != sentinel && reaches(*sentinel, *other));
    let leaders: Vec<usize> = suspecting.iter().copied().filter(can_lead).collect();
    // Whichever of them leads, the others must reach the replica that it selects.
    let reachable = |sentinel: usize| -> Vec<usize> {
        SERVERS_UNDER_SENTINEL.filter(|server| reaches(sentinel, *server)).collect()
    };
    let [first, _, ..] = leaders[..] else { return Expected::Unknown };
    let choices = reachable(first);
    let have_same_choices = leaders.iter().all(|leader| reachable(*leader) == choices);
    let has_candidate = choices.iter().any(|choice| shard.replicas.contains(choice));
    if have_same_choices && has_candidate { Expected::Replaced } else { Expected::Unknown }
}
