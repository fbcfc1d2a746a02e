//! Reads the files that an operator may have saved with an editor.

use std::fs;
use std::path::Path;

use super::output::PathContext;
use crate::admin::Result;
use crate::base::text::without_mark;

/// The content of a text file, without a byte-order mark. Fails for UTF-16.
pub(super) fn read(path: &Path) -> Result<Vec<u8>> {
    let content = fs::read(path).at(path)?;
    let text = without_mark(&content).map_err(|cause| format!("{}: {cause}", path.display()))?;
    Ok(text.to_vec())
}

/// The beginning of standard input, without a byte-order mark. Fails for UTF-16.
pub(super) fn start_of_input(bytes: &[u8]) -> Result<&[u8]> {
    without_mark(bytes).map_err(|cause| format!("standard input: {cause}").into())
}
