//! Checks and loads the function libraries of the files. A full master refuses FUNCTION LOAD until it has been flushed,
//! so the check loads the libraries in this process, and compares their functions with those that the master lists.

use std::collections::BTreeMap;

use russet_server::dispatch::script_libraries::add_library;

use super::source::Source;
use crate::admin::{FrameExt, Node, Result, bail};
use crate::session::Session;
use crate::tools;

pub(super) struct Library {
    name: String,
    /// In lower case, because a server ignores the case of a function's name.
    functions: Vec<String>,
}

/// The libraries of the files, in the order in which they are loaded. Fails if one of them does not load.
pub(super) fn inspect(source: &Source) -> Result<Vec<Library>> {
    let mut libraries = Vec::new();
    if source.libraries.is_empty() {
        return Ok(libraries);
    }
    let mut node = tools::node(0).map_err(|error| format!("cannot check the function libraries: {error}"))?;
    for (header, code) in &source.libraries {
        let replace = true;
        let name = add_library(&mut node.server, code, replace)
            .map_err(|cause| format!("the library \"{}\" does not load: {cause}", header.escape_ascii()))?;
        let loaded = node.server.scripting.libraries.get(&name).expect("the library was added");
        let functions = loaded.functions.iter().map(|function| String::from_utf8_lossy(&function.name).to_lowercase());
        libraries.push(Library { name: String::from_utf8_lossy(&name).into_owned(), functions: functions.collect() });
    }
    Ok(libraries)
}

/// Fails if another library of `master` has a function of `libraries`. Returns a warning if that cannot be checked.
pub(super) async fn check(session: &Session<'_>, master: &Node, libraries: &[Library]) -> Result<Option<String>> {
    if libraries.is_empty() || master.info.text("number_of_libraries") == "0" {
        return Ok(None);
    }
    let address = &master.address;
    let list = match session.client.call(address, &["FUNCTION", "LIST"]).await {
        Ok(list) => list,
        Err(error) if error.is_connection_failure() => return Err(error),
        Err(_) => {
            return Ok(Some(
                "warning: not checked whether the target's other libraries have the same functions; \
                 that needs +function|list"
                    .to_owned(),
            ));
        }
    };
    let mut library_by_function = BTreeMap::new();
    for library in list.elements() {
        let Some(name) = library.field("library_name") else { continue };
        let functions = library.field("functions").map(FrameExt::elements).unwrap_or_default();
        for function in functions.iter().filter_map(|function| function.field("name")) {
            library_by_function.insert(function.text().to_lowercase(), name.text());
        }
    }
    for Library { name, functions } in libraries {
        library_by_function.retain(|_, existing| existing != name);
        for function in functions {
            if let Some(existing) = library_by_function.get(function) {
                bail!(
                    "the function {function} of the library {name} already exists in the library {existing} of \
                     {address}; run `russet cli {address} FUNCTION DELETE {existing}` first"
                );
            }
        }
    }
    Ok(None)
}

pub(super) async fn load(session: &Session<'_>, master: &Node, source: &Source) -> Result<()> {
    if source.libraries.is_empty() {
        return Ok(());
    }
    let mut connection = session.client.connect(&master.address).await?;
    for code in source.libraries.values() {
        connection.call_bytes(&[b"FUNCTION", b"LOAD", b"REPLACE", code]).await?;
    }
    Ok(())
}
