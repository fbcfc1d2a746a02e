//! Time series.

mod keyspace;
mod persistence;
mod redis_8;
mod replies;

/// The reference server has no modules, so a transcript runs only on Russet.
pub fn recorded(transcript: &str) -> String {
    format!("!reference ends: it lacks the module\n{transcript}")
}
