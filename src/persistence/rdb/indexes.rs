//! Index definitions in an RDB file: RediSearch's module AUX record, and an AUX field with the catalog's version.

use crate::base::log;
use crate::search::catalog::Catalog;
use crate::search::schema::rdb;
use crate::storage::module::FieldReader;
use crate::types::module::{name_of, rdb_id, version_of};

use super::encode::{self, Compression, Out};
use super::reader::Reader;
use super::{BadFormat, module, opcode};

const MODULE_TYPE: &str = "ft_index0";
/// The AUX field with `Catalog::version`.
pub(super) const VERSION_FIELD: &[u8] = b"search-catalog-version";
/// The first field of a module AUX record that precedes the keys.
const BEFORE_KEYS: u64 = 1;

/// Writes nothing for an empty catalog, because a server without the module rejects the record.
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

/// Is this the ID of a record that `read` understands?
pub(super) fn is_known(id: u64) -> bool {
    name_of(id) == MODULE_TYPE && rdb::VERSIONS_LOADED.contains(&version_of(id))
}

/// Reads the record after its ID. Definitions that cannot be read are skipped with a warning, so that the keys still load.
pub(super) fn read(reader: &mut Reader<'_>, id: u64, version: u64) -> Result<Catalog, BadFormat> {
    let (mut fields, mut warnings) = (Vec::new(), Vec::new());
    module::read_aux(reader, |field| fields.push(field))?;
    let mut fields = fields.into_iter();
    let definitions = fields.number().and_then(|_| rdb::load(&mut fields, version_of(id), &mut warnings));
    warnings.iter().for_each(|warning| log::warning(warning));
    let definitions = definitions.unwrap_or_else(|what| {
        log::warning(&format!(
            "Skipping the search indexes in the RDB file ({what}); create them again with FT.CREATE"
        ));
        Vec::new()
    });
    Ok(Catalog::new(version, definitions))
}
