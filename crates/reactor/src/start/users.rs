//! The users and roles that a server starts with.

use crate::acl::{self, Acl, file};
use crate::base::log;
use crate::commands;
use crate::config::Config;
use crate::config::file::{Entry, Role};
use crate::state::permission;

use super::{PRODUCT, StartError};

/// Creates the users from `requirepass`, and from the `user` and `role` lines or the ACL file.
pub(super) fn load(config: &Config, users: &[Entry], role: Role) -> Result<Acl, StartError> {
    let mut acl = Acl::new(permission::catalog(&commands::table_of(role)));
    acl.set_default_password(&config.requirepass);
    let path = config.aclfile.display();
    if !users.is_empty() && !path.is_empty() {
        return Err(StartError::logged(
            "Configuring Russet with users defined in its configuration file and at the same setting an ACL file path is \
             invalid. This setup is very likely to lead to configuration errors and security holes, please define either an \
             ACL file or declare users directly in the configuration file, but not both.",
        ));
    }
    let new = permission::new_channels(config);
    let (roles, users): (Vec<&Entry>, Vec<&Entry>) = users.iter().partition(|entry| entry.words[0] == b"role");
    for entry in roles {
        let words: Vec<&[u8]> = entry.words.iter().map(Vec::as_slice).collect();
        let [_, name, rules @ ..] = &words[..] else { continue };
        acl.set_role(name, rules, new).map_err(|why| entry.error(why).report(PRODUCT))?;
    }
    for entry in users {
        let [_, name, rules @ ..] = entry.words.as_slice() else { continue };
        // A quoted rule list would be parsed as one user name, leaving the default user unprotected.
        if !acl::is_name(name) {
            log::warning("Spaces not allowed in ACL usernames");
            return Err(StartError::logged("Critical error while loading ACLs. Exiting."));
        }
        let rules: Vec<&[u8]> = rules.iter().map(Vec::as_slice).collect();
        let user = acl::file::parse_user(&acl, name, &rules, new).map_err(|error| {
            let name = String::from_utf8_lossy(name);
            entry.error(format!("Error in user declaration '{name}': {}", error.bare_text())).report(PRODUCT)
        })?;
        acl.put(user);
    }
    if !path.is_empty() {
        let content = std::fs::read(&*path).map_err(|error| acl::file::unreadable(&path, &error));
        let loaded = content.and_then(|content| file::load(&mut acl, &path, &content, new));
        loaded.map_err(|why| StartError::logged(&format!("Aborting startup because of ACL errors: {why}")))?;
    }
    Ok(acl)
}
