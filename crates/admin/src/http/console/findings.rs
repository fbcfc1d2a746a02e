//! The findings for the banner and the Topology page.

use super::sessions::Session;
use super::survey;
use crate::acl::User;
use crate::check::{Finding, Permissions, check_permitted, check_sentinel, check_server, may_read_restore_marker};
use crate::http::message::Result;
use crate::http::state::State;
use crate::settings::missing_rules;

pub(super) async fn findings(state: &State, session: &Session, user: &User) -> Result<Vec<Finding>> {
    let client = &session.client;
    let myself = &state.members[0].address;
    match state.mode {
        "cluster" => Ok(check_permitted(client, &survey(state, session).await?, permissions(user)).await),
        "sentinel" => Ok(check_sentinel(client, myself).await?),
        _ => Ok(check_server(client, myself, permissions(user)).await?),
    }
}

/// Every open page polls the findings, so denied commands would fill ACL LOG and the audit log.
fn permissions(user: &User) -> Permissions {
    Permissions {
        may_read_settings: missing_rules(user, &["config|get", "acl|list"]).is_none(),
        may_read_restore_marker: may_read_restore_marker(user),
    }
}
