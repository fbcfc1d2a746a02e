//! The permissions with which the sentinels find each other, and with which they coordinate a failover.

use serde_json::Value;

use super::group::{Group, MASTER, PLAIN, REPLICA, Setup};
use super::{await_finding, await_ok, start_server};
use crate::cluster_tool::harness::{Lab, RUSSET};
use crate::environment;

const LOGIN: &str = "sentinel auth-user cache watcher; sentinel auth-pass cache watch";
/// The commands that Redis's manual lists for the sentinels' user.
const COMMANDS: &str = "+multi +slaveof +ping +exec +subscribe +config|rewrite +role +publish +info +client|setname +client|kill +script|kill";

fn start(program: &str, rules: &str, directives: &str) -> Group {
    let servers = format!("user watcher on >watch {COMMANDS} {rules}; {directives}");
    Group::start(&Setup { program, servers: &servers, sentinels: LOGIN, ..PLAIN })
}

/// Adds the rules that a finding names.
fn grant_missing_rules(group: &Group, report: &Value, severity: &str) {
    let findings = report["findings"].as_array().expect("findings");
    let finding = findings.iter().find(|finding| finding["code"] == "peer-access" && finding["severity"] == severity);
    let message = finding.and_then(|finding| finding["message"].as_str()).expect("a message");
    let (_, rules) = message.split_once(" lacks ").expect("rules");
    group.call_servers(&format!("ACL SETUSER watcher {rules}"));
}

#[test]
fn the_permission_that_hides_the_sentinels_is_named() {
    let redis = environment::reference_server("RUSSET_TEST_REDIS_7");
    let cases = [
        (Some(RUSSET), "resetchannels", "&__sentinel__:hello"),
        (Some(RUSSET), "allchannels -subscribe -client|setname", "+subscribe"),
        (Some(RUSSET), "allchannels -publish", "+publish"),
        (redis.as_deref(), "allchannels -subscribe", "+subscribe"),
    ];
    std::thread::scope(|scope| {
        for (program, rules, missing) in cases {
            let Some(program) = program else { continue };
            scope.spawn(move || {
                let group = start(program, rules, "");
                let text = format!(":@0, the sentinels' user \"watcher\" lacks {missing}");
                let report = await_finding(&group.lab, "@0", "warning peer-access", &text);
                assert!(!report.to_string().contains("no-failover"), "{report}");
                await_finding(&group.lab, "@2", "warning peer-access", &text);
                grant_missing_rules(&group, &report, "warning");
                group.call_servers("CLIENT KILL USER watcher");
                await_ok(&group.lab, "@0 --ignore not-checked", 5);
            });
        }
    });
}

#[test]
fn an_application_that_may_not_subscribe_is_no_sentinel() {
    let mut lab = Lab::new();
    start_server(&mut lab, 0, RUSSET, "");
    start_server(&mut lab, 1, RUSSET, "--replicaof 127.0.0.1 @0");
    await_ok(&lab, "@0", 2);
    assert!(!lab.call::<String>(0, "INFO commandstats").contains("cmdstat_client|list"));
    for node in 0..2 {
        lab.call::<()>(node, "ACL SETUSER shop on >shop +@all resetchannels");
        lab.call::<()>(node, "ACL SETUSER monitor on >look +@all -client|list");
    }
    let mut shop = lab.connect(0);
    redis::cmd("AUTH").arg("shop").arg("shop").exec(&mut shop).expect("a login");
    redis::cmd("SUBSCRIBE").arg("news").query::<Vec<redis::Value>>(&mut shop).expect_err("a denial");
    assert_eq!(await_finding(&lab, "@0", "notice no-failover", "no sentinel is subscribed")["state"], "ok");

    let arguments = "@0 --user monitor -a look";
    assert_eq!(await_finding(&lab, arguments, "notice not-checked", "whether one lacks")["state"], "ok");
    await_finding(&lab, arguments, "notice no-failover", "no replica is promoted automatically");
    assert!(!format!("{:?}", lab.call::<redis::Value>(0, "ACL LOG")).contains("monitor"));
    lab.call::<()>(0, "ACL SETUSER monitor +client|list");
    await_finding(&lab, arguments, "notice no-failover", "no sentinel is subscribed");
}

#[test]
fn the_permissions_for_a_coordinated_failover_are_named() {
    let valkey = environment::reference_server("RUSSET_TEST_VALKEY");
    std::thread::scope(|scope| {
        for program in valkey.as_deref().into_iter().chain([RUSSET]) {
            scope.spawn(move || {
                let group = start(program, "allchannels", "");
                await_ok(&group.lab, "@2", 5);
                let report = await_finding(&group.lab, "@2", "notice peer-access", "lacks +failover +client|pause");
                grant_missing_rules(&group, &report, "notice");
                assert!(!group.lab.ok("check @2 --wait 55").contains("COORDINATED"));
                group.call::<()>(2, "SENTINEL SET cache failover-timeout 60000");
                group.call::<()>(2, "SENTINEL FAILOVER cache COORDINATED");
                group.await_info(REPLICA, "role:master");
                group.await_info(MASTER, "role:slave");
                // Valkey's sentinel sometimes omits its last transaction, whatever its permissions.
                if program == RUSSET {
                    group.await_info(MASTER, "paused_reason:none");
                }
                assert_eq!(group.call::<Vec<redis::Value>>(MASTER, "ACL LOG"), []);
            });
        }
    });
}

#[test]
fn a_coordinated_failover_matters_only_if_the_sentinels_have_it() {
    let disabled = "rename-command FAILOVER \"\"";
    let group = start(RUSSET, "allchannels", disabled);
    await_ok(&group.lab, "@2", 5);
    await_finding(&group.lab, "@2", "notice renamed-command", "a COORDINATED failover needs FAILOVER");

    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    let group = start(&redis, "allchannels", disabled);
    assert!(!group.lab.ok("check @2 --wait 55").contains("COORDINATED"));
}
