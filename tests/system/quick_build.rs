//! When `scripts/cluster` and `scripts/sentinel` build the server. They run in a mock checkout, with a mock of Cargo.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime};

const PROGRAM: &str = "target/release/russet";
const SOURCES: [&str; 6] =
    ["Cargo.toml", "Cargo.lock", "build.rs", ".cargo/quick-start.toml", "src/main.rs", "crates/core/src/lib.rs"];

/// Creates the scripts of a checkout. The mocks of Cargo and Russet print one word each.
const SETUP: &str = r#"
mkdir -p bin scripts target/debug
cp "$0/scripts/cluster" "$0/scripts/sentinel" "$0/scripts/servers.sh" scripts
printf '#!/bin/sh\necho run\n' >target/debug/russet
cat >bin/cargo <<'END'
#!/bin/sh
case $* in *--release*) echo release-build ;; *) echo quick-build ;; esac
[ ! -e compile-error ]
END
chmod +x bin/cargo target/debug/russet
"#;

#[test]
fn start_rebuilds_once_after_a_source_file_changes() {
    let checkout = Checkout::built("source");
    for script in ["scripts/cluster start", "scripts/sentinel start"] {
        for source in SOURCES {
            checkout.edit(source);
            assert_eq!(checkout.run(script), ["quick-build", "run"], "{source}");
            assert_eq!(checkout.run(script), ["run"], "{source}");
        }
    }
}

#[test]
fn other_files_other_actions_and_an_explicit_program_cause_no_build() {
    let checkout = Checkout::built("other");
    checkout.edit("docs/operations/cluster.md");
    assert_eq!(checkout.run("scripts/cluster start"), ["run"]);
    checkout.edit("src/main.rs");
    for action in ["status", "stop", "destroy"] {
        assert_eq!(checkout.run(&format!("scripts/cluster {action}")), ["run"]);
    }
    assert_eq!(checkout.run("RUSSET_BIN=target/debug/russet scripts/cluster start"), ["run"]);
}

#[test]
fn a_release_build_is_never_replaced_by_a_quick_build() {
    let checkout = Checkout::built("release");
    checkout.edit("target/release/russet.d");
    assert_eq!(checkout.run("scripts/cluster start"), ["run"]);
    checkout.edit("src/main.rs");
    assert_eq!(checkout.run("scripts/cluster start"), ["release-build", "run"]);
}

#[test]
fn a_failed_build_does_not_start_the_old_program() {
    let checkout = Checkout::built("failure");
    checkout.edit("src/main.rs");
    assert_eq!(checkout.run("touch compile-error; ! scripts/cluster start"), ["quick-build"]);
    assert_eq!(checkout.run("rm compile-error; scripts/cluster start"), ["quick-build", "run"]);
}

struct Checkout {
    dir: PathBuf,
}

impl Checkout {
    /// Creates a checkout, and lets `scripts/cluster` build its missing program.
    fn built(name: &str) -> Checkout {
        let dir = std::env::temp_dir().join(format!("russet-checkout-{}-{name}", std::process::id()));
        let checkout = Checkout { dir };
        checkout.backdate_sources();
        checkout.run(SETUP);
        assert_eq!(checkout.run("scripts/cluster start"), ["quick-build", "run"]);
        checkout
    }

    /// Makes this file newer than the program, and all other source files older.
    fn edit(&self, file: &str) {
        self.backdate_sources();
        self.set_age(PROGRAM, 200);
        self.set_age(file, 100);
    }

    fn backdate_sources(&self) {
        for source in SOURCES {
            self.set_age(source, 300);
        }
    }

    /// Sets the modification time of a file, which is created if it is missing.
    fn set_age(&self, file: &str, seconds: u64) {
        let path = self.dir.join(file);
        if !path.exists() {
            fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            fs::write(&path, "").expect("a new file");
        }
        let modified = SystemTime::now() - Duration::from_secs(seconds);
        File::open(path).expect("a file").set_modified(modified).expect("a new modification time");
    }

    /// Runs shell commands, which must succeed, and returns the lines of their output.
    fn run(&self, commands: &str) -> Vec<String> {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("PATH=$PWD/bin:$PATH; {commands}"), env!("CARGO_MANIFEST_DIR")]);
        shell.current_dir(&self.dir).env_remove("RUSSET_BIN").env_remove("CARGO_TARGET_DIR");
        let output = shell.output().expect("a shell");
        assert!(output.status.success(), "{commands}: {output:?}");
        String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
    }
}

impl Drop for Checkout {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}
