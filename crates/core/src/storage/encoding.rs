//! The type and the encoding of a value, which share the first byte of its entry: the *tag*.
//!
//! The low four bits hold the type, and the high four the encoding. The types numbered 16 to 31 must implement
//! `ModuleValue`: their encoding field holds `WIDE_MODULE`, and their type field the number less 16.

/// The encoding field of a module value whose type number needs a fifth bit.
const WIDE_MODULE: u8 = 15;

/// Declares a numbered enum with the list of its variants, from which tags are decoded.
macro_rules! numbered_enum {
    ($(#[$doc:meta])* pub enum $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $number:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub enum $name {
            $($(#[$variant_doc])* $variant = $number,)*
        }

        impl $name {
            /// All variants.
            pub const ALL: [$name; [$($number),*].len()] = [$($name::$variant),*];

            /// The variant with this number, or else `other`.
            #[inline]
            const fn from_number(number: u8, other: $name) -> $name {
                match number {
                    $($number => $name::$variant,)*
                    _ => other,
                }
            }
        }
    };
}

numbered_enum! {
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
        TimeSeries = 14,
        Suggestions = 15,
        Bitmap = 16,
        PathHash = 17,
    }
}

impl Type {
    #[inline]
    pub(super) fn of_tag(tag: u8) -> Type {
        /// A table takes fewer instructions than `type_number`. Tags of unknown types are never stored.
        const TYPES: [Type; 256] = {
            let mut types = [Type::String; 256];
            let mut tag = 0;
            while tag < types.len() {
                types[tag] = Type::from_number(type_number(tag as u8), Type::String);
                tag += 1;
            }
            types
        };
        TYPES[usize::from(tag)]
    }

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
            Type::TimeSeries => "TSDB-TYPE",
            Type::Suggestions => "trietype0",
            Type::Bitmap => "bitmap",
            Type::PathHash => "pathhash",
        }
    }
}

numbered_enum! {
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
        /// A small hash or set whose fields or members can expire, inline.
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
        /// bytes, little endian), followed by the values in the packed format (see `types/hash_template.rs`).
        Template = 12,
        /// A value of any module type.
        Module = 13,
        /// A string compressed with zstd, inline.
        Compressed = 14,
    }
}

impl Encoding {
    #[inline]
    pub(super) fn of_tag(tag: u8) -> Encoding {
        Encoding::from_number(tag >> 4, Encoding::Module)
    }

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

/// The tag of a value with this type and encoding.
#[inline]
pub(super) fn tag(type_: Type, encoding: Encoding) -> u8 {
    tag_of_number(type_ as u8, encoding)
}

#[inline]
fn tag_of_number(type_number: u8, encoding: Encoding) -> u8 {
    if type_number < 16 {
        return type_number | (encoding as u8) << 4;
    }
    assert!(type_number < 32 && encoding == Encoding::Module, "only module types have numbers from 16 to 31");
    (type_number - 16) | WIDE_MODULE << 4
}

const fn type_number(tag: u8) -> u8 {
    if tag >> 4 == WIDE_MODULE { 16 + (tag & 15) } else { tag & 15 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_and_encoding_is_read_back_from_its_tag() {
        for type_ in Type::ALL {
            for encoding in Encoding::ALL.into_iter().filter(|&one| (type_ as u8) < 16 || one == Encoding::Module) {
                let tag = tag(type_, encoding);
                assert_eq!((Type::of_tag(tag), Encoding::of_tag(tag)), (type_, encoding));
            }
        }
    }

    #[test]
    fn tags_can_hold_32_types() {
        for number in 0..32 {
            let tag = tag_of_number(number, Encoding::Module);
            assert_eq!((type_number(tag), Encoding::of_tag(tag)), (number, Encoding::Module));
        }
    }
}
