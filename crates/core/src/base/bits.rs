//! A macro that declares sets of flags, each with its name on the wire. The flags of an `unnamed` block have none.

#[macro_export]
macro_rules! bits {
    (
        $(#[$doc:meta])* $name:ident : $int:ty { $($flag:ident = $bit:expr, $text:expr;)* }
        $(unnamed { $($(#[$unnamed_doc:meta])* $unnamed:ident = $unnamed_bit:expr;)* })?
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name(pub $int);

        const _: () = {
            let bits: $int = 0 $(| 1 << $bit)* $($(| 1 << $unnamed_bit)*)?;
            let count = [$($bit,)* $($($unnamed_bit,)*)?].len();
            assert!(bits.count_ones() as usize == count, "two flags share a bit");
        };

        impl $name {
            $(pub const $flag: $name = $name(1 << $bit);)*
            $($($(#[$unnamed_doc])* pub const $unnamed: $name = $name(1 << $unnamed_bit);)*)?
            /// Every flag with its name on the wire.
            pub const ALL: &'static [($name, &'static str)] = &[$(($name::$flag, $text)),*];

            /// The empty set.
            pub const NONE: $name = $name(0);

            /// The union of both sets.
            pub const fn or(self, other: $name) -> $name {
                $name(self.0 | other.0)
            }

            /// Whether this set contains any flag of `other`.
            #[inline]
            pub const fn has(self, other: $name) -> bool {
                self.0 & other.0 != 0
            }

            /// The names of the flags in this set, in the table's order.
            pub fn names(self) -> impl Iterator<Item = &'static str> {
                Self::ALL.iter().filter(move |(flag, _)| self.has(*flag)).map(|(_, name)| *name)
            }
        }
    };
}
pub use bits;
