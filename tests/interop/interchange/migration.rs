//! Keys that MIGRATE moves between different servers, with values of all types.

use super::process::Process;
use super::{Kind, OPTIONS, data, kinds, text};

fn migrate(from: &Kind, to: &Kind, requests: &data::Requests) {
    let name = format!("{} to {}", from.name, to.name);
    let root = std::env::temp_dir().join(format!("russet-migration-{}-{}", std::process::id(), name.replace(' ', "_")));
    let start = |kind: &Kind, role: &str| {
        let folder = root.join(role);
        std::fs::create_dir_all(&folder).expect("a folder");
        Process::start(&kind.program, &folder, &OPTIONS)
    };
    let (source, target) = (start(from, "source"), start(to, "target"));
    let (mut here, mut there) = (source.connect().expect("a source"), target.connect().expect("a target"));
    data::fill(&mut here, requests);
    let digest = text(&mut here, &["DEBUG", "DIGEST"]);
    let port = target.port().to_string();
    for db in 0..16 {
        let db = &db.to_string();
        text(&mut here, &["SELECT", db]);
        let keys: Vec<String> = redis::cmd("KEYS").arg("*").query(&mut here).expect("all keys");
        for keys in keys.chunks(500) {
            let mut request = vec!["MIGRATE", "127.0.0.1", &port, "", db, "20000", "KEYS"];
            request.extend(keys.iter().map(String::as_str));
            assert_eq!(text(&mut here, &request), "OK", "{name}");
        }
        assert_eq!(text(&mut here, &["DBSIZE"]), "0", "{name}");
    }
    assert_eq!(text(&mut there, &["DEBUG", "DIGEST"]), digest, "{name}");
    drop((source, target));
    // Leftover files are harmless.
    let _ = std::fs::remove_dir_all(&root);
}

#[test]
fn keys_migrate_from_russet_to_all_servers_and_back() {
    let Some(kinds) = kinds() else { return };
    let all: Vec<Kind> = kinds.into_iter().filter(|kind| kind.options.is_empty()).collect();
    let ours = all.iter().find(|kind| kind.name == "Russet").expect("our own program");
    let requests = data::requests();
    for other in &all {
        migrate(ours, other, &requests);
        if other.name != ours.name {
            migrate(other, ours, &requests);
        }
    }
}
