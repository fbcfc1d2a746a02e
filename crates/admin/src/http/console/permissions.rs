//! Which commands a user may run, so that the page offers only those. The nodes still check every command.

use serde::Deserialize;

use crate::acl::{Access, Catalog, User};
use crate::spec::Categories;

#[derive(Deserialize)]
pub(super) struct Scope {
    db: Option<i64>,
    /// The key to check, with one character per byte. Without a key, a write is permitted if the user may write at
    /// least one key.
    key: Option<String>,
}

pub(super) fn commands<'a>(catalog: &'a Catalog, user: &User, scope: &Scope) -> Vec<&'a str> {
    let key: Option<Vec<u8>> = scope.key.as_ref().map(|key| key.chars().map(|byte| byte as u8).collect());
    let mut names = Vec::new();
    for selector in user.all_selectors().filter(|selector| scope.db.is_none_or(|db| selector.allows_db(db))) {
        let [may_read, may_write] = [false, true].map(|writes| match &key {
            Some(key) => selector.allows_key(key, Access { reads: !writes, writes }),
            None => !writes || selector.writes_some_key(),
        });
        for (number, entry) in catalog.iter() {
            let has_access = if entry.categories.has(Categories::WRITE) { may_write } else { may_read };
            if has_access && selector.allows_command(number, None) {
                names.push(entry.name.as_str());
            }
        }
    }
    names
}
