//! Checks the rule on seeded trees of files, options and CONFIG SETs.
//!
//! The oracle needs no model of the rewrite. A value that was changed at run time must survive. Any other value must be
//! what the main file would give if it had never been rewritten, whatever has happened to the included files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::TcpListener;

use russet_core::base::Rng;
use russet_core::config::Directive;
use russet_core::config::file::{ConfigFiles, Role, Sources, load, parse_command_line};
use russet_core::config::words::split_words;
use russet_reactor::RealFiles;

use super::{Site, run, value};
use crate::client::Conn;

const SEEDS: u64 = 40;

/// A directive, or one client class or user of a directive.
struct Setting {
    name: &'static str,
    /// The client class or the user. Empty for other directives.
    key: &'static str,
    /// The first one is the default.
    values: Vec<String>,
}

#[derive(Clone)]
enum Line {
    Value { setting: usize, value: usize },
    Include(&'static str),
}

/// The value of each setting, as CONFIG GET shows it.
type Values = Vec<String>;

struct Case {
    rng: Rng,
    site: Site,
    settings: Vec<Setting>,
    /// The indexes of the few settings that this case uses, so that its lines often conflict.
    chosen: Vec<usize>,
    main: &'static str,
    original_main: String,
    included: BTreeMap<&'static str, Vec<Line>>,
    options: Vec<Line>,
}

#[test]
fn a_restart_gives_the_running_configuration_and_included_values_follow_their_files() {
    let seeds = std::env::var("RUSSET_REWRITE_SEEDS").map_or(SEEDS, |count| count.parse().expect("a number"));
    // The masters accept no connection, so a replica only waits.
    let masters = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    for seed in 0..seeds {
        println!("seed {seed}");
        check(Case::generate(seed, &masters));
    }
}

fn check(mut case: Case) {
    let mut conn = case.restart();
    let at_start = case.running_values(&mut conn);
    let is_edited_early = case.rng.below(2) == 0;
    if is_edited_early {
        case.edit_included_files();
    }
    let mut changed = case.change_at_run_time(&mut conn);
    let running = case.running_values(&mut conn);
    changed.retain(|&index| {
        // An assignment that changes nothing counts only against a pending edit, and only if CONFIG SET has replaced a
        // whole directive.
        let Setting { name, key, .. } = case.settings[index];
        let is_replaced = key.is_empty() && name != "replicaof";
        running[index] != at_start[index] || (is_edited_early && is_replaced)
    });
    run(&mut conn, "CONFIG REWRITE");
    let rewritten = case.site.read(case.main);
    run(&mut conn, "CONFIG REWRITE");
    assert_eq!(case.site.read(case.main), rewritten, "a second rewrite\n{}", case.describe());

    if !is_edited_early {
        conn = case.restart();
        assert_eq!(case.running_values(&mut conn), running, "the restart\n{}", case.describe());
        case.edit_included_files();
    }
    let mut expected = case.loaded_values(&case.original_main);
    for index in changed {
        expected[index].clone_from(&running[index]);
    }
    conn = case.restart();
    assert_eq!(case.running_values(&mut conn), expected, "the restart after an edit\n{}", case.describe());
    run(&mut conn, "CONFIG REWRITE");
    let last = case.site.read(case.main);
    // The value of an option is added if the included files no longer give it.
    let has_saved_option = !case.options.is_empty() && last.lines().count() >= rewritten.lines().count();
    assert!(last == rewritten || has_saved_option, "the last rewrite changed:\n{rewritten}\n{}", case.describe());
}

fn settings(site: &Site, masters: &[TcpListener; 2]) -> Vec<Setting> {
    let setting =
        |name, key, values: &[&str]| Setting { name, key, values: values.iter().map(|&v| v.into()).collect() };
    let [first_master, second_master] =
        masters.each_ref().map(|master| format!("127.0.0.1 {}", master.local_addr().unwrap().port()));
    let root = site.root.display().to_string();
    vec![
        setting("requirepass", "", &["", "first", "second"]),
        setting("save", "", &["3600 1 300 100 60 10000", "", "100 1", "200 2", "300 3 400 4"]),
        setting("client-output-buffer-limit", "normal", &["0 0 0", "1mb 0 0", "2mb 1mb 5"]),
        setting("client-output-buffer-limit", "slave", &["256mb 64mb 60", "0 0 0", "1gb 0 0"]),
        setting("user-limit", "shop", &["0 0 0", "100 0 0", "0 0 5"]),
        setting("user-limit", "blog", &["0 0 0", "200 0 0", "0 1mb 0"]),
        setting("replicaof", "", &["no one", &first_master, &second_master]),
        setting("dir", "", &[&root, &format!("{root}/one"), &format!("{root}/two")]),
        setting("dbfilename", "", &["dump.rdb", "one.rdb", "two.rdb"]),
        setting("masterauth", "", &["", "first", "second"]),
        setting("slave-read-only", "", &["yes", "no"]),
        setting("maxmemory", "", &["0", "1gb", "2gb"]),
        setting("maxmemory-policy", "", &["noeviction", "allkeys-lfu", "allkeys-adaptive"]),
        setting("notify-keyspace-events", "", &["", "KEA", "Ex"]),
    ]
}

impl Case {
    fn generate(seed: u64, masters: &[TcpListener; 2]) -> Case {
        let mut rng = Rng::new(seed);
        let site = Site::new(&[]);
        let settings = settings(&site, masters);
        // Neighbors, so that the classes and users of one directive meet.
        let first = seed as usize % settings.len();
        let chosen = (first..first + 4).map(|index| index % settings.len()).collect();
        let main = if rng.below(3) == 0 { "main.toml" } else { "main.conf" };
        let original_main = String::new();
        let mut case =
            Case { rng, site, settings, chosen, main, original_main, included: BTreeMap::new(), options: Vec::new() };
        for (name, includes) in [
            ("base.conf", &["nested.toml"][..]),
            ("nested.toml", &[]),
            ("conf.d/1.conf", &[]),
            ("conf.d/2.conf", &[]),
            ("option.conf", &[]),
        ] {
            let lines = case.random_lines(3, includes);
            case.site.write(name, &case.render(name, &lines));
            case.included.insert(name, lines);
        }
        let lines = case.random_lines(6, &["base.conf", "conf.d/*.conf"]);
        case.original_main = case.render(main, &lines);
        case.site.write(main, &case.original_main);
        if case.rng.below(2) == 0 {
            case.options = case.random_lines(2, &["option.conf"]);
        }
        case
    }

    /// Up to `count_max` values and most of the `includes`, in a random order.
    fn random_lines(&mut self, count_max: u64, includes: &[&'static str]) -> Vec<Line> {
        let mut lines = Vec::new();
        for _ in 0..self.rng.below(count_max + 1) {
            let setting = self.chosen[self.rng.below(self.chosen.len() as u64) as usize];
            let value = self.rng.below(self.settings[setting].values.len() as u64) as usize;
            lines.push(Line::Value { setting, value });
        }
        for pattern in includes {
            if self.rng.below(4) > 0 {
                let index = self.rng.below(lines.len() as u64 + 1) as usize;
                lines.insert(index, Line::Include(pattern));
            }
        }
        lines
    }

    /// Gives each line of the included files a new random value.
    fn edit_included_files(&mut self) {
        for line in self.included.values_mut().flatten() {
            if let Line::Value { setting, value } = line {
                *value = self.rng.below(self.settings[*setting].values.len() as u64) as usize;
            }
        }
        for (name, lines) in &self.included {
            self.site.write(name, &self.render(name, lines));
        }
    }

    /// Returns the indexes of the assigned settings. Those that options set are skipped, because options win.
    fn change_at_run_time(&mut self, conn: &mut Conn) -> BTreeSet<usize> {
        let mut assigned = BTreeSet::new();
        for line in self.random_lines(4, &[]) {
            let Line::Value { setting, .. } = line else { continue };
            if self.is_set_by(&self.options, setting) {
                continue;
            }
            let request = match self.words_of(&line) {
                ("replicaof", arguments) => format!("REPLICAOF {arguments}"),
                (name, arguments) => format!("CONFIG SET {name} \"{arguments}\""),
            };
            println!("{request}");
            assert!(conn.ask_inline(&request).starts_with("+OK"), "{request}");
            assigned.insert(setting);
        }
        assigned
    }

    fn is_set_by(&self, lines: &[Line], wanted: usize) -> bool {
        lines.iter().any(|line| match line {
            Line::Value { setting, .. } => *setting == wanted,
            Line::Include(name) => self.is_set_by(&self.included[name], wanted),
        })
    }

    /// Starts the server, and logs in with the `requirepass` of the files, which no `user default` line may override.
    fn restart(&mut self) -> Conn {
        let password = self.loaded_values(&self.site.read(self.main)).remove(0);
        let mut conn = self.site.start_with(&self.arguments());
        let request = if password.is_empty() { "SELECT 0".to_owned() } else { format!("AUTH {password}") };
        assert_eq!(conn.ask_inline(&request), "+OK", "{request}\n{}", self.describe());
        conn
    }

    fn running_values(&self, conn: &mut Conn) -> Values {
        self.settings.iter().map(|setting| setting.extract(&value(conn, setting.name))).collect()
    }

    /// What a start would give if the main file had this content.
    fn loaded_values(&self, main: &str) -> Values {
        let arguments = self.arguments();
        let line = parse_command_line(&arguments.iter().map(String::as_bytes).collect::<Vec<_>>());
        let sources = Sources { path: line.path.as_deref(), stdin: None, options: &line.options };
        let mut config = load(sources, Role::Server, &mut Files { main: Some(main) }).expect("valid files").config;
        if config.dir.is_empty() {
            config.dir = self.site.root.to_str().unwrap().into();
        }
        let show = |setting: &Setting| Directive::find(setting.name.as_bytes()).unwrap().show(&config);
        self.settings.iter().map(|setting| setting.extract(&String::from_utf8_lossy(&show(setting)))).collect()
    }

    fn words_of(&self, line: &Line) -> (&'static str, String) {
        match line {
            Line::Include(pattern) => ("include", self.site.root.join(pattern).display().to_string()),
            Line::Value { setting, value } => {
                let Setting { name, key, values } = &self.settings[*setting];
                (name, format!("{key} {}", values[*value]).trim().to_owned())
            }
        }
    }

    fn arguments(&self) -> Vec<String> {
        let mut arguments = vec![self.main.to_owned()];
        for line in &self.options {
            let (name, words) = self.words_of(line);
            arguments.extend([format!("--{name}"), words]);
        }
        arguments
    }

    fn render(&self, file: &str, lines: &[Line]) -> String {
        // In TOML, the lines of a directive are the elements of one key.
        let mut keys: Vec<(&str, Vec<Vec<String>>)> = Vec::new();
        let mut conf = String::new();
        for line in lines {
            let (name, words) = self.words_of(line);
            let words = if words.is_empty() { "\"\"" } else { &words };
            conf.push_str(&format!("{name} {words}\n"));
            let words = split_words(words.as_bytes()).unwrap().into_iter().map(|word| String::from_utf8(word).unwrap());
            match keys.iter_mut().find(|(known, _)| *known == name) {
                Some((_, lines)) => lines.push(words.collect()),
                None => keys.push((name, vec![words.collect()])),
            }
        }
        let key_line = |(name, lines): &(&str, Vec<Vec<String>>)| match *name {
            "include" | "save" | "client-output-buffer-limit" | "user-limit" => format!("{name} = {lines:?}\n"),
            _ => format!("{name} = {:?}\n", lines[0]),
        };
        if file.ends_with(".toml") { keys.iter().map(key_line).collect() } else { conf }
    }

    fn describe(&self) -> String {
        let mut text = format!("{:?}\n--- the original main file\n{}", self.arguments(), self.original_main);
        for name in self.included.keys().chain([&self.main]) {
            text.push_str(&format!("--- {name}\n{}", self.site.read(name)));
        }
        text
    }
}

impl Setting {
    /// This setting's part of the directive's value.
    fn extract(&self, shown: &str) -> String {
        if self.key.is_empty() {
            return shown.to_owned();
        }
        let words: Vec<&str> = shown.split(' ').collect();
        words.chunks(4).find(|group| group[0] == self.key).map(|group| group.join(" ")).unwrap_or_default()
    }
}

/// The real files, except for the main file. The working directory of the tests does not change.
struct Files<'a> {
    /// The result of the first read.
    main: Option<&'a str>,
}

impl ConfigFiles for Files<'_> {
    fn read(&mut self, path: &[u8]) -> io::Result<Vec<u8>> {
        match self.main.take() {
            Some(main) => Ok(main.into()),
            None => RealFiles.read(path),
        }
    }

    fn expand(&mut self, pattern: &[u8]) -> Vec<Vec<u8>> {
        RealFiles.expand(pattern)
    }

    fn enter(&mut self, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
}
