//! Generates the commented sample configuration files from the directive table, so that they stay in sync with it.

use super::directive::{Directive, Flags};
use super::setting::{Shape, Text};
use super::special::ReplicaOf;
use super::table::{Config, DIRECTIVES};

/// The text of `config/russet.conf`: every directive with its default, commented out.
pub(crate) fn sample_conf() -> String {
    let head = "# Russet's directives with their defaults, in the format of redis.conf.\n\
                # Remove the # before a line to change its value. Memory sizes take b, k, kb, m, mb, g, gb.\n";
    sample(head, |directive, config| {
        let lines = directive.lines(config, config);
        let conf = |words: &[u8]| format!("{} {}", directive.name(), String::from_utf8_lossy(words));
        if lines.is_empty() {
            return vec![conf(b"\"\"")];
        }
        lines.iter().map(|line| conf(&line.words)).collect()
    })
}

/// The text of `config/russet.toml`: the same in TOML.
pub(crate) fn sample_toml() -> String {
    let head = "# Russet's directives with their defaults, in TOML. The names are those of redis.conf; a directive that is\n\
                # repeated there is an array here.\n";
    sample(head, |directive, config| {
        let lines = directive.lines(config, config);
        let lines: Vec<&[u8]> = lines.iter().map(|line| line.words.as_slice()).collect();
        let value = super::toml::value_of(directive.name(), &lines).unwrap_or_else(|| "\"\"".to_owned());
        vec![format!("{} = {value}", directive.name())]
    })
}

fn sample(head: &str, lines_of: impl Fn(&Directive, &Config) -> Vec<String>) -> String {
    let config = Config::default();
    let mut out = head.to_owned();
    let mut section = "";
    for directive in DIRECTIVES.iter().filter(|directive| !directive.flags.contains(Flags::HIDDEN)) {
        if directive.section != section {
            section = directive.section;
            out += &format!("\n\n#### {section}\n");
        }
        out += &format!("\n# {}\n", directive.doc);
        if directive.flags.contains(Flags::UNUSED) {
            out += "# Accepted for compatibility; has no effect.\n";
        }
        if directive.flags.contains(Flags::ABSENT) {
            out += "# Not supported: only the default value is accepted.\n";
        }
        let takes = takes(&directive.shape);
        if !takes.is_empty() {
            out += &format!("# {takes}\n");
        }
        if directive.name() == "replicaof" {
            // The default, no master, is expressed by omitting the line, so show an example value.
            let example =
                Config { replicaof: ReplicaOf { host: Text::from("192.0.2.1"), port: 6379 }, ..config.clone() };
            for line in lines_of(directive, &example).iter() {
                out += &format!("# None by default. Example: {line}\n");
            }
            continue;
        }
        for line in lines_of(directive, &config) {
            out += &format!("#{line}\n");
        }
    }
    out
}

/// Describes the accepted values, where the default does not make them obvious.
fn takes(shape: &Shape) -> String {
    match shape {
        Shape::Choice(names) => format!("One of: {}.", names.join(", ")),
        Shape::Int { min, max } if (*min, *max) != (0, i64::from(i32::MAX)) && *max < i64::from(i32::MAX) => {
            format!("From {min} to {max}.")
        }
        Shape::Memory { .. } => "A size, such as 4096 or 64mb.".to_owned(),
        Shape::MemoryOrPercent => "A size, such as 64mb, or a percentage, such as 5%.".to_owned(),
        Shape::MemoryOrShareOfProcess => {
            "A size, such as 2gb, or a percentage of the container's or machine's memory, such as 75%.".to_owned()
        }
        Shape::Words(grammar) => format!("Takes {grammar}."),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::file::tests::Memory;
    use crate::config::file::{Role, Sources, load};
    use crate::config::set::get;

    fn uncommented(sample: &str) -> String {
        let is_value = |line: &&str| line.starts_with('#') && !line.starts_with("# ") && !line.starts_with("##");
        sample.lines().filter(is_value).map(|line| format!("{}\n", &line[1..])).collect()
    }

    #[test]
    fn the_samples_contain_the_default_values() {
        for (path, text) in [("a.conf", uncommented(&sample_conf())), ("a.toml", uncommented(&sample_toml()))] {
            let mut files = Memory::new(&[(path, &text)]);
            let sources = Sources { path: Some(path.as_bytes()), ..Sources::default() };
            let loaded =
                load(sources, Role::Server, &mut files).unwrap_or_else(|error| panic!("{}", error.report("x")));
            assert_eq!(get(&loaded.config, &[b"*"]), get(&Config::default(), &[b"*"]), "{path}");
            assert_eq!(loaded.config, Config::default());
        }
    }

    #[test]
    fn the_committed_samples_are_those_of_the_table() {
        let rewrite = std::env::var_os("RUSSET_REWRITE").unwrap_or_else(|| "0".into());
        assert!(rewrite == "0" || rewrite == "1", "RUSSET_REWRITE must be 0 or 1, not {rewrite:?}");
        for (name, text) in [("russet.conf", sample_conf()), ("russet.toml", sample_toml())] {
            let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../config").join(name);
            if rewrite == "1" {
                std::fs::create_dir_all(path.parent().unwrap_or(&path))
                    .and_then(|()| std::fs::write(&path, &text))
                    .ok();
            }
            let committed = std::fs::read_to_string(&path).unwrap_or_default();
            assert!(committed == text, "config/{name} is stale: run this test with RUSSET_REWRITE=1");
        }
    }
}
