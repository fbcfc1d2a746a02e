//! Records and opens the data directories in `tests/data/releases/RELEASE/SCENARIO`.
//!
//! A fixture has one directory per node, exactly as the release left it. `replies.tsv` holds the release's replies before
//! it stopped, and `first-port` the port of node 0. The ports in text files change when a test opens its copy.

use std::fs;
use std::path::{Path, PathBuf};

use regex::{Captures, Regex};

use super::{query, start};
use crate::cluster_tool::harness::{Lab, RUSSET};
use crate::environment;
use crate::wait::{TIMEOUT, wait_for};

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/releases");
const BUS_PORT_OFFSET: u16 = 10_000;

pub struct Recorder {
    pub lab: Lab,
    pub program: String,
    replies: String,
}

impl Recorder {
    /// Executes the requests of a script, one per line. Later versions must repeat the replies to those marked with `?`.
    pub fn run(&mut self, node: u16, script: &str) {
        for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let reply = query(&self.lab, node, line.trim_start_matches('?')).expect(line);
            if let Some(request) = line.strip_prefix("? ") {
                self.replies += &format!("{node}\t{request}\t{reply}\n");
            }
        }
    }
}

/// A private copy of each release's fixture. With `RUSSET_RECORD_RELEASE`, `record` first creates a missing one.
pub fn copies(scenario: &str, record: fn(&mut Recorder)) -> impl Iterator<Item = Lab> {
    if let Some(release) = environment::text("RUSSET_RECORD_RELEASE") {
        let fixture = Path::new(RELEASES).join(release).join(scenario);
        if !fixture.exists() {
            create(&fixture, record);
        }
    }
    let mut fixtures: Vec<_> = entries(Path::new(RELEASES)).map(|release| release.join(scenario)).collect();
    fixtures.retain(|fixture| fixture.exists());
    assert!(!fixtures.is_empty(), "no release has the fixture {scenario}");
    fixtures.into_iter().map(|fixture| open(&fixture))
}

/// Starts all nodes on this build, and compares their replies with the recorded ones.
pub fn start_and_verify(lab: &mut Lab) {
    (0..node_count(&lab.dir)).for_each(|node| start(lab, node, RUSSET));
    verify(lab);
}

pub fn verify(lab: &Lab) {
    let replies = fs::read_to_string(lab.dir.join("replies.tsv")).expect("the recorded replies");
    assert!(!replies.is_empty());
    // Up to 0.9.0, the digest of a set's expiring member differed from Redis's. These two describe the same data.
    let replies =
        replies.replace("bc78a88c1d67bb9c48c1b94ef58d8cea738ac59b", "1b1499e57e4ae114e45ff13a439ef6b9a50ecad6");
    for line in replies.lines() {
        let [node, request, expected] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("malformed: {line}") };
        // A cluster forms, and indexes are rebuilt, after the nodes have started.
        wait_for(TIMEOUT, || match query(lab, node.parse().expect("a node"), request) {
            Ok(reply) if reply == expected => Ok(()),
            other => Err(format!("node {node}: {request}: expected {expected:?}, got {other:?}")),
        });
    }
}

fn create(fixture: &Path, record: fn(&mut Recorder)) {
    let program = environment::text("RUSSET_UPGRADE_FROM").expect("RUSSET_UPGRADE_FROM names the released binary");
    let mut recorder = Recorder { lab: Lab::new(), program, replies: String::new() };
    record(&mut recorder);
    copy(&recorder.lab.dir, fixture, &str::to_owned);
    fs::write(fixture.join("replies.tsv"), &recorder.replies).expect("a writable fixture");
    fs::write(fixture.join("first-port"), format!("{}\n", recorder.lab.port(0))).expect("a writable fixture");
}

fn open(fixture: &Path) -> Lab {
    println!("opening {}", fixture.display());
    let lab = Lab::new();
    let first: u16 = fs::read_to_string(fixture.join("first-port")).expect("a file").trim().parse().expect("a port");
    let offsets: Vec<u16> = (0..node_count(fixture)).flat_map(|node| [node, node + BUS_PORT_OFFSET]).collect();
    let [number, dir] = [r"\b\d{5}\b", r"(?m)^dir .*$"].map(|pattern| Regex::new(pattern).expect("a pattern"));
    let new_port = |found: &Captures| {
        let offset = offsets.iter().find(|&offset| (first + offset).to_string() == found[0]);
        offset.map_or(found[0].to_owned(), |&offset| lab.port(offset).to_string())
    };
    copy(fixture, &lab.dir, &|text| number.replace_all(&dir.replace(text, "dir ."), new_port).into_owned());
    lab
}

/// Copies a directory without its logs and reserves. `relocate` edits file names, configuration files and state files.
fn copy(from: &Path, to: &Path, relocate: &dyn Fn(&str) -> String) {
    fs::create_dir_all(to).expect("a directory");
    let is_reserve = |source: &Path| source.extension().is_some_and(|extension| extension == "reserve");
    for source in entries(from).filter(|source| !source.ends_with("log") && !is_reserve(source)) {
        let target = to.join(relocate(&source.file_name().expect("a name").to_string_lossy()));
        if source.is_dir() {
            copy(&source, &target, relocate);
        } else if source.extension().is_some_and(|extension| extension == "conf" || extension == "sync") {
            fs::write(target, relocate(&fs::read_to_string(source).expect("a text file"))).expect("a copy");
        } else {
            fs::copy(source, target).expect("a copy");
        }
    }
}

fn node_count(dir: &Path) -> u16 {
    (0..u16::MAX).take_while(|node| dir.join(node.to_string()).exists()).count() as u16
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path())
}
