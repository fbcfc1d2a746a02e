//! The ACL command: managing users and their permissions.
//! <https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl/>

use std::path::Path;

use crate::acl::{self, DEFAULT_USER, catalog, file, role_text};
use crate::base::disk::Readers;
use crate::base::number::format_f64;
use crate::base::sha::sha256;
use crate::base::shown::shown;
use crate::base::{disk, log};
use crate::resp::CommandError;
use crate::spec::*;
use crate::state::permission::check_user;
use crate::state::{
    Command, CommandResult, Handler, Outcome, Server, ServerContext, context, external_users, next_start, permission,
};

use super::acl_permissions::{Form, write_permissions};
use super::{acl_roles, help};

/// The commands of this family.
pub(crate) const COMMANDS: &[Command] = &[ACL];

/// The default and maximum password size of ACL GENPASS, in bits.
const GENPASS_BITS: i64 = 256;
const GENPASS_BITS_MAX: i64 = 4096;
/// The default number of entries in the reply of ACL LOG.
const LOG_COUNT: usize = 10;

const ACL: Command = Command {
    info: CommandInfo {
        name: "acl",
        arity: Arity::AtLeast(2),
        since: "6.0.0",
        group: Group::Server,
        complexity: "Depends on subcommand.",
        summary: "Groups the subcommands that manage users and their permissions.",
        flags: Flags::NONE,
        ..INFO
    },
    handler: Handler::Container(&[
        ACL_CAT,
        acl_roles::DELROLE,
        ACL_DELUSER,
        ACL_DIGEST,
        ACL_DRYRUN,
        ACL_GENPASS,
        acl_roles::GETROLE,
        ACL_GETUSER,
        ACL_HELP,
        ACL_LIST,
        ACL_LOAD,
        ACL_LOG,
        acl_roles::ROLES,
        ACL_SAVE,
        acl_roles::SETROLE,
        ACL_SETUSER,
        ACL_USERS,
        ACL_WHOAMI,
    ]),
};

const ACL_CAT: Command = Command {
    info: CommandInfo {
        name: "cat",
        arity: Arity::AtLeast(2),
        since: "6.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Lists ACL categories, or a category's commands.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::STALE),
        arguments: &[string("category").optional()],
        ..INFO
    },
    handler: Handler::Server(acl_cat),
};
fn acl_cat(cx: &mut ServerContext<'_>) -> CommandResult {
    match *cx.argv {
        [_, _] => {
            cx.reply.array(Categories::ALL.len());
            for (_, name) in Categories::ALL.iter() {
                cx.reply.bulk(name.as_bytes());
            }
        }
        [_, _, name] => {
            let unknown = || CommandError::err(format!("Unknown category '{}'", shown(name)));
            let category = catalog::category(name).ok_or_else(unknown)?;
            let there = cx.server.acl.catalog.iter().zip(cx.server.commands.iter()).map(|(known, _)| known);
            let members = there.filter(|(_, entry)| entry.categories.has(category));
            let names: Vec<&str> = members.map(|(_, entry)| entry.name.as_str()).collect();
            cx.reply.array(names.len());
            for name in &names {
                cx.reply.bulk(name.as_bytes());
            }
        }
        _ => return Err(CommandError::subcommand_syntax("ACL", cx.argv[1])),
    }
    Ok(Outcome::Done)
}

const ACL_DELUSER: Command = Command {
    info: CommandInfo {
        name: "deluser",
        arity: Arity::AtLeast(3),
        since: "6.0.0",
        group: Group::Server,
        complexity: "O(1) amortized for a typical user",
        summary: "Removes users and closes their connections.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        arguments: &[string("username").multiple()],
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Server(acl_deluser),
};
fn acl_deluser(cx: &mut ServerContext<'_>) -> CommandResult {
    if cx.argv[2..].contains(&DEFAULT_USER) {
        return Err(CommandError::err("The 'default' user cannot be removed"));
    }
    next_start::check_names(cx.server, "user", &cx.argv[2..]).map_err(CommandError::err)?;
    let removed = cx.argv[2..].iter().filter(|name| cx.server.acl.remove(name)).count();
    external_users::note_changes(cx.server, "user", &cx.argv[2..]);
    let is_lost = permission::follow_users(cx.server, Some(cx.client));
    cx.reply.int(removed as i64);
    Ok(if is_lost { Outcome::Close } else { Outcome::Done })
}

const ACL_DRYRUN: Command = Command {
    info: CommandInfo {
        name: "dryrun",
        arity: Arity::AtLeast(4),
        since: "7.0.0",
        group: Group::Server,
        complexity: "O(1).",
        summary: "Checks whether a user is permitted to run a command, without running it.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        arguments: &[string("username"), string("command"), string("arg").multiple().optional()],
        ..INFO
    },
    handler: Handler::Server(acl_dryrun),
};
fn acl_dryrun(cx: &mut ServerContext<'_>) -> CommandResult {
    let name = cx.argv[2];
    let request = &cx.argv[3..];
    let db = i64::from(cx.db_index().0);
    let server = &*cx.server;
    let Some(user) = server.acl.user(name) else {
        return Err(CommandError::err(format!("User '{}' not found", shown(name))));
    };
    let table = &server.commands;
    let known = table.lookup(request[0]).and_then(|id| match request.get(1) {
        Some(sub) if !table.entry(id).subcommands.is_empty() => table.lookup_sub(id, sub),
        _ => Some(id),
    });
    let Some(id) = known else {
        return Err(CommandError::err(format!("Command '{}' not found", shown(request[0]))));
    };
    let entry = table.entry(id);
    if !entry.allows(request) {
        return Err(CommandError::err(format!("wrong number of arguments for '{}' command", entry.full_name)));
    }
    match check_user(server, user, id, request, db) {
        Ok(()) => cx.reply.ok(),
        Err(denied) => {
            let text = permission::verbose_refusal(server, name, id, request, denied);
            cx.reply.bulk_shown(&text);
        }
    }
    Ok(Outcome::Done)
}

const ACL_GENPASS: Command = Command {
    info: CommandInfo {
        name: "genpass",
        arity: Arity::AtLeast(2),
        since: "6.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Generates a random password in hexadecimal.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::STALE),
        arguments: &[integer("bits").optional()],
        ..INFO
    },
    handler: Handler::Server(acl_genpass),
};
fn acl_genpass(cx: &mut ServerContext<'_>) -> CommandResult {
    let bits = match *cx.argv {
        [_, _] => GENPASS_BITS,
        [_, _, bits] => context::integer(bits)?,
        _ => return Err(CommandError::subcommand_syntax("ACL", cx.argv[1])),
    };
    if !(1..=GENPASS_BITS_MAX).contains(&bits) {
        return Err(CommandError::err(format!(
            "ACL GENPASS argument must be the number of bits for the output password, a positive number up to \
             {GENPASS_BITS_MAX}"
        )));
    }
    let mut secret = [0; GENPASS_BITS_MAX as usize / 8];
    let error =
        |error: std::io::Error| CommandError::err(format!("No source of random numbers: {}", disk::reason(&error)));
    cx.server.host.fill_secret(&mut secret).map_err(error)?;
    let digits = hex::encode(secret);
    cx.reply.bulk(&digits.as_bytes()[..(bits as usize).div_ceil(4)]);
    Ok(Outcome::Done)
}

const ACL_GETUSER: Command = Command {
    info: CommandInfo {
        name: "getuser",
        arity: Arity::Exactly(3),
        since: "6.0.0",
        group: Group::Server,
        complexity: "O(N), N the number of the user's passwords and rules",
        summary: "Shows the flags, password hashes and permissions of a user.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        arguments: &[string("username")],
        ..INFO
    },
    handler: Handler::Server(acl_getuser),
};
fn acl_getuser(cx: &mut ServerContext<'_>) -> CommandResult {
    let reply = &mut cx.reply;
    let Some(user) = cx.server.acl.user(cx.argv[2]) else {
        reply.null();
        return Ok(Outcome::Done);
    };
    let roles = user.role_names();
    let form = Form::of_user(user);
    reply.map(2 + form.permission_fields() + usize::from(form == Form::Valkey));
    reply.bulk(b"flags");
    let flags = user.flags();
    reply.set(flags.len());
    for flag in &flags {
        reply.bulk(flag.as_bytes());
    }
    reply.bulk(b"passwords");
    reply.array(user.passwords.len());
    for hash in &user.passwords {
        reply.bulk(hash.as_bytes());
    }
    write_permissions(reply, user, form);
    if form == Form::Valkey {
        reply.bulk(b"roles");
        reply.array(roles.len());
        for name in &roles {
            reply.bulk(name);
        }
    }
    Ok(Outcome::Done)
}

const ACL_HELP: Command = Command {
    info: CommandInfo {
        name: "help",
        arity: Arity::Exactly(2),
        since: "6.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Lists the subcommands.",
        flags: Flags::LOADING.or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(acl_help),
};
fn acl_help(cx: &mut ServerContext<'_>) -> CommandResult {
    help::write(
        &mut cx.reply,
        "ACL",
        &[
            ("CAT [<category>]", &["Lists the ACL categories, or the commands in the given category."]),
            ("DELROLE <role> [<role> ...]", &["Removes roles that no user has."]),
            ("DELUSER <username> [<username> ...]", &["Removes users and closes their connections."]),
            ("DIGEST", &["Computes a hash of all users and roles, for comparing servers."]),
            (
                "DRYRUN <username> <command> [<arg> ...]",
                &["Checks whether the user is permitted to run the command, without running it."],
            ),
            ("GETROLE <role>", &["Shows the permissions and the users of a role."]),
            ("GETUSER <username>", &["Shows the flags, password hashes and permissions of a user."]),
            ("GENPASS [<bits>]", &["Generates a random password in hexadecimal (default: 256 bits)."]),
            ("LIST", &["Lists all users with their rules, in ACL file format."]),
            ("LOAD", &["Replaces all users with those in the ACL file."]),
            (
                "LOG [<count> | RESET]",
                &["Shows recent denied commands and failed authentications. RESET clears the log."],
            ),
            ("ROLES", &["Lists the names of all roles."]),
            ("SAVE", &["Writes the users to the ACL file."]),
            ("SETROLE <role> [<rule> ...]", &["Creates or modifies a role by applying ACL rules."]),
            (
                "SETUSER <username> <attribute> [<attribute> ...]",
                &["Creates or modifies a user by applying ACL rules."],
            ),
            ("USERS", &["Lists the names of all users."]),
            ("WHOAMI", &["Reports the user that this connection is authenticated as."]),
        ],
    );
    Ok(Outcome::Done)
}

const ACL_LIST: Command = Command {
    info: CommandInfo {
        name: "list",
        arity: Arity::Exactly(2),
        since: "6.0.0",
        group: Group::Server,
        complexity: "O(N), N the number of users",
        summary: "Lists all users with their rules.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(acl_list),
};
fn acl_list(cx: &mut ServerContext<'_>) -> CommandResult {
    let lines = list_lines(cx);
    cx.reply.array(lines.len());
    for line in lines {
        cx.reply.bulk(&line);
    }
    Ok(Outcome::Done)
}

/// The line of each role and each user.
fn list_lines(cx: &ServerContext<'_>) -> Vec<Vec<u8>> {
    let roles = cx.server.acl.roles().into_iter().map(|role| [b"role ".as_slice(), &role_text(role)].concat());
    let users = cx.server.acl.users().map(|user| [b"user ".as_slice(), &user.text()].concat());
    roles.chain(users).collect()
}

const ACL_DIGEST: Command = Command {
    info: CommandInfo {
        name: "digest",
        since: "9.2.0",
        summary: "Computes a hash of all users and roles, for comparing servers.",
        ..ACL_LIST.info
    },
    handler: Handler::Server(acl_digest),
};
/// The XOR of the SHA-256 of each line of ACL LIST.
fn acl_digest(cx: &mut ServerContext<'_>) -> CommandResult {
    let mut digest = [0; 32];
    for line in list_lines(cx) {
        for (byte, other) in digest.iter_mut().zip(sha256(&line)) {
            *byte ^= other;
        }
    }
    cx.reply.bulk(hex::encode(digest).as_bytes());
    Ok(Outcome::Done)
}

const ACL_LOAD: Command = Command {
    info: CommandInfo {
        name: "load",
        arity: Arity::Exactly(2),
        since: "6.0.0",
        group: Group::Server,
        complexity: "O(N), N the number of users",
        summary: "Reads the users from the ACL file.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        properties: Properties::CHANGES_USERS,
        ..INFO
    },
    handler: Handler::Server(acl_load),
};
fn acl_load(cx: &mut ServerContext<'_>) -> CommandResult {
    let path = acl_file(cx.server)?;
    let content = cx.server.host.read_file(Path::new(&path));
    let content = content.map_err(|error| CommandError::err(file::unreadable(&path, &error)))?;
    next_start::check_acl_file(cx.server, &content).map_err(CommandError::err)?;
    let new = permission::new_channels(&cx.server.config);
    file::load(&mut cx.server.acl, &path, &content, new).map_err(CommandError::err)?;
    next_start::note_files_changed(cx.server);
    let is_lost = permission::follow_users(cx.server, Some(cx.client));
    cx.reply.ok();
    Ok(if is_lost { Outcome::Close } else { Outcome::Done })
}

/// The path of the ACL file.
fn acl_file(server: &Server) -> Result<String, CommandError> {
    if server.config.aclfile.is_empty() {
        return Err(CommandError::err(
            "This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL SETUSER \
             command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store \
             users in the Redis configuration.",
        ));
    }
    Ok(server.config.aclfile.display().into_owned())
}

const ACL_LOG: Command = Command {
    info: CommandInfo {
        name: "log",
        arity: Arity::AtLeast(2),
        since: "6.0.0",
        group: Group::Server,
        complexity: "O(N), N the number of entries returned",
        summary: "Shows or clears the log of denied commands and failed authentications.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        arguments: &[oneof("operation", &[integer("count"), token("reset", "RESET")]).optional()],
        ..INFO
    },
    handler: Handler::Server(acl_log),
};
fn acl_log(cx: &mut ServerContext<'_>) -> CommandResult {
    let count = match *cx.argv {
        [_, _] => LOG_COUNT,
        [_, _, word] if word.eq_ignore_ascii_case(b"reset") => {
            cx.server.acl.log.clear();
            cx.reply.ok();
            return Ok(Outcome::Done);
        }
        [_, _, count] => context::integer(count)?.max(0) as usize,
        _ => return Err(CommandError::subcommand_syntax("ACL", cx.argv[1])),
    };
    let log = &cx.server.acl.log;
    let reply = &mut cx.reply;
    let now = cx.now.unix();
    reply.array(count.min(log.entries().len()));
    for entry in log.entries().take(count) {
        reply.map(10);
        reply.bulk(b"count");
        reply.int(entry.count as i64);
        reply.bulk(b"reason");
        reply.bulk(entry.refusal.reason.name().as_bytes());
        reply.bulk(b"context");
        reply.bulk(entry.refusal.context.name().as_bytes());
        reply.bulk(b"object");
        reply.bulk(&entry.refusal.object);
        reply.bulk(b"username");
        reply.bulk(&entry.refusal.user);
        reply.bulk(b"age-seconds");
        reply.double_text(format_f64((now.0 - entry.created.0) as f64 / 1000.0).as_bytes());
        reply.bulk(b"client-info");
        reply.bulk(entry.client.as_bytes());
        reply.bulk(b"entry-id");
        reply.int(entry.id as i64);
        reply.bulk(b"timestamp-created");
        reply.int(entry.created.0);
        reply.bulk(b"timestamp-last-updated");
        reply.int(entry.updated.0);
    }
    Ok(Outcome::Done)
}

const ACL_SAVE: Command = Command {
    info: CommandInfo {
        name: "save",
        arity: Arity::Exactly(2),
        since: "6.0.0",
        group: Group::Server,
        complexity: "O(N), N the number of users",
        summary: "Writes the users to the ACL file.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Server(acl_save),
};
fn acl_save(cx: &mut ServerContext<'_>) -> CommandResult {
    let path = acl_file(cx.server)?;
    let content = file::write(&cx.server.acl);
    next_start::check_acl_file(cx.server, &content).map_err(CommandError::err)?;
    let has_passwords = cx.server.acl.users().any(|user| !user.passwords.is_empty());
    let readers = if has_passwords { Readers::OwnerAndGroup } else { Readers::Unchanged };
    if let Err(error) = cx.server.host.replace_file(Path::new(&path), &content, readers) {
        log::warning(&format!("Writing the ACL file {path} failed: {}", disk::reason(&error)));
        return Err(CommandError::err(
            "There was an error trying to save the ACLs. Please check the server logs for more information",
        ));
    }
    next_start::note_files_changed(cx.server);
    cx.reply.ok();
    Ok(Outcome::Done)
}

const ACL_SETUSER: Command = Command {
    info: CommandInfo {
        name: "setuser",
        arity: Arity::AtLeast(3),
        since: "6.0.0",
        group: Group::Server,
        complexity: "O(N), N the number of rules given",
        summary: "Creates or modifies a user by applying ACL rules.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        properties: Properties::CHANGES_USERS,
        arguments: &[string("username"), string("rule").multiple().optional()],
        tips: &["request_policy:all_nodes", "response_policy:all_succeeded"],
        ..INFO
    },
    handler: Handler::Server(acl_setuser),
};
fn acl_setuser(cx: &mut ServerContext<'_>) -> CommandResult {
    let name = cx.argv[2];
    if !acl::is_name(name) {
        return Err(CommandError::err("Usernames can't contain spaces or null characters"));
    }
    let new = permission::new_channels(&cx.server.config);
    let user = cx.server.acl.edited(name, &cx.argv[3..], new).map_err(|error| CommandError::err(error.text()))?;
    next_start::check_user(cx.server, &user).map_err(CommandError::err)?;
    external_users::note_changes(cx.server, "user", &[&user.name]);
    cx.server.acl.put(user);
    let is_lost = permission::follow_users(cx.server, Some(cx.client));
    cx.reply.ok();
    Ok(if is_lost { Outcome::Close } else { Outcome::Done })
}

const ACL_USERS: Command = Command {
    info: CommandInfo {
        name: "users",
        arity: Arity::Exactly(2),
        since: "6.0.0",
        group: Group::Server,
        complexity: "O(N), N the number of users",
        summary: "Lists the names of all users.",
        flags: Flags::ADMIN.or(Flags::LOADING).or(Flags::NOSCRIPT).or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(acl_users),
};
fn acl_users(cx: &mut ServerContext<'_>) -> CommandResult {
    cx.reply.array(cx.server.acl.users().len());
    for user in cx.server.acl.users() {
        cx.reply.bulk(&user.name);
    }
    Ok(Outcome::Done)
}

const ACL_WHOAMI: Command = Command {
    info: CommandInfo {
        name: "whoami",
        arity: Arity::Exactly(2),
        since: "6.0.0",
        group: Group::Server,
        complexity: "O(1)",
        summary: "Reports the user that the connection is authenticated as.",
        flags: Flags::LOADING.or(Flags::NOSCRIPT).or(Flags::STALE),
        ..INFO
    },
    handler: Handler::Server(acl_whoami),
};
fn acl_whoami(cx: &mut ServerContext<'_>) -> CommandResult {
    let user = cx.client().user.clone();
    cx.reply.bulk(&user);
    Ok(Outcome::Done)
}
