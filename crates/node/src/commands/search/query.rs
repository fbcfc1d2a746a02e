//! Commands that read an index.

use crate::resp::CommandError;
use crate::search::Kind;
use crate::service::search::access::Caller;
use crate::service::search::cursor::{self, Page};
use crate::service::search::vocabulary::explain;
use crate::service::search::{QueryTask, SearchContext, is_alone, scheduler};
use crate::spec::*;
use crate::state::context::{self, Args};
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext};

use super::READ;

pub(crate) const COMMANDS: &[Command] = &[
    FT_SEARCH,
    FT_AGGREGATE,
    FT_INFO,
    FT_TAGVALS,
    FT_CURSOR,
    FT_HYBRID,
    FT_PROFILE,
    FT_SPELLCHECK,
    FT_EXPLAIN,
    FT_EXPLAINCLI,
];

const PARAMS: Argument =
    block("params", &[integer("count"), string("name-and-value").multiple()]).token("PARAMS").optional();
const LIMIT: Argument = block("limit", &[integer("offset"), integer("count")]).token("LIMIT").optional();
const TIMEOUT: Argument = integer("milliseconds").token("TIMEOUT").optional();
const DIALECT: Argument = integer("dialect").token("DIALECT").optional();

const FT_SEARCH: Command = Command {
    info: CommandInfo {
        name: "ft.search",
        arity: Arity::AtLeast(3),
        complexity: "O(N), N the number of matches",
        summary: "Returns the documents that match a query.",
        arguments: &[
            string("index"),
            string("query"),
            token("nocontent", "NOCONTENT").optional(),
            token("withscores", "WITHSCORES").optional(),
            block("return", &[integer("count"), string("field").multiple()]).token("RETURN").optional(),
            block(
                "sortby",
                &[string("field"), oneof("order", &[token("asc", "ASC"), token("desc", "DESC")]).optional()],
            )
            .token("SORTBY")
            .optional(),
            LIMIT,
            PARAMS,
            TIMEOUT,
            DIALECT,
        ],
        ..READ
    },
    handler: Handler::Server(|cx| query(cx, Kind::Search)),
};

const FT_AGGREGATE: Command = Command {
    info: CommandInfo {
        name: "ft.aggregate",
        summary: "Groups, transforms and sorts the documents that match a query.",
        arguments: &[
            string("index"),
            string("query"),
            string("step").optional().multiple(),
            token("withcursor", "WITHCURSOR").optional(),
            PARAMS,
            TIMEOUT,
            DIALECT,
        ],
        ..FT_SEARCH.info
    },
    handler: Handler::Server(|cx| query(cx, Kind::Aggregate)),
};

const FT_INFO: Command = Command {
    info: CommandInfo {
        name: "ft.info",
        arity: Arity::Exactly(2),
        summary: "Returns the definition and the statistics of an index.",
        arguments: &[string("index")],
        ..READ
    },
    handler: Handler::Server(|cx| query(cx, Kind::Info)),
};

const FT_TAGVALS: Command = Command {
    info: CommandInfo {
        name: "ft.tagvals",
        arity: Arity::Exactly(3),
        complexity: "O(N), N the number of distinct tags",
        summary: "Returns the distinct tags of a field.",
        categories: READ.categories.or(Categories::SLOW).or(Categories::DANGEROUS),
        arguments: &[string("index"), string("field")],
        ..READ
    },
    handler: Handler::Server(|cx| query(cx, Kind::TagValues)),
};

const FT_HYBRID: Command = Command {
    info: CommandInfo {
        name: "ft.hybrid",
        arity: Arity::AtLeast(7),
        summary: "Fuses the results of a text search and a vector search.",
        arguments: &[
            string("index"),
            string("query").token("SEARCH"),
            block("vsim", &[string("field"), string("vector")]).token("VSIM"),
            string("clause").optional().multiple(),
            PARAMS,
            TIMEOUT,
        ],
        ..FT_SEARCH.info
    },
    handler: Handler::Server(|cx| query(cx, Kind::Aggregate)),
};

const FT_PROFILE: Command = Command {
    info: CommandInfo {
        name: "ft.profile",
        arity: Arity::AtLeast(5),
        summary: "Runs a query, and reports its duration on each shard.",
        arguments: &[
            string("index"),
            oneof("type", &[token("search", "SEARCH"), token("aggregate", "AGGREGATE"), token("hybrid", "HYBRID")]),
            token("limited", "LIMITED").optional(),
            string("argument").token("QUERY").multiple(),
        ],
        ..FT_SEARCH.info
    },
    handler: Handler::Server(|cx| query(cx, Kind::Aggregate)),
};

const FT_SPELLCHECK: Command = Command {
    info: CommandInfo {
        name: "ft.spellcheck",
        arity: Arity::AtLeast(3),
        complexity: "O(N) for each word of the query, N the number of distinct words",
        summary: "Suggests corrections for the words of a query.",
        arguments: &[
            string("index"),
            string("query"),
            integer("distance").token("DISTANCE").optional(),
            block(
                "terms",
                &[oneof("use", &[token("include", "INCLUDE"), token("exclude", "EXCLUDE")]), string("dictionary")],
            )
            .token("TERMS")
            .optional()
            .multiple(),
            DIALECT,
        ],
        ..READ
    },
    // Like FT.INFO, it reads statistics of whole shards, and does not follow migrating keys.
    handler: Handler::Server(|cx| query(cx, Kind::Info)),
};

const FT_EXPLAIN: Command = Command {
    info: CommandInfo {
        name: "ft.explain",
        arity: Arity::AtLeast(3),
        complexity: "O(N), N the length of the query",
        summary: "Returns the parsed form of a query.",
        arguments: &[string("index"), string("query"), PARAMS, DIALECT],
        ..READ
    },
    handler: Handler::Server(|cx| {
        let text = explain(cx)?;
        cx.reply.bulk(&text);
        Ok(Outcome::Done)
    }),
};

const FT_EXPLAINCLI: Command = Command {
    info: CommandInfo {
        name: "ft.explaincli",
        summary: "Returns the parsed form of a query, line by line.",
        ..FT_EXPLAIN.info
    },
    handler: Handler::Server(|cx| {
        let text = explain(cx)?;
        let lines = text.split(|byte| *byte == b'\n');
        cx.reply.array(lines.clone().count());
        for line in lines {
            cx.reply.bulk(line);
        }
        Ok(Outcome::Done)
    }),
};

fn query(cx: &mut ServerContext<'_>, kind: Kind) -> CommandResult {
    if !is_alone(cx.server) && !scheduler::may_wait(cx) {
        return Err(scheduler::cannot_wait());
    }
    let caller = Caller::of(cx);
    let task = QueryTask::new(cx.server, kind, caller, &cx.argv[1..])?;
    scheduler::run_command(cx, task)
}

const FT_CURSOR: Command = Command {
    info: CommandInfo {
        name: "ft.cursor",
        arity: Arity::AtLeast(4),
        complexity: "O(N), N the number of rows returned",
        summary: "Reads or deletes a cursor of FT.AGGREGATE.",
        arguments: &[
            oneof("action", &[token("read", "READ"), token("del", "DEL")]),
            string("index"),
            integer("cursor"),
            integer("count").token("COUNT").optional(),
        ],
        tips: &["request_policy:special"],
        ..READ
    },
    handler: Handler::Server(ft_cursor),
};
fn ft_cursor(cx: &mut ServerContext<'_>) -> CommandResult {
    let id = context::integer(cx.argv[3]).map_err(|_| CommandError::coded("Bad cursor ID"))? as u64;
    let caller = Caller::of(cx);
    let mut args = Args::new(cx.argv, 4);
    let count = if args.take_word("COUNT") { Some(args.integer()?) } else { None };
    let count = count.map(|count| usize::try_from(count).map_err(|_| CommandError::NotPositive)).transpose()?;
    match (&cx.argv[1].to_ascii_uppercase()[..], args.left()) {
        (b"READ", 0) => {
            let page = Page::next(&mut SearchContext::of(cx.server), &caller, id, count)?;
            scheduler::run_command(cx, page)
        }
        (b"DEL", 0) => {
            cursor::take(&mut cx.server.search, &cx.server.keyspace, &caller.user, id)
                .ok_or(CommandError::coded("Cursor does not exist"))?;
            cx.reply.ok();
            Ok(Outcome::Done)
        }
        _ => Err(CommandError::Syntax),
    }
}
