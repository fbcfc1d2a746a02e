//! Scripts that a test writes and then runs.

use std::path::Path;
use std::process::Command;

/// Creates an executable file that can run at once.
///
/// A shell writes the file. If this process opened it, a child that another test is starting could inherit the
/// descriptor, and Linux refuses to run a file that is open for writing.
pub fn write_executable(path: impl AsRef<Path>, text: &str) {
    let path = path.as_ref();
    let commands = r#"printf %s "$1" > "$2" && chmod 755 "$2""#;
    let status = Command::new("sh").args(["-c", commands, "sh", text]).arg(path).status();
    assert!(status.expect("a shell").success(), "cannot write {}", path.display());
}
