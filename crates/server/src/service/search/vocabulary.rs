//! The commands of synonyms and spelling dictionaries, which are part of the catalog, and FT.EXPLAIN, which reads
//! nothing else.

use std::sync::Arc;

use crate::keyspace::indexes::Origin;
use crate::resp::{CommandError, Reply};
use crate::search::catalog::{Catalog, Words};
use crate::search::schema::Definition;
use crate::search::{Budget, Dump, Progress, WordChange, evaluation};
use crate::state::search::{Step, Task};
use crate::state::{CommandResult, Outcome, Server, ServerContext};

use super::access::{self, Caller};
use super::catalog_sync::{CatalogTask, Purpose};
use super::definitions::{self, Framing};
use super::{SearchContext, is_alone, scheduler};

/// FT.SYNUPDATE, FT.DICTADD or FT.DICTDEL.
pub struct WordEdit {
    change: WordChange,
    args: Words,
    /// None for a command from the master, the AOF or the source of a slot migration.
    caller: Option<Caller>,
    /// The number of words that `apply` has changed.
    count: usize,
}

struct DumpTask(Dump);

/// Runs a command that changes words. Without a caller, it changes only this node's catalog.
pub fn change_words(cx: &mut ServerContext<'_>, change: WordChange, caller: Option<Caller>) -> CommandResult {
    let mut edit = WordEdit { change, args: cx.argv[1..].iter().map(|arg| arg.to_vec()).collect(), caller, count: 0 };
    if edit.caller.is_some() && !is_alone(cx.server) {
        if !scheduler::may_wait(cx) {
            return Err(scheduler::cannot_wait());
        }
        let task = CatalogTask::new(&cx.server.config, cx.server.now.mono, Purpose::Words(edit));
        return scheduler::run_command(cx, task);
    }
    let framing = if cx.deny_blocking || edit.caller.is_none() { Framing::Together } else { Framing::Apart };
    let search = &mut SearchContext::of(cx.server);
    if let Some(catalog) = edit.apply(search, search.keyspace.indexes.catalog())? {
        if edit.caller.is_some() {
            definitions::check_replicas(search, &catalog)?;
        }
        definitions::install(search, Arc::new(catalog), Origin::Command, framing);
    }
    edit.write(&mut cx.reply);
    Ok(Outcome::Done)
}

/// FT.SYNDUMP.
pub fn dump_synonyms(cx: &mut ServerContext<'_>) -> CommandResult {
    let definition = readable_definition(cx)?;
    let dump = Dump::of_synonyms(&definition.synonyms);
    scheduler::run_command(cx, DumpTask(dump))
}

/// FT.DICTDUMP.
pub fn dump_dictionary(cx: &mut ServerContext<'_>) -> CommandResult {
    let dump = Dump::of_dictionary(cx.server.keyspace.indexes.catalog(), cx.argv[1]);
    scheduler::run_command(cx, DumpTask(dump))
}

/// The text of FT.EXPLAIN.
pub fn explain(cx: &mut ServerContext<'_>) -> Result<Vec<u8>, CommandError> {
    let definition = readable_definition(cx)?;
    let args = evaluation::with_defaults("ft.explain", &cx.argv[1..], cx.server.config.search_default_dialect as u8);
    crate::search::explain::explain(&definition, &args[1..])
}

impl WordEdit {
    /// The catalog after this edit; None if no word changes.
    pub(super) fn apply(&mut self, cx: &SearchContext<'_>, catalog: &Catalog) -> Result<Option<Catalog>, CommandError> {
        let mut edited = catalog.clone();
        let args = self.args.iter().map(Vec::as_slice).collect::<Vec<_>>();
        if let Some(caller) = &self.caller {
            if self.change == WordChange::Synonyms {
                caller.check(cx.acl, cx.commands, &catalog.find(args[0])?.schema, access::READ)?;
            }
            edited.version = edited.version.saturating_add(u64::from(cx.cluster.is_some()));
        }
        self.count = edited.change_words(self.change, &args)?;
        Ok((self.count > 0).then_some(edited))
    }

    pub(super) fn write(&self, reply: &mut Reply<'_>) {
        if self.change == WordChange::Synonyms { reply.ok() } else { reply.int(self.count as i64) }
    }
}

impl Task for DumpTask {
    fn is_query(&self) -> bool {
        true
    }

    fn step(&mut self, _: &mut Server, reply: &mut Reply<'_>) -> Result<Step<()>, CommandError> {
        Ok(if self.0.write(reply, &mut Budget::step()) == Progress::Done { Step::Done(()) } else { Step::More })
    }
}

/// The index that the command's first argument names, if the user may query it.
fn readable_definition(cx: &mut ServerContext<'_>) -> Result<Definition, CommandError> {
    let definition = cx.server.keyspace.indexes.catalog().find(cx.argv[1])?.clone();
    Caller::of(cx).check(&cx.server.acl, &cx.server.commands, &definition.schema, access::READ)?;
    Ok(definition)
}
