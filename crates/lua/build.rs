//! Patches and compiles Lua. The sources are those of `lua-src`, whose own build cannot apply patches; the build script
//! of `russet-core` locates them. See docs/design/packages.md.

#[path = "c-sources/lua_patches.rs"]
mod lua_patches;

use std::env;
use std::path::{Path, PathBuf};

fn main() {
    for path in ["build.rs", "c-sources"] {
        println!("cargo::rerun-if-changed={path}");
    }
    // Clippy compiles its own copy of this script, and links nothing.
    if cfg!(clippy) {
        return;
    }
    for name in ["CC", "CFLAGS"] {
        println!("cargo::rerun-if-env-changed={name}");
    }
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let sources = env::var_os("DEP_RUSSET_JEMALLOC_LUA_SOURCES").expect("russet-core reports the sources of Lua");
    let patched = out.join("lua");
    patch_lua(Path::new(&sources), &patched);
    compile_lua(&patched, &out);
}

/// Copies Lua's sources to the directory `patched` and applies the patches there.
fn patch_lua(sources: &Path, patched: &Path) {
    std::fs::create_dir_all(patched).expect("a directory for Lua");
    for file in std::fs::read_dir(sources).expect("the sources of Lua") {
        let file = file.expect("a file");
        // `fs::copy` would keep the permissions of a read-only source tree.
        let content = std::fs::read(file.path()).expect("a source file of Lua");
        std::fs::write(patched.join(file.file_name()), content).expect("a copy");
    }
    for patch in lua_patches::PATCHES {
        let path = patched.join(patch.file);
        let text = std::fs::read_to_string(&path).expect("the file to patch");
        assert_eq!(text.matches(patch.old).count(), patch.count, "occurrences of {:?} in {}", patch.old, patch.file);
        std::fs::write(&path, text.replace(patch.old, patch.new)).expect("a patched file");
    }
}

/// Compiles Lua as one unit, so that its small functions are inlined across its files.
fn compile_lua(sources: &Path, out: &Path) {
    let files = std::fs::read_dir(sources).expect("the sources of Lua").map(|file| file.expect("a file").file_name());
    let mut names: Vec<String> =
        files.filter_map(|name| name.into_string().ok()).filter(|name| name.ends_with(".c")).collect();
    names.sort();
    let unit = out.join("lua.c");
    let includes: String = names.iter().map(|name| format!("#include \"{name}\"\n")).collect();
    // Lua defines a macro `getline`, which conflicts with the function in stdio.h.
    std::fs::write(&unit, format!("#include <stdio.h>\n{includes}")).expect("a file");
    let mut build = cc::Build::new();
    build
        .file(unit)
        .include(sources)
        .include("c-sources")
        .define("luaall_c", None)
        .define("LUA_USE_POSIX", None)
        .flag("-fvisibility=hidden");
    // With a lower limit, GCC does not inline the stack index lookup that every Lua API function calls.
    build.flag_if_supported("-finline-limit=200");
    // `unpack` checks for signed overflow after the fact, which the optimizer could otherwise remove. Test builds use
    // the same flags as releases.
    build.flag("-fwrapv").opt_level(3).warnings(false).cargo_metadata(false).compile("russet_lua");
    println!("cargo::rustc-link-search=native={}", out.display());
    println!("cargo::rustc-link-lib=static:+whole-archive=russet_lua");
}
