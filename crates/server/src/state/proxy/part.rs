//! A part: the commands of one request that are sent to one master, and that succeed or are retried together.

use std::io::Write;
use std::rc::Rc;

use super::blocking::Timeout;
use super::chain::{CHUNK_BYTES, Chain, allocated};
use crate::base::sha::sha1_hex;
use crate::base::{Charge, Slot};
use crate::cluster::{Node, NodeKey};
use crate::resp::write_command;
use crate::scripting::Sha;
use crate::state::context::BigArg;

#[derive(Clone, Debug, Default)]
pub(super) struct Part {
    pub(crate) slot: Slot,
    pub(crate) state: State,
    pub(crate) lane: Lane,
    /// The encoded commands. In the state `Done`, the reply to the last command instead.
    pub(crate) bytes: Vec<u8>,
    pub(crate) command_count: usize,
    /// Whether the part writes, which makes it unsafe to execute twice.
    pub(crate) writes: bool,
    /// The node that imports the slot, if the owner has answered ASK.
    pub(crate) importer: Option<NodeKey>,
    pub(crate) options: Option<Box<Options>>,
    pub(crate) long: Option<Box<Long>>,
}

/// The chunks of a part whose request or reply is long.
#[derive(Clone, Debug, Default)]
pub(super) struct Long {
    /// The chunks of the request that precede `Part::bytes`.
    pub(crate) request: Chain,
    /// Counts `request` in `Backend::long_requests`, until the part is answered.
    pub(crate) request_charge: Option<Rc<Charge>>,
    /// The reply bytes that were received but not delivered yet. If a reply arrives in chunks, none of it is in
    /// `Part::bytes`.
    pub(crate) reply: Chain,
}

/// Optional properties that only a few parts have.
#[derive(Clone, Debug, Default)]
pub(super) struct Options {
    pub(crate) condition: Option<Condition>,
    /// The only possible destination of the part, and the error reply if that destination is unavailable.
    pub(crate) fixed: Option<(Destination, &'static str)>,
    /// The master to send the part to, if the command runs once per node rather than once per slot.
    pub(crate) node: Option<NodeKey>,
    /// The scripts that the commands call by digest.
    pub(crate) scripts: Vec<Sha>,
    /// The blocking CACHE.GET to send if this attempt finds the lease taken.
    pub(crate) lease_wait: Option<Vec<u8>>,
    /// The blocking XREAD to send once this part has resolved its `$`.
    pub(crate) stream_wait: Option<Vec<u8>>,
    pub(crate) timeout: Option<Timeout>,
    /// Whether the part is a transaction whose reply to EXEC also carries the messages that its scripts publish.
    pub(crate) embeds_messages: bool,
    /// May a broadcast omit the masters that have failed?
    pub(crate) skips_failed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Unsent,
    /// In flight on this link.
    Sent(u64),
    /// The part is sent once its request is the oldest in the session.
    Parked,
    Done,
}

/// The kind of link that a part needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Lane {
    #[default]
    Shared,
    /// A dedicated link, because the part may take a long time.
    Exclusive,
    /// A dedicated link for a blocking command, so that the command is cancelled when the client disconnects.
    Blocking,
    /// A dedicated link for WATCH, which the client keeps until its EXEC.
    Watch,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Destination {
    Node(NodeKey),
    Link(u64),
}

/// The condition that a master checks before it executes commands whose slot it cannot derive from their keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    Any,
    /// The master owns the slot.
    Owner,
    /// The digest of the master's slots must equal this value. For WAIT, the value is instead the ID of a former
    /// master, which the master must have replaced in a graceful failover.
    Shard(String),
}

impl Part {
    pub(crate) fn new(slot: Slot, argv: &[&[u8]], writes: bool) -> Part {
        let mut part = Part { slot, writes, ..Part::default() };
        part.push(argv);
        part
    }

    pub(crate) fn push(&mut self, argv: &[&[u8]]) {
        write_command(&mut self.bytes, argv);
        self.command_count += 1;
    }

    /// Like `new`, but shares long arguments instead of copying them (see `push_chunked`). Only for a command that is
    /// never rewritten.
    #[inline]
    pub(crate) fn chunked(slot: Slot, argv: &[&[u8]], bigs: &[BigArg], writes: bool) -> Part {
        let mut part = Part { slot, writes, ..Part::default() };
        part.push_chunked(argv, bigs);
        part
    }

    /// Like `push`, but shares the arguments that are among `bigs`, and moves a long request into chunks.
    #[inline]
    pub(crate) fn push_chunked(&mut self, argv: &[&[u8]], bigs: &[BigArg]) {
        if bigs.iter().all(|(_, big)| big.len() < CHUNK_BYTES) {
            self.push(argv);
        } else {
            self.push_sharing(argv, bigs);
        }
        if self.bytes.len() >= CHUNK_BYTES {
            self.seal();
        }
    }

    #[cold]
    fn push_sharing(&mut self, argv: &[&[u8]], bigs: &[BigArg]) {
        let mut bigs = bigs.iter().map(|(_, big)| big);
        let _ = write!(self.bytes, "*{}\r\n", argv.len());
        for &arg in argv {
            let _ = write!(self.bytes, "${}\r\n", arg.len());
            // The argument is found by address: a split command has different argument indexes than the request, but
            // the same order.
            match (arg.len() >= CHUNK_BYTES).then(|| bigs.find(|big| std::ptr::eq(&big[..], arg))).flatten() {
                Some(big) => self.seal().push_shared(big.clone()),
                None => self.bytes.extend_from_slice(arg),
            }
            self.bytes.extend_from_slice(b"\r\n");
        }
        self.command_count += 1;
    }

    #[cold]
    fn seal(&mut self) -> &mut Chain {
        let request = &mut self.long.get_or_insert_default().request;
        request.push(std::mem::take(&mut self.bytes));
        request
    }

    /// The length of the reply's undelivered chunks.
    #[inline]
    pub(crate) fn chunked_reply_len(&self) -> usize {
        self.long.as_ref().map_or(0, |long| long.reply.len())
    }

    pub(crate) fn take_chunked_reply(&mut self) -> Chain {
        self.long.as_mut().map(|long| std::mem::take(&mut long.reply)).unwrap_or_default()
    }

    pub(crate) fn options(&mut self) -> &mut Options {
        self.options.get_or_insert_default()
    }

    pub(crate) fn with_condition(mut self, condition: Condition) -> Part {
        self.options().condition = Some(condition);
        self
    }

    pub(crate) fn condition(&self) -> Option<&Condition> {
        self.options.as_ref()?.condition.as_ref()
    }

    pub(crate) fn fixed(&self) -> Option<(Destination, &'static str)> {
        self.options.as_ref()?.fixed
    }

    /// Whether this part of a broadcast makes `other` unnecessary.
    pub(crate) fn covers(&self, other: &Part) -> bool {
        let node = |part: &Part| part.options.as_ref()?.node;
        self.condition() == other.condition() || node(self).is_some() && node(self) == node(other)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let options = self.options.as_ref().map_or(0, |options| {
            let wait = options.lease_wait.as_ref().or(options.stream_wait.as_ref()).map_or(0, Vec::capacity);
            size_of::<Options>() + options.scripts.capacity() * size_of::<Sha>() + wait
        });
        let long = self.long.as_ref().map_or(0, |long| long.request.memory_bytes() + long.reply.memory_bytes());
        allocated(self.bytes.capacity()) + allocated(options) + long
    }
}

impl Condition {
    pub(crate) fn of_shard(master: &Node) -> Condition {
        Condition::Shard(sha1_hex(master.slots.as_bytes()))
    }

    pub fn parse(word: &[u8]) -> Option<Condition> {
        match word {
            b"ANY" => Some(Condition::Any),
            b"OWNER" => Some(Condition::Owner),
            digest => (digest.len() == 40).then(|| Condition::Shard(String::from_utf8_lossy(digest).into_owned())),
        }
    }

    pub(super) fn word(&self) -> &[u8] {
        match self {
            Condition::Any => b"ANY",
            Condition::Owner => b"OWNER",
            Condition::Shard(digest) => digest.as_bytes(),
        }
    }
}
