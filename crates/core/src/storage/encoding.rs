//! The type and the encoding of a value, which share the first byte of its entry.

/// Declares an enum that an entry stores in four bits. The decoder is generated too, so it cannot miss a variant.
macro_rules! nibble_enum {
    ($(#[$doc:meta])* pub enum $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $bits:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub enum $name {
            $($(#[$variant_doc])* $variant = $bits,)*
        }

        const _: () = assert!($($bits < 16)&&*);

        impl $name {
            /// All variants.
            pub const ALL: [$name; [$($bits),*].len()] = [$($name::$variant),*];

            #[inline]
            pub(super) fn from_bits(bits: u8) -> $name {
                match bits {
                    $($bits => $name::$variant,)*
                    // Unreachable, since entries hold only valid variants. A fallback generates less code than a panic.
                    _ => const { $name::ALL[$name::ALL.len() - 1] },
                }
            }
        }
    };
}

nibble_enum! {
    /// The type of a value. The core types have the same numbers as in Redis.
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
}

impl Type {
    /// The type's name in the reply to TYPE.
    pub const fn name(self) -> &'static str {
        match self {
            Type::String => "string",
            Type::List => "list",
            Type::Set => "set",
            Type::Zset => "zset",
            Type::Hash => "hash",
            Type::VectorSet => "vectorset",
            Type::Stream => "stream",
            Type::Array => "array",
            Type::Bloom => "MBbloom--",
            Type::Cuckoo => "MBbloomCF",
            Type::CountMin => "CMSk-TYPE",
            Type::TopK => "TopK-TYPE",
            Type::TDigest => "TDIS-TYPE",
            Type::Json => "ReJSON-RL",
        }
    }
}

nibble_enum! {
    /// How a value is stored. OBJECT ENCODING reports the same name for several of these.
    pub enum Encoding {
        /// A string that is a 64-bit integer.
        Int = 0,
        /// A short string that the entry owns: inline, or external (see `entry`).
        Inline = 1,
        /// A long string, `Object::Blob`.
        Blob = 2,
        /// A small list, a listpack inline in the entry.
        Listpack = 3,
        /// A large list.
        Quicklist = 4,
        /// A set of integers, inline.
        Intset = 5,
        /// A small set, hash or sorted set, inline, in the packed format.
        Packed = 6,
        /// A small hash some of whose fields expire, inline.
        PackedEx = 7,
        /// A large set or hash.
        Dict = 8,
        /// A large sorted set.
        Tree = 9,
        /// A stream.
        Stream = 10,
        /// An array.
        Array = 11,
        /// A small inline hash whose field names are stored in a shared template. It holds the template's number (two
        /// bytes, little endian), followed by the values in the packed format.
        Template = 12,
        /// A value of any module type.
        Module = 13,
        /// A string compressed with zstd, inline.
        Compressed = 14,
    }
}

impl Encoding {
    pub(super) const fn is_object(self) -> bool {
        match self {
            Encoding::Blob
            | Encoding::Quicklist
            | Encoding::Dict
            | Encoding::Tree
            | Encoding::Stream
            | Encoding::Array
            | Encoding::Module => true,
            Encoding::Int
            | Encoding::Inline
            | Encoding::Listpack
            | Encoding::Intset
            | Encoding::Packed
            | Encoding::PackedEx
            | Encoding::Template
            | Encoding::Compressed => false,
        }
    }
}
