//! The command line: chooses between the server, a sentinel and the tools.

use std::process::ExitCode;

/// Runs the program. The name under which it was called selects the tool.
pub fn main() -> ExitCode {
    russet_cli::main(option_env!("RUSSET_BUILD_COMMIT"))
}
