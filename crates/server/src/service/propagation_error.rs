//! Handles commands from the master or the AOF that fail on this server, which means that the data may have diverged.
//! They are logged, counted in `unexpected_error_replies`, and handled according to `propagation-error-behavior`.

use crate::base::log;
use crate::config::PropagationErrorBehavior;
use crate::resp::CommandError;
use crate::service::sync_replication::SyncContext;
use crate::state::Server;

/// Where a propagated command came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Master,
    Aof,
}

/// Reports that the command `name` failed.
///
/// # Errors
/// The message to log if the server must exit.
#[cold]
pub(super) fn report(server: &mut Server, origin: Origin, name: &str, error: &CommandError) -> Result<(), String> {
    let printable = |text: &str| text.replace(char::is_control, " ");
    let name = printable(name);
    let error = printable(&error.to_string());
    server.stats.unexpected_error_replies += 1;
    server.stats.count_error(&error);
    let (role, peer) = match origin {
        Origin::Master => ("replica", "master"),
        Origin::Aof => ("server", "AOF-loading-client"),
    };
    log::warning(&format!(
        "== CRITICAL == This {role} is sending an error to its {peer}: '-{}' after processing the command '{name}'",
        log::user_data(&error)
    ));
    if origin == Origin::Master || server.has_in_sync_set() {
        super::sync_replication::replica::note_failed_command(&mut SyncContext::of(server));
    }
    let behavior = server.config.propagation_error_behavior;
    let is_fatal = match origin {
        // A writable replica does not exit, because writes by its own clients may have caused the error.
        Origin::Master => behavior != PropagationErrorBehavior::Ignore && server.config.replica_read_only,
        Origin::Aof => behavior == PropagationErrorBehavior::Panic,
    };
    if is_fatal {
        return Err(format!("Exiting without saving, because propagation-error-behavior is {}", behavior.name()));
    }
    Ok(())
}
