//! Top-k lists: TOPK.*.

use smallvec::SmallVec;

use crate::base::number::parse_f64;
use crate::commands::elements::reply_double;
use crate::resp::Reply;
use crate::spec::*;
use crate::state::{Command, CommandResult, DataContext, Handler, Outcome};
use crate::types::sketch::{DEPTH_MAX, INCREMENT_MAX, K_MAX, TopK, TopKParameters};

use super::{
    MemoryLimit, READ, READ_WRITE_KEYS, WRITE, abbreviates, create, error, lookup, parse_within, reply_ok, update,
    wrong_arity,
};

/// The commands of this family.
pub const COMMANDS: &[Command] = &[TOPK_ADD, TOPK_COUNT, TOPK_INCRBY, TOPK_INFO, TOPK_LIST, TOPK_QUERY, TOPK_RESERVE];

const READS: Categories = Categories::TOPK.or(Categories::READ);
const WRITES: Categories = Categories::TOPK.or(Categories::WRITE);

const NO_KEY: &str = "TopK: key does not exist";
/// RedisBloom's error text, including its repeated spaces.
const BAD_INCREMENT: &str = concat!(
    "TopK: increment must be an integer greater or equal to 0",
    "                            and smaller or equal to 100,000"
);

const TOPK_RESERVE: Command = Command {
    info: CommandInfo {
        name: "topk.reserve",
        arity: Arity::AtLeast(3),
        since: "2.0.0",
        complexity: "O(K), K the length of the list",
        summary: "Creates an empty top-k list.",
        categories: WRITES.or(Categories::FAST),
        arguments: &[
            key("key", 0),
            integer("topk"),
            block("params", &[integer("width"), integer("depth"), double("decay")]).optional(),
        ],
        ..WRITE
    },
    handler: Handler::Data(topk_reserve),
};
fn topk_reserve(cx: &mut DataContext<'_>) -> CommandResult {
    if ![3, 6].contains(&cx.argv.len()) {
        return Err(wrong_arity(cx.argv));
    }
    if cx.db.lookup_before_write(cx.argv[1]).is_some() {
        return Err(error("TopK: key already exists"));
    }
    let parse = |arg, max: u32, text| parse_within(arg, 1..=max.into()).map(|value| value as u32).ok_or(error(text));
    let k = parse(cx.argv[2], K_MAX, "TopK: invalid k")?;
    let parameters = match cx.argv[3..] {
        [width, depth, decay] => TopKParameters {
            k,
            width: parse(width, u32::MAX, "TopK: invalid width")?,
            depth: parse(depth, DEPTH_MAX, "TopK: invalid depth")?,
            decay: parse_f64(decay)
                .filter(|&decay| decay > 0.0 && decay <= 1.0)
                .ok_or(error("TopK: invalid decay value. must be '<= 1' & '> 0'"))?,
        },
        _ => TopKParameters { k, width: 8, depth: 7, decay: 0.9 },
    };
    let topk = TopK::new(parameters, MemoryLimit::of(cx).budget(0));
    create(cx, topk.map_err(|_| error("ERR Insufficient memory to create topk data structure"))?);
    reply_ok(cx)
}

const TOPK_ADD: Command = Command {
    info: CommandInfo {
        name: "topk.add",
        arity: Arity::AtLeast(3),
        since: "2.0.0",
        complexity: "O(K+D) for each item, K the length of the list and D the depth",
        summary: "Counts items in a top-k list, and returns the items that they expel.",
        categories: WRITES,
        keys: READ_WRITE_KEYS,
        arguments: &[key("key", 0), string("item").multiple()],
        ..WRITE
    },
    handler: Handler::Data(topk_add),
};
fn topk_add(cx: &mut DataContext<'_>) -> CommandResult {
    let add_all = |topk: &mut TopK| {
        cx.reply.array(cx.argv.len() - 2);
        for item in cx.argv[2..].iter() {
            reply_expelled(&mut cx.reply, topk.add(item, 1).as_deref());
        }
    };
    update(&mut cx.db, cx.argv[1], add_all)?.ok_or(error(NO_KEY))?;
    cx.db.modified(cx.argv[1]);
    Ok(Outcome::Done)
}

const TOPK_INCRBY: Command = Command {
    info: CommandInfo {
        name: "topk.incrby",
        arity: Arity::AtLeast(4),
        since: "2.0.0",
        complexity: "O(K+D*I) for each item at worst, K the length of the list, D the depth and I the increment",
        summary: "Increases the counts of items in a top-k list, and returns the items that they expel.",
        categories: WRITES,
        keys: READ_WRITE_KEYS,
        arguments: &[key("key", 0), block("item_increment", &[string("item"), integer("increment")]).multiple()],
        ..WRITE
    },
    handler: Handler::Data(topk_incrby),
};
fn topk_incrby(cx: &mut DataContext<'_>) -> CommandResult {
    let (pairs, []) = cx.argv[2..].as_chunks::<2>() else { return Err(wrong_arity(cx.argv)) };
    // The items before an invalid increment are counted, and the reply ends with an error.
    let increments: SmallVec<i64, 16> =
        pairs.iter().map_while(|[_, increment]| parse_within(increment, 0..=INCREMENT_MAX.into())).collect();
    let valid = increments.len();
    let has_invalid = increments.len() < pairs.len();
    let add_all = |topk: &mut TopK| {
        cx.reply.array(valid + usize::from(has_invalid));
        for ([item, _], increment) in pairs.iter().zip(increments) {
            reply_expelled(&mut cx.reply, topk.add(item, increment as u32).as_deref());
        }
    };
    update(&mut cx.db, cx.argv[1], add_all)?.ok_or(error(NO_KEY))?;
    if has_invalid {
        cx.reply.error(BAD_INCREMENT);
    }
    if valid > 0 {
        cx.db.modified(cx.argv[1]);
        if has_invalid {
            cx.propagate_as(&cx.argv[..2 + 2 * valid]);
        }
    }
    Ok(Outcome::Done)
}

const TOPK_QUERY: Command = Command {
    info: CommandInfo {
        name: "topk.query",
        arity: Arity::AtLeast(3),
        since: "2.0.0",
        complexity: "O(K) for each item, K the length of the list",
        summary: "Reports for each item whether it is in a top-k list.",
        categories: READS,
        arguments: &[key("key", 0), string("item").multiple()],
        ..READ
    },
    handler: Handler::Data(topk_query),
};
fn topk_query(cx: &mut DataContext<'_>) -> CommandResult {
    let topk = lookup::<TopK>(&mut cx.db, cx.argv[1])?.ok_or(error(NO_KEY))?;
    cx.reply.array(cx.argv.len() - 2);
    for item in cx.argv[2..].iter() {
        cx.reply.bool(topk.contains(item));
    }
    Ok(Outcome::Done)
}

const TOPK_COUNT: Command = Command {
    info: CommandInfo {
        name: "topk.count",
        arity: Arity::AtLeast(3),
        since: "2.0.0",
        complexity: "O(K+D) for each item, K the length of the list and D the depth",
        summary: "Estimates the counts of items in a top-k list.",
        categories: READS,
        arguments: &[key("key", 0), string("item").multiple()],
        ..READ
    },
    handler: Handler::Data(topk_count),
};
fn topk_count(cx: &mut DataContext<'_>) -> CommandResult {
    let topk = lookup::<TopK>(&mut cx.db, cx.argv[1])?.ok_or(error(NO_KEY))?;
    cx.reply.array(cx.argv.len() - 2);
    for item in cx.argv[2..].iter() {
        cx.reply.int(topk.count(item).into());
    }
    Ok(Outcome::Done)
}

const TOPK_LIST: Command = Command {
    info: CommandInfo {
        name: "topk.list",
        arity: Arity::AtLeast(2),
        since: "2.0.0",
        complexity: "O(K*log(K)), K the length of the list",
        summary: "Returns the items of a top-k list, the most frequent first.",
        categories: READS,
        arguments: &[key("key", 0), token("withcount", "WITHCOUNT").optional()],
        ..READ
    },
    handler: Handler::Data(topk_list),
};
fn topk_list(cx: &mut DataContext<'_>) -> CommandResult {
    let has_counts = match cx.argv[2..] {
        [] => false,
        [option] if abbreviates(option, "WITHCOUNT") => true,
        [_] => return Err(error("WITHCOUNT keyword expected")),
        _ => return Err(wrong_arity(cx.argv)),
    };
    let list = lookup::<TopK>(&mut cx.db, cx.argv[1])?.ok_or(error(NO_KEY))?.list();
    cx.reply.array(list.len() * (1 + usize::from(has_counts)));
    for (item, count) in list {
        cx.reply.bulk(item);
        if has_counts {
            cx.reply.int(count.into());
        }
    }
    Ok(Outcome::Done)
}

const TOPK_INFO: Command = Command {
    info: CommandInfo {
        name: "topk.info",
        arity: Arity::Exactly(2),
        since: "2.0.0",
        summary: "Returns the parameters of a top-k list.",
        categories: READS.or(Categories::FAST),
        arguments: &[key("key", 0)],
        ..READ
    },
    handler: Handler::Data(topk_info),
};
fn topk_info(cx: &mut DataContext<'_>) -> CommandResult {
    let topk = lookup::<TopK>(&mut cx.db, cx.argv[1])?.ok_or(error(NO_KEY))?;
    let TopKParameters { k, width, depth, decay } = topk.parameters();
    cx.reply.map(4);
    for (name, value) in [("k", k), ("width", width), ("depth", depth)] {
        cx.reply.simple(name);
        cx.reply.int(value.into());
    }
    cx.reply.simple("decay");
    reply_double(&mut cx.reply, decay);
    Ok(Outcome::Done)
}

fn reply_expelled(reply: &mut Reply<'_>, item: Option<&[u8]>) {
    match item {
        Some(item) => reply.bulk(item),
        None => reply.null(),
    }
}
