//! HOTKEYS: sessions that measure which keys use the most CPU time and network bytes, and Valkey's request rates.

use crate::acl::User;
use crate::base::number::parse_i64;
use crate::base::{SLOTS, Slot};
use crate::commands::help;
use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::context::Args;
use crate::state::metrics::hotkeys::{self, HotKey, Session, SessionOptions};
use crate::state::{Command, CommandResult, Handler, Outcome, Server, ServerContext};

pub(super) const HOTKEYS: Command = Command {
    info: CommandInfo {
        name: "hotkeys",
        arity: Arity::AtLeast(2),
        since: "8.6.0",
        group: Group::Server,
        complexity: "Depends on subcommand.",
        summary: "Groups the subcommands that track hot keys.",
        ..INFO
    },
    handler: Handler::Container(&[HOTKEYS_GET, HOTKEYS_HELP, HOTKEYS_RESET, HOTKEYS_START, HOTKEYS_STOP]),
};

const HOTKEYS_GET: Command = Command {
    info: CommandInfo {
        name: "get",
        arity: Arity::Exactly(2),
        since: "8.6.0",
        group: Group::Server,
        complexity: "O(K), K the number of keys reported",
        summary: "Returns the results of the latest hot key tracking session, or else the current hot keys.",
        flags: Flags::ADMIN.or(Flags::NOSCRIPT),
        tips: &["nondeterministic_output", "request_policy:special", "response_policy:special"],
        ..INFO
    },
    handler: Handler::Server(get),
};

const HOTKEYS_HELP: Command = Command {
    info: CommandInfo {
        name: "help",
        arity: Arity::Exactly(2),
        since: "8.6.1",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Lists the subcommands.",
        flags: Flags::LOADING.or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(show_help),
};

const HOTKEYS_RESET: Command = Command {
    info: CommandInfo {
        name: "reset",
        arity: Arity::Exactly(2),
        since: "8.6.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Discards the results of the latest hot key tracking session.",
        flags: Flags::ADMIN.or(Flags::NOSCRIPT),
        tips: &["request_policy:special"],
        ..INFO
    },
    handler: Handler::Server(reset),
};

const HOTKEYS_START: Command = Command {
    info: CommandInfo {
        name: "start",
        arity: Arity::AtLeast(2),
        since: "8.6.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Starts tracking the keys that use the most CPU time and network traffic.",
        flags: Flags::ADMIN.or(Flags::NOSCRIPT),
        arguments: &[
            block("metrics", &[integer("count"), token("cpu", "CPU").optional(), token("net", "NET").optional()])
                .token("METRICS"),
            integer("k").token("COUNT").optional(),
            integer("seconds").token("DURATION").optional(),
            integer("ratio").token("SAMPLE").optional(),
            block("slots", &[integer("count"), integer("slot").multiple()]).token("SLOTS").optional(),
        ],
        tips: &["request_policy:special"],
        ..INFO
    },
    handler: Handler::Server(start),
};

const HOTKEYS_STOP: Command = Command {
    info: CommandInfo {
        name: "stop",
        arity: Arity::Exactly(2),
        since: "8.6.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Stops the active hot key tracking session.",
        flags: Flags::ADMIN.or(Flags::NOSCRIPT),
        tips: &["request_policy:special"],
        ..INFO
    },
    handler: Handler::Server(stop),
};

/// The default and maximum number of keys reported.
const COUNT_DEFAULT: usize = 10;
const COUNT_MAX: i64 = 64;
const DURATION_MAX: i64 = 1_000_000;

fn start(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now.mono;
    if cx.server.metrics.hotkeys.session.as_ref().is_some_and(|session| session.end(now).is_none()) {
        return Err(CommandError::err("hotkey tracking session already in progress"));
    }
    let options = parse(cx.server, cx.argv)?;
    hotkeys::start(&mut cx.server.metrics, &mut *cx.server.host, &mut cx.server.rng, cx.server.now, options);
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// Parses the number that follows an option, and fails unless it is within `bounds`.
fn parse_bounded(
    args: &mut Args<'_>,
    bounds: std::ops::RangeInclusive<i64>,
    refusal: &str,
) -> Result<i64, CommandError> {
    let number = parse_i64(args.required()?).filter(|number| bounds.contains(number));
    number.ok_or_else(|| CommandError::err(refusal.to_owned()))
}

fn parse(server: &Server, argv: &[&[u8]]) -> Result<SessionOptions, CommandError> {
    let mut args = Args::new(argv, 2);
    if args.left() < 2 || !args.take_word("METRICS") {
        return Err(CommandError::err("METRICS parameter is required"));
    }
    let count = parse_bounded(&mut args, 1..=2, "METRICS count must be > 0 and <= 2")?;
    let mut cpu = false;
    let mut net = false;
    for _ in 0..count {
        let mismatch = "METRICS count does not match number of metric types provided";
        // Unknown metrics are ignored, because later versions may define them.
        let metric = args.next().ok_or(CommandError::err(mismatch))?;
        for (name, is_asked) in [("CPU", &mut cpu), ("NET", &mut net)] {
            if metric.eq_ignore_ascii_case(name.as_bytes()) && std::mem::replace(is_asked, true) {
                return Err(CommandError::err(format!("METRICS {name} defined more than once!")));
            }
        }
    }
    if !cpu && !net {
        return Err(CommandError::err("METRICS no valid metrics passed. Supported: CPU|NET"));
    }
    let mut options =
        SessionOptions { cpu, net, count: COUNT_DEFAULT, duration_us: None, sample_ratio: 1, slots: Vec::new() };
    while args.left() > 0 {
        if args.left() == 1 {
            return Err(CommandError::Syntax);
        }
        if args.take_word("COUNT") {
            options.count = parse_bounded(&mut args, 1..=COUNT_MAX, "COUNT must be between 1 and 64")? as usize;
        } else if args.take_word("DURATION") {
            let seconds = parse_bounded(&mut args, 0..=DURATION_MAX, "DURATION must be between 0 and 1000000")?;
            options.duration_us = (seconds > 0).then_some(seconds as u64 * 1_000_000);
        } else if args.take_word("SAMPLE") {
            options.sample_ratio = parse_bounded(&mut args, 1..=i64::MAX, "SAMPLE ratio must be positive")? as u64;
        } else if args.take_word("SLOTS") {
            options.slots = slots(server, &mut args, !options.slots.is_empty())?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Ok(options)
}

fn slots(server: &Server, args: &mut Args<'_>, is_repeated: bool) -> Result<Vec<Slot>, CommandError> {
    let Some(cluster) = &server.cluster else {
        return Err(CommandError::err("SLOTS parameter cannot be used in non-cluster mode"));
    };
    if is_repeated {
        return Err(CommandError::err("SLOTS parameter already specified"));
    }
    let count = parse_bounded(args, 1..=SLOTS as i64, "SLOTS count must be between 1 and 16384")?;
    let owned = cluster.shard_slots();
    let mut slots = Vec::new();
    for _ in 0..count {
        let arg = args.next().ok_or(CommandError::err("not enough slot numbers provided"))?;
        let slot = parse_i64(arg).and_then(|number| u64::try_from(number).ok()).and_then(Slot::new);
        let slot = slot.ok_or(CommandError::err("Invalid or out of range slot"))?;
        if !owned.has(slot) {
            return Err(CommandError::err(format!("slot {} not handled by this node", slot.index())));
        }
        match slots.binary_search(&slot) {
            Ok(_) => return Err(CommandError::err("duplicate slot number")),
            Err(at) => slots.insert(at, slot),
        }
    }
    Ok(slots)
}

fn stop(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now.mono;
    let cpu = hotkeys::cpu_ms(&mut *cx.server.host);
    match cx.server.metrics.hotkeys.session.as_mut().filter(|session| session.end(now).is_none()) {
        Some(session) => {
            session.stop(now);
            session.cpu_ms[1] = cpu;
            cx.reply.ok();
        }
        None => cx.reply.null(),
    }
    Ok(Outcome::Done)
}

fn reset(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now.mono;
    if cx.server.metrics.hotkeys.session.as_ref().is_some_and(|session| session.end(now).is_none()) {
        return Err(CommandError::err("hotkey tracking session in progress, stop tracking first"));
    }
    cx.server.metrics.hotkeys.session = None;
    cx.server.metrics.hotkeys.windows.reset();
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// The slots that a session counts, as contiguous ranges.
fn slot_ranges(server: &Server, session: &Session) -> Vec<(usize, usize)> {
    let Some(cluster) = &server.cluster else { return vec![(0, SLOTS - 1)] };
    let owned = cluster.shard_slots();
    let chosen = &session.options.slots;
    let counts = |slot: &Slot| match chosen.is_empty() {
        true => owned.has(*slot),
        false => chosen.binary_search(slot).is_ok(),
    };
    let mut ranges: Vec<(usize, usize)> = Vec::new();
    for slot in Slot::all().filter(counts) {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == slot.index() => *last += 1,
            _ => ranges.push((slot.index(), slot.index())),
        }
    }
    ranges
}

fn get(cx: &mut ServerContext<'_>) -> CommandResult {
    let now = cx.now.mono;
    let cpu = hotkeys::cpu_ms(&mut *cx.server.host);
    let Some(session) = cx.server.metrics.hotkeys.session.as_deref() else {
        reply_rates(cx);
        return Ok(Outcome::Done);
    };
    let options = &session.options;
    let end = session.end(now);
    let [cpu_before, cpu_after] = session.cpu_ms;
    let cpu_after = if end.is_none() || cpu_after == cpu_before { cpu } else { cpu_after };
    let is_sampled = options.sample_ratio > 1;
    let has_slots = !options.slots.is_empty();
    let mut numbers = Vec::new();
    let sums = [
        ["sampled-commands-selected-slots-us", "all-commands-selected-slots-us", "all-commands-all-slots-us"],
        [
            "net-bytes-sampled-commands-selected-slots",
            "net-bytes-all-commands-selected-slots",
            "net-bytes-all-commands-all-slots",
        ],
    ];
    for (measure, names) in sums.into_iter().enumerate() {
        let shown = [is_sampled && has_slots, has_slots, true];
        let costs = [session.sampled, session.selected, session.all];
        let all = names.into_iter().zip(costs).zip(shown);
        numbers.extend(all.filter(|(_, is_shown)| *is_shown).map(|((name, cost), _)| (name, cost[measure])));
    }
    numbers.push(("collection-start-time-unix-ms", session.started.unix().0.max(0) as u64));
    numbers.push(("collection-duration-ms", end.unwrap_or(now).since(session.started.mono) / 1000));
    if options.cpu {
        numbers.push(("total-cpu-time-user-ms", cpu_after[0].saturating_sub(cpu_before[0])));
        numbers.push(("total-cpu-time-sys-ms", cpu_after[1].saturating_sub(cpu_before[1])));
    }
    if options.net {
        numbers.push(("total-net-bytes", session.keys.total(1)));
    }
    let ranges = slot_ranges(cx.server, session);
    let user = cx.restricted_user().cloned();
    let reply = &mut cx.reply;
    reply.array(1);
    reply.map(3 + numbers.len() + usize::from(options.cpu) + usize::from(options.net));
    for (name, number) in [("tracking-active", u64::from(end.is_none())), ("sample-ratio", options.sample_ratio)] {
        reply.bulk(name.as_bytes());
        reply.int(number as i64);
    }
    reply.bulk(b"selected-slots");
    reply.array(ranges.len());
    for (first, last) in ranges {
        let ends = if first == last { &[first][..] } else { &[first, last] };
        reply.array(ends.len());
        for slot in ends {
            reply.int(*slot as i64);
        }
    }
    for (name, number) in numbers {
        reply.bulk(name.as_bytes());
        reply.int(number as i64);
    }
    for (measure, name, _) in
        [(0, "by-cpu-time-us", options.cpu), (1, "by-net-bytes", options.net)].iter().filter(|(.., asked)| *asked)
    {
        reply.bulk(name.as_bytes());
        reply_keys(reply, session, *measure, user.as_ref());
    }
    Ok(Outcome::Done)
}

/// Replies as Valkey does. Redis replies null without a session, so that is the reply unless the detection is enabled.
fn reply_rates(cx: &mut ServerContext<'_>) {
    let user = cx.restricted_user().cloned();
    let Server { config, keyspace, metrics, .. } = &mut *cx.server;
    if config.hotkeys_top_k == 0 {
        cx.reply.null();
        return;
    }
    let window = metrics.hotkeys.windows.completed(config, keyspace, cx.now.mono);
    let top = visible(window.top(0, config.hotkeys_top_k as usize), user.as_ref());
    cx.reply.array(top.len());
    for hot in top {
        cx.reply.map(3);
        cx.reply.bulk(b"key");
        cx.reply.bulk(&hot.key);
        cx.reply.bulk(b"db");
        cx.reply.int(hot.db.0.into());
        cx.reply.bulk(b"qps");
        cx.reply.int(hot.weights[0].div_ceil(config.hotkeys_window_seconds as u64) as i64);
    }
}

/// Removes the keys whose names the user may not see.
fn visible<'a>(mut keys: Vec<&'a HotKey>, restricted_user: Option<&User>) -> Vec<&'a HotKey> {
    if let Some(user) = restricted_user {
        keys.retain(|hot| user.may_see_key(hot.db.0.into(), &hot.key, hot.is_truncated()));
    }
    keys
}

fn reply_keys(reply: &mut Reply<'_>, session: &Session, measure: usize, restricted_user: Option<&User>) {
    let top = visible(session.keys.top(measure, session.options.count), restricted_user);
    reply.array(top.len() * 2);
    for key in top {
        reply.bulk(&key.key);
        reply.int(key.weights[measure] as i64);
    }
}

fn show_help(cx: &mut ServerContext<'_>) -> CommandResult {
    help::write(
        &mut cx.reply,
        "HOTKEYS",
        &[
            (
                "START METRICS <count> [CPU] [NET] [COUNT <k>] [DURATION <seconds>] [SAMPLE <ratio>] [SLOTS <count> <slot> ...]",
                &[
                    "Starts tracking the top <k> keys (default: 10) by CPU time (CPU) or network traffic (NET).",
                    "METRICS <count> is the number of these metrics that follow: 1 or 2.",
                    "Samples one in <ratio> requests (default: 1). SLOTS requires cluster mode.",
                ],
            ),
            ("STOP", &["Stops tracking. The results remain available to GET."]),
            ("GET", &["Returns the results of the latest tracking session."]),
            ("RESET", &["Discards the results. Tracking must be stopped first."]),
        ],
    );
    Ok(Outcome::Done)
}
