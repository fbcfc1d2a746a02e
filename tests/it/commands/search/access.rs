//! A user can use an index only if it may read every key that the index can contain.

use crate::runner::TestNode;

use super::scheduling::cursor_of;
use super::{CREATE, fill};

const REFUSED: &str = "(error) NOPERM User does not have the required permissions to query the index";

fn node_with_user(rules: &str) -> TestNode {
    let mut node = TestNode::new(&[]);
    node.ask(CREATE);
    fill(&mut node, 3);
    assert_eq!(node.ask(&format!("ACL SETUSER app on nopass {rules}")), "OK");
    assert_eq!(node.ask("AUTH app any"), "OK");
    node
}

#[test]
fn the_key_patterns_must_cover_the_prefixes() {
    for keys in ["~*", "~doc:*", "%R~d?c*", "~other (+@all ~doc*)"] {
        let mut node = node_with_user(&format!("+@search {}", keys.replace('(', "'(").replace(')', ")'")));
        assert_eq!(node.ask("FT.SEARCH idx * LIMIT 0 0"), "[(int) 3]", "{keys}");
    }
    let mut node = node_with_user("+@search ~other '(+exists ~doc*)'");
    assert_eq!(node.ask("FT.SEARCH idx *"), REFUSED);
    for keys in ["~doc:", "~doc:1*", "%W~doc:*", "~doc:?", "~*:"] {
        let mut node = node_with_user(&format!("+@search {keys}"));
        for request in [
            "FT.SEARCH idx *",
            "FT.AGGREGATE idx *",
            "FT.INFO idx",
            "FT.TAGVALS idx color",
            "FT.HYBRID idx SEARCH * VSIM @v x",
            "FT.PROFILE idx SEARCH QUERY *",
            "FT.SPELLCHECK idx x",
            "FT.EXPLAIN idx *",
            "FT.SYNDUMP idx",
            "FT.SYNUPDATE idx group x",
            "FT.DROPINDEX idx",
            "FT.CREATE new SCHEMA f TAG",
        ] {
            assert_eq!(node.ask(request), REFUSED, "{keys}: {request}");
        }
        assert_eq!(node.ask("FT._LIST"), "[]");
    }
}

#[test]
fn deleting_documents_needs_write_permission() {
    assert_eq!(node_with_user("+@search %R~doc:*").ask("FT.DROPINDEX idx DD"), REFUSED);
}

#[test]
fn a_cursor_belongs_to_its_user_and_follows_its_permissions() {
    let mut node = node_with_user("+@all ~*");
    let read = format!("FT.CURSOR READ idx {}", cursor_of(&node.ask("FT.AGGREGATE idx * WITHCURSOR COUNT 1")));
    node.ask("AUTH default any");
    assert!(node.ask(&read).starts_with("(error) Cursor not found"));
    node.ask("ACL SETUSER app resetkeys");
    node.ask("AUTH app any");
    assert_eq!(node.ask(&read), REFUSED);
}

#[test]
fn internal_commands_are_not_for_applications() {
    let mut node = node_with_user("+@read +@write +@search ~*");
    assert!(node.ask("_FT.READ 1 x").starts_with("(error) NOPERM"));
    assert!(node.ask("_FT.VERSION 1").starts_with("(error) ERR Only a master"));
    node.ask("AUTH default any");
    assert!(node.ask("_FT.WRITE 1 x").starts_with("(error) ERR Malformed search message"));
}
