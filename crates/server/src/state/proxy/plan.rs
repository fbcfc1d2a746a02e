//! Turns a request into parts, and chooses how their replies are merged.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::blocking::{self, Timeout};
use super::chain::CHUNK_BYTES;
use super::merge::{Aggregate, Merge};
use super::outbox::Message;
use super::part::{Condition, Destination, Lane, Part};
use super::session::Session;
use super::{Backend, Route, View, cursor};
use crate::base::Slot;
use crate::base::number::parse_i64;
use crate::cluster::{MYSELF, Node, NodeFlags, Nodes};
use crate::resp::{CommandError, Proto};
use crate::scripting::Sha;
use crate::spec::{Flags, Group, KeyFlags};
use crate::state::client::QueuedCommand;
use crate::state::context::BigArg;
use crate::state::scan_cursor::parse_scan_cursor;
use crate::state::table::CommandEntry;
use crate::state::{CommandTable, KeyPlace, exec_conditions};
use crate::storage::Shared;

const UNCONFIRMED: &str =
    "-ERR Earlier writes of this connection cannot be confirmed: their master has failed or was replaced\r\n";

/// The reply to PUBSUB that is assumed for a node that has failed or cannot have a proxy port.
pub(super) const NO_SUBSCRIBERS: &str = "*0\r\n";
pub(super) const UNCOUNTED: &str =
    "-ERR The proxy port cannot count the subscribers of a node. Check its maxclients and its network\r\n";

/// A part with more commands or keys than this gets a dedicated link, so that its reply does not delay other clients.
const SHARED_ELEMENTS_MAX: usize = 1024;
/// A request longer than this gets a dedicated link, because sending it would delay other clients.
const SHARED_BYTES_MAX: usize = 4 << 20;
/// A request for more random elements with repetitions than this gets a dedicated link, because its reply can be
/// aborted only by closing the link.
const SHARED_REPETITIONS_MAX: i64 = 100_000;

pub(super) struct Plan {
    pub(crate) parts: SmallVec<Part, 1>,
    pub(crate) merge: Merge,
    /// The template of the parts, if the request is broadcast with one part per master.
    pub(crate) broadcast: Option<Box<Part>>,
    /// The messages that this node publishes after the parts have executed.
    pub(crate) messages: Vec<Message>,
}

pub(super) struct Planner<'a> {
    pub(crate) view: View<'a>,
    pub(crate) session: &'a Session,
    pub(crate) backend: &'a mut Backend,
    pub(crate) bigs: &'a [BigArg],
}

/// A command, or the portion of it that concerns one slot.
type Share<'a> = (Slot, Vec<&'a [u8]>);

impl Plan {
    fn new(parts: SmallVec<Part, 1>, merge: Merge) -> Plan {
        Plan { parts, merge, broadcast: None, messages: Vec::new() }
    }

    /// Whether the request has so many read parts that they are sent gradually, as replies arrive.
    #[inline]
    pub(crate) fn is_paced(&self) -> bool {
        self.parts.len() > SHARED_ELEMENTS_MAX && self.merge.array_len().is_some() && self.messages.is_empty()
    }
}

impl Planner<'_> {
    pub(crate) fn command(&mut self, entry: &CommandEntry, argv: &[&[u8]]) -> Result<Plan, CommandError> {
        let pinned = self.session.identity.pinned;
        let keyless = |slot, argv: &[&[u8]]| Part {
            lane: Lane::Exclusive,
            ..Part::new(slot, argv, writes(entry)).with_condition(Condition::Owner)
        };
        let part = match (entry.route, pinned) {
            (Route::Split { step, aggregate }, None) if argv.len() > 1 + usize::from(step) => {
                let (shares, merge) = split(argv, step, aggregate);
                let parts =
                    shares.iter().map(|(slot, argv)| Part::chunked(*slot, argv, self.bigs, writes(entry))).collect();
                return Ok(Plan::new(parts, merge));
            }
            (Route::AllMasters(_), _) if entry.info().group == Group::Pubsub => return Ok(self.pubsub(entry, argv)),
            (Route::AllMasters(_), Some(slot)) if needs_no_failed_master(entry) => {
                let mut part = keyless(slot, argv);
                self.note_script(&mut part, entry, argv);
                part
            }
            (Route::Anywhere, Some(slot)) => {
                let part = Part { lane: Lane::Shared, ..keyless(slot, argv) };
                return Ok(Plan::new(SmallVec::from([part]), Merge::Receivers(self.view.receivers(argv[1]))));
            }
            (Route::Database(aggregate), None) | (Route::AllMasters(aggregate), _) => {
                let mut model = keyless(Slot::default(), argv);
                self.note_script(&mut model, entry, argv);
                model.options().node = (entry.info().group == Group::Scripting).then_some(MYSELF);
                model.options().skips_failed = needs_no_failed_master(entry);
                let parts = for_each_master(self.view, &model).into();
                let merge =
                    if entry.full_name == "cache.stats" { Merge::CacheStats } else { Merge::Aggregate(aggregate) };
                return Ok(Plan { broadcast: Some(Box::new(model)), ..Plan::new(parts, merge) });
            }
            (Route::Wait, _) => return self.wait(argv),
            (Route::Database(_) | Route::AnyMaster, _) => keyless(self.default_slot(), argv),
            (Route::FirstMaster, _) => keyless(first_slot(self.view.nodes), argv),
            (Route::Scan, _) => {
                let is_bless = entry.parent.is_some();
                let argv = &argv[usize::from(is_bless)..];
                if is_bless != argv.get(2).is_some_and(|flag| flag.eq_ignore_ascii_case(b"NO-EVICT")) {
                    return Err(CommandError::Syntax);
                }
                let slot = pinned.or_else(|| cursor::slot_of(parse_scan_cursor(argv[1])?));
                keyless(slot.unwrap_or_default(), &[&[&b"_PROXY"[..], b"SCAN"], &argv[1..]].concat())
            }
            _ => self.keyed(entry, argv)?,
        };
        Ok(Plan::new(SmallVec::from([part]), Merge::FIRST))
    }

    /// Plans a transaction. Each queued command is freed as soon as it is encoded.
    pub(crate) fn transaction(
        &mut self,
        commands: &CommandTable,
        queue: Vec<QueuedCommand>,
        exec: &[&[u8]],
    ) -> Result<Plan, CommandError> {
        let watched = self.session.watch.as_ref().map(|watch| watch.slot);
        let count = queue.len();
        let first = queue.iter().find_map(|queued| {
            let argv: SmallVec<&[u8], 8> = queued.argv.iter().map(Vec::as_slice).collect();
            let entry = commands.entry(queued.id);
            let pinned = self.session.identity.pinned;
            match entry.route {
                Route::Split { .. } => pinned.or_else(|| Some(Slot::of_key(argv[1]))),
                _ => slot_of(pinned, entry, &argv).ok()?,
            }
        });
        let pinned = self.session.identity.pinned;
        let tested: Vec<Slot> =
            exec_conditions::keys(exec).map(|key| pinned.unwrap_or_else(|| Slot::of_key(key))).collect();
        let first = first.or(watched).or(tested.first().copied());
        if tested.iter().any(|&slot| Some(slot) != first) {
            return Err(spans_slots("a transaction and its conditions"));
        }
        let condition = if first.is_some() { Condition::Any } else { Condition::Owner };
        let begin = |slot| Part::new(slot, &[b"MULTI"], false).with_condition(condition.clone());
        let mut slot = first.unwrap_or_else(|| self.default_slot());
        let mut parts: SmallVec<Part, 1> = SmallVec::from([begin(slot)]);
        let mut indexes = BTreeMap::from([(slot, 0)]);
        let mut merges = Vec::new();
        let mut may_split = self.view.config.proxy_split_transactions && watched.is_none() && tested.is_empty();
        let mut messages = Vec::new();
        for mut queued in queue {
            let long = queued.argv.iter_mut().enumerate().filter(|(_, arg)| arg.len() >= CHUNK_BYTES);
            let bigs: Vec<BigArg> = long.map(|(at, arg)| (at, Shared::new(std::mem::take(arg)))).collect();
            let mut argv: Vec<_> = queued.argv.iter().map(Vec::as_slice).collect();
            for (at, big) in &bigs {
                argv[*at] = big;
            }
            let entry = commands.entry(queued.id);
            let (mut shares, mut merge) = self.queued(entry, &argv)?;
            if entry.full_name == "publish" {
                merge = Merge::Receivers(self.view.receivers(argv[1]));
                if self.session.identity.returns_messages {
                    messages.push(Message::new(&self.backend.ledger, parts[0].command_count - 1, argv[1], argv[2]));
                    merges.push((merge, Vec::new()));
                    continue;
                }
            }
            if entry.route == Route::Script {
                may_split = false;
                parts[0].options().embeds_messages = self.session.identity.returns_messages;
            }
            if shares.is_empty() {
                // A command without keys, such as PING, is sent to the same slot as the previous command.
                shares.push((slot, argv));
            }
            let mut sources = Vec::new();
            for (share_slot, argv) in shares {
                slot = share_slot;
                let index = *indexes.entry(slot).or_insert(parts.len());
                if index == parts.len() {
                    parts.push(begin(slot));
                }
                parts[index].push_chunked(&argv, &bigs);
                parts[index].writes |= writes(entry);
                if has_unbounded_reply(entry, &argv) {
                    // The first part becomes exclusive too, because its lane determines whether later requests wait.
                    parts[0].lane = Lane::Exclusive;
                    parts[index].lane = Lane::Exclusive;
                }
                self.note_script(&mut parts[index], entry, &argv);
                sources.push(index);
            }
            merges.push((merge, sources));
        }
        if parts.len() > 1 && !may_split {
            return Err(CommandError::err(
                "The keys of a transaction must share a slot on the proxy port. Use a hash tag, a pinned database or, \
                 without WATCH and scripts, proxy-split-transactions",
            ));
        }
        for part in &mut parts {
            part.push(&[&[&b"EXEC"[..]], &exec[1..]].concat());
        }
        if watched.is_some() || parts.len() == 1 && (count > SHARED_ELEMENTS_MAX || is_too_long_to_share(&parts[0])) {
            parts[0].lane = Lane::Exclusive;
            let aborted = if self.session.identity.proto == Proto::Resp3 { "_\r\n" } else { "*-1\r\n" };
            self.follow_watch(&mut parts[0], aborted)?;
        }
        let publishes = merges.iter().any(|(merge, _)| matches!(merge, Merge::Receivers(_)));
        let merge = if parts.len() > 1 || publishes { Merge::Transaction(merges) } else { Merge::FIRST };
        Ok(Plan { messages, ..Plan::new(parts, merge) })
    }

    /// Splits a queued command into per-slot portions. A command without keys has none.
    fn queued<'a>(&self, entry: &CommandEntry, argv: &[&'a [u8]]) -> Result<(Vec<Share<'a>>, Merge), CommandError> {
        let pinned = self.session.identity.pinned;
        match (entry.route, pinned) {
            (Route::Split { step, aggregate }, None) => Ok(split(argv, step, aggregate)),
            (Route::Keys | Route::Split { .. } | Route::Blocking | Route::CacheGet | Route::Script, _)
            | (Route::Anywhere, _)
            | (Route::Database(_), Some(_)) => {
                let share = slot_of(pinned, entry, argv)?.map(|slot| (slot, argv.to_vec()));
                Ok((share.into_iter().collect(), Merge::FIRST))
            }
            _ => Err(CommandError::err(format!(
                "'{}' is not supported in a transaction on the proxy port",
                entry.full_name
            ))),
        }
    }

    fn keyed(&mut self, entry: &CommandEntry, argv: &[&[u8]]) -> Result<Part, CommandError> {
        let mut part = match slot_of(self.session.identity.pinned, entry, argv)? {
            Some(slot) if matches!(entry.route, Route::Blocking | Route::CacheGet) => {
                Part::new(slot, argv, writes(entry))
            }
            Some(slot) => Part::chunked(slot, argv, self.bigs, writes(entry)),
            None => Part::new(self.default_slot(), argv, writes(entry)).with_condition(Condition::Owner),
        };
        if is_too_long_to_share(&part) || has_unbounded_reply(entry, argv) {
            part.lane = Lane::Exclusive;
        }
        let find = |word: &[u8], start: usize| (start..argv.len()).rfind(|&at| argv[at].eq_ignore_ascii_case(word));
        match entry.route {
            Route::Script => self.note_script(&mut part, entry, argv),
            Route::Blocking if blocking::may_block(&entry.full_name, argv) => {
                if entry.full_name == "xread"
                    && let Some(request) = blocking::last_entries_request(argv)
                {
                    let waiting = part.bytes;
                    part = Part::new(part.slot, &request, part.writes);
                    part.options().stream_wait = Some(waiting);
                }
                part.lane = Lane::Blocking;
                part.options().timeout = Timeout::of(&entry.full_name, argv, self.view.now);
            }
            Route::Split { .. } if argv.len() > SHARED_ELEMENTS_MAX => part.lane = Lane::Exclusive,
            Route::Watch => {
                part.lane = Lane::Watch;
                self.follow_watch(&mut part, "+OK\r\n")?;
            }
            // Most calls are cache hits, so the first attempt uses the shared link and does not block.
            Route::CacheGet => {
                let is_positive = |at: &usize| argv.get(at + 1).and_then(|ms| parse_i64(ms)).is_some_and(|ms| ms > 0);
                if let Some(at) = find(b"WAIT", 2).filter(is_positive) {
                    let mut immediate = argv.to_vec();
                    immediate[at + 1] = b"0";
                    let waiting = part.bytes;
                    part = Part::new(part.slot, &immediate, part.writes);
                    part.options().lease_wait = Some(waiting);
                    part.options().timeout = Timeout::of(&entry.full_name, argv, self.view.now);
                }
            }
            _ => {}
        }
        Ok(part)
    }

    fn wait(&self, argv: &[&[u8]]) -> Result<Plan, CommandError> {
        let nodes = self.view.nodes;
        let witnesses = self.session.writes.witnesses(nodes, &self.backend.failures, &self.session.identity.user);
        let mut witnesses = witnesses.ok_or_else(|| CommandError::coded(UNCONFIRMED[1..].trim_end()))?;
        if witnesses.is_empty() {
            let is_used = |node: &Node| self.session.identity.pinned.is_none_or(|slot| node.slots.has(slot));
            witnesses.extend(self.view.masters().filter(|(_, node)| is_used(node)).map(|(key, _)| (key, key)));
        }
        let part = |(master, witness)| {
            let replaced = if master == witness { None } else { nodes.get(master) };
            let condition = replaced.map_or(Condition::Any, |node| Condition::Shard(node.id.to_string()));
            let mut part = Part::new(Slot::default(), argv, false).with_condition(condition);
            part.options().fixed = Some((Destination::Node(witness), UNCONFIRMED));
            Part { lane: Lane::Blocking, ..part }
        };
        Ok(Plan::new(witnesses.into_iter().map(part).collect(), Merge::Aggregate(Aggregate::Minimum)))
    }

    fn pubsub(&self, entry: &CommandEntry, argv: &[&[u8]]) -> Plan {
        let members = self.view.nodes.iter().filter(|(_, node)| {
            !node.flags.has(NodeFlags::HANDSHAKE) && !node.is_suspect() && !node.flags.has(NodeFlags::NOADDR)
        });
        let parts = members.map(|(key, _)| {
            let mut part = Part { lane: Lane::Exclusive, ..Part::new(Slot::default(), argv, false) };
            part.options().fixed = Some((Destination::Node(key), UNCOUNTED));
            part
        });
        let merge = match entry.info().name {
            "numpat" => Merge::UnionSize,
            "numsub" | "shardnumsub" => Merge::Counts,
            _ => Merge::Union,
        };
        Plan::new(parts.collect(), merge)
    }

    /// Binds a part to the link on which the client watches keys, if there is one.
    fn follow_watch(&self, part: &mut Part, reply_if_lost: &'static str) -> Result<(), CommandError> {
        let Some(watch) = &self.session.watch else { return Ok(()) };
        if watch.identity != self.session.identity {
            return Err(CommandError::err("The proxy port does not support SELECT, AUTH or HELLO after WATCH"));
        }
        if watch.slot != part.slot {
            return Err(spans_slots("WATCH and its transaction"));
        }
        part.importer = watch.importer;
        part.options().fixed = Some((Destination::Link(watch.link), reply_if_lost));
        Ok(())
    }

    fn note_script(&mut self, part: &mut Part, entry: &CommandEntry, argv: &[&[u8]]) {
        match entry.full_name.as_str() {
            "eval" | "eval_ro" => self.backend.scripts.insert(argv[1]),
            "evalsha" | "evalsha_ro" => part.options().scripts.extend(Sha::parse(argv[1])),
            "script|load" => self.backend.scripts.insert(argv[2]),
            "script|flush" => self.backend.scripts.clear(),
            _ => {}
        }
    }

    /// The slot for a command without keys. A slot of this node's shard is preferred, which spreads such commands
    /// across the cluster.
    fn default_slot(&self) -> Slot {
        let nodes = self.view.nodes;
        let candidates = nodes
            .my_master()
            .and_then(|key| nodes.get(key))
            .into_iter()
            .chain(self.view.masters().map(|(_, node)| node));
        let healthy = || candidates.filter(|node| !node.is_suspect()).find_map(|node| node.slots.iter().next());
        self.session.identity.pinned.or_else(healthy).unwrap_or_else(|| first_slot(nodes))
    }
}

/// The slot of a command's keys, if it has any.
///
/// # Errors
/// If the keys are in several slots.
#[inline]
pub fn slot_of(pinned: Option<Slot>, entry: &CommandEntry, argv: &[&[u8]]) -> Result<Option<Slot>, CommandError> {
    if let (KeyPlace::First, None, Some(key)) = (entry.key_place, pinned, argv.get(1)) {
        return Ok(Some(Slot::of_key(key)));
    }
    let mut slots = entry.info().find_keys(argv).unwrap_or_default().into_iter().filter_map(|(at, flags)| {
        let pinned = if flags.has(KeyFlags::NOT_KEY) { None } else { pinned };
        pinned.or_else(|| Some(Slot::of_key(argv.get(at)?)))
    });
    let first = slots.next();
    if slots.all(|slot| Some(slot) == first) { Ok(first) } else { Err(spans_slots(&format!("'{}'", entry.full_name))) }
}

/// A copy of `model` for each master that owns slots. If there is no such master, returns `model` itself, which waits
/// for one.
pub(super) fn for_each_master(view: View<'_>, model: &Part) -> Vec<Part> {
    let skips_failed = model.options.as_ref().is_some_and(|options| options.skips_failed);
    let parts = view.masters().filter(|(_, node)| !(skips_failed && node.is_suspect())).filter_map(|(key, node)| {
        let mut part = Part { slot: node.slots.iter().next()?, ..model.clone() };
        if let Some(master) = part.options().node.as_mut() {
            *master = key;
        }
        Some(part.with_condition(Condition::of_shard(node)))
    });
    Some(parts.collect::<Vec<_>>()).filter(|parts| !parts.is_empty()).unwrap_or_else(|| vec![model.clone()])
}

/// Splits a multi-key command, whose arguments form groups of `step`, into one command per slot. Splitting by shard
/// would not be safe, because a slot may move at any time.
fn split<'a>(argv: &[&'a [u8]], step: u8, aggregate: Aggregate) -> (Vec<Share<'a>>, Merge) {
    let groups = argv[1..].chunks_exact(step.into());
    if !groups.remainder().is_empty() {
        // Let the master report the wrong number of arguments. Repeating the first key keeps the request within one
        // slot.
        return (vec![(Slot::of_key(argv[1]), vec![argv[0], argv[1], argv[1], argv[1]])], Merge::FIRST);
    }
    let mut shares = Vec::<Share<'a>>::new();
    let mut indexes = BTreeMap::new();
    let mut order = Vec::new();
    for group in groups {
        let slot = Slot::of_key(group[0]);
        let index = *indexes.entry(slot).or_insert(shares.len());
        if index == shares.len() {
            shares.push((slot, vec![argv[0]]));
        }
        shares[index].1.extend(group);
        order.push(index);
    }
    (shares, if aggregate == Aggregate::Concatenation { Merge::Interleave(order) } else { Merge::Aggregate(aggregate) })
}

/// Whether the command may skip failed masters, because it concerns only masters that can run the client's scripts now.
/// A skipped master receives a script later, with the first EVALSHA for it.
fn needs_no_failed_master(entry: &CommandEntry) -> bool {
    matches!(
        entry.full_name.as_str(),
        "script|load" | "script|exists" | "script|show" | "script|kill" | "function|kill"
    )
}

/// Whether executing the command a second time could have an additional effect.
#[inline]
fn writes(entry: &CommandEntry) -> bool {
    let flags = entry.info().flags;
    flags.has(Flags::WRITE.or(Flags::PUBSUB))
        || flags.has(Flags::SCRIPT_RUNNER) && !flags.has(Flags::READONLY)
        || entry.route == Route::FirstMaster && entry.full_name == "ft.cursor"
}

#[inline]
fn is_too_long_to_share(part: &Part) -> bool {
    part.long.as_ref().is_some_and(|long| long.request.len() > SHARED_BYTES_MAX)
}

/// Can the reply be far longer than the data and the request?
#[inline]
fn has_unbounded_reply(entry: &CommandEntry, argv: &[&[u8]]) -> bool {
    matches!(argv, [_, _, [b'-', ..], ..])
        && matches!(entry.full_name.as_str(), "srandmember" | "hrandfield" | "zrandmember" | "vrandmember")
        && parse_i64(argv[2]).is_some_and(|count| count < -SHARED_REPETITIONS_MAX)
}

fn first_slot(nodes: &Nodes) -> Slot {
    Slot::all().find(|&slot| nodes.owner(slot).is_some()).unwrap_or_default()
}

#[cold]
fn spans_slots(subject: &str) -> CommandError {
    CommandError::err(format!(
        "The keys of {subject} must share a slot on the proxy port. Use a hash tag or a pinned database"
    ))
}
