//! Methods that Russet's other crates call, but that are not part of the library. Each is a `pub(crate)` method of its
//! type, and is documented there. Each crate's prelude includes those of the crates below it.

use crate::resp::Reply;
use crate::storage::EntryRef;
use crate::storage::dict::Dict;
use crate::storage::expiry::ExpiryIndex;

/// Declares traits that forward to the `pub(crate)` methods of the same names. Rust has no visibility for a workspace,
/// but a trait's methods can be called only where the trait can be imported.
#[macro_export]
macro_rules! workspace_methods {
    ($($name:ident for $type:ty {
        $(fn $method:ident $(<$lifetime:lifetime>)? ($($parameter:ident: $parameter_type:ty),*) $(-> $result:ty)?;)*
    })*) => {$(
        #[allow(clippy::needless_arbitrary_self_type, reason = "the macro treats `self` like any parameter")]
        pub trait $name {
            $(fn $method $(<$lifetime>)? ($($parameter: $parameter_type),*) $(-> $result)?;)*
        }

        #[allow(clippy::needless_arbitrary_self_type, reason = "the macro treats `self` like any parameter")]
        impl $name for $type {
            $(
                #[inline(always)]
                fn $method $(<$lifetime>)? ($($parameter: $parameter_type),*) $(-> $result)? {
                    <$type>::$method($($parameter),*)
                }
            )*
        }
    )*};
}

workspace_methods! {
    DictMethods for Dict {
        fn shrink_to_fit(self: &mut Self);
    }
    EntryRefMethods for EntryRef<'_> {
        fn has_short_value(self: Self) -> bool;
    }
    ExpiryIndexMethods for ExpiryIndex {
        fn forget(self: &mut Self, at: i64, hash: u64);
        fn insert_all(self: &mut Self, records: &[(i64, u64)]);
        fn select(self: &Self, indexes: Vec<usize>) -> impl Iterator<Item = (i64, u64)>;
    }
    ReplyMethods for Reply<'_> {
        fn bulks(self: &mut Self, bytes: &[u8], lens: &[usize]);
    }
}
