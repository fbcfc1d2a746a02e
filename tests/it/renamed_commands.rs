//! `rename-command` hides a name from clients, but a server still propagates that name.

use russet_core::base::disk::MemoryDisk;

use crate::runner::{TestNode, encode};

#[test]
fn a_server_loads_the_commands_that_it_wrote_under_their_original_names() {
    let mut node = TestNode::start_on(MemoryDisk::default(), &[("appendonly", "yes"), ("enable-debug-command", "yes")]);
    assert!(node.node.server.commands.rename(b"del", b"remove"));
    assert!(node.node.server.commands.rename(b"set", b"store"));
    assert_eq!(node.ask("store expired value PX 20"), "OK");
    assert_eq!(node.ask("store kept value EX 1000"), "OK");
    node.advance_ms(100);
    assert_eq!(node.ask("GET expired"), "(nil)");
    assert_eq!(node.ask("DEBUG LOADAOF"), "OK");
    assert_eq!(node.ask("DBSIZE"), "(int) 1");
    assert!(node.ask("DEL kept").contains("unknown command"));
}

#[test]
fn a_replica_applies_a_renamed_command_under_either_name() {
    const SNAPSHOT: &[u8] = b"REDIS0010\xff\0\0\0\0\0\0\0\0";
    let mut node = TestNode::new(&[]);
    assert!(node.node.server.commands.rename(b"set", b"store"));
    let header = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), SNAPSHOT.len());
    node.replicate_script(&[header.as_bytes(), SNAPSHOT]);
    let link = node.node.server.replication.master.as_ref().and_then(|master| master.link).expect("a link");
    for name in ["SET", "store"] {
        node.node.link_received(link, &encode(&[name.into(), name.into(), "value".into()]));
        node.turn();
    }
    assert_eq!(node.ask("EXISTS SET store"), "(int) 2");
}
