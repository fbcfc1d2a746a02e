//! CONFIG INFO: the type, flags and valid values of directives.

use crate::config::{Directive, Flags as DirectiveFlags, Shape, set};
use crate::resp::Reply;
use crate::spec::*;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext};

pub(super) const CONFIG_INFO: Command = Command {
    info: CommandInfo {
        name: "info",
        arity: Arity::AtLeast(3),
        since: "9.2.0",
        group: Group::Server,
        complexity: "O(N) where N is the number of directives given",
        summary: "Describes the type, flags and valid values of directives, by name or pattern.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        arguments: &[string("parameter").multiple()],
        ..INFO
    },
    handler: Handler::Server(config_info),
};

fn config_info(cx: &mut ServerContext<'_>) -> CommandResult {
    let found = set::find(&cx.argv[2..]);
    cx.reply.array(found.len());
    for (name, directive) in found {
        describe(&mut cx.reply, &name.to_ascii_lowercase(), directive);
    }
    Ok(Outcome::Done)
}

/// Describes a directive under `name`, which may be an alias.
fn describe(reply: &mut Reply<'_>, name: &[u8], directive: &Directive) {
    let other_name = directive.names.iter().find(|other| other.as_bytes() != name);
    let range = range_of(&directive.shape);
    let choices = if let Shape::Choice(choices) = directive.shape { Some(choices) } else { None };
    reply.map(3 + usize::from(other_name.is_some()) + usize::from(range.is_some() || choices.is_some()));
    reply.bulk(b"name");
    reply.bulk(name);
    reply.bulk(b"type");
    reply.bulk(match directive.shape {
        _ if range.is_some() => b"numeric",
        Shape::Bool => b"bool",
        Shape::Choice(_) => b"enum",
        Shape::Text(_) => b"string",
        _ => b"special",
    });
    reply.bulk(b"flags");
    write_texts(reply, &flag_names(name, directive));
    if let Some(other_name) = other_name {
        reply.bulk(b"alias");
        reply.bulk(other_name.as_bytes());
    }
    if let Some(choices) = choices {
        reply.bulk(b"values");
        write_texts(reply, choices);
    }
    if let Some([min, max]) = range {
        reply.bulk(b"range");
        reply.array(2);
        reply.bulk_int(min);
        reply.bulk_int(max);
    }
}

/// The least and the greatest value of a number.
fn range_of(shape: &Shape) -> Option<[i64; 2]> {
    match *shape {
        Shape::Int { min, max } | Shape::Memory { min, max } => Some([min, max]),
        Shape::Octal { max } => Some([0, max]),
        Shape::MemoryOrPercent | Shape::MemoryOrShareOfProcess => Some([0, i64::MAX]),
        Shape::Bool | Shape::Choice(_) | Shape::Text(_) | Shape::Words(_) => None,
    }
}

fn flag_names(name: &[u8], directive: &Directive) -> Vec<&'static str> {
    let has = |flag| directive.flags.contains(flag);
    let flags = [
        ("immutable", has(DirectiveFlags::IMMUTABLE)),
        ("sensitive", has(DirectiveFlags::SENSITIVE)),
        ("multi-arg", directive.is_list),
        ("hidden", has(DirectiveFlags::HIDDEN)),
        ("protected", has(DirectiveFlags::PROTECTED)),
        ("deny-loading", has(DirectiveFlags::DENY_LOADING)),
        ("alias", name != directive.name().as_bytes()),
        ("volatile", has(DirectiveFlags::VOLATILE)),
    ];
    flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).collect()
}

fn write_texts(reply: &mut Reply<'_>, texts: &[&str]) {
    reply.array(texts.len());
    for text in texts {
        reply.bulk(text.as_bytes());
    }
}
