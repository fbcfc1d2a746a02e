//! Items that the `russet` program needs, and that are not part of the library.

pub use crate::reactor::cgroup::{free_memory_bytes, is_memory_backed};
pub use crate::reactor::config_sources::is_dir_entered;
pub use crate::reactor::crypto::digest;
pub use crate::reactor::tls::is_legacy_node_certificate;
