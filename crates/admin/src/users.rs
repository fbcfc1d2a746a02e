//! Evaluates a node's ACL LIST. The catalog is a parameter, because servers and sentinels have different commands.

use super::client::Fields;
use super::connection::{Frame, FrameExt};
use crate::acl::{Catalog, NewChannels, User, resolve_roles, rules};

/// The rules of each user, and under the key `role NAME` those of each role.
pub(super) fn parse_users(reply: &Frame) -> Fields {
    let mut users = Fields::default();
    for line in reply.elements().iter().map(FrameExt::text) {
        // Normalize the rules, because servers differ in which defaults they list, and the order of passwords is
        // irrelevant.
        let mut words = line.split(' ').skip(1);
        let name = words.next().unwrap_or_default();
        let mut rules: Vec<&str> = words.filter(|word| !matches!(*word, "sanitize-payload" | "alldbs")).collect();
        rules.sort_by_key(|rule| rule.strip_prefix('#'));
        let key = if line.starts_with("role ") { format!("role {name}") } else { name.to_owned() };
        users.0.insert(key, rules.join(" "));
    }
    users
}

pub(super) fn find_user(catalog: &Catalog, users: &Fields, name: &str) -> Option<User> {
    let words: Vec<&[u8]> = users.0.get(name)?.split(' ').map(str::as_bytes).collect();
    let mut user = with_rules(catalog, User::new(name.as_bytes(), catalog, NewChannels::None), &words);
    // An unknown role allows nothing. The server reports it when the rule is applied.
    let _ = resolve_roles(&mut user, |role| {
        Some(User { name: role.to_vec(), ..find_user(catalog, users, &format!("role {}", role.escape_ascii()))? })
    });
    Some(user)
}

/// The ACL rules that the user lacks to run these commands, such as `+psync +config|set`.
pub(super) fn missing_rules_in(catalog: &Catalog, user: &User, commands: &[&str]) -> Option<String> {
    let is_denied = |number| !user.all_selectors().any(|selector| selector.allows_command(number, None));
    let missing = commands.iter().filter(|name| catalog.find(name.as_bytes()).is_some_and(is_denied));
    missing.map(|name| format!("+{name}")).reduce(|all, rule| format!("{all} {rule}"))
}

pub(super) fn with_rules(catalog: &Catalog, mut user: User, words: &[&[u8]]) -> User {
    for rule in rules::merge(words).unwrap_or_default() {
        // Errors are ignored, because another server may know commands that Russet lacks.
        let _ = user.apply(&rule, catalog, NewChannels::None);
    }
    user
}

/// Sorts the rules whose order has no effect. Redis 7.0 lists a user's commands in a different order in each process.
pub(super) fn in_canonical_order(text: &str) -> String {
    let mut rules: Vec<&str> = text.split(' ').collect();
    for run in rules.chunk_by_mut(|one, next| command_of(one).is_some() && command_of(next).is_some()) {
        // The sorts are stable, because a later rule for the same command overrides an earlier one.
        run.sort_by_key(|rule| command_of(rule));
        for subcommands in run.chunk_by_mut(|one, next| one.contains('|') && next.contains('|')) {
            subcommands.sort_by_key(|rule| (command_of(rule), rule.get(1..)));
        }
    }
    rules.join(" ")
}

/// The command of a rule such as `+get` or `-config|set`. None for any other rule, and at the end of a selector.
fn command_of(rule: &str) -> Option<&str> {
    let name = rule.strip_prefix(['+', '-'])?;
    if name.starts_with('@') || name.ends_with(')') {
        return None;
    }
    name.split('|').next()
}
