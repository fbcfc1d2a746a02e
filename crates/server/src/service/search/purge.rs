//! FT.DROPINDEX DD in steps. The index is dropped only after its documents, so an interrupted command can be repeated,
//! and no document of a later index with the same name is deleted.

use std::ops::Range;

use crate::keyspace::Keyspace;
use crate::keyspace::indexes::LiveIndex;
use crate::resp::{CommandError, Reply};
use crate::search::catalog::not_found;
use crate::search::{Budget, DocId, Index, Progress};
use crate::service::task::SearchContext;
use crate::state::Server;
use crate::state::search::{Step, Task};

use super::definitions::{self, Edit, Framing};
use super::{is_alone, writes};

/// An index with at most this many documents is dropped within its command.
const INLINE_DOCUMENTS_MAX: usize = 256;

/// Deletes this server's documents of an index. A document that is added meanwhile may remain.
pub(super) struct Purge {
    index: Vec<u8>,
    index_id: Option<u64>,
    /// The IDs of the documents that remain to be deleted. None until the index's backfill is complete.
    left: Option<Range<DocId>>,
}

/// FT.DROPINDEX DD on a server that has all documents.
pub struct DropTask {
    purge: Purge,
    /// The catalog edit that drops the index itself, without its documents.
    edit: Edit,
    has_left_command: bool,
    progress: Progress,
}

impl Purge {
    pub(super) fn new(server: &Server, index: &[u8]) -> Purge {
        Purge { index: index.to_vec(), index_id: server.keyspace.indexes.id_of(index), left: None }
    }

    /// Runs within `writes::run`.
    pub(super) fn step(&mut self, cx: &mut SearchContext<'_>) -> Result<Progress, CommandError> {
        cx.keyspace.index_changed_keys();
        let live = self.live(cx.keyspace)?;
        let all = 0..live.index.documents_end();
        let mut left = self.left.take().unwrap_or(all);
        let is_complete = !live.is_backfilling();
        let mut budget = Budget::step();
        let mut commands = Vec::new();
        while !budget.is_spent()
            && let Some((doc, key)) = take_key(&self.live(cx.keyspace)?.index, &mut left)
        {
            // Removing each document from the index would cost many times as much as deleting its key.
            cx.keyspace.retire_document(&self.index, doc);
            commands.push(definitions::delete_document(cx.keyspace, key));
            cx.keyspace.index_some_changed_keys(&mut budget);
            budget.spend(writes::DELETE_NS);
        }
        definitions::propagate(cx.propagation, &commands, Framing::Apart);
        if !is_complete {
            // The backfill may reuse document IDs, so the next step starts from the first ID again.
            cx.keyspace.backfill(Some(&self.index), &mut budget);
            return Ok(Progress::More);
        }
        self.left = Some(left);
        Ok(if budget.is_spent() { Progress::More } else { Progress::Done })
    }

    fn live<'a>(&self, keyspace: &'a Keyspace) -> Result<&'a LiveIndex, CommandError> {
        let live = keyspace.indexes.get(&self.index).ok_or_else(|| not_found(&self.index))?;
        if Some(live.id) != self.index_id {
            return Err(CommandError::coded("TRYAGAIN The index was replaced or flushed during the command"));
        }
        Ok(live)
    }
}

impl DropTask {
    /// Creates a task if the edit deletes too many documents to run at once, and otherwise returns None.
    ///
    /// # Errors
    /// The error to reply with.
    pub fn new(server: &Server, edit: &Edit) -> Result<Option<DropTask>, CommandError> {
        if !edit.deletes_documents {
            return Ok(None);
        }
        let (_, name) =
            edit.apply(server.cluster.as_deref(), &server.acl, &server.commands, server.keyspace.indexes.catalog())?;
        let is_large = server.keyspace.indexes.get(&name).is_some_and(|live| {
            live.is_backfilling() || live.index.documents_from(0).nth(INLINE_DOCUMENTS_MAX).is_some()
        });
        Ok(is_large.then(|| DropTask {
            purge: Purge::new(server, &name),
            edit: Edit { args: vec![name], deletes_documents: false, caller: edit.caller.clone(), ..*edit },
            has_left_command: false,
            progress: Progress::More,
        }))
    }
}

impl Task for DropTask {
    fn step(&mut self, server: &mut Server, reply: &mut Reply<'_>) -> Result<Step<()>, CommandError> {
        if !std::mem::replace(&mut self.has_left_command, true) {
            return Ok(Step::Wait(server.now.mono));
        }
        if server.is_replica() || !is_alone(server) {
            return Err(CommandError::coded(
                "TRYAGAIN The role or the slots of this server changed during the command",
            ));
        }
        if writes::must_postpone_deletions(server) {
            return Ok(writes::wait(server));
        }
        writes::run(server, |server| {
            if self.progress == Progress::More {
                self.progress = self.purge.step(&mut SearchContext::of(server))?;
                return Ok(Step::More);
            }
            // The index is dropped in a separate step, so that the drop is not propagated in one transaction with the
            // last deletion.
            self.purge.live(&server.keyspace)?;
            self.edit.run_locally(&mut SearchContext::of(server), Framing::Apart)?;
            reply.ok();
            Ok(Step::Done(()))
        })
    }

    fn outlives_client(&self) -> bool {
        true
    }
}

/// Returns the first document in `range` with its key, and advances the range past that document.
fn take_key(index: &Index, range: &mut Range<DocId>) -> Option<(DocId, Vec<u8>)> {
    let doc = index.documents_from(range.start).next().filter(|doc| range.contains(doc))?;
    range.start = doc + 1;
    Some((doc, index.key(doc).to_vec()))
}
