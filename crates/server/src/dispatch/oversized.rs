//! Answers a request whose long arguments were discarded, because they could never fit into the process's limit.

use super::gates::Verdict;
use super::{Dispatched, Flow, lookup_command};
use crate::resp::CommandError;
use crate::state::{ClientIndex, Server};

/// Refuses the request as a gate would, so that it also aborts an open transaction.
#[cold]
pub fn refuse(server: &mut Server, index: ClientIndex, argv: &[&[u8]]) -> Flow {
    let id = lookup_command(&server.commands, argv).ok();
    let error = CommandError::coded("OOM the request is too large for the process's memory limit");
    match super::refuse(server, index, id, argv, Verdict::Refuse(error)) {
        Dispatched::Done(flow) => flow,
        Dispatched::Import(_) | Dispatched::Shutdown(_) => unreachable!("a refused request executes nothing"),
    }
}
