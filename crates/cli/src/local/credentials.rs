//! Lets the tools follow a change of the passwords that was made on the nodes of a local deployment.

use std::path::Path;

use super::deployment::Deployment;
use super::files::{BASELINE, CONFIG, load};
use crate::config::Config;
use crate::config::file::Role;

/// Applies `adopt_credentials` if `path` is the shared file of a local deployment, which only `start` writes.
pub(crate) fn refresh_credentials(path: &Path, shared: &mut Config) {
    if let Some(deployment) = Deployment::of_config(path) {
        adopt_credentials(&deployment, shared);
    }
}

/// Copies the credentials into the shared configuration if they were changed to the same values on all servers.
pub(super) fn adopt_credentials(deployment: &Deployment, shared: &mut Config) {
    let credentials = |port, name| {
        // An invalid file is ignored here; it is reported when its node starts.
        let config = load(&deployment.node_dir(port), name, Role::Server).ok()?.config;
        let bus = (config.cluster_bus_secret, config.cluster_bus_require_auth);
        Some((config.requirepass, config.masteruser, config.masterauth, bus))
    };
    let Some(first) = credentials(deployment.layout.server_port, CONFIG) else { return };
    let is_same = |port, name| credentials(port, name).as_ref() == Some(&first);
    if deployment.layout.servers().all(|port| {
        deployment.node_dir(port).join(CONFIG).exists() && is_same(port, CONFIG) && !is_same(port, BASELINE)
    }) {
        (
            shared.requirepass,
            shared.masteruser,
            shared.masterauth,
            (shared.cluster_bus_secret, shared.cluster_bus_require_auth),
        ) = first;
    }
}
