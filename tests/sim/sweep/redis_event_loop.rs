//! Which file operations block the event loop of Redis. Russet's event loop may wait only for these.

use crate::file_faults::Operation;

/// The circumstances of a file operation.
#[derive(Clone, Copy, Debug)]
pub struct Circumstances {
    pub is_appendfsync_always: bool,
    /// Is the server shutting down, or receiving a full sync? Redis then writes its snapshot in the foreground.
    pub saves_in_foreground: bool,
}

/// Does Redis perform the counterpart of this operation on its main thread?
pub fn blocks_on(operation: &Operation, circumstances: Circumstances) -> bool {
    let path = operation.path.to_string_lossy();
    let is_configuration = path.ends_with(".conf") || operation.job == Some("nodes-conf");
    if circumstances.saves_in_foreground || is_configuration || path.ends_with(".manifest") {
        return true;
    }
    if is_on_incremental_file(operation) {
        return operation.name != "sync" || circumstances.is_appendfsync_always;
    }
    // A child process writes the base file of the AOF. The main thread installs it, and unlinks the old files.
    let is_directory_operation = matches!(operation.name, "create_dir" | "sync_dir" | "rename" | "size" | "unlink");
    let is_for_aof = path.contains("appendonlydir") || operation.job == Some("aof");
    is_for_aof && is_directory_operation
}

pub fn is_on_incremental_file(operation: &Operation) -> bool {
    let path = operation.path.to_string_lossy();
    // During a rewrite, the next incremental file is named like a temporary base.
    let is_next_incremental = path.ends_with(".base") && operation.job != Some("snapshot");
    path.contains(".incr") || is_next_incremental
}
