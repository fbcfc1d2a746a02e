//! Asks the servers whether they have a command that the replay does not send to them.

use std::collections::BTreeMap;

use super::Pair;
use super::link::Link;
use super::reply::Reply;
use super::request::Request;
use crate::admin::Result;

/// At this number, the answers are forgotten.
const COMMANDS_MAX: usize = 2000;

#[derive(Default)]
pub(super) struct Inventory {
    is_missing: BTreeMap<String, Pair<bool>>,
}

impl Inventory {
    /// Does each server lack the request's command? Subcommands are not distinguished.
    pub(super) fn is_missing(&mut self, request: &Request<'_>, links: &mut Pair<Link>) -> Result<Pair<bool>> {
        if let Some(known) = self.is_missing.get(&*request.name) {
            return Ok(known.clone());
        }
        if self.is_missing.len() == COMMANDS_MAX {
            self.is_missing.clear();
        }
        let reference = lacks(&mut links.reference, request.word(0))?;
        let candidate = lacks(&mut links.candidate, request.word(0))?;
        self.is_missing.insert(request.name.to_string(), Pair { reference, candidate });
        Ok(Pair { reference, candidate })
    }
}

fn lacks(link: &mut Link, command: &[u8]) -> Result<bool> {
    Ok(link.call(&[b"COMMAND", b"INFO", command])?.elements().first().is_some_and(Reply::is_null))
}
