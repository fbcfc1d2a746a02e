//! Passwords stay out of errors, logs and MONITOR, wherever their command fails.

use crate::runner::{TestNode, encode};

/// Each request has the word SECRET where it may be a password.
const REQUESTS: &[&str] = &[
    "AUTH SECRET",
    "AUTH app SECRET",
    "AUTH SECRET app",
    "AUTH app SECRET SECRET",
    "HELLO 4 AUTH app SECRET",
    "HELLO x AUTH app SECRET",
    "HELLO AUTH app SECRET",
    "HELLO 2 AUTH SECRET",
    "HELLO 2 AUTH SECRET app",
    "HELLO 2 app SECRET",
    "HELLO 2 AUTH app two SECRET",
    "HELLO 2 UNKNOWN AUTH app SECRET",
    "HELLO 2 SETNAME \"a b\" AUTH app SECRET",
    "HELLO 2 SETNAME AUTH app SECRET",
    "MIGRATE 127.0.0.1 1 k 0 0 AUTH SECRET",
    "MIGRATE 127.0.0.1 1 k 0 0 AUTH app SECRET",
    "MIGRATE 127.0.0.1 1 k 0 0 AUTH2 SECRET",
    "MIGRATE 127.0.0.1 1 k 0 0 UNKNOWN AUTH2 app SECRET",
    "MIGRATE 127.0.0.1 1 k 0 AUTH SECRET",
    "MIGRATE 127.0.0.1 1 k 0 0 KEYS k AUTH SECRET",
    "MIGRATE AUTH SECRET",
    "ACL SETUSER other >SECRET unknown",
    "ACL SETUSER other <SECRET",
    "ACL SETUSER other #SECRET",
    "ACL SETUSER other !SECRET",
    "ACL SETUSER other (>SECRET)",
    "ACL SETUSER other (+get >SECRET)",
    "ACL SETUSER other (>SECRET",
    "ACL SETUSER other \"(+get >two SECRET)\"",
    "ACL SETROLE other >SECRET",
    "ACL SETROLE other (>SECRET)",
    "ACL UNKNOWN other >SECRET",
    "ACL DRYRUN app AUTH SECRET",
    "ACL DRYRUN app CONFIG SET masterauth SECRET",
    "COMMAND GETKEYS MIGRATE 127.0.0.1 1 k 0 0 AUTH SECRET",
    "COMMAND GETKEYSANDFLAGS COMMAND GETKEYS AUTH SECRET",
    "CONFIG SET masterauth SECRET",
    "CONFIG SET masterauth SECRET hz",
    "CONFIG SET masterauht SECRET",
    "CONFIG SET masterauth two SECRET SECRET",
    "CONFIG SET hz masterauth SECRET",
    "CONFIG SET hz masterauth SECRET 1",
    "CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE x AUTH app SECRET",
    "SENTINEL SET cache auth-pass SECRET",
    "SENTINEL CONFIG SET sentinel-pass SECRET",
    "EVAL \"return redis.call('CONFIG', 'SET', 'masterauth', 'SEC' .. 'RET')\" 0",
    "EVAL \"return redis.call('MIGRATE', '127.0.0.1', 1, 'k', 0, 0, 'X', 'AUTH', 'SEC' .. 'RET')\" 0",
];

/// A node that logs every command, and whose client `m` is a monitor.
fn observed(config: &[(&str, &str)]) -> TestNode {
    let thresholds = [
        ("slowlog-log-slower-than", "0"),
        ("commandlog-request-larger-than", "0"),
        ("commandlog-reply-larger-than", "0"),
    ];
    let mut node = TestNode::new(&[&thresholds, config].concat());
    assert_eq!(node.ask("ACL SETUSER app on >SECRET2 >SECRET +multi +exec"), "OK");
    node.send("m", &encode(&[b"MONITOR".to_vec()]));
    node
}

/// Everything that the logs and the monitor have recorded.
fn records(node: &mut TestNode) -> String {
    let logs = ["SLOWLOG GET -1", "COMMANDLOG GET -1 large-request", "COMMANDLOG GET -1 large-reply", "ACL LOG 100"];
    let mut text = logs.map(|request| node.ask(request)).concat();
    text.push_str(&String::from_utf8_lossy(&node.read_raw("m")));
    text
}

#[test]
fn no_failure_reveals_a_secret() {
    for request in REQUESTS {
        for steps in [
            &[*request][..],
            &["MULTI", request, "EXEC"],
            &["AUTH app SECRET2", request],
            &["AUTH app SECRET2", "MULTI", request, "EXEC"],
        ] {
            let mut node = observed(&[]);
            let replies: String = steps.iter().map(|step| node.ask(step)).collect();
            assert_eq!(node.ask("RESET"), "RESET");
            let text = replies + &records(&mut node);
            assert!(text.contains("RESET") && !text.contains("SECRET"), "{steps:?}: {text}");
        }
    }
}

#[test]
fn a_renamed_command_hides_its_secrets_under_both_names() {
    let mut node = observed(&[]);
    node.node.server.commands.rename(b"auth", b"login");
    assert!(node.ask("AUTH SECRET").contains("unknown command 'AUTH', with args beginning with: '(redacted)'"));
    assert!(node.ask("LOGIN app WRONGSECRET").contains("WRONGPASS"));
    let text = records(&mut node);
    assert!(text.contains("LOGIN") && !text.contains("SECRET"), "{text}");
}

#[test]
fn harmless_arguments_stay_visible() {
    for (request, logged) in [
        ("HELLO 2 AUTH default x SETNAME web", "HELLO 2 AUTH (redacted) (redacted) SETNAME web"),
        ("CONFIG SET masterauth x hz 20", "CONFIG SET masterauth (redacted) hz 20"),
        (
            "MIGRATE 127.0.0.1 1 \"\" 0 9 AUTH x COPY KEYS a b",
            "MIGRATE 127.0.0.1 1 \"\" 0 9 AUTH (redacted) COPY KEYS a b",
        ),
        ("COMMAND GETKEYS SET auth v", "COMMAND GETKEYS SET auth v"),
        ("MSET auth a requirepass b", "MSET auth a requirepass b"),
    ] {
        let mut node = observed(&[]);
        node.ask(request);
        let entry = node.ask("SLOWLOG GET 1");
        assert!(entry.contains(&format!("[{logged}]")), "{entry}");
    }
    let mut node = observed(&[]);
    for request in ["HELLO 2 typo", "CONFIG SET typo 1", "ACL SETUSER app >x typo", "UNKNOWN typo"] {
        assert!(node.ask(request).contains("'typo'"), "{request}");
    }
    node.ask("AUTH typo x");
    assert!(node.ask("ACL LOG").contains("username typo"));
}
