//! The order of a turn after its requests are read. The owner of the node (the reactor, a test, the simulator) walks
//! through the steps and does the work that needs sockets.

use crate::dispatch::sliced;

use super::Node;

/// The name in `INFO stalls` of a phase whose subsystem is idle. The thread was most likely preempted there.
const OTHER: &str = "other";

/// The owner's next task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurnStep {
    /// Write the outputs of `pending_writes`, for each client at most `sendable` bytes.
    Write,
    /// Carry out the actions that `take_actions` returns.
    Act,
    /// Only note the time: the part of the turn with this name has ended.
    Ended(&'static str),
}

/// The position within a turn.
#[derive(Debug, Default)]
pub struct Turn(u8);

impl Turn {
    /// Runs the node's own steps up to the owner's next task. None at the end of the turn.
    pub fn next(&mut self, node: &mut Node) -> Option<TurnStep> {
        self.next_timed(node, &mut |_| {})
    }

    /// As `next`. Calls `ended` for each phase that ends in the middle of a step.
    pub fn next_timed(&mut self, node: &mut Node, ended: &mut impl FnMut(&'static str)) -> Option<TurnStep> {
        self.0 += 1;
        Some(match self.0 {
            1 => {
                node.go_on();
                TurnStep::Ended("command")
            }
            2 => {
                node.end_turn_timed(ended);
                TurnStep::Ended(OTHER)
            }
            3 => {
                node.cron();
                TurnStep::Ended("cron")
            }
            // Replies are sent after the writes that they reveal are in the append-only file.
            4 => {
                if node.server.sliced_replies.runnable() > 0 {
                    sliced::run(&mut node.server);
                    ended("large-reply");
                }
                let name = if node.server.slot_moves.is_quiet() { OTHER } else { "slot-migration" };
                node.propagate_timed(ended);
                TurnStep::Ended(name)
            }
            5 => TurnStep::Write,
            6 => TurnStep::Act,
            7 => TurnStep::Ended("write"),
            8 if node.server.held.is_empty() => {
                self.0 = 10;
                return self.next_timed(node, ended);
            }
            8 => {
                node.wait_for_quick_sync();
                TurnStep::Ended("aof-fsync-always")
            }
            9 => TurnStep::Write,
            10 => TurnStep::Ended("write"),
            11 => {
                let name = match (&node.server.persistence.loading, &node.server.persistence.running) {
                    (Some(_), _) => "loading",
                    (None, Some(_)) => "snapshot",
                    (None, None) => OTHER,
                };
                node.work_on_files();
                TurnStep::Ended(name)
            }
            _ => return None,
        })
    }
}
