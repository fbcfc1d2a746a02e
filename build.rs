//! Finds the commit that is being built, for `--version`, INFO and the log. `RUSSET_COMMIT` overrides it.
//!
//! Only the root package has this script, so a new commit recompiles nothing in `crates/`. It reads Git's files itself,
//! because `cargo install --git` works on machines without the `git` program.

use std::path::{Path, PathBuf};
use std::{env, fs};

/// The length of an abbreviated commit ID.
const DIGITS: usize = 12;

fn main() {
    println!("cargo::rerun-if-env-changed=RUSSET_COMMIT");
    let mut inputs = Vec::new();
    let commit = env::var("RUSSET_COMMIT").ok().or_else(|| head_commit(Path::new("."), &mut inputs));
    for input in inputs {
        println!("cargo::rerun-if-changed={}", input.display());
    }
    if let Some(commit) = commit.filter(|id| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit())) {
        println!("cargo::rustc-env=RUSSET_BUILD_COMMIT={commit:.DIGITS$}");
    }
}

/// The commit that is checked out in `root`. Parent directories are not searched: their repository is another project.
///
/// Adds the paths that a new commit changes to `inputs`. They all exist, since a missing one makes Cargo rebuild on
/// every run.
pub(crate) fn head_commit(root: &Path, inputs: &mut Vec<PathBuf>) -> Option<String> {
    let mut read = |path: &Path| {
        let text = fs::read_to_string(path).ok()?;
        inputs.push(path.to_owned());
        Some(text.trim().to_owned())
    };
    let mut git_dir = root.join(".git");
    // In a linked worktree or a submodule, `.git` is a file that names the directory.
    if let Some(link) = read(&git_dir) {
        git_dir = root.join(link.strip_prefix("gitdir: ")?);
    }
    let head = read(&git_dir.join("HEAD"))?;
    let Some(branch) = head.strip_prefix("ref: ") else { return Some(head) };
    let common_dir = git_dir.join(read(&git_dir.join("commondir")).unwrap_or_default());
    let loose_ref = common_dir.join(branch);
    if let Some(commit) = read(&loose_ref) {
        return Some(commit);
    }
    let packed_refs = read(&common_dir.join("packed-refs"));
    // The next commit creates the loose ref below this directory.
    inputs.extend(loose_ref.ancestors().find(|path| path.exists()).map(Path::to_path_buf));
    packed_refs?.lines().find_map(|line| line.strip_suffix(branch)?.strip_suffix(' ')).map(str::to_owned)
}
