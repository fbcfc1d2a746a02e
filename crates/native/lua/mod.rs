//! Patches and compiles Lua. The sources are those of `lua-src`, whose own build cannot apply patches.

mod patches;

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Returns the directory of the library `russet_lua`.
pub(crate) fn build(sources: &Path, out: &Path) -> PathBuf {
    let patched = out.join("lua");
    patch_lua(sources, &patched);
    compile_lua(&patched, out);
    out.to_owned()
}

/// The directory of Lua's sources. Neither Cargo nor `lua-src` reports it, so this runs the crate's build, unoptimized,
/// and reads the path from a dependency file that the compiler writes.
pub(crate) fn locate(scratch: &Path) -> PathBuf {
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

/// Copies Lua's sources to the directory `patched` and applies the patches there.
fn patch_lua(sources: &Path, patched: &Path) {
    std::fs::create_dir_all(patched).expect("a directory for Lua");
    for file in std::fs::read_dir(sources).expect("the sources of Lua") {
        let file = file.expect("a file");
        // `fs::copy` would keep the permissions of a read-only source tree.
        let content = std::fs::read(file.path()).expect("a source file of Lua");
        std::fs::write(patched.join(file.file_name()), content).expect("a copy");
    }
    for patch in patches::PATCHES {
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
    names.retain(|name| !patches::OMITTED_FILES.contains(&name.as_str()));
    names.sort();
    names.push("lua_sandbox.c".to_owned());
    let unit = out.join("lua.c");
    let includes: String = names.iter().map(|name| format!("#include \"{name}\"\n")).collect();
    // Lua defines a macro `getline`, which conflicts with the function in stdio.h.
    std::fs::write(&unit, format!("#include <stdio.h>\n{includes}")).expect("a file");
    let mut build = cc::Build::new();
    build
        .file(unit)
        .include(sources)
        .include("lua")
        .define("luaall_c", None)
        .define("LUA_USE_POSIX", None)
        .flag("-fvisibility=hidden");
    // With a lower limit, GCC does not inline the stack index lookup that every Lua API function calls.
    build.flag_if_supported("-finline-limit=200");
    // On Arm, compilers would fuse the multiplication and the subtraction of Lua's `%`. That skips a rounding, so a
    // script would get other remainders of large numbers than on x86-64.
    build.flag("-ffp-contract=off");
    // `unpack` checks for signed overflow after the fact, which the optimizer could otherwise remove. Test builds use
    // the same flags as releases.
    build.flag("-fwrapv").opt_level(3).warnings(false).cargo_metadata(false).compile("russet_lua");
}
