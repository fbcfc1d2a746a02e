//! The registry of module types (`storage::module`), and typed access to their values.

use std::any::Any;

use crate::storage::{Encoding, EntryMut, EntryRef, FieldReader, ModuleValue, NewValue, Object, Type, Value};

use super::sketch::bloom::Bloom;
use super::sketch::cuckoo::Cuckoo;
use super::sketch::{self, CountMin, TDigest, TopK};
use super::{json, suggestions, timeseries, vectors};

/// The characters of a type's name in its RDB id.
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
/// The lowest bits of an RDB id hold the encoding version.
const VERSION_BITS: u32 = 10;

/// A function that deserializes a value. Its two integer arguments are the encoding version and a secret for seeding
/// hashes.
type Load = fn(&mut dyn FieldReader, u64, u64) -> Result<Box<dyn ModuleValue>, &'static str>;

/// How RDB files identify a module type, and how its values are loaded.
pub struct ModuleType {
    /// The type's ID in RDB files. It encodes the type's name, and the format version in its ten lowest bits.
    pub rdb_id: u64,
    /// The newest version that `load` accepts. It may be newer than the one that is written.
    pub(crate) version_max: u64,
    pub load: Load,
}

impl ModuleType {
    /// The registry entry of a module type. None for Redis's core types.
    pub fn of(type_: Type) -> Option<ModuleType> {
        match type_ {
            Type::VectorSet => Some(vectors::MODULE_TYPE),
            Type::Bloom => Some(sketch::module_type::<Bloom>()),
            Type::Cuckoo => Some(sketch::module_type::<Cuckoo>()),
            Type::CountMin => Some(ModuleType { version_max: 1, ..sketch::module_type::<CountMin>() }),
            Type::TopK => Some(sketch::module_type::<TopK>()),
            Type::TDigest => Some(sketch::module_type::<TDigest>()),
            Type::Json => Some(json::module_type()),
            Type::TimeSeries => Some(timeseries::module_type()),
            Type::Suggestions => Some(suggestions::module_type()),
            Type::String
            | Type::List
            | Type::Set
            | Type::Zset
            | Type::Hash
            | Type::Stream
            | Type::Array
            | Type::Bitmap
            | Type::PathHash => None,
        }
    }

    /// Finds the type that an RDB module ID names. None if the name is unknown, or the ID's encoding version is too
    /// new.
    pub fn find(rdb_id: u64) -> Option<(Type, ModuleType)> {
        let reads = |known: &ModuleType| {
            known.rdb_id >> VERSION_BITS == rdb_id >> VERSION_BITS && version_of(rdb_id) <= known.version_max
        };
        Type::ALL.into_iter().find_map(|type_| Some((type_, ModuleType::of(type_).filter(reads)?)))
    }
}

/// The RDB id of a name of nine characters and an encoding version.
pub fn rdb_id(name: &str, version: u64) -> u64 {
    let digit = |character| ALPHABET.iter().position(|known| *known == character).expect("a valid type name") as u64;
    name.bytes().fold(0, |id, character| id << 6 | digit(character)) << VERSION_BITS | version
}

/// The type name in an RDB id.
pub fn name_of(rdb_id: u64) -> String {
    (0..9).map(|index| char::from(ALPHABET[(rdb_id >> (58 - 6 * index)) as usize & 63])).collect()
}

/// The encoding version in an RDB id.
pub fn version_of(rdb_id: u64) -> u64 {
    rdb_id % (1 << VERSION_BITS)
}

/// The entry's value, if it is of a module type.
pub fn value(entry: EntryRef<'_>) -> Option<&dyn ModuleValue> {
    if let Value::Object(Object::Module(value)) = entry.value() { Some(&**value) } else { None }
}

#[inline]
pub(crate) fn read<T: ModuleValue>(entry: EntryRef<'_>) -> Option<&T> {
    (value(entry)? as &dyn Any).downcast_ref()
}

pub fn write<'e, T: ModuleValue>(entry: &'e mut EntryMut<'_>) -> Option<&'e mut T> {
    let Object::Module(value) = entry.object_mut()? else { return None };
    (&mut **value as &mut dyn Any).downcast_mut()
}

/// The value of a key that is about to be added.
pub fn new_value(value: Box<dyn ModuleValue>) -> NewValue<'static> {
    NewValue::Object(Encoding::Module, Box::new(Object::Module(value)))
}
