//! Commands that move elements between lists or within one list, including the blocking forms.

use crate::keyspace::Notify;
use crate::replication::Feature;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::context::timeout_ms;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::storage::Type;
use crate::types::list::{self, End};

use super::pop::{parse_count, parse_end, pop_event, wait_for};
use super::{delete_if_empty, len_before_write, limits, push_all, push_event, write};

/// How many elements LMOVEM and BLMOVEM move, and in what order.
const QUANTITY: Argument = block(
    "how-many",
    &[
        oneof("selector", &[integer("count").token("COUNT"), integer("exactly").token("EXACTLY")]),
        oneof("ordering", &[token("obo", "OBO"), token("bulk", "BULK")]),
    ],
)
.optional();

pub(super) const BLMOVE: Command = Command {
    info: CommandInfo {
        name: "blmove",
        arity: Arity::Exactly(6),
        since: "6.2.0",
        group: Group::List,
        complexity: "O(1)",
        summary: "Moves an element between two lists, blocking while the source is empty.",
        flags: Flags::BLOCKING.or(Flags::DENYOOM).or(Flags::WRITE),
        categories: Categories::LIST,
        keys: &[
            KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE)),
            KeySpec::at(2, KeyFlags::RW.or(KeyFlags::INSERT)),
        ],
        arguments: &[
            key("source", 0),
            key("destination", 1),
            oneof("wherefrom", &[token("left", "LEFT"), token("right", "RIGHT")]),
            oneof("whereto", &[token("left", "LEFT"), token("right", "RIGHT")]),
            double("timeout"),
        ],
        ..INFO
    },
    handler: Handler::Data(blmove),
};

pub(super) const BLMOVEM: Command = Command {
    info: CommandInfo {
        name: "blmovem",
        arity: Arity::AtLeast(6),
        since: "8.10.0",
        group: Group::List,
        complexity: "O(N) where N is the number of elements moved",
        summary: "Moves several elements between two lists, blocking until they are available.",
        flags: Flags::BLOCKING.or(Flags::DENYOOM).or(Flags::WRITE),
        categories: Categories::LIST,
        keys: &[
            KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE)),
            KeySpec::at(2, KeyFlags::RW.or(KeyFlags::INSERT)),
        ],
        arguments: &[
            key("source", 0),
            key("destination", 1),
            oneof("wherefrom", &[token("left", "LEFT"), token("right", "RIGHT")]),
            oneof("whereto", &[token("left", "LEFT"), token("right", "RIGHT")]),
            double("timeout"),
            QUANTITY,
        ],
        ..INFO
    },
    handler: Handler::Data(blmovem),
};

pub(super) const BRPOPLPUSH: Command = Command {
    info: CommandInfo {
        name: "brpoplpush",
        arity: Arity::Exactly(4),
        since: "2.2.0",
        group: Group::List,
        complexity: "O(1)",
        summary: "Moves the tail of a list to the head of another, blocking while the source is empty.",
        flags: Flags::BLOCKING.or(Flags::DENYOOM).or(Flags::WRITE),
        categories: Categories::LIST,
        keys: &[
            KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE)),
            KeySpec::at(2, KeyFlags::RW.or(KeyFlags::INSERT)),
        ],
        arguments: &[key("source", 0), key("destination", 1), double("timeout")],
        deprecated: Some(("6.2.0", "BLMOVE with RIGHT and LEFT")),
        ..INFO
    },
    handler: Handler::Data(brpoplpush),
};

pub(super) const LMOVE: Command = Command {
    info: CommandInfo {
        name: "lmove",
        arity: Arity::Exactly(5),
        since: "6.2.0",
        group: Group::List,
        complexity: "O(1)",
        summary: "Moves an element from one end of a list to one end of another.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::LIST,
        keys: &[
            KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE)),
            KeySpec::at(2, KeyFlags::RW.or(KeyFlags::INSERT)),
        ],
        arguments: &[
            key("source", 0),
            key("destination", 1),
            oneof("wherefrom", &[token("left", "LEFT"), token("right", "RIGHT")]),
            oneof("whereto", &[token("left", "LEFT"), token("right", "RIGHT")]),
        ],
        ..INFO
    },
    handler: Handler::Data(lmove),
};

pub(super) const LMOVEM: Command = Command {
    info: CommandInfo {
        name: "lmovem",
        arity: Arity::AtLeast(5),
        since: "8.10.0",
        group: Group::List,
        complexity: "O(N) where N is the number of elements moved",
        summary: "Moves several elements from one end of a list to one end of another.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::LIST,
        keys: &[
            KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE)),
            KeySpec::at(2, KeyFlags::RW.or(KeyFlags::INSERT)),
        ],
        arguments: &[
            key("source", 0),
            key("destination", 1),
            oneof("wherefrom", &[token("left", "LEFT"), token("right", "RIGHT")]),
            oneof("whereto", &[token("left", "LEFT"), token("right", "RIGHT")]),
            QUANTITY,
        ],
        ..INFO
    },
    handler: Handler::Data(lmovem),
};

pub(super) const RPOPLPUSH: Command = Command {
    info: CommandInfo {
        name: "rpoplpush",
        arity: Arity::Exactly(3),
        since: "1.2.0",
        group: Group::List,
        complexity: "O(1)",
        summary: "Moves the tail of a list to the head of another.",
        flags: Flags::DENYOOM.or(Flags::WRITE),
        categories: Categories::LIST,
        keys: &[
            KeySpec::first(KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE)),
            KeySpec::at(2, KeyFlags::RW.or(KeyFlags::INSERT)),
        ],
        arguments: &[key("source", 0), key("destination", 1)],
        deprecated: Some(("6.2.0", "LMOVE with RIGHT and LEFT")),
        ..INFO
    },
    handler: Handler::Data(rpoplpush),
};

/// The source and destination of a move.
#[derive(Clone, Copy)]
struct Route<'a> {
    source: &'a [u8],
    destination: &'a [u8],
    from: End,
    to: End,
}

impl<'a> Route<'a> {
    fn parse(argv: &[&'a [u8]]) -> Result<Route<'a>, CommandError> {
        Ok(Route { source: argv[1], destination: argv[2], from: parse_end(argv[3])?, to: parse_end(argv[4])? })
    }

    fn tail_to_head(argv: &[&'a [u8]]) -> Route<'a> {
        Route { source: argv[1], destination: argv[2], from: End::Back, to: End::Front }
    }

    /// The length of the source; None if there is no list.
    fn available(self, cx: &mut DataContext<'_>) -> Result<Option<usize>, CommandError> {
        len_before_write(&mut cx.db, self.source)
    }
}

/// The order in which several moved elements are pushed to the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PushOrder {
    /// As if they were moved one by one.
    OneByOne,
    /// In their order in the source list.
    Bulk,
}

/// Moves `count` elements, which must exist, and returns them in their new order.
fn transfer(
    cx: &mut DataContext<'_>,
    route: Route<'_>,
    count: usize,
    push_order: PushOrder,
) -> Result<Vec<Vec<u8>>, CommandError> {
    // Check everything that can fail before removing the first element.
    len_before_write(&mut cx.db, route.destination)?;
    let limits = limits(cx);
    let depth = cx.config.list_compress_depth as usize;
    let mut moved: Vec<Vec<u8>> = Vec::with_capacity(count);
    let mut digits = itoa::Buffer::new();
    if let Some(mut entry) = write(&mut cx.db, route.source)? {
        while moved.len() < count
            && list::pop(&mut entry, route.from, |entry| moved.push(entry.as_bytes(&mut digits).to_vec())).is_some()
        {
        }
        if route.source != route.destination {
            list::shrink(&mut entry, limits);
        }
    }
    // Moving elements one by one preserves their order only between opposite ends.
    if push_order == PushOrder::Bulk && route.from == route.to {
        moved.reverse();
    }
    match write(&mut cx.db, route.destination)? {
        Some(mut entry) => push_all(&mut entry, route.to, &moved, limits, depth),
        None => {
            push_all(&mut cx.db.add(route.destination, Type::List, list::EMPTY, None), route.to, &moved, limits, depth)
        }
    };
    cx.db.ready(route.destination);
    cx.db.modified_times(route.source, count as u64);
    cx.db.modified_times(route.destination, 0);
    if route.to == End::Front {
        moved.reverse();
    }
    Ok(moved)
}

/// Emits the keyspace events for the pushed and popped elements.
fn notify_moved(cx: &mut DataContext<'_>, route: Route<'_>) {
    cx.db.notify(Notify::LIST, push_event(route.to), route.destination);
    cx.db.notify(Notify::LIST, pop_event(route.from), route.source);
    delete_if_empty(&mut cx.db, route.source);
}

/// Moves one element, and writes it to the reply.
fn move_one(cx: &mut DataContext<'_>, route: Route<'_>) -> Result<(), CommandError> {
    for element in transfer(cx, route, 1, PushOrder::OneByOne)? {
        cx.reply.bulk(&element);
    }
    notify_moved(cx, route);
    Ok(())
}

fn lmove(cx: &mut DataContext<'_>) -> CommandResult {
    let route = Route::parse(cx.argv)?;
    move_if_available(cx, route)
}

fn rpoplpush(cx: &mut DataContext<'_>) -> CommandResult {
    move_if_available(cx, Route::tail_to_head(cx.argv))
}

fn move_if_available(cx: &mut DataContext<'_>, route: Route<'_>) -> CommandResult {
    match route.available(cx)? {
        Some(_) => move_one(cx, route)?,
        None => cx.reply.null(),
    }
    Ok(Outcome::Done)
}

fn blmove(cx: &mut DataContext<'_>) -> CommandResult {
    let route = Route::parse(cx.argv)?;
    let timeout = timeout_ms(cx.argv[5], cx.now)?;
    let argv = [&b"LMOVE"[..], cx.argv[1], cx.argv[2], cx.argv[3], cx.argv[4]];
    move_or_wait(cx, route, timeout, &argv)
}

fn brpoplpush(cx: &mut DataContext<'_>) -> CommandResult {
    let timeout = timeout_ms(cx.argv[3], cx.now)?;
    let argv = [&b"RPOPLPUSH"[..], cx.argv[1], cx.argv[2]];
    move_or_wait(cx, Route::tail_to_head(cx.argv), timeout, &argv)
}

fn move_or_wait(cx: &mut DataContext<'_>, route: Route<'_>, timeout: u64, argv: &[&[u8]]) -> CommandResult {
    match route.available(cx)? {
        Some(_) => {
            move_one(cx, route)?;
            cx.propagate_as(argv);
        }
        None if cx.deny_blocking => cx.reply.null(),
        None => return wait_for(&[route.source], timeout),
    }
    Ok(Outcome::Done)
}

/// How many elements LMOVEM moves.
#[derive(Clone, Copy)]
enum Quantity {
    /// Moves at most this many elements.
    UpTo(usize),
    /// Moves exactly this many elements, or none.
    Exactly(usize),
}

/// Parses the options of LMOVEM, starting at argument `at`.
fn parse_quantity(argv: &[&[u8]], at: usize) -> Result<(Quantity, PushOrder), CommandError> {
    let [selector, count, push_order] = *argv.get(at..).unwrap_or_default() else {
        return if argv.len() == at { Ok((Quantity::UpTo(1), PushOrder::Bulk)) } else { Err(CommandError::Syntax) };
    };
    let quantity = match selector.to_ascii_uppercase().as_slice() {
        b"COUNT" => Quantity::UpTo,
        b"EXACTLY" => Quantity::Exactly,
        _ => return Err(CommandError::Syntax),
    };
    let count = parse_count(count)?;
    let push_order = match push_order.to_ascii_uppercase().as_slice() {
        b"OBO" => PushOrder::OneByOne,
        b"BULK" => PushOrder::Bulk,
        _ => return Err(CommandError::Syntax),
    };
    Ok((quantity(count), push_order))
}

fn lmovem(cx: &mut DataContext<'_>) -> CommandResult {
    let route = Route::parse(cx.argv)?;
    let (quantity, push_order) = parse_quantity(cx.argv, 5)?;
    if move_many(cx, route, quantity, push_order)?.is_none() {
        cx.reply.null_array();
    }
    Ok(Outcome::Done)
}

fn blmovem(cx: &mut DataContext<'_>) -> CommandResult {
    let route = Route::parse(cx.argv)?;
    let timeout = timeout_ms(cx.argv[5], cx.now)?;
    let (quantity, push_order) = parse_quantity(cx.argv, 6)?;
    let Some(count) = move_many(cx, route, quantity, push_order)? else { return wait_for(&[route.source], timeout) };
    if cx.propagates() {
        let count = count.to_string();
        let push_order: &[u8] = if push_order == PushOrder::Bulk { b"BULK" } else { b"OBO" };
        let from = cx.argv[3];
        let to = cx.argv[4];
        cx.propagate_as(&[
            b"LMOVEM",
            route.source,
            route.destination,
            from,
            to,
            b"EXACTLY",
            count.as_bytes(),
            push_order,
        ]);
    }
    Ok(Outcome::Done)
}

/// Moves the elements, replies with them and returns their count. Returns None without replying if there are too few.
fn move_many(
    cx: &mut DataContext<'_>,
    route: Route<'_>,
    quantity: Quantity,
    push_order: PushOrder,
) -> Result<Option<usize>, CommandError> {
    cx.check_replicas(Feature::Lmovem, "LMOVEM")?;
    let count = match (route.available(cx)?, quantity) {
        (None, _) => return Ok(None),
        (Some(len), Quantity::Exactly(count)) if len < count => return Ok(None),
        (Some(len), Quantity::UpTo(count) | Quantity::Exactly(count)) => count.min(len),
    };
    let moved = transfer(cx, route, count, push_order)?;
    cx.reply.array(moved.len());
    for element in &moved {
        cx.reply.bulk(element);
    }
    notify_moved(cx, route);
    Ok(Some(count))
}
