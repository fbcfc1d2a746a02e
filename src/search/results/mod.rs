//! The results of queries.

pub mod load;

pub use load::{Loaded, Projection, all_fields};
