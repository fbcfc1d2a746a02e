//! The commands that select series by label. They name no keys, so any node of a cluster accepts them.

use super::range::{AGGREGATION, COUNT, FROM, TIMES, TO, VALUES};
use super::{LATEST, READ};
use crate::resp::CommandError;
use crate::service::task::{is_alone, scheduler};
use crate::service::{LabelQuery, ShardRequest};
use crate::spec::*;
use crate::state::{Command, CommandResult, Handler, ServerContext, permission};

pub(crate) const COMMANDS: &[Command] = &[TS_MGET, TS_MRANGE, TS_MREVRANGE, TS_QUERYINDEX, TS_QUERYLABELS, TS_SELECT];

const FILTER: Argument = string("filter").token("FILTER").multiple();
const LABELS: Argument =
    oneof("labels", &[token("withlabels", "WITHLABELS"), string("label").token("SELECTED_LABELS").multiple()])
        .optional();

const TS_QUERYINDEX: Command = Command {
    info: CommandInfo {
        name: "ts.queryindex",
        arity: Arity::AtLeast(2),
        complexity: "O(N), N the number of time series that match the most selective filter",
        summary: "Returns the keys of the time series that match filters.",
        keys: &[],
        arguments: &[string("filter").multiple()],
        ..READ
    },
    handler: Handler::Server(select),
};

const TS_QUERYLABELS: Command = Command {
    info: CommandInfo {
        name: "ts.querylabels",
        since: "8.10.0",
        summary: "Returns the label names, or the values of a label, of the time series that match filters.",
        arguments: &[oneof("kind", &[token("labels", "LABELS"), string("label").token("VALUES")]), FILTER.optional()],
        ..TS_QUERYINDEX.info
    },
    handler: Handler::Server(select),
};

const TS_MGET: Command = Command {
    info: CommandInfo {
        name: "ts.mget",
        arity: Arity::AtLeast(3),
        summary: "Returns the latest sample of each time series that matches filters.",
        arguments: &[LATEST, LABELS, FILTER],
        ..TS_QUERYINDEX.info
    },
    handler: Handler::Server(select),
};

const TS_MRANGE: Command = Command {
    info: CommandInfo {
        name: "ts.mrange",
        arity: Arity::AtLeast(5),
        complexity: "That of TS.RANGE for each time series that matches",
        summary: "Returns a range of each time series that matches filters, or of groups of them.",
        arguments: &[
            FROM,
            TO,
            LATEST,
            TIMES,
            VALUES,
            LABELS,
            COUNT,
            AGGREGATION,
            token("excludeempty", "EXCLUDEEMPTY").optional(),
            FILTER,
            block("group", &[string("label").token("GROUPBY"), string("reducer").token("REDUCE")]).optional(),
        ],
        ..TS_QUERYINDEX.info
    },
    handler: Handler::Server(select),
};

const TS_MREVRANGE: Command = Command {
    info: CommandInfo {
        name: "ts.mrevrange",
        since: "1.4.0",
        summary: "Like TS.MRANGE, with the latest sample first.",
        ..TS_MRANGE.info
    },
    handler: Handler::Server(select),
};

fn select(cx: &mut ServerContext<'_>) -> CommandResult {
    if !is_alone(cx.server) && !scheduler::may_wait(cx) {
        return Err(scheduler::cannot_wait());
    }
    let task = LabelQuery::new(cx)?;
    scheduler::run_command(cx, task)
}

const TS_SELECT: Command = Command {
    info: CommandInfo {
        name: "_ts.select",
        arity: Arity::Exactly(3),
        summary: "Runs this shard's part of a query by label for another node.",
        flags: READ.flags.or(Flags::ADMIN).or(Flags::NOSCRIPT).or(Flags::NO_MULTI),
        categories: Categories::TIMESERIES,
        arguments: &[integer("version"), string("request")],
        is_internal: true,
        ..TS_QUERYINDEX.info
    },
    handler: Handler::Server(select_for_node),
};
fn select_for_node(cx: &mut ServerContext<'_>) -> CommandResult {
    // The request names the user that it runs as, so its sender must be one that can read all data anyway.
    let psync = cx.server.commands.lookup(b"psync");
    let index = cx.server.clients.index_of(cx.client);
    if psync
        .zip(index)
        .is_none_or(|(id, index)| permission::check(cx.server, index, id, &[b"psync", b"?", b"-1"]).is_err())
    {
        return Err(CommandError::coded("NOPERM This command also requires the permission to run PSYNC"));
    }
    let task = ShardRequest::new(cx.server, cx.argv[1], cx.argv[2])?;
    scheduler::run_command(cx, task)
}
