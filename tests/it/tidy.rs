//! Source rules that the compiler does not enforce: the order of modules within a crate, where unsafe code, clocks and
//! hash maps may appear, and the links of the documentation.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use russet_core::config::{DIRECTIVES, Directive, Flags};

/// The layers of each crate that has several modules, lowest first. A module imports only lower layers of its crate.
/// Cargo enforces the order of the crates.
const LAYERS: &[&[&[&str]]] = &[
    &[&["base"], &["storage", "spec", "config"], &["types"], &["resp"]],
    &[&["replication", "cluster", "sentinel"]],
    &[&["keyspace"], &["persistence"]],
    &[&["acl", "pubsub", "tracking"], &["state"], &["dispatch"], &["service"]],
    &[&["commands"], &["event_loop"]],
];
/// The layers within `service`, lowest first.
const SERVICE_LAYERS: &[&[&str]] = &[
    &["persistence_context"],
    &["workers", "progress"],
    &["event", "decoder", "pinned", "slot_migration", "task", "proxy"],
    &["sweep"],
    &["search", "timeseries"],
    &["cache_purge", "epoch", "lineage"],
    &["snapshot"],
    &["aof"],
    &["history"],
    &["sync_replication"],
    &["disk_stall", "propagation_error", "replay", "sentinel"],
    &["replication"],
    &["cluster"],
    &["commit", "last_run", "reserves"],
    &["snapshot_queue"],
    &["preload"],
    &["load", "memory"],
    &["shutdown"],
];
/// The crates that have a single subject, and therefore no layers.
const FLAT_CRATES: &[&str] = &["search", "lua", "admin", "reactor", "invalidator", "cli"];

fn files(dir: &Path, kind: &str, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("a folder of the repository") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files(&path, kind, found);
        } else if path.extension().is_some_and(|extension| extension == kind) {
            found.push(path);
        }
    }
}

/// The directories of the root crate and of those in `crates/`.
fn crates() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let members = fs::read_dir(root.join("crates")).expect("the directory of the crates");
    members.map(|entry| entry.expect("an entry").path()).chain([root.to_owned()]).collect()
}

/// The source files of all crates, each with its path within its crate. That of a flat crate has the crate's name
/// after `src/`, as in `src/reactor/sys.rs`.
fn sources() -> Vec<(String, String)> {
    crates().iter().flat_map(|directory| sources_of(directory)).collect()
}

fn sources_of(directory: &Path) -> Vec<(String, String)> {
    let mut found = Vec::new();
    files(&directory.join("src"), "rs", &mut found);
    found.sort();
    let flat_name = FLAT_CRATES.iter().find(|name| directory.ends_with(Path::new("crates").join(name)));
    let prefix = Path::new("src").join(flat_name.unwrap_or(&""));
    let read = |path: PathBuf| {
        let within_src = path.strip_prefix(directory.join("src")).expect("inside the crate");
        let name = prefix.join(within_src).display().to_string();
        (name, fs::read_to_string(&path).expect("a source file"))
    };
    found.into_iter().map(read).collect()
}

/// Numbered code lines, without comments and without the items that are compiled for tests only.
///
/// Relies on rustfmt: an item ends on the first line at its own indentation that ends in `}`, `;` or `,`.
fn code(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut test_item_indent = None;
    let lines = text.lines().enumerate().map(|(index, line)| (index + 1, line.split("//").next().unwrap_or(line)));
    lines.filter(move |(_, line)| {
        let (content, indent) = (line.trim(), line.len() - line.trim_start().len());
        if content.starts_with("#[cfg(test)]") || content.starts_with("#[cfg(all(test,") {
            test_item_indent.get_or_insert(indent);
        }
        let Some(item_indent) = test_item_indent else { return true };
        // A statement can end on a continuation line; then the end of the enclosing block is the limit.
        if indent <= item_indent && content.ends_with(['}', ';', ',']) {
            test_item_indent = None;
        }
        false
    })
}

#[test]
fn code_after_a_test_item_is_checked() {
    let items = [
        "#[cfg(test)]\nmod tests;",
        "#[cfg(all(test, not(miri)))]\nmod tests {\n    fn a() {}\n\n    fn b() {}\n}",
        "    #[cfg(test)]\n    #[inline]\n    fn a(\n        b: u8,\n    ) {\n        c();\n    }",
        "    #[cfg(test)]\n    field: u8,",
        "// #[cfg(test)]",
    ];
    for item in items {
        assert_eq!(joined(&format!("before\n{item}\nafter")), "before after", "{item}");
    }
}

fn is_test_file(name: &str) -> bool {
    name.ends_with("/tests.rs") || name.contains("/tests/")
}

fn layer_of(layers: &[&[&str]], module: &str) -> Option<usize> {
    layers.iter().position(|layer| layer.contains(&module))
}

#[test]
fn modules_import_only_lower_layers_of_their_crate() {
    let mut wrong = Vec::new();
    for (name, text) in sources().iter().filter(|(name, _)| !is_test_file(name)) {
        let module = name.strip_prefix("src/").and_then(|rest| rest.split_once('/')).map(|(module, _)| module);
        let Some(module) = module.filter(|module| !FLAT_CRATES.contains(module)) else { continue };
        let (layers, own) = LAYERS
            .iter()
            .find_map(|layers| Some((layers, layer_of(layers, module)?)))
            .unwrap_or_else(|| panic!("{name}: add the module {module} to LAYERS"));
        for (number, line) in code(text) {
            for part in line.split("crate::").skip(1) {
                let other: String = part.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
                if other != module && layer_of(layers, &other).is_some_and(|layer| layer >= own) {
                    wrong.push(format!("{name}:{number}: {module} imports {other}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "imports that go up or sideways:\n{}", wrong.join("\n"));
}

/// The modules named directly after each `prefix`, which may be a `{...}` group.
fn modules_after<'a>(code: &'a str, prefix: &str) -> Vec<&'a str> {
    let word = |text: &'a str| text.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or("");
    let mut found = Vec::new();
    for rest in code.split(prefix).skip(1) {
        let Some(group) = rest.strip_prefix('{') else {
            found.push(word(rest));
            continue;
        };
        found.push(word(group));
        let mut depth = 1;
        for (at, c) in group.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (0, _) => break,
                (1, ',') => found.push(word(&group[at + 1..])),
                _ => {}
            }
        }
    }
    found
}

#[test]
fn grouped_imports_are_found() {
    assert_eq!(modules_after("use super::{a::{b, c}, d}; super::e::f();", "super::"), ["a", "d", "e"]);
}

#[test]
fn services_import_only_lower_services() {
    let (mut wrong, mut imports) = (Vec::new(), 0);
    for (name, text) in sources() {
        let Some(path) = name.strip_prefix("src/service/").filter(|path| *path != "mod.rs") else { continue };
        let module = path.split(['/', '.']).next().expect("a name");
        let own = layer_of(SERVICE_LAYERS, module).unwrap_or_else(|| panic!("add {module} to SERVICE_LAYERS"));
        let parent = "super::".repeat(path.trim_end_matches("/mod.rs").split('/').count());
        let code = joined(&text);
        for other in [modules_after(&code, "service::"), modules_after(&code, &parent)].concat() {
            let Some(layer) = layer_of(SERVICE_LAYERS, other).filter(|_| other != module) else { continue };
            imports += 1;
            if layer >= own {
                wrong.push(format!("{name}: {module} imports {other}"));
            }
        }
    }
    assert!(imports > 0, "no import was recognized");
    assert!(wrong.is_empty(), "return an event instead:\n{}", wrong.join("\n"));
}

#[test]
fn no_item_is_hidden_from_the_documentation() {
    forbid(&["doc(hidden)"], |_| false, "delete the item, or make it private");
}

#[test]
fn each_crate_describes_itself_and_forbids_unsafe_code_if_it_has_none() {
    for directory in crates() {
        let root = fs::read_to_string(directory.join("src/lib.rs")).expect("a crate root");
        assert!(root.starts_with("//! "), "{} has no crate documentation", directory.display());
        let is_library = directory == Path::new(env!("CARGO_MANIFEST_DIR"));
        let promise = if is_library { "keep working in later releases" } else { "This crate is internal to Russet" };
        assert!(root.contains(promise), "{} does not delimit the library", directory.display());
        let has_unsafe = sources_of(&directory).iter().any(|(_, text)| text.contains("allow(unsafe_code)"));
        let attribute = if has_unsafe {
            "#![deny(unsafe_code)]\n#![warn(clippy::undocumented_unsafe_blocks)]"
        } else {
            "#![forbid(unsafe_code)]"
        };
        assert!(root.contains(attribute), "{} lacks {attribute}", directory.display());
    }
}

/// `fuzz_smoke` compiles the drivers with more dependencies than the fuzz package has.
#[test]
fn fuzz_drivers_name_only_crates_of_the_fuzz_package() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fuzz");
    let manifest = fs::read_to_string(directory.join(".cargo-fuzz/Cargo.toml")).expect("a manifest");
    let (own_crate, mut paths) = (regex::Regex::new(r"\b(russet\w*)::").expect("a pattern"), Vec::new());
    files(&directory, "rs", &mut paths);
    assert!(!paths.is_empty());
    for path in paths {
        for found in own_crate.captures_iter(&fs::read_to_string(&path).expect("a source")) {
            let name = found[1].replace('_', "-");
            assert!(
                name == "russet-fuzz" || manifest.contains(&format!("\n{name} =")),
                "{} uses {name}",
                path.display()
            );
        }
    }
}

/// Cargo would silently ignore them.
#[test]
fn a_crate_without_a_test_harness_has_no_unit_tests() {
    for directory in crates() {
        let manifest = fs::read_to_string(directory.join("Cargo.toml")).expect("a manifest");
        let mut library = manifest.lines().skip_while(|line| *line != "[lib]").take_while(|line| !line.is_empty());
        if library.any(|line| line.starts_with("test = false")) {
            for (name, text) in sources_of(&directory) {
                assert!(!text.contains("#[test]"), "{name}: move the test to tests/it, or remove `test = false`");
            }
        }
    }
}

fn forbid(words: &[&str], allowed: impl Fn(&str) -> bool, why: &str) {
    let mut wrong = Vec::new();
    for (name, text) in sources().iter().filter(|(name, _)| !allowed(name) && !is_test_file(name)) {
        for (number, line) in code(text) {
            let is_word = |word: &&&str| {
                line.match_indices(**word).any(|(at, _)| {
                    let before = line[..at].chars().next_back();
                    !before.is_some_and(|c| c.is_alphanumeric() || c == '_')
                })
            };
            if let Some(word) = words.iter().find(is_word) {
                wrong.push(format!("{name}:{number}: {word}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{why}:\n{}", wrong.join("\n"));
}

#[test]
fn linux_only_calls_stay_in_platform() {
    let words = [
        "\"/proc",
        "\"/sys/",
        "os::linux",
        "cfg(target_os",
        "libc::syscall",
        "libc::prctl",
        "libc::sched_",
        "libc::epoll_",
        "libc::eventfd",
    ];
    let has_fallback = |name: &str| {
        matches!(
            name,
            "src/reactor/platform.rs" | "src/reactor/cgroup.rs" | "src/cli/local/process.rs" | "src/base/host.rs"
        )
    };
    forbid(&words, has_fallback, "Linux-only calls without a portable fallback");
}

#[test]
fn unsafe_code_stays_in_storage_ffi_and_sys() {
    let allowed = |name: &str| {
        name.starts_with("src/storage/")
            || name.starts_with("src/lua/ffi/")
            || matches!(name, "src/reactor/sys.rs" | "src/reactor/platform.rs")
    };
    forbid(&["unsafe {", "unsafe fn", "unsafe impl", "allow(unsafe_code)"], allowed, "unsafe code");
}

#[test]
fn only_the_reactor_reads_clocks_and_draws_entropy() {
    let allowed = |name: &str| ["src/reactor/", "src/cli/", "src/admin/"].iter().any(|dir| name.starts_with(dir));
    let words =
        ["Instant::now", "SystemTime::now", "thread_rng", "getrandom", "/dev/urandom", "thread::spawn", "std::fs"];
    forbid(&words, allowed, "clocks, entropy, threads or files outside the reactor");
}

#[test]
fn the_administration_client_does_not_depend_on_the_http_endpoint() {
    let allowed = |name: &str| !name.starts_with("src/admin/") || name.starts_with("src/admin/http/");
    forbid(&["crate::http", "super::http"], allowed, "imports of the HTTP endpoint");
}

#[test]
fn threads_start_in_one_place() {
    let words = ["thread::Builder", "thread::spawn", "thread::scope"];
    forbid(&words, |name| name == "src/reactor/threads.rs", "threads that bypass reactor::threads::spawn");
}

#[test]
fn nothing_iterates_a_hash_map() {
    // Order must follow from the seed alone: ordered maps and our own tables are used instead.
    forbid(&["HashMap", "HashSet", "RandomState"], |_| false, "std's hash maps");
}

#[test]
fn no_placeholder_macro_or_suppressed_warning_remains() {
    forbid(&["todo!(", "unimplemented!(", "allow(dead_code)", "allow(unused", "dbg!("], |_| false, "left unfinished");
}

#[test]
fn each_module_starts_with_its_documentation() {
    for (name, text) in sources().iter().filter(|(name, _)| name.ends_with("mod.rs")) {
        assert!(text.starts_with("//! "), "{name} says nothing of itself");
    }
}

#[test]
fn each_family_of_commands_has_its_tests() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for (name, text) in sources() {
        let Some(family) = name.strip_prefix("src/commands/").and_then(|rest| rest.split(['/', '.']).next()) else {
            continue;
        };
        if family == "mod" || !text.contains("const COMMANDS") {
            continue;
        }
        let tests = root.join("tests/it/commands");
        let found = tests.join(format!("{family}.rs")).exists() || tests.join(family).is_dir();
        assert!(found, "tests/it/commands/{family}.rs is missing");
    }
}

/// Code in one line, in which a chain of fields is one word however it was broken into lines.
fn joined(text: &str) -> String {
    let words: Vec<&str> = code(text).flat_map(|(_, line)| line.split_whitespace()).collect();
    words.join(" ").replace(" .", ".")
}

#[test]
fn the_directive_table_marks_exactly_the_unused_directives() {
    let mut readers = String::new();
    for (name, text) in sources().iter().filter(|(name, _)| !is_test_file(name)) {
        match name.as_str() {
            // Their functions call the configuration `self` or `changes.running`.
            "src/config/mod.rs" | "src/config/bus.rs" => readers += &joined(text).replace("self.", "config."),
            "src/config/rewrite_plan.rs" => readers += &joined(text).replace("changes.running.", "config."),
            // DEBUG shows what lists would be like.
            "src/commands/server/debug.rs" => {}
            name if name.starts_with("src/config/") => {}
            _ => readers += &joined(text),
        }
    }
    let mut read_fields = BTreeSet::new();
    for owner in ["config.", "config().", "settings.", "settings()."] {
        for (offset, _) in readers.match_indices(owner) {
            let rest = &readers[offset + owner.len()..];
            let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
            read_fields.insert(&rest[..end]);
        }
    }
    let is_read = |directive: &Directive| read_fields.contains(directive.name().replace('-', "_").as_str());
    let is_marked =
        |directive: &Directive| [Flags::UNUSED, Flags::ABSENT].iter().any(|flag| directive.flags.contains(*flag));
    let wrong: Vec<&str> =
        DIRECTIVES.iter().filter(|one| is_read(one) == is_marked(one)).map(Directive::name).collect();
    assert!(
        wrong.is_empty(),
        "read by nothing and not marked so in config/table.rs, or the other way round: {wrong:?}"
    );
}

/// The documents: those at the root, under docs/ and beside the scripts and tests, by their path from the root.
fn documents() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let at_root = ["README.md", "README.zh.md", "ARCHITECTURE.md", "BENCHMARKS.md", "CHANGELOG.md"];
    let mut found: Vec<PathBuf> = at_root.iter().map(|name| root.join(name)).collect();
    files(&root.join("docs"), "md", &mut found);
    let beside_code = [
        "benches/README.md",
        "scripts/README.md",
        "tests/README.md",
        "tests/guest/README.md",
        "tests/guest/drop-in.md",
        "tests/kubernetes/README.md",
        "tests/protections.md",
        "tests/tcl-suites.md",
    ];
    found.extend(beside_code.map(|name| root.join(name)));
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        (path.strip_prefix(root).expect("inside the repository").to_owned(), text)
    };
    found.into_iter().map(read).collect()
}

/// Where the links of a document lead, those to other sites apart.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://"))
}

/// The name that a heading has in links: lower case, without punctuation, with - for spaces.
fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c.to_ascii_lowercase() }).collect()
}

#[test]
fn links_of_the_documents_lead_to_pages_and_headings() {
    let documents = documents();
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut wrong = Vec::new();
    for (path, text) in &documents {
        for link in links(text) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { root.join(path) } else { root.join(path).with_file_name("").join(file) };
            let is_there = match fs::read_to_string(&target) {
                Ok(page) => {
                    heading.is_empty()
                        || page.lines().any(|line| anchor(line.trim_start_matches(['#', ' '])) == heading)
                }
                Err(_) => target.exists() && heading.is_empty(),
            };
            if !is_there {
                wrong.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "links that lead nowhere:\n{}", wrong.join("\n"));
}

#[test]
fn pages_that_the_sources_and_the_deployment_files_name_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut paths = Vec::new();
    for extension in ["yaml", "txt", "tpl", "service"] {
        files(&root.join("deploy"), extension, &mut paths);
    }
    let mut texts = sources();
    for path in paths {
        texts.push((path.display().to_string(), fs::read_to_string(&path).expect("a text file")));
    }
    let page = regex::Regex::new(r"\bdocs/[a-z/-]+\.md\b").expect("a pattern");
    let mut count = 0;
    for (name, text) in &texts {
        for found in page.find_iter(text) {
            assert!(root.join(found.as_str()).is_file(), "{name} names {}, which does not exist", found.as_str());
            count += 1;
        }
    }
    assert!(count > 0, "no page was recognized");
}

#[test]
fn each_page_is_linked_from_an_index() {
    let documents = documents();
    let indexes = documents.iter().filter(|(path, _)| !path.starts_with("docs") || path.ends_with("README.md"));
    let target = |path: &Path, link: &str| path.with_file_name(link.split('#').next().unwrap_or(link));
    let linked: Vec<PathBuf> = indexes.flat_map(|(path, text)| links(text).map(|link| target(path, link))).collect();
    for (path, _) in documents.iter().filter(|(path, _)| path.starts_with("docs")) {
        assert!(linked.contains(path), "no index links to {}", path.display());
    }
}

#[test]
fn document_lines_and_the_architecture_page_stay_within_their_length_limits() {
    // A row of a table cannot be broken.
    let is_long = |line: &&str| line.chars().count() > 120 && !line.starts_with('|');
    for (path, text) in documents() {
        let long: Vec<&str> = text.lines().filter(is_long).collect();
        assert!(long.is_empty(), "lines above 120 characters in {}:\n{}", path.display(), long.join("\n"));
        if path == Path::new("ARCHITECTURE.md") {
            let words = text.split_whitespace().count();
            assert!(words <= 1200, "the map has {words} words: depth belongs on a page under docs/");
        }
    }
}
