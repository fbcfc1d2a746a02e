//! CLIENT TRACKING, CACHING, TRACKINGINFO and GETREDIR: client-side caching.
//! <https://redis.io/docs/latest/develop/reference/client-side-caching/>

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::base::shown::shown;
use crate::resp::CommandError;
use crate::service::memory::check_client_state;
use crate::spec::*;
use crate::state::client::tracking::{self, TrackingOptions};
use crate::state::context::Args;
use crate::state::{ClientFlags, ClientId, Command, CommandResult, Handler, Outcome, ServerContext};

pub(super) const CLIENT_CACHING: Command = Command {
    info: CommandInfo {
        name: "caching",
        arity: Arity::Exactly(3),
        since: "6.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Controls whether the keys that the next command reads are tracked.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[oneof("mode", &[token("yes", "YES"), token("no", "NO")])],
        ..INFO
    },
    handler: Handler::Server(client_caching),
};
fn client_caching(cx: &mut ServerContext<'_>) -> CommandResult {
    let argv = cx.argv;
    let options = cx.client().tracking.as_mut().ok_or(CommandError::err(
        "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
    ))?;
    let yes = match argv[2].to_ascii_lowercase().as_slice() {
        b"yes" => true,
        b"no" => false,
        _ => return Err(CommandError::Syntax),
    };
    if yes && !options.opt_in {
        return Err(CommandError::err("CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."));
    }
    if !yes && !options.opt_out {
        return Err(CommandError::err("CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."));
    }
    options.caching = Some(yes);
    cx.reply.ok();
    Ok(Outcome::Done)
}

pub(super) const CLIENT_TRACKING: Command = Command {
    info: CommandInfo {
        name: "tracking",
        arity: Arity::AtLeast(3),
        since: "6.0.0",
        group: Group::Connection,
        complexity: "O(1), plus the time to check any prefixes for overlap",
        summary: "Turns invalidation messages for client-side caching on or off.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        arguments: &[
            oneof("status", &[token("on", "ON"), token("off", "OFF")]),
            integer("client-id").token("REDIRECT").optional(),
            string("prefix").token("PREFIX").multiple_token().optional(),
            token("bcast", "BCAST").optional(),
            token("optin", "OPTIN").optional(),
            token("optout", "OPTOUT").optional(),
            token("noloop", "NOLOOP").optional(),
        ],
        ..INFO
    },
    handler: Handler::Server(client_tracking),
};
fn client_tracking(cx: &mut ServerContext<'_>) -> CommandResult {
    let mut options = TrackingOptions::default();
    let mut prefixes = Vec::new();
    let mut args = Args::new(cx.argv, 3);
    while let Some(option) = args.next() {
        match option.to_ascii_lowercase().as_slice() {
            b"redirect" if args.left() > 0 => {
                if options.redirect.is_some() {
                    return Err(CommandError::err("A client can only redirect to a single other client"));
                }
                let target = ClientId(args.integer()?.max(0) as u64);
                if cx.server.clients.get_mut(target).is_none() {
                    return Err(CommandError::err("The client ID you want redirect to does not exist"));
                }
                options.redirect = Some(target);
            }
            b"bcast" => options.broadcast = true,
            b"optin" => options.opt_in = true,
            b"optout" => options.opt_out = true,
            b"noloop" => options.no_loop = true,
            b"prefix" if args.left() > 0 => prefixes.push(args.required()?.to_vec()),
            _ => return Err(CommandError::Syntax),
        }
    }
    match cx.argv[2].to_ascii_lowercase().as_slice() {
        b"on" => {}
        b"off" => {
            tracking::disable(cx.server, cx.client);
            cx.reply.ok();
            return Ok(Outcome::Done);
        }
        _ => return Err(CommandError::Syntax),
    }
    if !options.broadcast && !prefixes.is_empty() {
        return Err(CommandError::err("PREFIX option requires BCAST mode to be enabled"));
    }
    if !prefixes.is_empty() {
        check_client_state(cx.server, cx.client)?;
    }
    let old = cx.client().tracking.as_ref();
    if old.is_some_and(|old| old.broadcast != options.broadcast) {
        return Err(CommandError::err(
            "You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it with a \
             different mode.",
        ));
    }
    if options.broadcast && (options.opt_in || options.opt_out) {
        return Err(CommandError::err("OPTIN and OPTOUT are not compatible with BCAST"));
    }
    if options.opt_in && options.opt_out {
        return Err(CommandError::err("You can't specify both OPTIN mode and OPTOUT mode"));
    }
    if old.is_some_and(|old| (old.opt_in && options.opt_out) || (old.opt_out && options.opt_in)) {
        return Err(CommandError::err(
            "You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it with a \
             different mode.",
        ));
    }
    check_prefixes(old.map_or(&BTreeSet::new(), |old| &old.prefixes), &prefixes)?;
    // BCAST without a prefix tracks all keys. As in Redis, keys that also match an earlier prefix are then invalidated
    // twice.
    if options.broadcast && prefixes.is_empty() {
        prefixes.push(Vec::new());
    }
    tracking::enable(cx.server, cx.client, options, prefixes);
    cx.reply.ok();
    Ok(Outcome::Done)
}

/// A client's prefixes must not overlap, or it would receive duplicate invalidations. There may be many, so each new
/// prefix is looked up among the known ones, and only a rejected prefix is compared with the other new ones.
fn check_prefixes(known: &BTreeSet<Vec<u8>>, new: &[Vec<u8>]) -> Result<(), CommandError> {
    let Some(index) = first_overlapping(known, new) else { return Ok(()) };
    let prefix = &new[index];
    let old = overlapping(known, prefix).map(|old| ("an existing", old));
    let overlaps = |other: &&Vec<u8>| other.starts_with(prefix) || prefix.starts_with(other);
    let other = || new[index + 1..].iter().find(overlaps).map(|other| ("another provided", other));
    let Some((which, other)) = old.or_else(other) else { return Ok(()) };
    Err(CommandError::err(format!(
        "Prefix '{}' overlaps with {which} prefix '{}'. Prefixes for a single client must not overlap.",
        shown(prefix),
        shown(other)
    )))
}

/// The first known prefix that overlaps `prefix`: one of the two starts with the other.
fn overlapping<'a>(known: &'a BTreeSet<Vec<u8>>, prefix: &[u8]) -> Option<&'a Vec<u8>> {
    if let Some(all) = known.first().filter(|first| first.is_empty()) {
        return Some(all);
    }
    // Known prefixes do not overlap each other, so only the neighbours in sort order need checking.
    let root = known.range::<[u8], _>((Bound::Unbounded, Bound::Included(prefix))).next_back();
    let next = || known.range::<[u8], _>((Bound::Excluded(prefix), Bound::Unbounded)).next();
    root.filter(|root| prefix.starts_with(root)).or_else(|| next().filter(|next| next.starts_with(prefix)))
}

/// The index of the first new prefix that overlaps another prefix of the client.
fn first_overlapping(known: &BTreeSet<Vec<u8>>, new: &[Vec<u8>]) -> Option<usize> {
    let mut first = new.iter().position(|prefix| overlapping(known, prefix).is_some());
    let mut note = |index: usize| first = Some(first.map_or(index, |first| first.min(index)));
    let mut sorted: Vec<(&Vec<u8>, usize)> = new.iter().enumerate().map(|(index, prefix)| (prefix, index)).collect();
    // In sort order, a prefix is directly followed by the strings that start with it.
    sorted.sort_unstable();
    let mut sorted = sorted.into_iter();
    let Some((mut root, mut root_index)) = sorted.next() else { return first };
    for (prefix, index) in sorted {
        if prefix.starts_with(root) {
            note(root_index);
            note(index);
        } else {
            root = prefix;
            root_index = index;
        }
    }
    first
}

pub(super) const CLIENT_TRACKINGINFO: Command = Command {
    info: CommandInfo {
        name: "trackinginfo",
        arity: Arity::Exactly(2),
        since: "6.2.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Reports the CLIENT TRACKING settings of the connection.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        ..INFO
    },
    handler: Handler::Server(client_trackinginfo),
};
fn client_trackinginfo(cx: &mut ServerContext<'_>) -> CommandResult {
    let client = cx.client();
    let is_broken = client.flags.has(ClientFlags::TRACKING_BROKEN);
    let options = client.tracking.clone();
    let mut flags = vec![if options.is_some() { "on" } else { "off" }];
    if let Some(options) = &options {
        let words = [
            (options.broadcast, "bcast"),
            (options.opt_in, "optin"),
            (options.opt_in && options.caching == Some(true), "caching-yes"),
            (options.opt_out, "optout"),
            (options.opt_out && options.caching == Some(false), "caching-no"),
            (options.no_loop, "noloop"),
            (is_broken, "broken_redirect"),
        ];
        flags.extend(words.iter().filter(|(is_so, _)| *is_so).map(|(_, word)| *word));
    }
    cx.reply.map(3);
    cx.reply.bulk(b"flags");
    cx.reply.set(flags.len());
    for flag in &flags {
        cx.reply.bulk(flag.as_bytes());
    }
    cx.reply.bulk(b"redirect");
    cx.reply.int(redirect_number(options.as_deref()));
    cx.reply.bulk(b"prefixes");
    let prefixes = options.map(|options| options.prefixes).unwrap_or_default();
    cx.reply.array(prefixes.len());
    for prefix in &prefixes {
        cx.reply.bulk(prefix);
    }
    Ok(Outcome::Done)
}

/// The ID of the client that receives invalidations: 0 for the client itself, -1 if tracking is off.
fn redirect_number(options: Option<&TrackingOptions>) -> i64 {
    options.map_or(-1, |options| options.redirect.map_or(0, |target| target.0 as i64))
}

pub(super) const CLIENT_GETREDIR: Command = Command {
    info: CommandInfo {
        name: "getredir",
        arity: Arity::Exactly(2),
        since: "6.0.0",
        group: Group::Connection,
        complexity: "O(1)",
        summary: "Reports the ID of the client that receives this connection's invalidation messages.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::STALE),
        categories: Categories::CONNECTION,
        ..INFO
    },
    handler: Handler::Server(client_getredir),
};
fn client_getredir(cx: &mut ServerContext<'_>) -> CommandResult {
    let number = redirect_number(cx.client().tracking.as_deref());
    cx.reply.int(number);
    Ok(Outcome::Done)
}
