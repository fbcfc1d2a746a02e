//! A command: its description and its handler. Each command is declared once, in `commands`, beside its handler.

use crate::resp::CommandError;
use crate::spec::CommandInfo;

use super::ShutdownRequest;
use super::client::Block;
use super::context::{DataContext, ServerContext};
use super::scripting::ScriptRequest;
use super::sliced::SlicedReply;
use super::workers::LongWork;

/// A handler's result: the next action for dispatch, or an error for the client.
pub type CommandResult = Result<Outcome, CommandError>;

/// What dispatch does after a handler. A handler never blocks, recurses or does IO itself.
#[derive(Debug)]
pub enum Outcome {
    /// The reply is written.
    Done,
    /// No reply is written yet: the client blocks on keys. In MULTI the timeout reply is written instead.
    Block(Box<Block>),
    /// The command has executed, and its reply is written when this event has happened.
    Wait(WaitReason),
    /// No reply is written yet: a worker thread computes it. In MULTI and scripts it is computed immediately.
    Later(LongWork),
    /// The command has executed. The rest of its reply is serialized from a snapshot, in slices.
    Sliced(Box<SlicedReply>),
    /// No reply is written and no data is changed yet. A worker thread fills `DataContext::prepared`, and the request
    /// then passes the gates and runs again. Must not be returned if the command may not block.
    Prepare(LongWork),
    /// No reply is written and no data is changed yet: this function completes the command. It is for data commands
    /// that need the `Server` in a rare case. The function must neither fail nor change keys, and its time is not
    /// counted in the command's statistics.
    WithServer(fn(&mut ServerContext<'_>) -> CommandResult),
    /// EXEC: run the client's queued commands.
    RunQueued,
    /// No reply is written yet: the script's result becomes the reply.
    RunScript(Box<ScriptRequest>),
    /// The reply is written; close the connection once it is sent.
    Close,
    /// SHUTDOWN.
    Shutdown(ShutdownRequest),
}

/// The event that a reply waits for. The reply is OK unless stated otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// Waits until all values discarded so far are freed. Not used in MULTI.
    LazyFree,
    /// Waits until the AOF thread has executed this many operations in total. In MULTI the reply is sent immediately.
    AofOrders(u64),
    /// Waits until the command's change is saved in nodes.conf. In MULTI the reply is sent at once.
    NodesConf,
    /// Waits until the search task with this number has written the reply. Must not be used if the command may not
    /// block.
    Search(u64),
}

/// The function behind a command. The variants differ in the state that the function can access.
#[derive(Clone, Copy)]
pub enum Handler {
    /// Works on keys of the selected database.
    Data(fn(&mut DataContext<'_>) -> CommandResult),
    /// Works on the server or its clients.
    Server(fn(&mut ServerContext<'_>) -> CommandResult),
    /// Has subcommands.
    Container(&'static [Command]),
    /// Has subcommands, and runs this function when none is given.
    ContainerOr(&'static [Command], fn(&mut ServerContext<'_>) -> CommandResult),
}

impl Handler {
    /// The subcommands; empty if the command has none.
    pub fn subcommands(self) -> &'static [Command] {
        match self {
            Handler::Container(subcommands) | Handler::ContainerOr(subcommands, _) => subcommands,
            Handler::Data(_) | Handler::Server(_) => &[],
        }
    }
}

/// A command as declared.
#[derive(Clone, Copy)]
pub struct Command {
    /// The description of the command.
    pub info: CommandInfo,
    /// The function that runs it.
    pub handler: Handler,
}
