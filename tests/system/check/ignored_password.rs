//! A `requirepass` that another password of the default user overrides.

use std::fs;

use super::{await_finding, remedy, start_server};
use crate::cluster_tool::harness::{Lab, RUSSET};

const USER: &str = "user default on >old ~* &* +@all\n";

/// Starts node 0 from a file, as a server or as a sentinel of node 1.
fn start(directives: &str) -> Lab {
    let mut lab = Lab::new();
    let mut options = "";
    if directives.contains("sentinel") {
        start_server(&mut lab, 1, RUSSET, "");
        options = "--sentinel";
    }
    let lines = directives.replace("@1", &lab.port(1).to_string());
    fs::write(lab.dir.join("users.acl"), USER).expect("a file");
    fs::write(lab.dir.join("node.conf"), format!("port {}\nbind 127.0.0.1\nlogfile log\n{lines}", lab.port(0)))
        .expect("a file");
    lab.launch(0, lab.tool(&format!("node.conf {options}")));
    lab.ok("ping @0 --live --wait 55");
    lab
}

fn has_finding(lab: &Lab, password: &str) -> bool {
    let output = lab.tool(&format!("check @0 -a {password}")).output().expect("the tool runs");
    assert_ne!(output.status.code(), Some(3), "{output:?}");
    String::from_utf8_lossy(&output.stdout).contains("[ignored-password]")
}

#[test]
fn each_remedy_for_an_ignored_password_leaves_one_password() {
    let sentinel = format!("{USER}sentinel monitor cache 127.0.0.1 @1 1\n");
    for directives in [USER, "aclfile users.acl\n", &sentinel] {
        for (kept, dropped) in [("old", "NEW"), ("NEW", "old")] {
            let mut lab = start(&format!("requirepass NEW\n{directives}"));
            let report = await_finding(&lab, "@0 -a old", "warning ignored-password", ":@0");
            let quoted = remedy(&report, "ignored-password").split('`').skip(1).step_by(2);
            let commands: Vec<String> =
                quoted.map(|command| command.replace("russet ", "").replace('\'', "")).collect();
            let run = |command: &str, password: &str| {
                let output = lab.tool(command).env("RUSSET_PASSWORD", password).output().expect("the tool runs");
                assert_eq!(output.stdout, b"OK\n", "{command}: {output:?}");
            };
            if kept == "NEW" {
                run(&commands[1], "old");
            }
            if kept == "NEW" && directives.contains("aclfile") {
                run("cli @0 ACL SAVE", kept);
            }
            if kept == "old" && directives.contains("sentinel") {
                run(&commands[2].replace("PASSWORD", kept), kept);
            }
            run(&commands[0], kept);
            assert!(!has_finding(&lab, kept), "{directives}");

            lab.restart(0..1);
            lab.ok(&format!("ping @0 -a {kept} --wait 55"));
            lab.fails(&format!("ping @0 -a {dropped}"), "WRONGPASS");
            assert!(!has_finding(&lab, kept), "{directives}");
        }
    }
}

#[test]
fn a_requirepass_that_agrees_with_the_default_user_is_no_finding() {
    assert!(!has_finding(&start(&format!("requirepass old\n{USER}")), "old"));
}
