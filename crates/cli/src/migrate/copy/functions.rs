//! Copies function libraries to every master of the target. A library that the target already had is a conflict, like a
//! key that it already had.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Job;
use super::progress::Name;
use super::side::{Masters, Side};
use crate::admin::{ErrorKind, FrameExt, Node, Result, bail};
use crate::migrate::facts::{optional, version};
use crate::migrate::stream::field;
use crate::session::concurrently;

const SKIP_HINT: &str = "To copy no libraries, pass --skip functions.";

/// A master of the target, the name of a library, and the code that the library should have there. None means that the
/// library must be deleted.
type Difference<'a> = (&'a Node, Bytes, Option<Bytes>);

pub(super) async fn copy(job: &Job<'_>, masters: &Masters) -> Result<()> {
    for (node, name, code) in differences(job, masters).await? {
        job.progress.borrow_mut().claim(Name::library(&name));
        job.progress.borrow_mut().flush()?;
        let mut connection = job.target.session.transfer_connection(&node.address).await?;
        let reply = match code {
            Some(code) => connection.call_bytes(&[b"FUNCTION", b"LOAD", b"REPLACE", &code]).await,
            None => connection.call_bytes(&[b"FUNCTION", b"DELETE", &name]).await,
        };
        reply.map_err(|error| error.with_hint(SKIP_HINT))?;
    }
    Ok(())
}

pub(super) async fn differences<'a>(job: &Job<'_>, masters: &'a Masters) -> Result<Vec<Difference<'a>>> {
    let mut wanted = BTreeMap::new();
    let mut all = Vec::new();
    if job.arguments.skips("functions") {
        return Ok(all);
    }
    for found in concurrently(masters.source.iter().map(|node| libraries(&job.source, node))).await? {
        for (name, code) in found {
            if *wanted.entry(name.clone()).or_insert(code.clone()) != code {
                bail!("the source's masters differ in the library {}\n{SKIP_HINT}", name.escape_ascii());
            }
        }
    }
    let owns = |name: &Bytes| job.progress.borrow().owns(Name::library(name));
    let found = concurrently(masters.target.iter().map(|node| libraries(&job.target, node))).await?;
    for (node, mut present) in masters.target.iter().zip(found) {
        for (name, code) in &wanted {
            match present.remove(name) {
                Some(own) if own == code => {}
                Some(_) if !owns(name) && !job.arguments.copy.replace => {
                    bail!(
                        "{} has another library {}, which --replace overwrites\n{SKIP_HINT}",
                        node.address,
                        name.escape_ascii()
                    )
                }
                _ => all.push((node, name.clone(), Some(code.clone()))),
            }
        }
        all.extend(present.into_keys().filter(owns).map(|name| (node, name, None)));
    }
    Ok(all)
}

async fn libraries(side: &Side<'_>, node: &Node) -> Result<BTreeMap<Bytes, Bytes>> {
    let client = &side.session.client;
    let address = &node.address;
    let info = client.fields(address, &["INFO", "memory"]).await?;
    if info.text("number_of_libraries") == "0" {
        return Ok(BTreeMap::new());
    }
    match client.call(address, &["FUNCTION", "LIST", "WITHCODE"]).await {
        Ok(reply) => Ok(reply
            .elements()
            .iter()
            .filter_map(|library| field(library, "library_name").zip(field(library, "library_code")))
            .collect()),
        Err(error) if error.kind == ErrorKind::Reply && info.text("number_of_libraries").is_empty() => {
            optional(Err(error)).map(Option::unwrap_or_default)
        }
        // Redis 6 has no functions, but refuses even unknown commands to some users.
        Err(_) if version(node) < (7, 0) => Ok(BTreeMap::new()),
        Err(error) => Err(error.with_hint(SKIP_HINT)),
    }
}
