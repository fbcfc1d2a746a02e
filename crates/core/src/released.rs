//! Items that exist only for programs written against earlier releases. The root crate exports them at their paths.
//!
//! Programs can match a released enum, so it cannot gain a variant. Each enum here is a frozen copy of the current enum
//! of the same name. A released method that takes or returns a copy wraps a current method of another name.

use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

use crate::base::account::{self, Charge, Ledger};
use crate::base::disk::Disk;
use crate::base::disk_budget::SpillBudget;
use crate::storage::{self, EntryMut, EntryRef, NewValue, Object, OwnedEntry, Table};
use crate::types::module::ModuleType;

pub use crate::config::released::MaxmemoryPolicy;
pub use crate::types::hash_released::{Fields, HashRef};

/// Converts between a released enum and its current version. Each later variant names the released variant that
/// programs see in its place.
#[macro_export]
macro_rules! conversions {
    ($released:ty = $current:ty { $($variant:ident),* $(,)? } $(later { $($later:ident => $closest:ident,)* })?) => {
        impl From<$released> for $current {
            #[inline]
            fn from(released: $released) -> Self {
                match released {
                    $(<$released>::$variant => Self::$variant,)*
                }
            }
        }

        impl From<$current> for $released {
            #[inline]
            fn from(current: $current) -> Self {
                match current {
                    $(<$current>::$variant => Self::$variant,)*
                    $($(<$current>::$later => Self::$closest,)*)?
                }
            }
        }
    };
}

/// The subsystem to which working memory is charged. An account includes those that were later split from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Account {
    Snapshots,
    Replication,
    Aof,
    SlotMigration,
    Connections,
    ClientInput,
    ClientOutput,
    Pushes,
    Queries,
    Scripts,
    CommandLog,
    Http,
    LazyFree,
    Compression,
    Proxy,
}

conversions! {
    Account = account::Account {
        Snapshots, Replication, Aof, SlotMigration, Connections, ClientInput, ClientOutput, Pushes, Queries, Scripts,
        CommandLog, Http, LazyFree, Compression, Proxy,
    }
    later {
        CacheStats => CommandLog,
    }
}

impl Account {
    /// All accounts, in the order of their discriminants.
    pub const ALL: [Account; 15] = {
        use Account::*;
        [
            Snapshots,
            Replication,
            Aof,
            SlotMigration,
            Connections,
            ClientInput,
            ClientOutput,
            Pushes,
            Queries,
            Scripts,
            CommandLog,
            Http,
            LazyFree,
            Compression,
            Proxy,
        ]
    };

    /// The name in INFO, MEMORY STATS and metrics.
    pub fn name(self) -> &'static str {
        account::Account::from(self).name()
    }
}

/// The current accounts that make up a released one.
pub fn parts_of(released: Account) -> impl Iterator<Item = account::Account> {
    account::Account::ALL.into_iter().filter(move |&part| Account::from(part) == released)
}

#[doc(hidden)]
impl Ledger {
    /// Charges `bytes` to an account.
    pub fn charge(&self, account: Account, bytes: usize) -> Charge {
        self.charge_to(account.into(), bytes)
    }

    /// The sum of an account's charges.
    pub fn bytes(&self, account: Account) -> usize {
        parts_of(account).map(|part| self.bytes_of(part)).sum()
    }
}

impl SpillBudget {
    /// Updates `is_low`. May block.
    pub fn probe(&self, disk: &dyn Disk, dir: &Path) {
        self.is_low.store(disk.free_bytes(dir).is_some_and(|free| free < self.margin() / 2), Relaxed);
        self.is_probing.store(false, Relaxed);
    }
}

/// The type of a value. A later type appears as one of the module types, whose downcast then returns None.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Type {
    String = 0,
    List = 1,
    Set = 2,
    Zset = 3,
    Hash = 4,
    VectorSet = 5,
    Stream = 6,
    Array = 7,
    Bloom = 8,
    Cuckoo = 9,
    CountMin = 10,
    TopK = 11,
    TDigest = 12,
    Json = 13,
}

// Map a later type to `CountMin`, or to `Json` if a snapshot serializes it whole (`PieceSink::serializes_whole`).
conversions! {
    Type = storage::Type {
        String, List, Set, Zset, Hash, VectorSet, Stream, Array, Bloom, Cuckoo, CountMin, TopK, TDigest, Json,
    }
    later {
        TimeSeries => CountMin,
        Suggestions => CountMin,
    }
}

impl Type {
    /// All variants.
    pub const ALL: [Type; 14] = {
        use Type::*;
        [String, List, Set, Zset, Hash, VectorSet, Stream, Array, Bloom, Cuckoo, CountMin, TopK, TDigest, Json]
    };

    /// The type's name in the reply to TYPE.
    pub const fn name(self) -> &'static str {
        storage::Type::ALL[self as usize].name()
    }
}

#[doc(hidden)]
impl<'a> EntryRef<'a> {
    /// The type of the value.
    #[inline]
    pub fn type_(self) -> Type {
        self.value_type().into()
    }
}

#[doc(hidden)]
impl<'a> EntryMut<'a> {
    /// The type of the value.
    #[inline]
    pub fn type_(&self) -> Type {
        self.value_type().into()
    }

    /// Replaces the type and the value, and keeps the key, expiry and access bits. Returns the old value if it is an
    /// object.
    pub fn set_value(&mut self, type_: Type, value: NewValue<'_>) -> Option<Box<Object>> {
        self.replace_value(type_.into(), value)
    }
}

#[doc(hidden)]
impl OwnedEntry {
    /// Creates an entry for later insertion into a table.
    pub fn new(key: &[u8], value: NewValue<'_>, type_: Type, expire: Option<i64>, lru: u32) -> OwnedEntry {
        OwnedEntry::create(key, value, type_.into(), expire, lru)
    }
}

#[doc(hidden)]
impl Table {
    /// Adds an entry for a key that has none.
    pub fn insert(
        &mut self,
        hash: u64,
        key: &[u8],
        value: NewValue<'_>,
        type_: Type,
        expire: Option<i64>,
        lru: u32,
    ) -> EntryMut<'_> {
        self.insert_new(hash, key, value, type_.into(), expire, lru)
    }
}

#[doc(hidden)]
impl ModuleType {
    /// The registry entry of a module type. None for Redis's core types.
    pub fn of(type_: Type) -> Option<ModuleType> {
        ModuleType::for_type(type_.into())
    }

    /// Finds the type that an RDB module ID names. None if the name is unknown, or the encoding version is too new.
    pub fn find(rdb_id: u64) -> Option<(Type, ModuleType)> {
        ModuleType::by_rdb_id(rdb_id).map(|(type_, module_type)| (type_.into(), module_type))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::module;

    #[test]
    fn released_types_keep_their_numbers_and_names() {
        for type_ in Type::ALL {
            let current = storage::Type::from(type_);
            assert_eq!((type_ as u8, type_.name(), type_), (current as u8, current.name(), current.into()));
        }
    }

    #[test]
    fn only_module_types_appear_as_module_types() {
        for type_ in storage::Type::ALL {
            assert_eq!(ModuleType::for_type(type_).is_some(), ModuleType::of(type_.into()).is_some(), "{type_:?}");
        }
    }

    #[test]
    fn a_value_that_appears_as_another_module_type_is_not_read_as_one() {
        use crate::storage::vectors::{Quantization, Shape, VectorSet};
        use crate::types::sketch::{self, count_min::CountMin};
        let set = VectorSet::new(Shape { dim: 2, m: 16, projection: None, quantization: Quantization::Binary });
        let entry = OwnedEntry::new(b"key", module::new_value(Box::new(set)), Type::CountMin, None, 0);
        assert!(sketch::read::<CountMin>(entry.read()).is_none());
        assert!(crate::types::json::read(entry.read()).is_none());
    }

    #[test]
    fn a_released_account_includes_the_accounts_split_from_it() {
        let ledger = Ledger::default();
        let _charges = [ledger.charge(Account::CommandLog, 1), ledger.charge_to(account::Account::CacheStats, 2)];
        assert_eq!((ledger.bytes(Account::CommandLog), ledger.bytes_of(account::Account::CommandLog)), (3, 1));
    }
}
