//! Reads, drops and creates the definitions of the target's search indexes.

use super::{MARKER, unless_refused};
use crate::admin::{Connection, Frame, FrameExt, Node, Result};
use crate::search::catalog::{self, Catalog, Change, Words};
use crate::session::Session;

/// An index that the target has before the restore.
#[derive(PartialEq)]
pub(super) struct ExistingIndex {
    pub(super) name: Vec<u8>,
    /// The arguments of an FT.CREATE for an index of about the same size. None if FT.INFO has failed.
    arguments: Option<Words>,
}

impl ExistingIndex {
    /// A catalog of this index alone. None if its definition is unknown.
    pub(super) fn to_catalog(&self) -> Option<Catalog> {
        let arguments: Vec<&[u8]> = self.arguments.as_ref()?.iter().map(Vec::as_slice).collect();
        let mut catalog = Catalog::default();
        catalog.apply(Change::Create, &arguments).ok()?;
        Some(catalog)
    }
}

/// The target's indexes. A user who may not list them sees none.
pub(super) async fn existing(session: &Session<'_>, master: &Node) -> Result<Vec<ExistingIndex>> {
    let Some(names) = unless_refused(session.client.call(&master.address, &["FT._LIST"]).await)? else {
        return Ok(Vec::new());
    };
    let mut indexes = Vec::new();
    for name in names.elements() {
        let info = unless_refused(session.client.call(&master.address, &["FT.INFO", &name.text()]).await)?;
        let arguments = info.and_then(|info| create_arguments(name, &info));
        indexes.push(ExistingIndex { name: word(name), arguments });
    }
    Ok(indexes)
}

/// Replaces the indexes that the restored files define. In a cluster, a flush keeps their current definitions.
pub(super) async fn replace_all(session: &Session<'_>, master: &Node, catalog: &Catalog) -> Result<()> {
    drop_all(session, master, catalog).await?;
    create_all(session, master, catalog).await
}

async fn drop_all(session: &Session<'_>, master: &Node, catalog: &Catalog) -> Result<()> {
    if catalog.definitions().is_empty() {
        return Ok(());
    }
    let mut connection = session.client.connect(&master.address).await?;
    for definition in catalog.definitions() {
        drop_if_exists(&mut connection, &definition.schema.name).await?;
    }
    Ok(())
}

/// Tests whether the user may drop the indexes that the restored files define.
pub(super) async fn probe_drop(session: &Session<'_>, master: &Node, catalog: &Catalog) -> Result<()> {
    let mut connection = session.client.connect(&master.address).await?;
    // Like FT.DROPINDEX, FT.INFO requires key patterns that cover the index's prefixes.
    for definition in catalog.definitions() {
        let name: &[u8] = &definition.schema.name;
        if let Err(error) = connection.call_bytes(&[b"FT.INFO", name]).await
            && (error.is_connection_failure() || error.reply().contains("permissions to query the index"))
        {
            return Err(error);
        }
    }
    // No index has this name, so this tests only the permission for the command.
    drop_if_exists(&mut connection, MARKER.as_bytes()).await
}

/// Creates the indexes on one master, which propagates the definitions to the others.
pub(super) async fn create_all(session: &Session<'_>, master: &Node, catalog: &Catalog) -> Result<()> {
    let commands = catalog.commands_since(&Catalog::default());
    if commands.is_empty() {
        return Ok(());
    }
    let mut connection = session.client.connect(&master.address).await?;
    for words in commands {
        match connection.call_bytes(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()).await {
            Err(error) if error.reply().contains("Index already exists") => {}
            result => drop(result?),
        }
    }
    Ok(())
}

async fn drop_if_exists(connection: &mut Connection, name: &[u8]) -> Result<()> {
    match connection.call_bytes(&[b"FT.DROPINDEX", name]).await {
        Err(error) if error.reply().ends_with(&catalog::not_found(name).to_string()) => Ok(()),
        result => result.map(drop),
    }
}

/// Converts a reply of FT.INFO to arguments of FT.CREATE.
fn create_arguments(name: &Frame, info: &Frame) -> Option<Words> {
    let definition = info.field("index_definition")?;
    let prefixes = definition.field("prefixes")?.elements();
    let mut words = vec![word(name), "ON".into(), word(definition.field("key_type")?)];
    words.extend(["PREFIX".into(), prefixes.len().to_string().into()]);
    words.extend(prefixes.iter().map(word));
    if let Some(filter) = definition.field("filter") {
        words.extend(["FILTER".into(), word(filter)]);
    }
    words.push("SCHEMA".into());
    for field in info.field("attributes")?.elements() {
        let [_, identifier, _, alias, _, kind, options @ ..] = field.elements() else { return None };
        words.extend([word(identifier), "AS".into(), word(alias), word(kind)]);
        if kind.bytes() == b"VECTOR" {
            words.extend(vector_arguments(field)?);
        } else {
            // The tags of a JSON document have an empty separator by default, which FT.CREATE does not accept.
            let has_empty_separator = field.field("SEPARATOR").is_some_and(|value| value.bytes().is_empty());
            words.extend(options.iter().skip(if has_empty_separator { 2 } else { 0 }).map(word));
        }
    }
    Some(words)
}

fn vector_arguments(field: &Frame) -> Option<Words> {
    let mut parameters: Words = Vec::new();
    for (name, keyword) in [("data_type", "TYPE"), ("dim", "DIM"), ("distance_metric", "DISTANCE_METRIC"), ("M", "M")] {
        if let Some(value) = field.field(name) {
            parameters.extend([keyword.into(), word(value)]);
        }
    }
    let mut words = vec![word(field.field("algorithm")?), parameters.len().to_string().into()];
    words.extend(parameters);
    Some(words)
}

fn word(frame: &Frame) -> Vec<u8> {
    match frame {
        Frame::Integer(number) => number.to_string().into(),
        _ => frame.bytes().to_vec(),
    }
}
