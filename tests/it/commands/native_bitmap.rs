//! Native bitmaps, as clients see them. `bitmap.rs` covers the commands on strings.

use std::path::Path;

use russet_core::base::Rng;
use russet_core::base::disk::MemoryDisk;

use crate::runner::{TestNode, check_with, encode, run};

const NATIVE: (&str, &str) = ("bitmap-default-roaring", "yes");
const DEBUG: (&str, &str) = ("enable-debug-command", "yes");
const AOF: &str = "appendonlydir/appendonly.aof.1.incr.aof";

#[test]
fn a_native_bitmap_answers_bit_commands_but_is_no_string() {
    check_with(
        &[NATIVE],
        "
        !reference ends: native bitmaps came with Redis 8.12
        > SETBIT b 100000000 1
        (int) 0
        > TYPE b
        bitmap
        > OBJECT ENCODING b
        bitmap-roaring
        > BITFIELD b SET u8 4 255 GET u16 0
        [(int) 0 (int) 4080]
        > BITCOUNT b
        (int) 9
        > BITPOS b 1 2
        (int) 100000000
        > BITPOS b 0 4 -1 BIT
        (int) 12
        > BITRANGEINTARRAY b 1 -1 LIMIT 1
        [(int) 8 (int) 9 (int) 10 (int) 11]
        > BITOP NOT {b}:not b
        (int) 12500001
        > BITCOUNT {b}:not
        (int) 99999999
        > COPY b {b}:copy
        (int) 1
        > SETBIT {b}:copy 4 0
        (int) 1
        > GETBIT b 4
        (int) 1
        > GET b
        (error) WRONGTYPE ...
        > APPEND b x
        (error) WRONGTYPE ...
        > MGET b
        [(nil)]
        > SET b text
        OK
        > TYPE b
        string",
    );
}

#[test]
fn only_writes_under_the_directive_convert_a_string() {
    run(
        &mut TestNode::new(&[("notify-keyspace-events", "Ebco")]),
        r#"
        > SETBIT s 1 1
        (int) 0
        > PEXPIREAT s 9999999999000
        (int) 1
        > CONFIG SET bitmap-default-roaring yes
        OK
        > BITFIELD s GET u8 0
        [(int) 64]
        > SETBIT s 1 2
        (error) ERR bit is not an integer or out of range
        > TYPE s
        string
        b> PSUBSCRIBE __keyevent*
        [psubscribe __keyevent* (int) 1]
        > SETBIT s 2 1
        (int) 0
        < b [pmessage __keyevent* __keyevent@0__:type_changed s]
        < b [pmessage __keyevent* __keyevent@0__:setbit s]
        > PEXPIRETIME s
        (int) 9999999999000
        > SCAN 0 TYPE bitmap
        [0 [s]]
        > CONFIG SET bitmap-default-roaring no
        OK
        > BITOP OR d s
        (int) 1
        < b [pmessage __keyevent* __keyevent@0__:set d]
        > TYPE d
        bitmap"#,
    );
}

#[test]
fn the_representation_is_propagated_and_never_derived_again() {
    let mut node = TestNode::start_on(MemoryDisk::default(), &[NATIVE, ("appendonly", "yes")]);
    for request in ["SETBIT b 1 1", "SETBIT b 2 1", "SET s x", "BITOP NOT d s", "BITOP OR e b s"] {
        node.ask(request);
    }
    node.ask("EVAL \"redis.set_repl(redis.REPL_AOF) redis.call('SETBIT', 'local', 1, 1)\" 0");
    let mut log = node.commands_of(AOF);
    log.retain(|line| line != "SELECT 0");
    assert_eq!(
        log.join("; "),
        "MULTI; BITCONVERT b; SETBIT b 1 1; EXEC; SETBIT b 2 1; SET s x; BITROAROP NOT d s; BITOP OR e b s; \
         SETBIT local 1 1"
    );
    for directive in ["yes", "no"] {
        let config = [(NATIVE.0, directive), ("appendonly", "yes")];
        let mut restarted = TestNode::start_on(node.host.disk.clone(), &config);
        let types = ["b", "d", "e", "s", "local"].map(|key| restarted.ask(&format!("TYPE {key}")));
        assert_eq!(types, ["bitmap", "bitmap", "bitmap", "string", "string"]);
    }
}

/// Russet 0.9.0 has loaded the bitmap of its base file as a string.
#[test]
fn a_replayed_string_write_applies_to_the_bytes_of_a_native_bitmap() {
    let commands = ["SETBIT b 1 1", "BITCONVERT b", "COPY b kept", "PEXPIREAT b 99999999999999", "APPEND b xyz"];
    let requests = commands.map(|line| encode(&line.split(' ').map(Vec::from).collect::<Vec<_>>()));
    let disk = MemoryDisk::default();
    disk.put(Path::new(AOF), &requests.concat());
    disk.put(Path::new("appendonlydir/appendonly.aof.manifest"), b"file appendonly.aof.1.incr.aof seq 1 type i\n");
    let mut node = TestNode::start_on(disk, &[("appendonly", "yes")]);
    assert_eq!(node.ask("GET b"), "@xyz");
    assert_eq!(node.ask("PEXPIRETIME b"), "(int) 99999999999999");
    assert!(node.ask("APPEND kept xyz").contains("WRONGTYPE"));
}

#[test]
fn a_writable_replica_ignores_the_directive() {
    let mut node = TestNode::new(&[NATIVE, ("replica-read-only", "no")]);
    run(&mut node, "> REPLICAOF 127.0.0.1 1\nOK\n> SETBIT k 1 1\n(int) 0\n> TYPE k\nstring");
}

#[test]
fn clients_cannot_send_the_commands_of_the_replication_stream() {
    run(
        &mut TestNode::new(&[]),
        r#"
        > BITCONVERT k
        (error) ERR unknown command 'BITCONVERT'...
        > BITROAROP OR k k
        (error) ERR unknown command 'BITROAROP'...
        > EVAL "return redis.call('BITCONVERT', 'k')" 0
        (error) ...not allowed from script...
        > COMMAND INFO bitconvert
        [(nil)]
        > COMMAND LIST FILTERBY PATTERN bitro*
        []
        > DEBUG MARK-INTERNAL-CLIENT
        (error) ERR DEBUG command not allowed...
        > DBSIZE
        (int) 0"#,
    );
}

#[test]
fn digests_equal_those_of_redis() {
    let mut node = TestNode::new(&[NATIVE, DEBUG]);
    node.ask("SETBIT one 3 1");
    node.ask("BITFIELD run SET u4 65534 15");
    assert_eq!(
        node.ask("DEBUG DIGEST-VALUE one run"),
        "[4af788cd0cac52dc5f1a0c491c5afd79ef086b73 252834eaf1e8586068d6bb75c1b6764718fd0a34]"
    );
}

/// Restores `key` as a bitmap of this length, whose only set bit is the first.
fn restore_long(node: &mut TestNode, key: &str, len_bytes: u64) -> String {
    let bits = b"\x1e\x01\0\0\0\0\0\0\0\0\0\0\0\x3a\x30\0\0\x01\0\0\0\0\0\0\0\x10\0\0\0\0\0";
    let payload = [&b"\x21\x81"[..], &len_bytes.to_be_bytes(), bits, b"\x11\0", &[0; 8]].concat();
    node.send("a", &encode(&["RESTORE".into(), key.into(), "0".into(), payload]));
    node.read("a").expect("a reply")
}

#[test]
fn a_short_payload_of_a_huge_bitmap_causes_little_work() {
    let mut node = TestNode::new(&[DEBUG]);
    assert_eq!(restore_long(&mut node, "k", 1 << 60), "(error) ERR Bad data format");
    assert_eq!(restore_long(&mut node, "k", 0), "(error) ERR Bad data format");
    assert_eq!(restore_long(&mut node, "k", (1 << 60) - 1), "OK");
    run(
        &mut node,
        "
        > BITCOUNT k
        (int) 1
        > BITPOS k 1 1
        (int) -1
        > BITRANGEINTARRAY k -1 -1 BIT ZEROS
        [(int) 9223372036854775799]
        > BITOP XOR d k k k
        (int) 1152921504606846975
        > BITOP NOT d k
        (error) ERR BITOP NOT would materialize more than 65537 missing Roaring chunks
        > DEBUG BITMAP-RAW k
        (error) ERR bitmap length exceeds proto-max-bulk-len
        > CONFIG SET proto-max-bulk-len 1152921504606846975
        OK
        > BITOP NOT d k
        (error) OOM the complement would exceed the available memory
        > BITFIELD k SET u8 9223372036854775799 1
        (error) ERR bit offset is not an integer or out of range
        > DEBUG RELOAD
        OK
        > BITCOUNT d
        (int) 1",
    );
}

#[test]
fn the_longest_bitmap_that_a_client_can_create_has_a_complement() {
    run(
        &mut TestNode::new(&[NATIVE]),
        "> BITFIELD k SET i64 4294967295 0\n[(int) 0]\n> BITOP NOT d k\n(int) 536870920\n\
         > BITCOUNT d\n(int) 4294967360",
    );
}

/// The model is a server that keeps the same bits in strings.
#[test]
fn random_commands_have_the_same_replies_as_on_strings() {
    const OPERATIONS: [&str; 7] = ["AND", "OR", "XOR", "DIFF", "DIFF1", "ANDOR", "ONE"];
    let mut rng = Rng::new(33);
    let mut native = TestNode::new(&[NATIVE, DEBUG]);
    let mut strings = TestNode::new(&[]);
    for step in 0..6000 {
        let [key, second, third] = [0; 3].map(|_| format!("k{}", rng.below(5)));
        // The offsets gather around the boundaries of a container and of a block.
        let [offset, other] = [0; 2].map(|_| [0, 65_000, 4_194_000][rng.below(3) as usize] + rng.below(1000));
        let bit = rng.below(2);
        let operation = OPERATIONS[rng.below(7) as usize];
        let request = match rng.below(40) {
            0 => format!("DEL {key}"),
            1 => format!("SETRANGE text {} abc", offset / 8),
            2 => format!("BITOP NOT {key} {second}"),
            3 => format!("BITOP {operation} {key} text {second}"),
            4..8 => format!("BITOP {operation} {key} {second} {third} k{}", rng.below(5)),
            8..18 => format!("SETBIT {key} {offset} {bit}"),
            18..22 => format!("BITFIELD {key} SET i64 {offset} {} INCRBY u5 {other} 9", rng.next_u64() as i64),
            22..26 => format!("BITFIELD_RO {key} GET i37 {offset}"),
            26..30 => format!("BITCOUNT {key} {offset} {other} BIT"),
            30..34 => format!("BITPOS {key} {bit} {}", offset / 8),
            34..37 => format!("BITRANGEINTARRAY {key} {offset} -1 BIT LIMIT 20"),
            _ => format!("BITRANGEINTARRAY {key} {} -1 ZEROS LIMIT 20", offset / 8),
        };
        assert_eq!(native.ask(&request), strings.ask(&request), "step {step}: {request}");
        if step % 500 == 0 {
            assert_eq!(native.ask("DEBUG RELOAD"), "OK");
        }
    }
    for key in (0..5).map(|number| format!("k{number}")) {
        if strings.ask(&format!("EXISTS {key}")) == "(int) 1" {
            native.send("a", format!("DEBUG BITMAP-RAW {key}\r\n").as_bytes());
            strings.send("a", format!("GET {key}\r\n").as_bytes());
            assert!(native.take_bulk("a") == strings.take_bulk("a"), "{key}");
        }
    }
}
