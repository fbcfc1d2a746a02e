//! The base layer: time, randomness, hashing, numbers, patterns, checksums, and the traits through which a node
//! accesses the operating system. Deliberately absent: I/O, clocks, and anything specific to Redis commands. Called by
//! all other modules.

pub mod account;
pub mod bits;
pub mod build_info;
pub mod commit;
pub mod contain;
pub mod cpu_list;
pub mod crc;
pub mod disk;
pub mod disk_budget;
pub mod glob;
mod grisu;
pub mod hash;
pub mod host;
pub mod job;
pub mod link;
pub mod log;
pub mod log_limit;
pub mod long_double;
pub mod lzf;
pub mod lzf_stream;
pub mod murmur;
pub mod notify;
pub mod number;
pub mod one_line;
pub mod partial_sort;
pub mod pinned;
pub mod posix_regex;
pub mod quote;
pub mod rng;
pub mod sha;
pub mod shown;
pub mod slot;
pub mod table;
pub mod temp_file;
pub mod text;
pub mod texts;
pub mod time;
