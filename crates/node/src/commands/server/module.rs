//! MODULE. Many tools list the modules before they do anything else, so the built-in equivalents of Redis's modules are
//! listed. Modules cannot be loaded.

use crate::base::log;
use crate::base::quote::quoted;
use crate::config::BUILT_IN_MODULES;

use crate::resp::{CommandError, Reply};
use crate::spec::*;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext};

use crate::commands::help;

pub(super) const MODULE: Command = Command {
    info: CommandInfo {
        name: "module",
        arity: Arity::AtLeast(2),
        since: "4.0.0",
        group: Group::Server,
        complexity: "Depends on subcommand.",
        summary: "Groups the subcommands for modules.",
        flags: Flags::NONE,
        ..INFO
    },
    handler: Handler::Container(&[MODULE_HELP, MODULE_LIST, MODULE_LOAD, MODULE_LOADEX, MODULE_UNLOAD]),
};

/// The flags of the subcommands that would load or unload modules.
const CHANGE: Flags = Flags::ADMIN.or(Flags::NO_ASYNC_LOADING).or(Flags::NOSCRIPT);

const MODULE_HELP: Command = Command {
    info: CommandInfo {
        name: "help",
        arity: Arity::Exactly(2),
        since: "5.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Lists the subcommands.",
        flags: Flags::LOADING.or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(module_help),
};
fn module_help(cx: &mut ServerContext<'_>) -> CommandResult {
    help::write(
        &mut cx.reply,
        "MODULE",
        &[
            ("LIST", &["Lists the built-in modules: JSON, search, filters and sketches, and vector sets."]),
            ("LOAD <path> [<arg> ...]", &["Always fails: this server does not load modules."]),
            ("LOADEX <path> [CONFIG <name> <value> ...] [ARGS <arg> ...]", &["Always fails, like LOAD."]),
            ("UNLOAD <name>", &["Always fails: built-in modules cannot be unloaded."]),
        ],
    );
    Ok(Outcome::Done)
}

const MODULE_LIST: Command = Command {
    info: CommandInfo {
        name: "list",
        arity: Arity::Exactly(2),
        since: "4.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Lists the built-in features that Redis or Valkey provide as modules.",
        flags: Flags::ADMIN.or(Flags::NOSCRIPT),
        tips: &["nondeterministic_output_order"],
        ..INFO
    },
    handler: Handler::Server(module_list),
};
fn module_list(cx: &mut ServerContext<'_>) -> CommandResult {
    write_list(&mut cx.reply);
    Ok(Outcome::Done)
}

/// The modules, as MODULE LIST and HELLO show them.
pub(in crate::commands) fn write_list(reply: &mut Reply<'_>) {
    reply.array(BUILT_IN_MODULES.len());
    for module in BUILT_IN_MODULES {
        reply.map(4);
        reply.bulk(b"name");
        reply.bulk(module.name.as_bytes());
        reply.bulk(b"ver");
        reply.int(module.version);
        reply.bulk(b"path");
        reply.bulk(b"");
        reply.bulk(b"args");
        reply.array(0);
    }
}

const MODULE_LOAD: Command = Command {
    info: CommandInfo {
        name: "load",
        arity: Arity::AtLeast(3),
        since: "4.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Refuses to load a module.",
        flags: CHANGE,
        arguments: &[string("path"), string("arg").multiple().optional()],
        ..INFO
    },
    handler: Handler::Server(module_load),
};

const MODULE_LOADEX: Command = Command {
    info: CommandInfo {
        name: "loadex",
        arity: Arity::AtLeast(3),
        since: "7.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Refuses to load a module with settings.",
        flags: CHANGE,
        arguments: &[
            string("path"),
            block("configs", &[string("name"), string("value")]).token("CONFIG").multiple_token().optional(),
            string("args").token("ARGS").multiple().optional(),
        ],
        ..INFO
    },
    handler: Handler::Server(module_load),
};
fn module_load(cx: &mut ServerContext<'_>) -> CommandResult {
    log::warning(&format!("Cannot load module {}: modules are not supported", quoted(cx.argv[2])));
    Err(CommandError::err("Error loading the extension. Please check the server logs."))
}

const MODULE_UNLOAD: Command = Command {
    info: CommandInfo {
        name: "unload",
        arity: Arity::Exactly(3),
        since: "4.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Refuses to unload a module.",
        flags: CHANGE,
        arguments: &[string("name")],
        ..INFO
    },
    handler: Handler::Server(module_unload),
};
fn module_unload(_: &mut ServerContext<'_>) -> CommandResult {
    Err(CommandError::err("Error unloading module: no such module with that name"))
}
