//! The options of CLIENT LIST and CLIENT KILL that select connections.

use std::collections::BTreeMap;

use crate::base::shown::shown;
use crate::resp::CommandError;
use crate::state::client::describe::flag_letters;
use crate::state::client::ip_of;
use crate::state::context::{self, Args};
use crate::state::{Client, ClientFlags, ClientId, Server, ServerContext};

/// Whether the calling client is excluded. SKIPME overrides the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Skip {
    #[default]
    Nobody,
    Me,
}

/// Kinds of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientType {
    Normal,
    Master,
    Replica,
    Pubsub,
}

impl ClientType {
    fn parse(word: &[u8]) -> Result<ClientType, CommandError> {
        match word.to_ascii_lowercase().as_slice() {
            b"normal" => Ok(ClientType::Normal),
            b"master" | b"primary" => Ok(ClientType::Master),
            b"slave" | b"replica" => Ok(ClientType::Replica),
            b"pubsub" => Ok(ClientType::Pubsub),
            _ => Err(CommandError::err(format!("Unknown client type '{}'", shown(word)))),
        }
    }

    fn of(client: &Client) -> ClientType {
        match client.flags {
            flags if flags.has(ClientFlags::MASTER) => ClientType::Master,
            flags if flags.has(ClientFlags::REPLICA) => ClientType::Replica,
            flags if flags.has(ClientFlags::PUBSUB) => ClientType::Pubsub,
            _ => ClientType::Normal,
        }
    }
}

/// A condition on a connection.
#[derive(Clone, Debug)]
enum Test {
    Ids(Vec<ClientId>),
    Type(ClientType),
    /// A field of the client, and its wanted value.
    Text(fn(&Client) -> &[u8], Vec<u8>),
    MaxAge(i64),
    Idle(i64),
    Db(i64),
    Flags(Vec<u8>),
    Capabilities(Vec<u8>),
}

/// Conditions that a connection must all meet.
#[derive(Clone, Debug, Default)]
pub(super) struct Filter {
    /// By the option's name in lower case. A name that starts with `not-` negates its test.
    tests: BTreeMap<Vec<u8>, Test>,
    skip: Skip,
}

impl Filter {
    /// A filter that matches the connection from this address.
    pub(crate) fn of_addr(addr: &[u8]) -> Filter {
        let test = Test::Text(|client| client.addr.as_bytes(), addr.to_vec());
        Filter { tests: [(b"addr".to_vec(), test)].into(), ..Filter::default() }
    }

    /// Reads the options from the third argument on. A repeated option replaces the earlier one, except for IDs.
    pub(crate) fn parse(cx: &ServerContext<'_>, skip: Skip) -> Result<Filter, CommandError> {
        let mut filter = Filter { skip, ..Filter::default() };
        let mut args = Args::new(cx.argv, 2);
        while let Some(option) = args.next() {
            let option = option.to_ascii_lowercase();
            let value = args.next().ok_or(CommandError::Syntax)?;
            let text = |field| Test::Text(field, value.to_vec());
            let test = match (option.as_slice(), option.strip_prefix(b"not-").unwrap_or(&option)) {
                (b"skipme", _) => {
                    filter.skip = parse_skip(value)?;
                    continue;
                }
                (b"maxage", _) => Test::MaxAge(positive(value, "maxage")?),
                (b"idle", _) => Test::Idle(positive(value, "idle")?),
                (_, b"id") => {
                    let given = parse_ids(&cx.argv[args.position() - 1..], skip)?;
                    args = Args::new(cx.argv, args.position() - 1 + given.len());
                    let mut ids =
                        if let Some(Test::Ids(ids)) = filter.tests.remove(&option) { ids } else { Vec::new() };
                    ids.extend(given);
                    Test::Ids(ids)
                }
                (_, b"type") => Test::Type(ClientType::parse(value)?),
                (_, b"addr") => text(|client| client.addr.as_bytes()),
                (_, b"laddr") => text(|client| client.laddr.as_bytes()),
                (_, b"user") => Test::Text(|client| &client.user, known_user(cx, value)?),
                (_, b"name") => text(|client| &client.name),
                (_, b"lib-name") => text(|client| &client.lib_name),
                (_, b"lib-ver") => text(|client| &client.lib_ver),
                (_, b"ip") => text(|client| ip_of(&client.addr).unwrap_or_default().as_bytes()),
                (_, b"db") => Test::Db(context::integer(value)?),
                (_, b"flags") => Test::Flags(value.to_vec()),
                (_, b"capa") => Test::Capabilities(value.to_vec()),
                _ => return Err(CommandError::Syntax),
            };
            // The negation of a mistyped value would select every client.
            if option.starts_with(b"not-") && !test.can_hold(cx.server) {
                return Err(CommandError::err(format!("Invalid value '{}' for {}", shown(value), shown(&option))));
            }
            filter.tests.insert(option, test);
        }
        Ok(filter)
    }

    /// Does a connection meet all conditions? `me` is the calling client.
    pub(crate) fn matches(&self, server: &Server, client: &Client, me: ClientId) -> bool {
        // A replica counts once: its acknowledgement link is part of its replication link, and closes with it.
        let is_ack_link =
            client.flags.has(ClientFlags::REPLICA) && server.replication.replicas.of_ack_link(client.id.0).is_some();
        !is_ack_link
            && self.tests.iter().all(|(option, test)| test.holds(server, client) != option.starts_with(b"not-"))
            && !(self.skip == Skip::Me && client.id == me)
    }
}

impl Test {
    fn can_hold(&self, server: &Server) -> bool {
        match self {
            Test::Db(db) => (0..server.keyspace.databases() as i64).contains(db),
            Test::Flags(letters) => letters.iter().all(|letter| b"ABEIMNOPRSTUbcdeirtux".contains(letter)),
            Test::Capabilities(letters) => letters.iter().all(|&letter| letter == b'r'),
            _ => true,
        }
    }

    fn holds(&self, server: &Server, client: &Client) -> bool {
        let seconds = |since: crate::base::MonoTime| (server.now.mono.since(since) / 1_000_000) as i64;
        match self {
            Test::Ids(ids) => ids.contains(&client.id),
            Test::Type(wanted) => *wanted == ClientType::of(client),
            Test::Text(field, wanted) => field(client) == wanted,
            Test::MaxAge(age) => seconds(client.created) >= *age,
            Test::Idle(idle) => seconds(client.last_interaction) >= *idle,
            Test::Db(db) => i64::from(client.db.0) == *db,
            Test::Flags(wanted) => {
                let letters = flag_letters(client);
                wanted.iter().all(|letter| letters.as_bytes().contains(letter))
            }
            Test::Capabilities(wanted) => wanted.iter().all(|&letter| letter == b'r' && client.capa_redirect),
        }
    }
}

/// The IDs at the start of `words`. `skip` tells CLIENT KILL from CLIENT LIST, whose errors differ.
fn parse_ids(words: &[&[u8]], skip: Skip) -> Result<Vec<ClientId>, CommandError> {
    let ids: Vec<i64> = words.iter().map_while(|word| crate::base::number::parse_i64(word)).collect();
    match skip {
        Skip::Me if ids.iter().min().is_none_or(|&id| id < 1) => {
            Err(CommandError::err("client-id should be greater than 0"))
        }
        Skip::Nobody if ids.is_empty() || ids.len() + 1 == words.len() => Err(CommandError::err("Invalid client ID")),
        _ => Ok(ids.into_iter().map(|id| ClientId(id.max(0) as u64)).collect()),
    }
}

fn known_user(cx: &ServerContext<'_>, name: &[u8]) -> Result<Vec<u8>, CommandError> {
    if cx.server.acl.user(name).is_some() {
        return Ok(name.to_vec());
    }
    Err(CommandError::err(format!("No such user '{}'", shown(name))))
}

fn positive(word: &[u8], what: &str) -> Result<i64, CommandError> {
    let number = crate::base::number::parse_i64(word)
        .ok_or_else(|| CommandError::err(format!("{what} is not an integer or out of range")))?;
    if number <= 0 {
        return Err(CommandError::err(format!("{what} should be greater than 0")));
    }
    Ok(number)
}

fn parse_skip(word: &[u8]) -> Result<Skip, CommandError> {
    if word.eq_ignore_ascii_case(b"yes") {
        Ok(Skip::Me)
    } else if word.eq_ignore_ascii_case(b"no") {
        Ok(Skip::Nobody)
    } else {
        Err(CommandError::Syntax)
    }
}
