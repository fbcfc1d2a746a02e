//! `russet cluster rotate-password`. Each step starts only when every node has completed and saved the previous one, so
//! the nodes accept each other's `masterauth` through any failover, restart or interruption.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use clap::Args;

use super::Seed;
use super::rollout::{Commands, Rollout, RolloutOptions, Subject};
use crate::admin::{Client, Result, Settings, bail};
use crate::base::sha::sha256_hex;
use crate::dialer::ConnectionOptions;
use crate::output::Outcome;
use crate::password_file::PasswordFile;
use crate::session::Session;
use crate::{config_file, secrets};

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// The ACL user; requirepass belongs to the user default
    #[arg(default_value = "default")]
    name: String,
    /// Read the new password from a file instead of the terminal or standard input
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    /// Also remove the user's other passwords; pass this once all clients have the new one
    #[arg(long)]
    revoke_old: bool,
    #[command(flatten)]
    rollout: RolloutOptions,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let name = arguments.name.as_str();
    let password = &new_password(arguments)?[..];
    // Also try the new password, because an earlier run may already have revoked the old one on some nodes.
    let mut dialer = session.dialer.clone();
    let users: Vec<&[u8]> = dialer.credentials.iter().chain(&dialer.fallbacks).map(|(user, _)| &user[..]).collect();
    if users.contains(&name.as_bytes()) || users.is_empty() && name == "default" {
        dialer.fallbacks.insert(0, (name.into(), password.to_vec()));
    }
    let session = &Session { options: session.options, client: Client::new(Box::new(dialer.clone())), dialer };
    let survey = session.survey(arguments.seed.address()).await?;
    let mut rollout = Rollout::prepare(session, &survey, Subject::Both, &arguments.rollout).await?;
    let directives = [("masterauth", rollout.nodes.iter().any(|settings| logs_in_as(settings, name))), ("user", true)];
    rollout.note_overrides(&Vec::from_iter(directives.iter().filter(|(_, applies)| *applies).map(|(name, _)| *name)));
    if let Some(dry_run) =
        rollout.confirm(plan(&rollout, arguments, password, &session.options.connection)?, Vec::new()).await?
    {
        return Ok(dry_run);
    }

    let hash = format!("#{}", sha256_hex(password));
    let set_user = [b"ACL".as_slice(), b"SETUSER", name.as_bytes()];
    let set_directive = |directive: &'static str| vec![b"CONFIG".as_slice(), b"SET", directive.as_bytes(), password];
    let has_password = |settings: &Settings<'_>| {
        settings.user(name).is_some_and(|user| user.passwords.contains(&sha256_hex(password)))
    };
    let was_added_earlier = rollout.nodes.iter().all(has_password);
    rollout.apply(&|_| vec![[&set_user[..], &[hash.as_bytes()]].concat()]).await;
    if !rollout.is_complete() && arguments.revoke_old && was_added_earlier {
        return Ok(rollout.outcome(
            "No password was revoked. A missed node has the new one only if an earlier run reached it. It is set",
        ));
    }
    if !rollout.is_complete() {
        return Ok(rollout.outcome("Clients must not use the new password yet. It was added"));
    }
    rollout
        .apply(&|settings| Commands::from_iter(logs_in_as(settings, name).then(|| set_directive("masterauth"))))
        .await;
    if !rollout.is_complete() {
        return Ok(rollout.outcome("Both passwords are valid. The nodes' own login was updated"));
    }
    if !arguments.revoke_old {
        let mut outcome = rollout.outcome("Added the new password");
        outcome.text +=
            "\nThe old password is still valid. Update the clients, then repeat this command with --revoke-old.";
        return Ok(outcome);
    }
    let revoke = |settings: &Settings<'_>| {
        let mut commands = vec![[&set_user[..], &[b"resetpass", hash.as_bytes()]].concat()];
        // Set `requirepass` only where it is already in use, so that a node that stores only the hash never receives
        // the password in clear text.
        let has_requirepass = name == "default" && !settings.config.text("requirepass").is_empty();
        commands.extend(has_requirepass.then(|| set_directive("requirepass")));
        commands
    };
    rollout.apply(&revoke).await;
    if rollout.is_complete() && !arguments.rollout.no_persist {
        let hint = "The nodes accept only the new password. Write it into the file of --config.";
        update_own_file(&session.options.connection, name, password).map_err(|error| error.with_hint(hint))?;
    }
    Ok(rollout.outcome("Replaced the password"))
}

fn new_password(arguments: &Arguments) -> Result<Vec<u8>> {
    if let Some(path) = &arguments.new_password_file {
        let file = PasswordFile::read(path)?;
        file.require_as_shown()?;
        return Ok(file.password);
    }
    let password = secrets::ask("New password")?;
    if password.is_empty() {
        bail!("the new password is empty; type it, or pass --new-password-file");
    }
    if io::stdin().is_terminal() && secrets::ask("Repeat it")? != password {
        bail!("the passwords differ");
    }
    Ok(password)
}

fn plan(
    rollout: &Rollout<'_>,
    arguments: &Arguments,
    password: &[u8],
    options: &ConnectionOptions,
) -> Result<Vec<String>> {
    let name = &arguments.name;
    let mut is_announced = true;
    let mut has_other_rotation = true;
    for settings in &rollout.nodes {
        let address = &settings.node.address;
        let Some(user) = settings.user(name) else {
            bail!("{address} has no user {name:?}; create it with `russet cluster set-user`")
        };
        if user.no_password && !(arguments.revoke_old && rollout.is_complete()) {
            bail!(
                "user {name:?} has no password on {address}, so the first one is required at once\n\
                 Pass --revoke-old when the clients have it and every node is reachable."
            );
        }
        let is_known = user.passwords.contains(&sha256_hex(password));
        is_announced &= is_known;
        has_other_rotation &= !is_known && user.passwords.len() > 1;
    }
    if arguments.revoke_old && has_other_rotation {
        bail!(
            "user {name:?} has several passwords, and this is none of them; is it mistyped?\n\
             Nothing was changed. To add it, run the command without --revoke-old first."
        );
    }
    require_peer_access(rollout, name, password)?;
    let mut plan = vec![format!("add the new password to user {name:?}")];
    if rollout.nodes.iter().any(|settings| logs_in_as(settings, name)) {
        plan.push("set masterauth to it".to_owned());
    }
    if arguments.revoke_old {
        plan.push("revoke the user's other passwords; open connections stay logged in".to_owned());
        let file = if arguments.rollout.no_persist { None } else { options.config.as_ref() };
        plan.extend(file.map(|path| format!("if {} has the user's password, replace it there", path.display())));
        if !is_announced {
            plan.push(
                "warning: this password is new to the nodes; clients without it can no longer connect".to_owned(),
            );
        }
    }
    Ok(plan)
}

/// Fails if the nodes could not authenticate to each other after the change. A node without `masterauth` connects as
/// the default user, regardless of its `masteruser`.
fn require_peer_access(rollout: &Rollout<'_>, name: &str, password: &[u8]) -> Result<()> {
    let mut edited = rollout.nodes.clone();
    for settings in &mut edited {
        settings.edit_user(name, &[format!("#{}", sha256_hex(password)).as_bytes()]);
        if logs_in_as(settings, name) {
            settings.masterauth = password.to_vec();
        }
    }
    if let Some(obstacle) = rollout.new_obstacle(&edited) {
        bail!("after this change, {obstacle}\nNothing was changed. Correct masteruser and masterauth first.");
    }
    Ok(())
}

/// Does this node log in to its peers with the password of the user `name`?
fn logs_in_as(settings: &Settings<'_>, name: &str) -> bool {
    settings.masteruser() == name && !(settings.masterauth.is_empty() && settings.has_certificate_login())
}

/// Updates the password in the file given by `--config`, because that file may be a copy that no node rewrites.
fn update_own_file(options: &ConnectionOptions, name: &str, password: &[u8]) -> Result<()> {
    let (Some(path), config) = (&options.config, options.server_config()?) else { return Ok(()) };
    let masteruser = if config.masteruser.is_empty() { b"default" } else { &config.masteruser[..] };
    let has_no_login = config.requirepass.is_empty() && config.masterauth.is_empty();
    for (directive, value, applies) in [
        ("requirepass", &config.requirepass, name == "default" && (!config.requirepass.is_empty() || has_no_login)),
        ("masterauth", &config.masterauth, name.as_bytes() == masteruser && !config.masterauth.is_empty()),
    ] {
        if applies && value.0 != password {
            config_file::replace_secret(path, directive, password)?;
        }
    }
    Ok(())
}
