//! Connections to the client ports of the other masters. They authenticate with `masteruser` and `masterauth`.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::base::{Account, LinkId, LinkOwner};
use crate::cluster::NodeId;
use crate::resp::write_command;
use crate::state::Action;
use crate::state::peer::{self, frame};
use crate::state::search::{Inbox, Link, Search};

use super::SearchContext;

/// The maximum number of links to one node. A long query delays the requests behind it, so each query gets its own link
/// until this limit is reached.
const LINKS_PER_NODE_MAX: usize = 16;
/// An unused link is closed after this many microseconds.
const IDLE_US: u64 = 30_000_000;
/// The maximum size of a response.
const RESPONSE_BYTES_MAX: usize = 1 << 30;
/// The maximum length of a status or error line.
const LINE_BYTES_MAX: usize = 4 << 20;

/// Sends a request to `node` for the current task. Returns the inbox that will receive the reply, or None if the node's
/// address is unknown.
pub(super) fn send(cx: &mut SearchContext<'_>, node: NodeId, request: &[&[u8]]) -> Option<Inbox> {
    let config = cx.config;
    let is_current = |link: &Link| *link.masteruser == *config.masteruser && *link.masterauth == *config.masterauth;
    let links = || cx.search.links.iter().filter(|(_, link)| link.node == node && is_current(link));
    let number = match links().min_by_key(|(_, link)| link.awaited.len()) {
        Some((number, link)) if link.awaited.is_empty() || links().count() >= LINKS_PER_NODE_MAX => *number,
        _ => connect(cx, node)?,
    };
    let link = cx.search.links.get_mut(&number)?;
    let inbox = Inbox::default();
    link.awaited.push_back(Some((cx.search.current, inbox.clone())));
    link.active_at = cx.now.mono;
    match &mut link.unsent {
        Some(unsent) => write_command(unsent, request),
        None => {
            let mut bytes = Vec::new();
            write_command(&mut bytes, request);
            cx.actions.push(Action::Send { link: id(number), bytes });
        }
    }
    Some(inbox)
}

pub fn opened(search: &mut Search, actions: &mut Vec<Action>, number: u64) {
    if let Some(bytes) = search.links.get_mut(&number).and_then(|link| link.unsent.take()) {
        actions.push(Action::Send { link: id(number), bytes });
    }
}

pub fn received(cx: &mut SearchContext<'_>, number: u64, bytes: &[u8]) {
    let Some(link) = cx.search.links.get_mut(&number) else { return };
    link.received.extend_from_slice(bytes);
    link.charge.set(link.received.capacity());
    link.active_at = cx.now.mono;
    while let Some(link) = cx.search.links.get_mut(&number) {
        let bytes_max = match link.received.first() {
            Some(b'$') => RESPONSE_BYTES_MAX,
            Some(b'+' | b'-') => LINE_BYTES_MAX,
            _ => 0,
        };
        let len = match frame::Scanner::default().scan(&link.received) {
            Ok(Some(len)) if len <= bytes_max => len,
            Ok(None) if link.received.len() <= bytes_max => return,
            _ => return close(cx.search, cx.actions, number, "protocol error"),
        };
        let text = frame::text(&link.received[..len]);
        let result = if frame::is_error(&link.received) {
            Err(String::from_utf8_lossy(text).into_owned())
        } else {
            Ok(text.to_vec())
        };
        link.received = link.received.split_off(len);
        link.charge.set(link.received.capacity());
        if let Err(line) = &result
            && line.starts_with("NOAUTH")
        {
            return close(cx.search, cx.actions, number, line);
        }
        match (link.awaited.pop_front(), result) {
            (Some(Some((task, inbox))), result) => {
                if let (Some(running), Ok(payload)) = (cx.search.tasks.get(&task), &result) {
                    running.charge.add(payload.capacity());
                }
                inbox.replace(Some(result));
                cx.search.wake(task);
            }
            (Some(None), Ok(_)) => {}
            (Some(None), Err(line)) if peer::needs_no_password(line.as_bytes()) => {}
            (Some(None), Err(line)) => return close(cx.search, cx.actions, number, &line),
            (None, Err(line)) => return close(cx.search, cx.actions, number, &line),
            (None, Ok(_)) => return close(cx.search, cx.actions, number, "protocol error"),
        }
    }
}

pub fn closed(search: &mut Search, number: u64) {
    fail(search, number, "the connection failed");
}

/// Closes idle links, and those whose requests have all been abandoned, as on a link to a node that hangs.
pub(crate) fn close_unused(cx: &mut SearchContext<'_>) {
    let is_unused = |link: &Link| match link.awaited.is_empty() {
        true => cx.now.mono.since(link.active_at) > IDLE_US,
        false => link.awaited.iter().flatten().all(|(_, inbox)| Rc::strong_count(inbox) == 1),
    };
    let unused: Vec<u64> =
        cx.search.links.iter().filter(|(_, link)| is_unused(link)).map(|(number, _)| *number).collect();
    for number in unused {
        close(cx.search, cx.actions, number, "the connection was closed");
    }
}

fn connect(cx: &mut SearchContext<'_>, node: NodeId) -> Option<u64> {
    let nodes = cx.cluster?.nodes();
    let address = &nodes.get(nodes.find(&node)?)?.address;
    let config = cx.config;
    let number = cx.search.next_number();
    cx.actions.push(peer::connect(config, id(number), address)?);
    let mut unsent = Vec::new();
    let mut awaited = VecDeque::new();
    if peer::write_auth(config, &mut unsent) {
        awaited.push_back(None);
    }
    let masteruser = config.masteruser.to_vec();
    let masterauth = config.masterauth.to_vec();
    let link = Link {
        node,
        masteruser,
        masterauth,
        unsent: Some(unsent),
        received: Vec::new(),
        charge: cx.keyspace.ledger().charge(Account::Queries, 0),
        awaited,
        active_at: cx.now.mono,
    };
    cx.search.links.insert(number, link);
    Some(number)
}

fn close(search: &mut Search, actions: &mut Vec<Action>, number: u64, why: &str) {
    actions.push(Action::CloseLink { link: id(number), flush: false });
    fail(search, number, why);
}

fn fail(search: &mut Search, number: u64, why: &str) {
    let Some(link) = search.links.remove(&number) else { return };
    for (task, inbox) in link.awaited.into_iter().flatten() {
        inbox.replace(Some(Err(why.to_owned())));
        search.wake(task);
    }
}

fn id(number: u64) -> LinkId {
    LinkId { owner: LinkOwner::Search, number }
}
