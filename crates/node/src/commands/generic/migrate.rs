//! MIGRATE: moves keys to another server.

use std::collections::BTreeSet;

use crate::base::CommitEpoch;
use crate::keyspace::Notify;
use crate::resp::CommandError;
use crate::service::cluster::migrate;
use crate::spec::*;
use crate::state::client::{Block, TimeoutReply};
use crate::state::context::{self, Args};
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext, Target, Transfer};

/// The default I/O timeout, in milliseconds.
const TIMEOUT_MS: i64 = 1000;
const MOVED: KeyFlags = KeyFlags::RW.or(KeyFlags::ACCESS).or(KeyFlags::DELETE);

pub(super) const MIGRATE: Command = Command {
    info: CommandInfo {
        name: "migrate",
        arity: Arity::AtLeast(6),
        since: "2.6.0",
        group: Group::Generic,
        complexity: "O(N) where N is the size of the values",
        summary: "Moves keys to another server.",
        flags: Flags::WRITE.or(Flags::MOVABLEKEYS),
        categories: Categories::DANGEROUS.or(Categories::KEYSPACE),
        keys: &[
            KeySpec::at(3, MOVED),
            KeySpec {
                flags: MOVED.or(KeyFlags::INCOMPLETE),
                begin: Begin::Keyword("KEYS", -2),
                find: Find::Range { last: -1, step: 1, limit: 0 },
            },
        ],
        arguments: &[
            string("host"),
            integer("port"),
            oneof("key-selector", &[key("key", 0), token("empty-string", "")]),
            integer("destination-db"),
            integer("timeout"),
            token("copy", "COPY").optional().since("3.0.0"),
            token("replace", "REPLACE").optional().since("3.0.0"),
            oneof(
                "authentication",
                &[
                    string("auth").token("AUTH").since("4.0.7").display("password"),
                    block("auth2", &[string("username"), string("password")]).token("AUTH2").since("6.0.0"),
                ],
            )
            .optional(),
            key("keys", 1).token("KEYS").optional().multiple().since("3.0.6").display("key"),
        ],
        tips: &["nondeterministic_output"],
        ..INFO
    },
    handler: Handler::Server(migrate),
};

fn migrate(cx: &mut ServerContext<'_>) -> CommandResult {
    let mut copies = false;
    let mut replaces = false;
    let mut auth = Vec::new();
    let mut keys = vec![cx.argv[3]];
    let mut args = Args::new(cx.argv, 6);
    while args.left() > 0 {
        let position = args.position();
        if args.take_word("COPY") {
            copies = true;
        } else if args.take_word("REPLACE") {
            replaces = true;
        } else if args.left() >= 2 && args.take_word("AUTH") {
            auth = vec![b"AUTH".to_vec(), args.required()?.to_vec()];
        } else if args.left() >= 3 && args.take_word("AUTH2") {
            auth = vec![b"AUTH".to_vec(), args.required()?.to_vec(), args.required()?.to_vec()];
        } else if args.take_word("KEYS") {
            if !cx.argv[3].is_empty() {
                return Err(CommandError::err(
                    "When using MIGRATE KEYS option, the key argument must be set to the empty string",
                ));
            }
            keys = cx.argv[position + 1..].to_vec();
            break;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let timeout_ms = context::integer(cx.argv[5])?;
    let target_db = context::integer(cx.argv[4])?;
    let port = std::str::from_utf8(cx.argv[2]).ok().and_then(|port| port.parse().ok());
    let port = port.ok_or(CommandError::coded("IOERR error or timeout connecting to the client"))?;
    let client = cx.client;
    let db = cx.server.clients.get(client).map(|client| client.db).unwrap_or_default();
    let mut seen = BTreeSet::new();
    keys.retain(|key| {
        let mut db = cx.server.keyspace.db(db);
        let exists = db.exists(key);
        if !exists {
            db.notify(Notify::KEY_MISS, "keymiss", key);
        }
        exists && seen.insert(*key)
    });
    if keys.is_empty() {
        cx.reply.simple("NOKEY");
        return Ok(Outcome::Done);
    }
    if cx.deny_blocking {
        return Err(CommandError::err("MIGRATE waits for the other server, so transactions and scripts can't call it"));
    }
    let number = cx.server.migrations.next_number();
    let transfer = Transfer {
        number,
        client,
        db,
        target_db,
        silence_us_max: if timeout_ms <= 0 { TIMEOUT_MS } else { timeout_ms }.saturating_mul(1000) as u64,
        copies,
        replaces,
        auth,
        keys: keys.into_iter().map(<[u8]>::to_vec).collect(),
        refused_blessings: Default::default(),
        error: None,
        epoch: CommitEpoch::NONE,
    };
    let target = Target { host: String::from_utf8_lossy(cx.argv[1]).into_owned(), port };
    migrate::begin(cx.server, target, transfer);
    Ok(Outcome::Block(Block::without_keys(0, TimeoutReply::Migrated { number })))
}
