//! `russet cluster set-user` and `delete-user`.

use std::collections::BTreeSet;

use clap::Args;

use super::Seed;
use super::rollout::{Rollout, RolloutOptions, Subject};
use crate::acl::{User, rules};
use crate::admin::{FrameExt, Result, Settings, bail, invalid_rule, missing_rules};
use crate::base::sha::sha256_hex;
use crate::output::Outcome;
use crate::session::Session;

/// The commands that the tool needs to complete, repeat or revert a change of users.
const OWN_COMMANDS: [&str; 9] = [
    "info",
    "cluster|nodes",
    "cluster|info",
    "config|get",
    "config|rewrite",
    "acl|list",
    "acl|whoami",
    "acl|setuser",
    "acl|save",
];

#[derive(Args)]
pub(crate) struct Target {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// The ACL user
    name: String,
    /// NAME is an ACL role instead of a user
    #[arg(long)]
    role: bool,
    #[command(flatten)]
    rollout: RolloutOptions,
}

impl Target {
    /// The key in `Settings::users`.
    fn key(&self) -> String {
        if self.role { format!("role {}", self.name) } else { self.name.clone() }
    }

    fn shown(&self) -> String {
        format!("{} {:?}", if self.role { "role" } else { "user" }, self.name)
    }
}

#[derive(Args)]
pub(crate) struct SetArguments {
    #[command(flatten)]
    pub(super) target: Target,
    /// Rules as for ACL SETUSER; put -- before them if one starts with a dash
    #[arg(required = true, value_name = "RULE")]
    rules: Vec<String>,
}

pub(super) async fn set(session: &Session<'_>, SetArguments { target, rules }: &SetArguments) -> Result<Outcome> {
    // Reject several rules in one argument if they include a password, because the plan and the node's error would
    // quote it.
    if rules.iter().any(|rule| !rule.starts_with(['>', '<']) && [" >", " <"].iter().any(|mark| rule.contains(mark))) {
        bail!("pass each rule as a separate argument");
    }
    let name = &target.key();
    let survey = session.survey(target.seed.address()).await?;
    let mut rollout = Rollout::prepare(session, &survey, Subject::Users, &target.rollout).await?;
    let words: Vec<&[u8]> = rules.iter().map(String::as_bytes).collect();
    let words = rules::merge(&words).map_err(|_| "a selector lacks its closing parenthesis".to_owned())?;
    if let Some(index) = invalid_rule(&target.name, &words)
        && rollout.is_same_release()
    {
        bail!("the rule {:?} is invalid", without_secret(&String::from_utf8_lossy(&words[index])));
    }
    let edited = rollout.preview(&|settings| settings.edit_user(name, &pending_rules(settings, name, &words)))?;
    require_own_access(session, target, &rollout.nodes, &edited).await?;
    let shown = |rules: &mut dyn Iterator<Item = &str>| Vec::from_iter(rules.map(without_secret)).join(" ");
    let mut plan = vec![format!("set {}: {}", target.shown(), shown(&mut rules.iter().map(String::as_str)))];
    let old: BTreeSet<_> = rollout.nodes.iter().map(|settings| settings.users.0.get(name)).collect();
    plan.extend(old.iter().map(|own| match own {
        Some(rules) => format!("  now: {}", shown(&mut rules.split(' '))),
        None => format!("  this creates {}{}", target.shown(), if old.len() > 1 { " on some nodes" } else { "" }),
    }));
    let is_moot = rollout.nodes.iter().all(|settings| pending_rules(settings, name, &words).len() < words.len());
    let warning = "warning: a rule removes a password that no node has, or adds a selector that all have";
    if let Some(dry_run) = rollout
        .confirm(plan, rollout.check(&edited).into_iter().chain(is_moot.then(|| warning.to_owned())).collect())
        .await?
    {
        return Ok(dry_run);
    }
    let head = [b"ACL".as_slice(), if target.role { b"SETROLE" } else { b"SETUSER" }, target.name.as_bytes()];
    rollout.apply(&|settings| vec![[&head[..], &pending_rules(settings, name, &words)].concat()]).await;
    Ok(rollout.outcome(&format!("Set {}", target.shown())))
}

pub(super) async fn delete(session: &Session<'_>, target: &Target) -> Result<Outcome> {
    let name = &target.key();
    let survey = session.survey(target.seed.address()).await?;
    let mut rollout = Rollout::prepare(session, &survey, Subject::Users, &target.rollout).await?;
    let edited = rollout.preview(&|settings| drop(settings.users.0.remove(name)))?;
    require_own_access(session, target, &rollout.nodes, &edited).await?;
    let is_unknown = rollout.nodes.iter().all(|settings| settings.user(name).is_none());
    let warnings = Vec::from_iter(is_unknown.then(|| "warning: none of these nodes has that user".to_owned()));
    let plan = format!("delete {}{}", target.shown(), if target.role { "" } else { ", and close its connections" });
    if let Some(dry_run) = rollout.confirm(vec![plan], warnings).await? {
        return Ok(dry_run);
    }
    rollout
        .apply(&|_| {
            vec![vec![b"ACL".as_slice(), if target.role { b"DELROLE" } else { b"DELUSER" }, target.name.as_bytes()]]
        })
        .await;
    Ok(rollout.outcome(&format!("Deleted {}", target.shown())))
}

fn without_secret(rule: &str) -> String {
    let is_pattern = rule.starts_with(['~', '%', '&']);
    let secret_marker = if is_pattern { None } else { rule.find(['>', '<', '#', '!']) };
    match secret_marker {
        Some(index) => format!("{}***", &rule[..=index]),
        None => rule.to_owned(),
    }
}

/// Omits the rules that have taken effect and cannot be repeated: removing a password fails the second time, and a
/// selector would be added twice.
fn pending_rules<'r>(settings: &Settings<'_>, name: &str, rules: &'r [Vec<u8>]) -> Vec<&'r [u8]> {
    let mut settings = settings.clone();
    let is_pending = |rule: &&[u8]| {
        let passwords = settings.user(name).map(|user| user.passwords).unwrap_or_default();
        settings.edit_user(name, &[rule]);
        match rule {
            [b'<', password @ ..] => passwords.contains(&sha256_hex(password)),
            [b'!', hash @ ..] => passwords.iter().any(|known| known.as_bytes() == hash),
            [b'(', ..] => {
                let selectors = settings.user(name).map(|user| user.selectors).unwrap_or_default();
                selectors.split_last().is_none_or(|(added, earlier)| !earlier.contains(added))
            }
            _ => true,
        }
    };
    rules.iter().map(Vec::as_slice).filter(is_pending).collect()
}

async fn require_own_access(
    session: &Session<'_>,
    target: &Target,
    before: &[Settings<'_>],
    after: &[Settings<'_>],
) -> Result<()> {
    let whoami = async || session.client.call(target.seed.address(), &["ACL", "WHOAMI"]).await.map(|name| name.text());
    let name = &if target.role { whoami().await? } else { target.name.clone() };
    let dialer = &session.dialer;
    let abilities = |user: User| {
        let mut logins = dialer.credentials.iter().chain(&dialer.fallbacks);
        let has_password = user.no_password || logins.any(|(_, password)| user.admits(password));
        let commands = OWN_COMMANDS.map(|command| missing_rules(&user, &[command]).is_none());
        [&[user.is_on, has_password][..], &commands].concat()
    };
    let loses_access = before.iter().zip(after).any(|(before, after)| {
        let [before, after] = [before, after].map(|settings| settings.user(name).map(abilities).unwrap_or_default());
        before.iter().enumerate().any(|(index, had)| *had && after.get(index) != Some(&true))
    });
    if loses_access && whoami().await? == *name {
        bail!(
            "this command is logged in as {name:?}, and would lock itself out\n\
             Log in as another user. For a new password, use `russet cluster rotate-password`."
        );
    }
    Ok(())
}
