//! Determines the user of the check itself, so that the check sends no optional request that a node would deny. A denial
//! would appear in ACL LOG, where it looks like an attack.

use crate::acl::User;
use crate::client::Client;
use crate::settings::{Settings, server_user};
use crate::survey::Node;
use crate::users::parse_users;
use crate::{ErrorKind, Result};

/// None if the user may not read the node's settings, or if a certificate may have selected the user.
pub(super) async fn own_user(client: &Client, node: &Node, settings: &Result<Settings<'_>>) -> Result<Option<User>> {
    let users = match settings {
        Ok(settings) => settings.users.clone(),
        Err(error) if error.kind == ErrorKind::Denied => return Ok(None),
        // The server may have renamed CONFIG.
        Err(_) => parse_users(&client.call(&node.address, &["ACL", "LIST"]).await?),
    };
    let connection = client.reuse_or_connect(&node.address).await?;
    let login = connection.user.clone();
    client.keep(connection);
    Ok(match login {
        Some(name) => server_user(&users, &String::from_utf8_lossy(&name)),
        None if settings.as_ref().is_ok_and(Settings::has_certificate_login) => None,
        None => server_user(&users, "default"),
    })
}
