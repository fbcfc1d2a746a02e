//! Decides what to do about the process's memory, as pure functions of a `Reading`. `process_limit` measures and acts.
//!
//! ```text
//! target       high        critical     limit
//!   |------------|------------|------------|      the margin is `limit - high`; each step is half of it
//! ```
//! From one margin below `target`, the process is *near* its limit, and writers pay for defragmentation
//! (`state::paid_defrag`). Above `target`, the lazy-free thread purges the allocator's unused pages, and writers wait
//! for that thread. Above `high`, the event loop purges them itself, and spills unsent replies to a file. Once those
//! waits can gain nothing more, cursors and paused clients that do not read are closed, and then the data are capped:
//! evicted if the policy allows, and otherwise kept from growing. If the process still grows above `critical`, the
//! clients that hold the most memory are closed, and without evictable keys even new TTLs are refused. Lagging
//! replicas, slot migrations and the snapshot are aborted last.
//!
//! Freeing memory need not lower the resident size, because other allocations pin its pages. So the cap falls only
//! when the resident memory grows, and nothing waits for the resident size to fall.

use crate::base::{KernelCharges, Slack};
use crate::state::client::messages::BACKLOG_MIN;
use crate::state::paid_defrag::Pages;
use crate::state::pressure::{Level, UNLIMITED};

/// The margin is `1 / MARGIN_DIVISOR` of the limit, clamped to `MARGIN_MIN..=MARGIN_MAX`.
const MARGIN_DIVISOR: usize = 16;
const MARGIN_MIN: usize = 4 << 20;
const MARGIN_MAX: usize = 512 << 20;
/// Even `MARGIN_MIN` takes at most `1 / TINY_LIMIT_DIVISOR` of the limit.
const TINY_LIMIT_DIVISOR: usize = 2;
/// The shortest interval between two purges that are not urgent.
const PURGE_US: u64 = 100_000;
/// Cursors and client backlogs that hold fewer bytes than this are not closed to free memory.
pub(super) const RELEASED_MIN: usize = 2 << 20;
/// Background work that holds fewer bytes is not aborted, because it would have to be repeated.
pub(super) const ABORTED_MIN: usize = 4 << 20;
/// Spilling blocks the event loop, so one probe frees at most this much beyond the excess over `high`.
const SPILL_STEP_MAX: usize = 8 << 20;
/// Less than `1 / STEP_DIVISOR` of the margin is not worth a purge or a pass, and may be allocated between two probes.
const STEP_DIVISOR: usize = 8;
/// Beyond the limit, a pass must also be able to free `1 / EXCESS_DIVISOR` of the excess.
const EXCESS_DIVISOR: usize = 2;
/// After a relief, a growth by less than `1 / GROWTH_DIVISOR` of the margin is noise, and causes no other.
const GROWTH_DIVISOR: usize = 16;
/// Until the next probe, data or socket buffers may take `1 / SPARE_DIVISOR` of the memory that is spare.
const SPARE_DIVISOR: usize = 2;
/// The spare memory of socket buffers is at least `1 / SOCKET_SPARE_DIVISOR` of the margin, which bounds their probes.
const SOCKET_SPARE_DIVISOR: usize = 4;

/// The measurements and settings that a decision depends on. All sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) limit: usize,
    /// The anonymous memory and `charges`.
    pub(super) resident: usize,
    /// The value of `resident` before this probe's purges.
    pub(super) peak: usize,
    pub(super) charges: KernelCharges,
    /// The allocator's total.
    pub(super) allocated: usize,
    /// The unexecuted requests and unread messages of clients, and the output that I/O threads hold.
    pub(super) backlogs: usize,
    /// The input that waits behind earlier requests, and the buffers of the proxy. These evict no key before the data
    /// are capped.
    pub(super) waiting: usize,
    /// The received bytes that are about to be copied: the largest upload, if the server has replicas or an AOF, and a
    /// huge command of the master.
    pub(super) copied: usize,
    /// `Server::working_allowance`.
    pub(super) allowance: usize,
    /// `Decision::relieved` of the previous probe.
    pub(super) relieved: usize,
    pub(super) since_purge_us: u64,
    /// Is a paid pass of defragmentation running?
    pub(super) is_defragmenting: bool,
    /// `Server::is_freeing_much`.
    pub(super) is_freeing: bool,
    /// Are the data above their limit, with no key to evict?
    pub(super) is_exhausted: bool,
}

/// The steps of one probe, cheapest first. A purge or a spill changes the reading, so the probe then decides again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Decision {
    /// Purge the allocator's unused pages, if they take at least this many bytes. The next steps depend on the result.
    pub(super) purge_min: Option<usize>,
    /// Spill this many bytes of unsent replies.
    pub(super) spill_bytes: usize,
    /// Like `purge_min`, on another thread, because a purge takes tens of milliseconds.
    pub(super) background_purge_min: Option<usize>,
    pub(super) response: Response,
    pub(super) level: Level,
    pub(super) margin: usize,
    /// See `Pressure::allocatable`.
    pub(super) allocatable: usize,
    /// The growth of a snapshot's copies until the next probe that would make the process critical.
    pub(super) snapshot_growth_max: usize,
    /// The resident size for which memory has been released, so that each excess is relieved once. Zero below `high`.
    pub(super) relieved: usize,
    /// Probe again, without waiting for cron, once this many more bytes are allocated.
    pub(super) probe_after_allocated: usize,
    /// The same for `Server::intake_bytes`.
    pub(super) probe_after_intake: usize,
    /// The same for sent bytes, because sending shared values fills socket buffers without any allocation.
    pub(super) probe_after_sent: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Response {
    /// Remove the cap on the data, if there is one.
    LiftCap,
    /// If there is a cap, let the data grow by this many bytes.
    AllowGrowth(usize),
    Relieve(Relief),
}

/// The response above `high`. Large cursors and paused clients that do not read are always closed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Relief {
    /// The bytes to free.
    pub(super) excess: usize,
    /// Also close any client that holds at least this many bytes.
    pub(super) client_bytes_min: Option<usize>,
    /// Abort background work, unless closing such clients has freed memory.
    pub(super) may_abort: bool,
    /// The part of `excess` that no earlier relief has seen. Only this part lowers the cap.
    pub(super) growth: usize,
}

/// The parts of the allocated memory, measured after clients were closed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Holdings {
    /// The bytes that eviction compares with the cap.
    pub(super) data: usize,
    /// `Pressure::data_cap`.
    pub(super) cap: Option<usize>,
    /// Memory that shrinks without eviction: buffers whose budget has been reduced, and the gaps that a pass is closing.
    pub(super) draining: usize,
    /// The replies of paused clients.
    pub(super) paused_replies: usize,
}

/// The levels of the diagram above.
struct Marks {
    margin: usize,
    target: usize,
    high: usize,
    critical: usize,
}

pub(super) fn decide(reading: &Reading) -> Decision {
    let &Reading { limit, resident, allocated, allowance, .. } = reading;
    let marks = Marks::of(limit);
    let Marks { margin, target, high, critical } = marks;
    let purges_above = if reading.is_purge_due() { high } else { reading.relieved.clamp(high, critical) };
    let with_copies = reading.with_copies();
    let step = margin.min(allowance) / STEP_DIVISOR;

    let (response, relieved) = if !marks.is_near(with_copies) {
        (Response::LiftCap, 0)
    } else if resident <= high {
        (Response::AllowGrowth(target.saturating_sub(with_copies)), 0)
    } else if (reading.is_defragmenting || reading.is_freeing) && reading.expected_peak() <= critical {
        // The writers wait for that work, which may free enough.
        (Response::AllowGrowth(0), reading.relieved)
    } else {
        let relief = relief(reading, &marks);
        (Response::Relieve(relief), if relief.growth > 0 { resident } else { reading.relieved })
    };
    Decision {
        purge_min: (with_copies > purges_above).then_some(margin / STEP_DIVISOR),
        spill_bytes: if with_copies > high { with_copies - high + (high - target).min(SPILL_STEP_MAX) } else { 0 },
        background_purge_min: background_purge_min(reading, &marks),
        response,
        level: level(resident, relieved, &marks, limit),
        margin,
        allocatable: (allocated + high).saturating_sub(with_copies),
        snapshot_growth_max: if relieved > limit {
            UNLIMITED
        } else {
            critical.saturating_sub(resident).max(ABORTED_MIN)
        },
        relieved,
        probe_after_allocated: step,
        probe_after_intake: step.max(target.saturating_sub(resident + margin)),
        probe_after_sent: high.saturating_sub(resident).max(margin / SOCKET_SPARE_DIVISOR) / SPARE_DIVISOR,
    }
}

/// The input of `PaidDefrag`. None if no pass is running or can be due, which saves the call of `measure`.
pub(super) fn pages(reading: &Reading, measure: impl FnOnce() -> Slack) -> Option<Pages> {
    let marks = Marks::of(reading.limit);
    let slack_bytes_max = reading.anonymous().saturating_sub(reading.allocated);
    let expected = reading.with_copies();
    let may_be_due = marks.is_near(expected) && expected + slack_bytes_max >= marks.high;
    if !reading.is_defragmenting && !may_be_due {
        return None;
    }
    let slack = measure();
    // The allocator also counts pages that were never touched, and so are not resident.
    let gap_bytes = slack.gap_bytes.min(slack_bytes_max);
    let unused_bytes = slack.unused_bytes.min(slack_bytes_max - gap_bytes);
    let occupied_bytes = expected - unused_bytes;
    // Beyond a limit that is evidently not fatal, every small gap would otherwise begin a pass.
    let excess_bytes = occupied_bytes.saturating_sub(reading.limit);
    Some(Pages {
        occupied_bytes,
        gap_bytes,
        occupied_bytes_max: marks.high,
        gap_bytes_min: (marks.margin / STEP_DIVISOR).max(excess_bytes / EXCESS_DIVISOR),
    })
}

fn level(resident: usize, relieved: usize, marks: &Marks, limit: usize) -> Level {
    if relieved > limit {
        Level::Exceeded
    } else if resident > marks.critical {
        Level::Critical
    } else if relieved > 0 {
        Level::InMargin
    } else if resident > marks.target {
        Level::AboveTarget
    } else {
        Level::Low
    }
}

fn background_purge_min(reading: &Reading, marks: &Marks) -> Option<usize> {
    let step = marks.margin / STEP_DIVISOR;
    let expected = reading.with_copies();
    // The last step below `high` is the last chance to spare the event loop the purge.
    let purges_above = if reading.is_purge_due() { marks.target } else { marks.high - step };
    (expected > purges_above && expected <= marks.high).then_some(step)
}

fn relief(reading: &Reading, marks: &Marks) -> Relief {
    let &Reading { resident, relieved, .. } = reading;
    let was_relieved = relieved > marks.high;
    let excess = resident - marks.target;
    let has_grown = resident > relieved + marks.margin / GROWTH_DIVISOR;
    let growth = match (was_relieved, has_grown) {
        (false, _) => excess,
        (true, true) => resident - relieved,
        (true, false) => 0,
    };
    // The cap gets its chance first: ordinary clients are closed only if the process has grown in spite of it.
    let has_cap_failed = was_relieved || reading.is_exhausted;
    let closes_clients = reading.expected_peak() > marks.critical && has_cap_failed && has_grown;
    // Many small backlogs hold as much memory as a large one. Without eviction, it suffices that they explain the excess.
    let backlog_bytes_max = if reading.is_exhausted { excess.min(reading.allowance) } else { reading.allowance };
    // That also suffices for waiting input, which can fill a tight process before it reaches `allowance`.
    let closes_small_clients = reading.backlogs > backlog_bytes_max || reading.waiting > excess;
    let client_bytes_min = if closes_small_clients { BACKLOG_MIN } else { RELEASED_MIN };
    Relief {
        excess,
        client_bytes_min: closes_clients.then_some(client_bytes_min),
        may_abort: resident > marks.critical && relieved > marks.critical,
        growth,
    }
}

/// The cap on the data that releases `growth`, as far as it is a part of the lasting `excess`.
pub(super) fn lowered_cap(reading: &Reading, growth: usize, excess: usize, holdings: &Holdings) -> usize {
    // Paused clients' replies and full socket buffers no longer grow, so they evict nothing below `critical`.
    let spare = Marks::of(reading.limit).critical.saturating_sub(reading.resident);
    let stalled_bytes = holdings.paused_replies + reading.charges.socket_bytes;
    let transient = holdings.draining + if spare > 0 { stalled_bytes } else { 0 };
    if transient >= excess {
        return holdings.data + (transient - excess).min(spare / SPARE_DIVISOR);
    }
    let lasting = excess - transient;
    // Data that were evicted below the cap since the last relief have released a part of the growth already.
    let earlier_cap = holdings.cap.filter(|_| reading.relieved > 0).unwrap_or(0);
    holdings.data.max(earlier_cap).saturating_sub(growth.min(lasting))
}

impl Reading {
    /// Growing buffers leave unused pages in every turn. If no eviction compensates for them, the last peak recurs.
    fn expected_peak(&self) -> usize {
        if self.is_exhausted { self.peak } else { self.resident }
    }

    fn anonymous(&self) -> usize {
        self.resident.saturating_sub_signed(self.charges.bytes)
    }

    fn is_purge_due(&self) -> bool {
        self.since_purge_us >= PURGE_US
    }

    /// The resident memory once `copied` has been copied.
    fn with_copies(&self) -> usize {
        self.resident + self.copied
    }
}

impl Marks {
    fn of(limit: usize) -> Marks {
        let margin_max = MARGIN_MAX.min(limit / TINY_LIMIT_DIVISOR);
        let margin = (limit / MARGIN_DIVISOR).max(MARGIN_MIN).min(margin_max);
        let high = limit - margin;
        let half_margin = margin / 2;
        Marks { margin, target: high - half_margin, high, critical: limit - half_margin }
    }

    fn is_near(&self, resident: usize) -> bool {
        resident + self.margin > self.target
    }
}

#[cfg(test)]
mod tests {
    use super::Response::{AllowGrowth, LiftCap};
    use super::*;

    const MB: usize = 1 << 20;

    /// With this limit, `target` is 928 MB, `high` 960 MB and `critical` 992 MB.
    fn at(resident_mb: usize, relieved_mb: usize) -> Reading {
        Reading {
            limit: 1024 * MB,
            resident: resident_mb * MB,
            peak: resident_mb * MB,
            charges: KernelCharges::default(),
            allocated: 800 * MB,
            backlogs: 0,
            waiting: 0,
            copied: 0,
            allowance: 64 * MB,
            relieved: relieved_mb * MB,
            since_purge_us: PURGE_US,
            is_defragmenting: false,
            is_freeing: false,
            is_exhausted: false,
        }
    }

    fn relieve(excess_mb: usize, client_mb_min: Option<usize>, may_abort: bool, growth_mb: usize) -> Response {
        let client_bytes_min = client_mb_min.map(|mb| mb * MB);
        Response::Relieve(Relief { excess: excess_mb * MB, client_bytes_min, may_abort, growth: growth_mb * MB })
    }

    #[test]
    fn the_margin_is_a_sixteenth_of_the_limit_within_bounds() {
        for (limit_mb, margin_mb) in [(4, 2), (16, 4), (64, 4), (1024, 64), (8192, 512), (65_536, 512)] {
            assert_eq!(Marks::of(limit_mb * MB).margin, margin_mb * MB, "{limit_mb}");
        }
    }

    #[test]
    fn responses_escalate_with_the_resident_memory_and_act_once_per_peak() {
        let table = [
            // Resident and relieved before; the response; relieved afterwards and the level.
            (864, 0, LiftCap, 0, Level::Low),
            (865, 0, AllowGrowth(63 * MB), 0, Level::Low),
            (929, 0, AllowGrowth(0), 0, Level::AboveTarget),
            (960, 1000, AllowGrowth(0), 0, Level::AboveTarget),
            (961, 0, relieve(33, None, false, 33), 961, Level::InMargin),
            (965, 961, relieve(37, None, false, 0), 961, Level::InMargin),
            (966, 961, relieve(38, None, false, 5), 966, Level::InMargin),
            (992, 961, relieve(64, None, false, 31), 992, Level::InMargin),
            (993, 961, relieve(65, Some(2), false, 32), 993, Level::Critical),
            (993, 992, relieve(65, None, false, 0), 992, Level::Critical),
            (993, 993, relieve(65, None, true, 0), 993, Level::Critical),
            (992, 1000, relieve(64, None, false, 0), 1000, Level::InMargin),
            (1000, 0, relieve(72, None, false, 72), 1000, Level::Critical),
            (1024, 993, relieve(96, Some(2), true, 31), 1024, Level::Critical),
            (1025, 993, relieve(97, Some(2), true, 32), 1025, Level::Exceeded),
            (970, 1025, relieve(42, None, false, 0), 1025, Level::Exceeded),
        ];
        for (resident, before, response, after, level) in table {
            let decision = decide(&at(resident, before));
            let outcome = (decision.response, decision.relieved, decision.level);
            assert_eq!(outcome, (response, after * MB, level), "{resident} after {before}");
        }
    }

    #[test]
    fn relief_waits_for_a_paid_pass_unless_the_process_is_critical() {
        let response = |resident_mb| decide(&Reading { is_defragmenting: true, ..at(resident_mb, 0) }).response;
        assert_eq!(response(992), AllowGrowth(0));
        assert_eq!(response(993), relieve(65, None, false, 65));
    }

    #[test]
    fn relief_waits_for_lazy_freeing_unless_the_process_is_critical() {
        let response = |resident_mb| decide(&Reading { is_freeing: true, ..at(resident_mb, 0) }).response;
        assert_eq!(response(992), AllowGrowth(0));
        assert_eq!(response(993), relieve(65, None, false, 65));
    }

    #[test]
    fn gaps_are_measured_only_if_they_could_exceed_the_room() {
        let slack = Slack::new(50 * MB, 20 * MB);
        let sizes = |reading| pages(&reading, || slack).map(|pages| (pages.occupied_bytes / MB, pages.gap_bytes / MB));
        assert_eq!(sizes(Reading { allocated: 100 * MB, ..at(864, 0) }), None);
        assert_eq!(sizes(at(879, 0)), None);
        assert_eq!(sizes(at(880, 0)), Some((860, 50)));
        assert_eq!(sizes(Reading { is_defragmenting: true, ..at(830, 0) }), Some((830, 30)));
    }

    #[test]
    fn far_beyond_the_limit_only_large_gaps_are_worth_a_pass() {
        let gap_mb_min = |mb| pages(&at(mb, 0), Slack::default).map(|pages| pages.gap_bytes_min / MB);
        assert_eq!([1000, 1040, 1224].map(gap_mb_min), [Some(8), Some(8), Some(100)]);
    }

    #[test]
    fn small_clients_are_closed_only_if_all_backlogs_together_are_large() {
        let table = [
            // The backlogs and the allowance, in MB; whether nothing can be evicted; the threshold. The excess is 72 MB.
            (64, 64, false, RELEASED_MIN),
            (65, 64, false, BACKLOG_MIN),
            (73, 128, false, RELEASED_MIN),
            (73, 128, true, BACKLOG_MIN),
            (72, 128, true, RELEASED_MIN),
        ];
        for (backlogs_mb, allowance_mb, is_exhausted, bytes_min) in table {
            let reading =
                Reading { backlogs: backlogs_mb * MB, allowance: allowance_mb * MB, is_exhausted, ..at(1000, 961) };
            assert_eq!(relief(&reading, &Marks::of(reading.limit)).client_bytes_min, Some(bytes_min));
        }
    }

    #[test]
    fn small_clients_are_closed_if_waiting_input_explains_the_excess() {
        // The excess is 72 MB.
        for (waiting_mb, bytes_min) in [(72, RELEASED_MIN), (73, BACKLOG_MIN)] {
            let waiting = waiting_mb * MB;
            let reading = Reading { backlogs: waiting, waiting, allowance: 128 * MB, ..at(1000, 961) };
            assert_eq!(relief(&reading, &Marks::of(reading.limit)).client_bytes_min, Some(bytes_min));
        }
    }

    #[test]
    fn a_critical_peak_before_a_purge_closes_clients_only_if_nothing_can_be_evicted() {
        for (peak_mb, is_exhausted, closes_clients) in [(993, true, true), (993, false, false), (992, true, false)] {
            for (relieved_mb, is_freeing) in [(961, false), (0, false), (0, true)] {
                let reading = Reading { peak: peak_mb * MB, is_exhausted, is_freeing, ..at(970, relieved_mb) };
                let response = decide(&reading).response;
                let does_close = matches!(response, Response::Relieve(Relief { client_bytes_min: Some(_), .. }));
                assert_eq!(does_close, closes_clients, "{reading:?}");
            }
        }
    }

    #[test]
    fn purges_and_spills_anticipate_the_copies_of_unfinished_requests() {
        let just_purged = |reading| Reading { since_purge_us: PURGE_US - 1, ..reading };
        let receiving = |mb: usize, is_copied| Reading {
            backlogs: mb * MB,
            copied: usize::from(is_copied) * mb * MB,
            ..at(900, 0)
        };
        let table = [
            // The reading; whether the event loop purges; the spilled and the allocatable MB.
            (at(960, 0), false, 0, 800),
            (at(970, 970), true, 18, 790),
            (just_purged(at(960, 0)), false, 0, 800),
            (just_purged(at(961, 0)), true, 9, 799),
            (just_purged(at(970, 970)), false, 18, 790),
            (just_purged(at(993, 1000)), true, 41, 767),
            (receiving(30, true), false, 0, 830),
            (receiving(31, false), false, 0, 860),
            (receiving(61, false), false, 0, 860),
            (receiving(61, true), true, 9, 799),
        ];
        for (reading, purges, spilled, allocatable) in table {
            let decision = decide(&reading);
            let outcome = (decision.purge_min, decision.spill_bytes, decision.allocatable);
            assert_eq!(outcome, (purges.then_some(8 * MB), spilled * MB, allocatable * MB), "{reading:?}");
        }
    }

    #[test]
    fn unused_pages_are_purged_in_the_background_between_the_target_and_the_margin() {
        let just_purged = |resident_mb| Reading { since_purge_us: PURGE_US - 1, ..at(resident_mb, 0) };
        let table = [
            (at(928, 0), false),
            (at(929, 0), true),
            (Reading { copied: 29 * MB, ..at(900, 0) }, true),
            (just_purged(952), false),
            (just_purged(953), true),
            (at(961, 0), false),
        ];
        for (reading, purges) in table {
            assert_eq!(decide(&reading).background_purge_min, purges.then_some(8 * MB), "{reading:?}");
        }
    }

    #[test]
    fn the_next_probe_comes_before_the_margin_could_be_used_up() {
        for (resident, allowance, allocated, sent) in [(500, 64, 8, 230), (950, 64, 8, 8), (1000, 16, 2, 8)] {
            let decision = decide(&Reading { allowance: allowance * MB, ..at(resident, 0) });
            assert_eq!((decision.probe_after_allocated, decision.probe_after_sent), (allocated * MB, sent * MB));
        }
    }

    #[test]
    fn the_cap_falls_from_its_earlier_value_only_while_the_process_stays_in_the_margin() {
        let holdings = Holdings { data: 700 * MB, cap: Some(720 * MB), ..Holdings::default() };
        assert_eq!(lowered_cap(&at(970, 965), 5 * MB, 42 * MB, &holdings), 715 * MB);
        assert_eq!(lowered_cap(&at(970, 0), 42 * MB, 42 * MB, &holdings), 658 * MB);
    }

    #[test]
    fn the_cap_releases_only_the_excess_that_nothing_else_will() {
        let plain = Holdings { data: 700 * MB, ..Holdings::default() };
        let table = [
            // Resident MB, the growth, the excess and the holdings; the cap.
            (970, 42, 42, plain, 658),
            (970, 5, 42, plain, 695),
            (970, 42, 10, plain, 690),
            (970, 42, 42, Holdings { draining: 30 * MB, ..plain }, 688),
            (970, 42, 42, Holdings { draining: 200 * MB, ..plain }, 711),
            (970, 42, 42, Holdings { paused_replies: 42 * MB, ..plain }, 700),
            (992, 64, 64, Holdings { paused_replies: 64 * MB, ..plain }, 636),
        ];
        for (resident, growth, excess, holdings, cap) in table {
            assert_eq!(lowered_cap(&at(resident, 0), growth * MB, excess * MB, &holdings), cap * MB, "{holdings:?}");
        }
    }
}
