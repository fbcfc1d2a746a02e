//! Other users of the machine can read neither the data nor the secrets. The servers run with the umask 022.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::{Site, run};
use crate::wait::wait_until;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// The mode of each file in the directory and below it.
fn modes(dir: &Path) -> Vec<(PathBuf, u32)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let entry = entry.unwrap();
        // A temporary file may be gone by now.
        let Ok(metadata) = entry.metadata() else { continue };
        match metadata.is_dir() {
            true => found.extend(modes(&entry.path())),
            false => found.push((entry.path(), metadata.permissions().mode() & 0o777)),
        }
    }
    found
}

#[test]
fn every_file_of_a_node_is_closed_to_others() {
    let mut site = Site::new("bind 127.0.0.1\ncluster-enabled yes\nappendonly yes\n", "");
    let mut conn = site.start();
    run(&mut conn, "CLUSTER ADDSLOTSRANGE 0 16383");
    wait_until("it serves", || conn.ask_inline("SET key value") == "+OK");
    run(&mut conn, "SAVE; CONFIG SET rdb-key-save-delay 100000000");
    assert!(conn.ask_inline("BGSAVE").starts_with('+'));
    let has_file = |name: &str| modes(&site.dir).iter().any(|(path, _)| path.to_string_lossy().contains(name));
    wait_until("the save has its temporary file", || has_file("temp-"));
    assert!(["dump.rdb", "incr.aof", "nodes.conf", "log"].into_iter().all(has_file));
    for (path, mode) in modes(&site.dir) {
        let is_private_spare = mode == 0o600 && path.extension().is_some_and(|extension| extension == "reserve");
        assert!(mode == 0o640 || is_private_spare || path.ends_with("main.conf"), "{}: {mode:o}", path.display());
    }
}

#[test]
fn a_public_aof_is_closed_before_it_is_continued() {
    let mut site = Site::new("bind 127.0.0.1\nappendonly yes\n", "");
    run(&mut site.start(), "SET key value");
    let file = site.dir.join("appendonlydir/appendonly.aof.1.incr.aof");
    set_mode(&file, 0o664);
    run(&mut site.start(), "SET key secret");
    assert_eq!(mode(&file), 0o660);
}

#[test]
fn a_rewrite_closes_the_file_only_if_it_writes_a_secret() {
    for (options, requests, expected) in [
        ("", "CONFIG SET timeout 5; ACL SETUSER app on nopass; CONFIG REWRITE", 0o664),
        ("", "CONFIG SET requirepass pw; CONFIG REWRITE", 0o660),
        ("", "CONFIG SET masterauth pw; CONFIG REWRITE", 0o660),
        ("", "CONFIG SET cluster-bus-secret the-secret-of-this-test; CONFIG REWRITE", 0o660),
        ("", "ACL SETUSER app on >pw; CONFIG REWRITE", 0o660),
        ("--sentinel", "SENTINEL FLUSHCONFIG", 0o664),
        ("--sentinel", "SENTINEL CONFIG SET sentinel-pass pw", 0o660),
    ] {
        for (file, content) in [("main.conf", "bind 127.0.0.1\n"), ("main.toml", "bind = ['127.0.0.1']\n")] {
            let mut site = Site::with_file(file, content, options);
            set_mode(&site.dir.join(file), 0o664);
            run(&mut site.start(), requests);
            assert_eq!(mode(&site.dir.join(file)), expected, "{file}: {requests}");
        }
    }
}

#[test]
fn acl_save_closes_the_file_only_if_it_writes_a_password() {
    let mut site = Site::new("bind 127.0.0.1\naclfile users.acl\n", "");
    let file = site.dir.join("users.acl");
    site.write("users.acl", "");
    set_mode(&file, 0o644);
    let mut conn = site.start();
    run(&mut conn, "ACL SAVE");
    assert_eq!(mode(&file), 0o644);
    run(&mut conn, "ACL SETUSER app on >pw; ACL SAVE");
    assert_eq!(mode(&file), 0o640);
}

#[test]
fn the_log_hides_user_data_by_default() {
    let mut site = Site::new("bind 127.0.0.1\n", "");
    assert_eq!(site.start().ask(&["CONFIG", "GET", "hide-user-data-from-log"]).texts()[1], "yes");
}
