use super::check;
use crate::runner::{TestNode, run};

#[test]
fn a_role_adds_selectors_to_its_users() {
    check(
        &[],
        r#"
        > ACL SETUSER ann on nopass role=reader
        (error) ERR Error in ACL SETUSER modifier 'role=reader': Unknown role
        > ACL SETROLE reader ~a:* +get on
        (error) ERR Error in ACL SETROLE modifier 'on': The rule applies only to users
        > ACL SETROLE reader ~a:* +get
        OK
        > ACL SETUSER ann on nopass role=reader ~b:* +set
        OK
        b> AUTH ann x
        OK
        b> GET a:1
        (nil)
        b> GET b:1
        (error) NOPERM ...
        > ACL SETROLE reader -get
        OK
        b> GET a:1
        (error) NOPERM ...
        > ACL GETROLE reader
        [commands "-@all -get" keys ~a:* channels "" databases alldbs selectors [] users [ann]]
        > ACL LIST
        ["role reader ~a:* resetchannels -@all -get" "user ann ... role=reader" ...]
        > ACL DELROLE reader
        (error) ERR Role 'reader' is assigned to one or more users. Remove it from them first.
        > ACL SETUSER ann resetroles
        OK
        > ACL DELROLE reader nosuch
        (int) 1
        > ACL ROLES
        []"#,
    );
}

#[test]
fn roles_are_saved_and_loaded_with_their_users() {
    let mut node = TestNode::new(&[("aclfile", "users.acl")]);
    for request in ["ACL SETROLE one +get (~x +set)", "ACL SETROLE two &c", "ACL SETUSER ann role=two,one", "ACL SAVE"]
    {
        assert_eq!(node.ask(request), "OK");
    }
    let saved = node.ask("ACL LIST");
    run(&mut node, "> ACL SETROLE one +del\nOK\n> ACL SETROLE three\nOK\n> ACL LOAD\nOK");
    assert_eq!(node.ask("ACL LIST"), saved);
    assert_eq!(node.ask("ACL DRYRUN ann SET x 1"), "OK");
}
