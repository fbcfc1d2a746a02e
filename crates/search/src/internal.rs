//! Items that Russet's other crates need, but that are excluded from the public API of the `russet` library.

use crate::search::catalog::Catalog;
use crate::search::schema::rdb;
use crate::storage::module::{FieldReader, FieldWriter};

pub use crate::search::error::{is_duplicate_field, is_unsupported_feature};
pub use crate::search::explain::explain;
pub use crate::search::schema::extension::Extension;
pub use crate::search::vocabulary::{Dump, WordChange, load_dictionaries, save_dictionaries};

/// Like `rdb::save`, with the extensions of the definitions.
pub fn save_indexes(catalog: &Catalog, out: &mut dyn FieldWriter) {
    rdb::save_extended(catalog, out);
}

/// Like `rdb::load`, with the extensions of the definitions.
pub fn load_indexes(
    fields: &mut dyn FieldReader,
    version: u64,
    warnings: &mut Vec<String>,
) -> Result<Catalog, &'static str> {
    Ok(Catalog::extended(0, rdb::load_extended(fields, version, warnings)?))
}

/// Every command that reads an index.
pub mod evaluation {
    pub use crate::search::evaluation::{Collector, Merger, Plan, ShardResult, is_released, with_defaults};
}
