//! Executes the outputs of Sentinel's state machine: links, events for subscribers, and its configuration file.

use std::path::Path;

use crate::base::disk::reason;
use crate::base::log::{self, Level};
use crate::base::{CommitEpoch, Host};
use crate::config::{Extent, Owned, readers_of_config};
use crate::persistence::StateKind;
use crate::pubsub::Kind;
use crate::sentinel::{Output, ScriptEnd, is_script_option};
use crate::service::sync_replication::SyncContext;
use crate::state::client::messages;
use crate::state::{Action, Server, config_rewrite};

/// The exit code that is reported for a script that could not be started. With this code, the script is not retried.
const NOT_STARTED: i32 = 2;
/// The exit code of a process that SENTINEL SIMULATE-FAILURE terminates.
const CRASHED: u8 = 99;

/// Executes all pending outputs. Messages are sent at the end of the turn, and thus after the configuration is written.
pub fn apply_outputs(server: &mut Server) {
    while let Some(output) = server.sentinel.as_mut().and_then(|sentinel| sentinel.poll_output()) {
        match output {
            Output::Connect { link, host, port } => {
                let is_tls = server.config.tls_replication;
                server.actions.push(Action::Connect { link, host, port, is_tls });
            }
            Output::Send { link, bytes } => server.actions.push(Action::Send { link, bytes }),
            Output::Close { link } => server.actions.push(Action::CloseLink { link, flush: false }),
            Output::Event { name, text, is_grave } => {
                let level = if is_grave { Level::Warning } else { Level::Notice };
                log::log(level, &format!("{name} {text}"));
                messages::publish(server, Kind::Channel, name.as_bytes(), text.as_bytes(), CommitEpoch::NONE);
            }
            Output::StartScript { script, argv } => {
                let started = server.host.start_program(script, &argv);
                let now = server.now;
                let Some(sentinel) = &mut server.sentinel else { return };
                match started {
                    Ok(process_id) => sentinel.handle_script_started(script, process_id),
                    Err(error) => {
                        log::warning(&format!("Cannot run the script {}: {}", argv[0], reason(&error)));
                        sentinel.handle_script_ended(now, script, ScriptEnd::Exit(NOT_STARTED));
                    }
                }
            }
            Output::QuorumRequest { instance, group, payload } => {
                super::sync_replication::voting::handle_server_request(
                    &mut SyncContext::of(server),
                    instance,
                    &group,
                    &payload,
                );
            }
            Output::KillScript { script } => server.host.kill_program(script),
            Output::Crash => {
                log::warning("Sentinel CRASH because of SENTINEL simulate-failure");
                server.actions.push(Action::Exit { code: CRASHED });
            }
            Output::Save => {
                let written = write_config(server);
                let Some(sentinel) = &mut server.sentinel else { return };
                match (&written, sentinel.is_save_failing()) {
                    (Err(why), false) => log::warning(&format!(
                        "WARNING: Sentinel was not able to save the new configuration on disk!!!: {why}. Failover \
                         still works, but a restart loses this sentinel's state. Free disk space, or put the file in a \
                         writable directory"
                    )),
                    (Ok(()), true) => log::notice("Sentinel configuration saved on disk again"),
                    _ => {}
                }
                sentinel.handle_saved(written.is_ok());
            }
        }
    }
}

/// Writes the sentinel's persistent state to its configuration file. The ACL user lines are preserved.
fn write_config(server: &mut Server) -> Result<(), String> {
    let Some(sentinel) = &server.sentinel else { return Ok(()) };
    let owned = vec![Owned { name: "sentinel", lines: sentinel.config_lines(), key: option_and_master }];
    let path = server.identity.config_file.clone();
    let path = Path::new(&path);
    let old = server.host.read_file(path).map_err(|error| reason(&error))?;
    let new = config_rewrite::new_content(server, &old, owned, Extent::Needed)?;
    let disk = server.host.disk();
    let reserve = server.persistence.reserves.of(StateKind::SentinelConfig, &disk.absolute(path));
    let readers = readers_of_config(path.as_os_str().as_encoded_bytes(), &new);
    let written = reserve.write(&*disk, &new, readers, || server.host.replace_file(path, &new, readers));
    written.map_err(|error| reason(&error))?;
    config_rewrite::note_saved(server);
    Ok(())
}

/// How many leading words identify a `sentinel` line: the option, and the master's name if there is one.
fn option_and_master(words: usize) -> usize {
    words.saturating_sub(1).min(2)
}

/// The error for an invalid script path, if this option names a script.
pub fn refuse_script(host: &mut dyn Host, option: &str, path: &str) -> Option<&'static str> {
    if !is_script_option(option) || path.is_empty() || host.is_program(path) {
        return None;
    }
    Some(match option.eq_ignore_ascii_case("notification-script") {
        true => "Notification script seems non existing or non executable",
        false => "Client reconfiguration script seems non existing or non executable",
    })
}
