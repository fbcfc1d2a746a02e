//! Path hashes (`storage::PathHash`): access to their entries, and their RDB fields.
//!
//! Valkey's RDB type 23 has another meaning in Redis's format. There, these fields are stored as a module value.

use crate::base::HashSeed;
use crate::storage::{EntryRef, FieldReader, FieldSettings, PathFields, PathHash, Type};

use super::Limits;
use super::module;

/// The name of the module type in Redis's format.
const MODULE_NAME: &str = "russet-ph";

/// The ID of that module type.
pub fn rdb_id() -> u64 {
    module::rdb_id(MODULE_NAME, 0)
}

/// The path hash that an entry holds; none if it holds another type.
#[inline]
pub fn read(entry: EntryRef<'_>) -> Option<&PathHash> {
    if entry.value_type() == Type::PathHash { module::read(entry) } else { None }
}

/// The settings for fields that are packed within the `limits` of hashes.
pub fn settings(limits: Limits, seed: HashSeed) -> FieldSettings {
    FieldSettings { packed_count_max: limits.entries, packed_bytes_max: limits.bytes, seed }
}

/// Reads the number of paths and, for each, the path, its number of fields, and their names and values.
///
/// # Errors
/// If there is no path, if a path has no field, or if a path or a field is repeated.
pub fn load(input: &mut dyn FieldReader, settings: FieldSettings) -> Result<PathHash, &'static str> {
    let mut paths = PathHash::default();
    let [mut path, mut name, mut value] = [const { Vec::new() }; 3];
    for _ in 0..input.number()? {
        let path = input.string(&mut path)?;
        if paths.get(path).is_some() {
            return Err("duplicate path");
        }
        let field_count = input.number()?;
        if field_count == 0 {
            return Err("a path without fields");
        }
        let mut fields = PathFields::new();
        for _ in 0..field_count {
            let pair = [input.string(&mut name)?, input.string(&mut value)?];
            if fields.set(&pair, settings) == 0 {
                return Err("duplicate field of a path");
            }
        }
        paths.insert(path, fields);
    }
    if paths.is_empty() { Err("a path hash without paths") } else { Ok(paths) }
}
