//! Compiles jemalloc from the sources in the build dependency `tikv-jemalloc-sys`, and reports the location of Lua's
//! sources to the build script of `russet-lua`.
//!
//! The build of `tikv-jemalloc-sys` takes its size classes only from the environment, which a package cannot set for
//! `cargo install`. The directory of that crate is found from the directory of `lua-src`. See docs/design/packages.md.

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The base-2 logarithm of the spacing of size classes. With 8 bytes, an entry of 56 bytes occupies 56, not 64. This is
/// safe because `storage/alloc.rs` explicitly requests every alignment above 8.
const LG_QUANTUM: &str = "3";
/// The version of `tikv-jemalloc-sys` that Cargo.toml pins, and of the jemalloc in it.
const JEMALLOC_CRATE_VERSION: &str = "0.7.1";
const JEMALLOC_VERSION: &str = "5.3.1-0-g81034ce1f1373e37dc865038e1bc8eeecf559ce8";
/// The environment variable that sets the directory of `tikv-jemalloc-sys`, in case that crate is not next to
/// `lua-src`.
const JEMALLOC_DIR: &str = "RUSSET_JEMALLOC_CRATE_DIR";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Clippy compiles its own copy of this script and links nothing, so jemalloc need not be built.
    if cfg!(clippy) {
        return;
    }
    for name in ["CC", "CFLAGS", JEMALLOC_DIR] {
        println!("cargo::rerun-if-env-changed={name}");
    }
    let out = PathBuf::from(variable("OUT_DIR"));
    let lua_sources = locate_lua(&out.join("lua-probe"));
    println!("cargo::metadata=lua_sources={}", lua_sources.display());
    let build = out.join("jemalloc");
    // Start with an empty directory: files left by an interrupted build would be mistaken for complete ones.
    let _ = std::fs::remove_dir_all(&build);
    std::fs::create_dir_all(&build).expect("a folder for the build");
    configure(&locate_jemalloc(&lua_sources), &build);
    make(&build);
    println!("cargo::rustc-link-search=native={}", build.join("lib").display());
    println!("cargo::rustc-link-lib=static=jemalloc_pic");
}

/// The directory of Lua's sources. Neither Cargo nor `lua-src` reports it, so this runs the crate's build, unoptimized,
/// and reads the path from a dependency file that the compiler writes.
fn locate_lua(scratch: &Path) -> PathBuf {
    let _ = std::fs::remove_dir_all(scratch);
    let user_flags = env::var_os("CFLAGS");
    let mut flags = user_flags.clone().unwrap_or_default();
    flags.push(" -O0 -g0 -MMD");
    set_cflags(Some(flags));
    let probe = lua_src::Build::new().out_dir(scratch).debug(false).build(lua_src::Lua51);
    set_cflags(user_flags);

    let files = std::fs::read_dir(probe.lib_dir()).expect("the output of lua-src");
    let mut paths = files.map(|file| file.expect("a file").path());
    let rule = paths.find(|path| path.extension() == Some("d".as_ref())).expect("the C compiler supports -MMD");
    // The file holds a Make rule, `object: source headers`, with Make's escapes.
    let rule = std::fs::read_to_string(rule).expect("a dependency file").replace("\\ ", "\0");
    let source = rule.split_ascii_whitespace().find(|word| word.ends_with(".c")).expect("a source file in the rule");
    PathBuf::from(source.replace('\0', " ").replace("\\#", "#").replace("$$", "$")).with_file_name("")
}

fn set_cflags(flags: Option<OsString>) {
    // SAFETY: no other thread is running.
    unsafe {
        match flags {
            Some(flags) => env::set_var("CFLAGS", flags),
            None => env::remove_var("CFLAGS"),
        }
    }
}

/// The directory of `tikv-jemalloc-sys`. Cargo unpacks a registry's crates side by side, and so does `cargo vendor`,
/// which may omit the version.
fn locate_jemalloc(lua_sources: &Path) -> PathBuf {
    if let Some(directory) = env::var_os(JEMALLOC_DIR) {
        return std::path::absolute(directory).expect("a directory name");
    }
    let crates = lua_sources.ancestors().nth(2).expect("the directory that contains lua-src");
    let versioned = format!("tikv-jemalloc-sys-{JEMALLOC_CRATE_VERSION}+{JEMALLOC_VERSION}");
    let found = [crates.join(&versioned), crates.join("tikv-jemalloc-sys")].into_iter().find(|path| path.is_dir());
    found.unwrap_or_else(|| panic!("{versioned} is not in {}; set {JEMALLOC_DIR} to its directory", crates.display()))
}

fn variable(name: &str) -> OsString {
    env::var_os(name).unwrap_or_else(|| panic!("cargo sets {name}"))
}

fn configure(sources: &Path, build: &Path) {
    let mut command = Command::new("sh");
    command.current_dir(build).arg(sources.join("configure/configure"));
    command.arg(format!("--srcdir={}", sources.join("jemalloc").display()));
    command.arg(format!("--with-version={JEMALLOC_VERSION}")).arg(format!("--with-lg-quantum={LG_QUANTUM}"));
    command.args(["--with-jemalloc-prefix=_rjem_", "--with-private-namespace=_rjem_", "--enable-stats"]);
    command.args(["--disable-cxx", "--enable-doc=no", "--enable-shared=no"]);
    // By default, every allocation of 16 KiB or more takes an extra page, which `used_memory` does not include.
    command.arg("--disable-cache-oblivious");
    for (option, name) in [("--host", "TARGET"), ("--build", "HOST")] {
        command.arg(format!("{option}={}", variable(name).to_string_lossy()));
    }
    // `cc` resolves CC, CFLAGS, AR and their per-target variants. The user's flags come last and take precedence.
    let mut tools = cc::Build::new();
    let compiler = tools.opt_level(3).debug(false).flag("-g1").warnings(false).get_compiler();
    // `cc_env` is empty unless CC includes a wrapper such as ccache.
    let wrapped = compiler.cc_env();
    command.env("CC", if wrapped.is_empty() { compiler.path().as_os_str() } else { &wrapped });
    // Remove `-w`, which disables warnings, because the feature tests of `configure` depend on them.
    let flags: Vec<_> = compiler.args().iter().filter(|flag| *flag != "-w").cloned().collect();
    command.env("CFLAGS", flags.join(" ".as_ref())).env("AR", tools.get_archiver().get_program());
    run(&mut command);
}

fn make(build: &Path) {
    // This header adds a prefix to jemalloc's internal symbols, for programs that link two copies of jemalloc. To
    // generate it, make would compile every file a second time. An empty header, marked as up to date with `-o`, avoids
    // that.
    let names = "include/jemalloc/internal/private_namespace.gen.h";
    std::fs::write(build.join(names), "").expect("a header");
    let is_bsd = env::consts::OS.ends_with("bsd") || env::consts::OS == "dragonfly";
    let mut command = Command::new(if is_bsd { "gmake" } else { "make" });
    // Build only the archive that is linked, within Cargo's job limit.
    command.current_dir(build).args(["-o", names, "lib/libjemalloc_pic.a"]);
    match env::var_os("CARGO_MAKEFLAGS") {
        Some(flags) => command.env("MAKEFLAGS", flags),
        None => command.arg("-j").arg(variable("NUM_JOBS")),
    };
    run(&mut command);
}

fn run(command: &mut Command) {
    let status = command
        .status()
        .unwrap_or_else(|error| panic!("{command:?}: {error}. jemalloc needs sh, make and a C compiler"));
    assert!(status.success(), "{command:?}: {status}");
}
