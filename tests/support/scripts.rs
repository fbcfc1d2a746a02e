//! Scripts in other languages beside the tests, and what runs them.

use std::process::Command;

/// A script in Python, with the interpreter that a variable names.
pub fn python(path: &str, interpreter: &str) -> Command {
    let mut command = Command::new(std::env::var(interpreter).unwrap_or_else(|_| "python3".to_owned()));
    command.env("PYTHONDONTWRITEBYTECODE", "1").arg(in_tests(path));
    command
}

/// A JavaScript script, with the packages in the directory that a variable names.
pub fn node(path: &str, packages: &str) -> Command {
    let packages =
        std::env::var(packages).unwrap_or_else(|_| format!("{}/target/test-node", env!("CARGO_MANIFEST_DIR")));
    let mut command = Command::new("node");
    command.env("NODE_PATH", format!("{packages}/node_modules")).arg(in_tests(path));
    command
}

fn in_tests(path: &str) -> String {
    format!("{}/tests/{path}", env!("CARGO_MANIFEST_DIR"))
}
