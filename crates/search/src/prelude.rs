//! Methods that Russet's other crates call, but that are not part of the library. See `russet_core::prelude`.

use std::sync::Arc;

pub use russet_core::prelude::*;

use crate::internal::{Extension, WordChange};
use crate::resp::CommandError;
use crate::search::catalog::Catalog;
use crate::search::index::{DocId, Index};
use crate::search::schema::Schema;

russet_core::workspace_methods! {
    CatalogMethods for Catalog {
        fn change_words(self: &mut Self, change: WordChange, args: &[&[u8]]) -> Result<usize, CommandError>;
        fn extension<'a>(self: &'a Self, index: &[u8]) -> &'a Arc<Extension>;
        fn has_dictionaries(self: &Self) -> bool;
        fn import(self: &mut Self, other: &Catalog);
        fn newer_feature(self: &Self, older: &Catalog) -> Option<&'static str>;
        fn restore_vector_options(self: &mut Self, record: &[u8]);
        fn vector_option_records(self: &Self) -> Vec<Vec<u8>>;
    }
    IndexMethods for Index {
        fn extension(self: &Self) -> &Extension;
        fn retire(self: &mut Self, doc: DocId);
        fn set_extension(self: &mut Self, extension: Arc<Extension>);
    }
    SchemaMethods for Schema {
        fn count_fields(self: &Self, type_name: &str) -> usize;
    }
}
