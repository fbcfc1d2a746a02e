//! The subcommands of ACL that manage roles, as in Valkey 9.2.

use super::acl_permissions::{Form, write_permissions};
use crate::base::shown::shown;
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::{Command, CommandResult, Handler, Outcome, ServerContext, external_users, next_start, permission};

const READING: CommandInfo = CommandInfo {
    since: "9.2.0",
    group: Group::Server,
    complexity: "O(N), N the number of users",
    flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
    ..INFO
};
const CHANGING: CommandInfo = CommandInfo {
    arity: Arity::AtLeast(3),
    tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
    ..READING
};

pub(super) const SETROLE: Command = Command {
    info: CommandInfo {
        name: "setrole",
        summary: "Creates or modifies a role by applying ACL rules.",
        properties: Properties::CHANGES_USERS,
        arguments: &[string("rolename"), string("rule").multiple().optional()],
        ..CHANGING
    },
    handler: Handler::Server(setrole),
};
fn setrole(cx: &mut ServerContext<'_>) -> CommandResult {
    let new = permission::new_channels(&cx.server.config);
    next_start::check_names(cx.server, "role", &[cx.argv[2]]).map_err(CommandError::err)?;
    cx.server.acl.set_role(cx.argv[2], &cx.argv[3..], new).map_err(CommandError::err)?;
    external_users::note_changes(cx.server, "role", &[cx.argv[2]]);
    let is_lost = permission::follow_users(cx.server, Some(cx.client));
    cx.reply.ok();
    Ok(if is_lost { Outcome::Close } else { Outcome::Done })
}

pub(super) const DELROLE: Command = Command {
    info: CommandInfo {
        name: "delrole",
        summary: "Removes roles that no user has.",
        arguments: &[string("rolename").multiple()],
        ..CHANGING
    },
    handler: Handler::Server(delrole),
};
fn delrole(cx: &mut ServerContext<'_>) -> CommandResult {
    let names = &cx.argv[2..];
    next_start::check_names(cx.server, "role", names).map_err(CommandError::err)?;
    let acl = &mut cx.server.acl;
    if let Some(name) = names.iter().find(|name| !acl.users_of_role(name).is_empty()) {
        let text = format!("Role '{}' is assigned to one or more users. Remove it from them first.", shown(name));
        return Err(CommandError::err(text));
    }
    cx.reply.int(names.iter().filter(|name| acl.remove_role(name)).count() as i64);
    external_users::note_changes(cx.server, "role", names);
    Ok(Outcome::Done)
}

pub(super) const GETROLE: Command = Command {
    info: CommandInfo {
        name: "getrole",
        arity: Arity::Exactly(3),
        summary: "Shows the permissions and the users of a role.",
        arguments: &[string("rolename")],
        ..READING
    },
    handler: Handler::Server(getrole),
};
fn getrole(cx: &mut ServerContext<'_>) -> CommandResult {
    let Some(role) = cx.server.acl.role(cx.argv[2]) else {
        cx.reply.null();
        return Ok(Outcome::Done);
    };
    cx.reply.map(Form::Valkey.permission_fields() + 1);
    write_permissions(&mut cx.reply, role, Form::Valkey);
    let users = cx.server.acl.users_of_role(&role.name);
    cx.reply.bulk(b"users");
    cx.reply.array(users.len());
    for name in &users {
        cx.reply.bulk(name);
    }
    Ok(Outcome::Done)
}

pub(super) const ROLES: Command = Command {
    info: CommandInfo {
        name: "roles",
        arity: Arity::Exactly(2),
        complexity: "O(N), N the number of roles",
        summary: "Lists the names of all roles.",
        ..READING
    },
    handler: Handler::Server(roles),
};
fn roles(cx: &mut ServerContext<'_>) -> CommandResult {
    let roles = cx.server.acl.roles();
    cx.reply.array(roles.len());
    for role in &roles {
        cx.reply.bulk(&role.name);
    }
    Ok(Outcome::Done)
}
