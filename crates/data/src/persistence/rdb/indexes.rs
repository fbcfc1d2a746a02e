//! Index definitions in an RDB file: RediSearch's module AUX record, and an AUX field with the catalog's version.

use crate::base::log;
use crate::search::catalog::Catalog;
use crate::search::schema::{Definition, rdb};
use crate::storage::module::FieldReader;
use crate::types::module::{name_of, rdb_id, version_of};

use super::encode::{self, Compression, Out};
use super::module::{AuxField, AuxFields};
use super::reader::Reader;
use super::{BadFormat, module, opcode};

const MODULE_TYPE: &str = "ft_index0";
/// The AUX field with `Catalog::version`.
pub(super) const VERSION_FIELD: &[u8] = b"search-catalog-version";
/// The first field of a module AUX record that precedes the keys.
const BEFORE_KEYS: u64 = 1;
/// The maximum size of a payload. Every index definition within the limits is smaller.
const PAYLOAD_BYTES_MAX: usize = 4 << 20;

/// Writes the index definitions of `catalog`. Writes nothing if it is empty, because a server without the search module
/// rejects the record.
pub(super) fn write(out: &mut impl Out, catalog: &Catalog) {
    if catalog.version > 0 {
        out.buffer().push(opcode::AUX);
        encode::string(out, VERSION_FIELD, Compression::None);
        encode::string(out, catalog.version.to_string().as_bytes(), Compression::None);
    }
    if !catalog.definitions().is_empty() {
        out.buffer().push(opcode::MODULE_AUX);
        module::write_aux(out, rdb_id(MODULE_TYPE, rdb::VERSION_WRITTEN), |fields| {
            fields.number(BEFORE_KEYS);
            rdb::save(catalog.definitions(), fields);
        });
    }
}

/// Is this the ID of the record with index definitions?
pub(super) fn is_known(id: u64) -> bool {
    name_of(id) == MODULE_TYPE
}

/// Reads the record after its ID. Definitions that cannot be read are skipped with a warning, so that the keys still load.
/// But a record of the newest version is refused then, because no sample has confirmed its layout.
pub(super) fn read(reader: &mut Reader<'_>, id: u64, version: u64) -> Result<Catalog, BadFormat> {
    let mut fields = Vec::new();
    module::read_aux(reader, |field| fields.push(field))?;
    let mut fields = AuxFields(fields.into_iter());
    let definitions = fields.number().and_then(|_| load(&mut fields, version_of(id)));
    if version_of(id) == *rdb::VERSIONS_LOADED.end() && (definitions.is_err() || fields.0.next().is_some()) {
        return Err(reader.bad("search index definitions (ft_index0, version 28) in an unexpected layout"));
    }
    Ok(Catalog::new(version, or_warn(definitions, "the RDB file")))
}

/// Parses the payload of `_FT._RESTOREIFNX`, which holds one index definition in the format of the AUX record. On
/// failure, logs a warning and returns None.
pub fn read_one(payload: &[u8], version: u64) -> Option<Definition> {
    if payload.len() > PAYLOAD_BYTES_MAX {
        return or_warn(Err("a definition is too large"), "a slot migration").pop();
    }
    // Append a terminator in case the payload lacks one; `read_aux` stops at the first terminator.
    let (payload, mut fields) = ([payload, &[0]].concat(), vec![AuxField::Number(1)]);
    let definitions = module::read_aux(&mut Reader::of_bytes(&payload), |field| fields.push(field))
        .map_err(|_| "corrupt module data")
        .and_then(|()| load(&mut AuxFields(fields.into_iter()), version));
    or_warn(definitions, "a slot migration").pop()
}

fn load(fields: &mut AuxFields, version: u64) -> Result<Vec<Definition>, &'static str> {
    let mut warnings = Vec::new();
    let definitions = rdb::load(fields, version, &mut warnings);
    warnings.iter().for_each(|warning| log::warning(warning));
    definitions
}

fn or_warn(definitions: Result<Vec<Definition>, &'static str>, source: &str) -> Vec<Definition> {
    definitions.unwrap_or_else(|what| {
        log::warning(&format!("Skipping the search indexes in {source} ({what}); create them again with FT.CREATE"));
        Vec::new()
    })
}
