//! Index definitions in an RDB file: RediSearch's module AUX records, and AUX fields for what those cannot hold.

use crate::base::log;
use crate::search::catalog::Catalog;
use crate::search::schema::rdb;
use crate::search::{load_dictionaries, save_dictionaries};
use crate::storage::FieldReader;
use crate::types::module::{name_of, rdb_id, version_of};

use super::encode::{self, Compression, Out};
use super::module::{AuxField, AuxFields};
use super::reader::Reader;
use super::{BadFormat, module, opcode};

const MODULE_TYPE: &str = "ft_index0";
/// The AUX field with `Catalog::version`.
pub(super) const VERSION_FIELD: &[u8] = b"search-catalog-version";
/// The AUX field with one of `Catalog::vector_option_records`. Other servers ignore it, and load an HNSW field.
pub(super) const VECTOR_FIELD: &[u8] = b"search-vector-options";
const DICTIONARY_TYPE: &str = "scdtype00";
const DICTIONARY_VERSION: u64 = 1;
/// The first field of a module AUX record that precedes the keys, and of one that follows them.
const BEFORE_KEYS: u64 = 1;
const AFTER_KEYS: u64 = 2;
/// The maximum size of a payload. Every index definition within the limits is smaller.
const PAYLOAD_BYTES_MAX: usize = 4 << 20;

/// Writes the index definitions of `catalog`. Writes nothing if it is empty, because a server without the search module
/// rejects the record.
pub(super) fn write(out: &mut impl Out, catalog: &Catalog) {
    let version = (catalog.version > 0).then(|| (VERSION_FIELD, catalog.version.to_string().into_bytes()));
    for (name, value) in
        version.into_iter().chain(catalog.vector_option_records().into_iter().map(|it| (VECTOR_FIELD, it)))
    {
        out.buffer().push(opcode::AUX);
        encode::string(out, name, Compression::None);
        encode::string(out, &value, Compression::None);
    }
    if !catalog.definitions().is_empty() {
        out.buffer().push(opcode::MODULE_AUX);
        module::write_aux(out, rdb_id(MODULE_TYPE, rdb::VERSION_WRITTEN), |fields| {
            fields.number(BEFORE_KEYS);
            rdb::save(catalog, fields);
        });
    }
}

/// Writes the spelling dictionaries, if there are any. RediSearch reads them only after the keys.
pub(super) fn write_dictionaries(out: &mut impl Out, catalog: &Catalog) {
    if catalog.has_dictionaries() {
        out.buffer().push(opcode::MODULE_AUX);
        module::write_aux(out, rdb_id(DICTIONARY_TYPE, DICTIONARY_VERSION), |fields| {
            fields.number(AFTER_KEYS);
            save_dictionaries(catalog, fields);
        });
    }
}

/// Is this the ID of the record with dictionaries?
pub(super) fn is_dictionaries(id: u64) -> bool {
    id == rdb_id(DICTIONARY_TYPE, DICTIONARY_VERSION)
}

/// Reads that record after its ID, and adds its dictionaries to `catalog`.
pub(super) fn read_dictionaries(reader: &mut Reader<'_>, catalog: &mut Catalog) -> Result<(), BadFormat> {
    let mut fields = Vec::new();
    module::read_aux(reader, |field| fields.push(field))?;
    let mut fields = AuxFields(fields.into_iter());
    if fields.number() == Ok(AFTER_KEYS)
        && let Err(what) = load_dictionaries(catalog, &mut fields)
    {
        log::warning(&format!("Skipping search dictionaries in the RDB file ({what}); add them again with FT.DICTADD"));
    }
    Ok(())
}

/// Is this the ID of the record with index definitions?
pub(super) fn is_known(id: u64) -> bool {
    name_of(id) == MODULE_TYPE
}

/// Reads the record after its ID. Definitions that cannot be read are skipped with a warning, so that the keys still load.
/// But a record of version 28 is refused then, because no sample has confirmed its layout.
pub(super) fn read(reader: &mut Reader<'_>, id: u64, version: u64) -> Result<Catalog, BadFormat> {
    let mut fields = Vec::new();
    module::read_aux(reader, |field| fields.push(field))?;
    let mut fields = AuxFields(fields.into_iter());
    let definitions = fields.number().and_then(|_| load(&mut fields, version_of(id)));
    if version_of(id) == *rdb::VERSIONS_LOADED.end() && (definitions.is_err() || fields.0.next().is_some()) {
        return Err(reader.bad("search index definitions (ft_index0, version 28) in an unexpected layout"));
    }
    let mut catalog = or_warn(definitions, "the RDB file");
    catalog.version = version;
    Ok(catalog)
}

pub fn read_payload(payload: &[u8], version: u64) -> Catalog {
    if payload.len() > PAYLOAD_BYTES_MAX {
        return or_warn(Err("a definition is too large"), "a slot migration");
    }
    // Append a terminator in case the payload lacks one; `read_aux` stops at the first terminator.
    let payload = [payload, &[0]].concat();
    let mut fields = vec![AuxField::Number(1)];
    let definitions = module::read_aux(&mut Reader::of_bytes(&payload), |field| fields.push(field))
        .map_err(|_| "corrupt module data")
        .and_then(|()| load(&mut AuxFields(fields.into_iter()), version));
    or_warn(definitions, "a slot migration")
}

fn load(fields: &mut AuxFields, version: u64) -> Result<Catalog, &'static str> {
    let mut warnings = Vec::new();
    let definitions = rdb::load(fields, version, &mut warnings);
    for warning in &warnings {
        log::unlimited_warning(warning);
    }
    definitions
}

fn or_warn(definitions: Result<Catalog, &'static str>, source: &str) -> Catalog {
    definitions.unwrap_or_else(|what| {
        log::warning(&format!("Skipping the search indexes in {source} ({what}); create them again with FT.CREATE"));
        Catalog::default()
    })
}
