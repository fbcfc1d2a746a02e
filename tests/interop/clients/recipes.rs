//! The read-through recipes of docs/applications/caching.md, with concurrent callers, a holder that dies, a full
//! server, a failed fill, and a server that lacks the option BYPASS.

use std::process::Command;

use crate::{scripts, suite};

const PAGE: &str = include_str!("../../../docs/applications/caching.md");

/// The page's code block in this language.
fn recipe(language: &str) -> &'static str {
    let mut blocks = PAGE.split("```").skip(1).step_by(2);
    blocks.find_map(|block| block.strip_prefix(language)).expect("the page has the recipe")
}

#[test]
fn the_shell_recipe_works() {
    let (_, block) = PAGE.split_once("```sh\nquery_origin").expect("the page has the recipe");
    let (functions, _) = block.split_once("\n}\n").expect("the end of read_through");
    let mut command = Command::new("bash");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interop/clients/recipe.sh"));
    command.arg(format!("query_origin{functions}\n}}"));
    suite::run(command, "the shell recipe (it needs redis-cli)");
}

#[test]
fn the_python_recipe_works() {
    let mut command = scripts::python("interop/clients/recipe.py", "RUSSET_TEST_PYTHON");
    command.arg(recipe("python"));
    suite::run(command, "the Python recipe");
}

#[test]
fn the_node_recipe_works() {
    let mut command = scripts::node("interop/clients/recipe.cjs", "RUSSET_TEST_NODE_DIR");
    command.arg(recipe("js"));
    suite::run(command, "the Node.js recipe");
}

#[test]
fn the_java_recipe_works() {
    // Java runs the first class of a source file, and imports must precede it.
    let (imports, class) = recipe("java").split_once("\n\n").expect("imports and a class");
    let path = format!("{}/Recipe{}.java", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::write(&path, [imports, include_str!("Recipe.java"), class].join("\n")).expect("the source is written");
    let mut command = Command::new("java");
    command.arg(&path);
    suite::run(command, "the Java recipe (scripts/test --extended installs a JDK)");
    std::fs::remove_file(path).expect("the source is removed");
}
