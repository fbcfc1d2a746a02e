//! `russet cluster restore --prefix`.

use redis::Commands;

use super::harness::{Lab, expect};

const MARKER: &str = "russet:restore-in-progress";
const KEYS: [&str; 4] = ["shop:1", "shop:cart:1", "blog:1", "mail:1"];

fn set_all(lab: &Lab, value: &str) {
    let mut client = lab.client();
    for key in KEYS {
        let () = client.set(key, value).expect("a write");
    }
}

fn value(lab: &Lab, key: &str) -> String {
    lab.client().get::<_, Option<String>>(key).expect("a read").unwrap_or_default()
}

fn define_function(lab: &Lab, result: u32) {
    let code = format!("#!lua name=library\nredis.register_function('version', function() return {result} end)");
    redis::cmd("FUNCTION").arg(&["LOAD", "REPLACE", &code]).exec(&mut lab.connect(0)).expect("a library");
}

#[test]
fn only_the_selected_keys_are_restored() {
    let lab = Lab::cluster(3, 0, "");
    set_all(&lab, "old");
    define_function(&lab, 1);
    lab.call::<()>(0, "FT.CREATE books SCHEMA title TEXT");
    lab.ok("cluster backup @0 backup");
    set_all(&lab, "new");
    define_function(&lab, 2);
    lab.call::<()>(0, "FT.DROPINDEX books");

    let restore = "cluster restore @0 backup --yes --prefix shop: --prefix blog: --exclude-prefix shop:cart:";
    lab.fails(restore, "pass --merge");
    expect(&mut lab.tool("cluster restore @0 backup --yes --prefix shop: --flush"), 2, "--flush");
    expect(&mut lab.tool("cluster restore @0 backup --yes --exclude-prefix shop: --flush"), 2, "--flush");
    lab.fails("cluster restore @0 backup --yes --merge --prefix shop:*", "select no unexpired key");
    assert_eq!(lab.json(&format!("{restore} --merge"))["keys"], 2);
    assert_eq!(KEYS.map(|key| value(&lab, key)), ["old", "new", "old", "new"]);
    assert_eq!(lab.call::<u32>(0, "FCALL version 0"), 2);
    assert!(lab.call::<Vec<String>>(0, "FT._LIST").is_empty());

    lab.ok("cluster call @0 FLUSHALL --yes");
    lab.ok(restore);
    assert_eq!(lab.key_count(), 2);
}

#[test]
fn the_marker_of_another_restore_stays() {
    let lab = Lab::cluster(3, 0, "");
    set_all(&lab, "old");
    lab.ok("cluster backup @0 backup");
    // This user passes the checks, and then cannot write any restored key.
    lab.ok(&format!("cluster call @0 ACL SETUSER limited on nopass +@all ~*{MARKER}"));
    let restore = |options: &str| format!("cluster restore @0 backup --yes --merge {options}");
    for first in ["--prefix shop:", ""] {
        lab.fails(&restore(&format!("{first} --user limited")), "The restore is incomplete");
        let marker = value(&lab, MARKER);
        if !first.is_empty() {
            assert!(marker.contains("shop:"), "{marker}");
            lab.fails("cluster restore @0 backup --yes", "pass --flush");
        }
        lab.fails(&restore("--prefix blog: --user limited"), "The restore is incomplete");
        expect(&mut lab.tool(&restore("--prefix blog:")), 0, "another restore");
        assert_eq!(value(&lab, MARKER), marker);
        lab.fails("cluster backup @0 all --keep 1", "a restore is running or was interrupted");
        lab.ok(&restore(first));
        assert_eq!(value(&lab, MARKER), "");
    }
}
