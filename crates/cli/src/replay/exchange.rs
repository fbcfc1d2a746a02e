//! The round trip of one batch with one server: the TTLs of its keys, its commands, and the TTLs again.

use super::expiry::MISSING;
use super::link::Link;
use super::reply::Reply;
use super::request::Key;
use crate::admin::Result;
use crate::resp::client::write_request;

/// What is sent around the commands of a batch.
pub(super) struct Envelope<'a> {
    /// The keys whose TTLs are read before the commands.
    pub(super) keys: &'a [Key],
    pub(super) reads_ttls_afterwards: bool,
    /// EXEC or DISCARD, if the commands are sent as a transaction.
    pub(super) end: Option<&'a [u8]>,
}

pub(super) struct Exchange {
    pub(super) ttls_before: Vec<i64>,
    /// For each command, its reply. None if it was queued, but not executed.
    pub(super) replies: Vec<Option<Reply>>,
    /// The reply that ends the transaction. A successful EXEC has `+EXECUTED` here.
    pub(super) end: Option<Reply>,
    pub(super) ttls_after: Vec<i64>,
}

impl Envelope<'_> {
    pub(super) fn encode(&self, commands: &[Vec<&[u8]>]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(256);
        for key in self.keys {
            write_request(&mut bytes, &[b"PTTL", &key.name]);
        }
        let probes = 0..bytes.len();
        if self.end.is_some() {
            write_request(&mut bytes, &[b"MULTI"]);
        }
        for words in commands {
            write_request(&mut bytes, words);
        }
        if let Some(end) = self.end {
            write_request(&mut bytes, &[end]);
        }
        if self.reads_ttls_afterwards {
            bytes.extend_from_within(probes);
        }
        bytes
    }

    pub(super) fn receive(&self, link: &mut Link, command_count: usize) -> Result<Exchange> {
        let ttls_before = self.receive_ttls(link)?;
        if self.end.is_some() {
            link.reply()?;
        }
        let mut replies = Vec::with_capacity(command_count);
        for _ in 0..command_count {
            replies.push(Some(link.reply()?));
        }
        let mut end = None;
        if self.end.is_some() {
            end = Some(distribute(link.reply()?, &mut replies));
        }
        let ttls_after = if self.reads_ttls_afterwards { self.receive_ttls(link)? } else { Vec::new() };
        Ok(Exchange { ttls_before, replies, end, ttls_after })
    }

    fn receive_ttls(&self, link: &mut Link) -> Result<Vec<i64>> {
        let mut ttls = Vec::with_capacity(self.keys.len());
        for _ in self.keys {
            ttls.push(link.reply()?.integer().unwrap_or(MISSING));
        }
        Ok(ttls)
    }
}

/// Replaces each `QUEUED` with its command's result. Returns what remains of the reply to EXEC.
fn distribute(end: Reply, replies: &mut [Option<Reply>]) -> Reply {
    let mut results = end.elements().into_iter();
    for reply in replies.iter_mut().filter(|reply| !reply.as_ref().is_some_and(Reply::is_error)) {
        *reply = if end.is_too_large() { Some(Reply::TOO_LARGE) } else { results.next() };
    }
    if end.is_aggregate() && results.len() == 0 { Reply::new(b"+EXECUTED\r\n") } else { end }
}
