//! Compiles jemalloc and Lua from the sources in two build dependencies. See docs/internals/packages.md.

mod jemalloc;
mod lua;

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

fn main() {
    for path in ["build.rs", "jemalloc.rs", "lua"] {
        println!("cargo::rerun-if-changed={path}");
    }
    // Clippy compiles its own copy of this script, and links nothing.
    if cfg!(clippy) {
        return;
    }
    for name in ["CC", "CFLAGS", jemalloc::JEMALLOC_DIR] {
        println!("cargo::rerun-if-env-changed={name}");
    }
    let out = PathBuf::from(variable("OUT_DIR"));
    let lua_sources = lua::locate(&out.join("lua-probe"));
    for directory in [jemalloc::build(&lua_sources, &out), lua::build(&lua_sources, &out)] {
        println!("cargo::rustc-link-search=native={}", directory.display());
    }
}

fn variable(name: &str) -> OsString {
    env::var_os(name).unwrap_or_else(|| panic!("cargo sets {name}"))
}
