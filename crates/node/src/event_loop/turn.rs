//! The steps of a turn (one event loop iteration) after its requests are read. The node's owner (the reactor, a test or
//! the simulator) iterates over the steps and performs those that need sockets.

use crate::dispatch::sliced;
use crate::service::proxy;
use crate::service::slot_migration::progress::{self, Sampling};

use super::Node;

/// The name in `INFO stalls` of a phase whose subsystem is idle. The thread was most likely preempted there.
const OTHER: &str = "other";

/// The owner's next task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurnStep {
    /// Write the outputs of `pending_writes`, for each client at most `sendable` bytes.
    Write,
    /// Execute the actions that `take_actions` returns.
    Act,
    /// The phase with this name has ended. The owner only records its duration.
    Ended(&'static str),
}

/// The position within a turn.
#[derive(Debug, Default)]
pub struct Turn(Step);

/// The steps of a turn, in order.
#[derive(Clone, Copy, Debug, Default)]
enum Step {
    /// Executes the requests that were left over or unblocked.
    #[default]
    Execute,
    Background,
    Cron,
    /// Passes the turn's writes to the AOF and the replicas (`service::commit`). No reply that reveals them is sent
    /// before this step.
    Commit,
    Write,
    Act,
    EndWrite,
    /// Waits briefly for the fsync, if replies are held. Otherwise the next two steps are skipped.
    AwaitFsync,
    WriteReleased,
    EndWriteReleased,
    Files,
    Done,
}

impl Turn {
    /// Runs the turn until the caller has something to do, such as writing to sockets. None at the end of the turn.
    /// Calls `ended` for each phase that ends in the middle of a step.
    pub fn next(&mut self, node: &mut Node, ended: &mut impl FnMut(&'static str)) -> Option<TurnStep> {
        let task;
        (task, self.0) = match self.0 {
            Step::Execute => {
                node.resume_input();
                if node.server.proxy.is_active() {
                    proxy::run(&mut node.server);
                }
                (TurnStep::Ended("command"), Step::Background)
            }
            Step::Background => {
                node.end_turn(ended);
                (TurnStep::Ended(OTHER), Step::Cron)
            }
            Step::Cron => {
                node.cron();
                (TurnStep::Ended("cron"), Step::Commit)
            }
            Step::Commit => {
                if node.server.sliced_replies.runnable() > 0 {
                    sliced::run(&mut node.server);
                    ended("large-reply");
                }
                let name = if node.server.slot_moves.is_quiet() { OTHER } else { "slot-migration" };
                node.write_append_only_file(ended);
                if !node.server.slot_moves.is_quiet() {
                    let server = &mut node.server;
                    progress::measure(&mut server.slot_moves, &server.keyspace, server.now.mono, Sampling::Due);
                }
                if node.server.proxy.is_active() {
                    node.server.proxy.flush(node.server.now.mono, &mut node.server.actions);
                }
                (TurnStep::Ended(name), Step::Write)
            }
            Step::Write => (TurnStep::Write, Step::Act),
            Step::Act => (TurnStep::Act, Step::EndWrite),
            Step::EndWrite => (TurnStep::Ended("write"), Step::AwaitFsync),
            Step::AwaitFsync if !node.server.waiters.held.is_empty() => {
                node.wait_for_quick_sync();
                (TurnStep::Ended("aof-fsync-always"), Step::WriteReleased)
            }
            Step::WriteReleased => (TurnStep::Write, Step::EndWriteReleased),
            Step::EndWriteReleased => (TurnStep::Ended("write"), Step::Files),
            Step::AwaitFsync | Step::Files => {
                let name = match (&node.server.persistence.loading, &node.server.persistence.running) {
                    (Some(_), _) => "loading",
                    (None, Some(_)) => "snapshot",
                    (None, None) => OTHER,
                };
                node.work_on_files();
                (TurnStep::Ended(name), Step::Done)
            }
            Step::Done => return None,
        };
        Some(task)
    }
}
