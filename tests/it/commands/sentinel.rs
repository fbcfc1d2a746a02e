use std::path::Path;

use crate::runner::{TestNode, run};

const FILE: &str = "/sentinel.conf";

/// A sentinel that watches a master whom nobody reaches.
fn sentinel() -> TestNode {
    let mut node = TestNode::new(&[]);
    let words = |text: &str| text.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
    node.host.disk.put(Path::new(FILE), b"port 6379\nsentinel monitor mymaster 127.0.0.1 6379 2\n");
    node.node.server.identity.config_file = FILE.to_owned();
    let id = format!("myid {}", "a".repeat(40));
    node.node.open_sentinel(&[words("monitor mymaster 127.0.0.1 6379 2"), words(&id)]).expect("right lines");
    node.turn();
    node
}

#[test]
fn a_sentinel_answers_for_its_masters() {
    run(
        &mut sentinel(),
        "> PING
         PONG
         > ROLE
         [sentinel [mymaster]]
         > COMMAND COUNT
         (int) 15
         > SENTINEL MYID
         aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa
         > SENTINEL GET-MASTER-ADDR-BY-NAME mymaster
         [127.0.0.1 6379]
         > SENTINEL GET-PRIMARY-ADDR-BY-NAME nosuch
         (nil)
         > SENTINEL REPLICAS mymaster
         []
         > SENTINEL SENTINELS mymaster
         []
         > SENTINEL CKQUORUM mymaster
         (error) NOQUORUM 1 usable Sentinels. Not enough available Sentinels to reach the specified quorum for this master
         > SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 6379 0 *
         [(int) 0 * (int) 0]
         > SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 6379 3 bbb
         [(int) 0 bbb (int) 3]
         > SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 6379 3 ccc
         [(int) 0 bbb (int) 3]
         > SENTINEL FAILOVER mymaster
         (error) NOGOODSLAVE No suitable replica to promote
         > SENTINEL FLUSHCONFIG
         OK
         > SENTINEL MASTER nosuch
         (error) ERR No such master with that name
         > SENTINEL NOSUCH
         (error) ERR unknown subcommand 'NOSUCH'. Try SENTINEL HELP.
         > GET a
         (error) ERR unknown command 'GET', with args beginning with: 'a' 
         > PUBLISH other x
         (error) ERR Only HELLO messages are accepted by Sentinel instances.",
    );
}

#[test]
fn masters_are_added_changed_and_removed() {
    let mut node = sentinel();
    run(
        &mut node,
        "b> SUBSCRIBE +set +monitor -monitor
         [subscribe +set (int) 1]
         < b [subscribe +monitor (int) 2]
         < b [subscribe -monitor (int) 3]
         > SENTINEL MONITOR other 127.0.0.1 7000 1
         OK
         < b [message +monitor \"master other 127.0.0.1 7000 quorum 1\"]
         > SENTINEL MONITOR other 127.0.0.1 7000 1
         (error) ERR Duplicate master name.
         > SENTINEL MONITOR third 127.0.0.1 7000 0
         (error) ERR Quorum must be 1 or greater.
         > SENTINEL MONITOR third localhost 7000 1
         (error) ERR Invalid IP address or hostname specified
         > SENTINEL SET other quorum 3 down-after-milliseconds 500
         OK
         < b [message +set \"master other 127.0.0.1 7000 quorum 3\"]
         < b [message +set \"master other 127.0.0.1 7000 down-after-milliseconds 500\"]
         > SENTINEL SET other down-after-milliseconds 0
         (error) ERR Invalid argument '0' for SENTINEL SET 'down-after-milliseconds'
         > SENTINEL SET other nosuch 1
         (error) ERR Unknown option or number of arguments for SENTINEL SET 'nosuch'
         > SENTINEL SET nosuch quorum 1
         (error) ERR No such master with that name",
    );
    let file =
        || String::from_utf8(russet_core::base::disk::read_all(&node.host.disk, Path::new(FILE)).expect("a file"));
    let text = file().expect("text");
    for line in ["port 6379", "sentinel monitor other 127.0.0.1 7000 3", "sentinel down-after-milliseconds other 500"] {
        assert!(text.lines().any(|known| known == line), "{line} is missing:\n{text}");
    }
    run(
        &mut node,
        "> SENTINEL REMOVE other
         OK
         > SENTINEL REMOVE other
         (error) ERR No such master with that name
         > SENTINEL RESET my*
         (int) 1
         > ROLE
         [sentinel [mymaster]]",
    );
    let text = node.ask("INFO");
    assert!(text.contains("redis_mode:sentinel") && !text.contains("# Keyspace"), "{text}");
    assert!(text.contains("master0:name=mymaster,status=ok,address=127.0.0.1:6379,slaves=0,sentinels=1"), "{text}");
}

#[test]
fn global_sentinel_settings_are_read_and_set() {
    let mut node = sentinel();
    run(
        &mut node,
        "> SENTINEL CONFIG GET *
         [resolve-hostnames no announce-hostnames no announce-ip \"\" announce-port 0 sentinel-user \"\" sentinel-pass \"\" tls-verify-hostnames no loglevel notice]
         > SENTINEL CONFIG GET nosuch
         []
         > SENTINEL CONFIG GET ANNOUNCE-P* announce-port
         [announce-port 0]
         > SENTINEL CONFIG SET a
         (error) ERR Only SENTINEL CONFIG GET <param> [<param> <param> ...] / SET <param> <value> [<param> <value> ...] are supported.
         > SENTINEL CONFIG SET announce-port 123 announce-ip
         (error) ERR Missing argument 'announce-ip' value
         > SENTINEL CONFIG SET announce-port 2 announce-port -1
         (error) ERR Duplicate argument 'announce-port' to SENTINEL CONFIG SET
         > SENTINEL CONFIG SET announce-port 2 loglevel foo
         (error) ERR Invalid value 'foo' to SENTINEL CONFIG SET 'loglevel'
         > SENTINEL CONFIG SET announce-port 2 nosuch 1
         (error) ERR Invalid argument 'nosuch' to SENTINEL CONFIG SET
         > SENTINEL CONFIG GET announce-port loglevel
         [announce-port 0 loglevel notice]
         > SENTINEL CONFIG SET announce-port 7 loglevel VERBOSE sentinel-user bob
         OK
         > SENTINEL CONFIG GET announce-port loglevel
         [announce-port 7 loglevel verbose]
         > SENTINEL MONITOR named localhost 7000 1
         (error) ERR Invalid IP address or hostname specified
         > SENTINEL CONFIG SET resolve-hostnames yes
         OK
         > SENTINEL MONITOR named no.such.name 7000 1
         (error) ERR Invalid IP address or hostname specified
         > SENTINEL MONITOR named localhost 7000 1
         OK
         > SENTINEL GET-MASTER-ADDR-BY-NAME named
         [127.0.0.1 7000]
         > SENTINEL CONFIG SET announce-hostnames yes
         OK
         > SENTINEL GET-MASTER-ADDR-BY-NAME named
         [localhost 7000]
         > ACL SETUSER bob on >secret +@all
         OK
         > SENTINEL FLUSHCONFIG
         OK",
    );
    let text = String::from_utf8(russet_core::base::disk::read_all(&node.host.disk, Path::new(FILE)).expect("a file"));
    let text = text.expect("text");
    for line in
        ["sentinel announce-port 7", "sentinel monitor named localhost 7000 1", "user bob on", "loglevel verbose"]
    {
        assert!(text.lines().any(|known| known.starts_with(line)), "{line} is missing:\n{text}");
    }
}

#[test]
fn simulated_failures_scripts_and_debug_periods_are_configurable() {
    let mut node = sentinel();
    node.host.disk.put(Path::new("/bin/tell"), b"");
    run(
        &mut node,
        "> SENTINEL SIMULATE-FAILURE HELP
         [crash-after-election crash-after-promotion]
         > SENTINEL SIMULATE-FAILURE foo
         (error) ERR Unknown failure simulation specified
         > SENTINEL SIMULATE-FAILURE crash-after-election crash-after-promotion
         OK
         > SENTINEL FAILOVER mymaster COORDINATED
         (error) NOGOODSLAVE No suitable replica to promote
         > SENTINEL FAILOVER mymaster foo
         (error) ERR Unknown failover option specified
         > SENTINEL DEBUG nosuch x
         (error) ERR Unknown option or number of arguments for SENTINEL DEBUG 'nosuch'
         > SENTINEL DEBUG info-period 100 ping-period
         (error) ERR Unknown option or number of arguments for SENTINEL DEBUG 'ping-period'
         > SENTINEL DEBUG info-period x
         (error) ERR Invalid argument 'x' for SENTINEL DEBUG 'info-period'
         > SENTINEL PENDING-SCRIPTS
         []
         > SENTINEL SET mymaster notification-script /bin/tell
         (error) ERR Reconfiguration of scripts path is denied for security reasons. Check the deny-scripts-reconfig configuration directive in your Sentinel configuration
         > SENTINEL SET mymaster rename-command CONFIG
         (error) ERR Unknown option or number of arguments for SENTINEL SET 'rename-command'
         > SENTINEL SET mymaster rename-command \"\" foo
         (error) ERR Invalid argument '' for SENTINEL SET 'rename-command'
         > CLIENT NO-TOUCH on
         (error) ERR unknown subcommand 'NO-TOUCH'. Try CLIENT HELP.",
    );
    assert!(node.ask("INFO sentinel").contains("sentinel_simulate_failure_flags:3"));
    let words = |text: &str| text.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
    let lines = |path: &str| {
        ["deny-scripts-reconfig no", "monitor m 127.0.0.1 1 1", &format!("notification-script m {path}")].map(words)
    };
    let refused = node.node.open_sentinel(&lines("/bin/nosuch"));
    assert_eq!(refused, Err((2, "Notification script seems non existing or non executable.".to_owned())));
    node.node.open_sentinel(&lines("/bin/tell")).expect("a program that is there");
    run(
        &mut node,
        "> SENTINEL SET m notification-script /bin/nosuch
         (error) ERR Notification script seems non existing or non executable
         > SENTINEL SET m client-reconfig-script /bin/tell
         OK
         > SENTINEL PENDING-SCRIPTS
         [[argv [/bin/tell +set \"master m 127.0.0.1 1 client-reconfig-script /bin/tell\"] flags scheduled run-delay 0 retry-num 0]]",
    );
}

#[test]
fn a_sentinel_accepts_hello_messages_only_from_users_that_may_act_as_a_sentinel() {
    run(
        &mut sentinel(),
        "> ACL SETUSER application on nopass &* +@all -@admin +sentinel|get-master-addr-by-name
         OK
         > ACL SETUSER peer on nopass &* +publish +sentinel|is-master-down-by-addr
         OK
         > ACL SETUSER named on nopass &__sentinel__:hello +publish
         OK
         > AUTH application any
         OK
         > PUBLISH __sentinel__:hello text
         (error) NOPERM No permissions to access a channel
         > AUTH peer any
         OK
         > PUBLISH __sentinel__:hello text
         (int) 1
         > AUTH named any
         OK
         > PUBLISH __sentinel__:hello text
         (int) 1",
    );
}

#[test]
fn an_error_quotes_no_part_of_a_password() {
    let mut node = sentinel();
    for request in [
        "SENTINEL SET mymaster auth-pass two SECRET",
        "SENTINEL SET mymaster quorum auth-pass SECRET",
        "SENTINEL CONFIG SET sentinel-pass two SECRET",
        "SENTINEL CONFIG SET sentinel-pass two SECRET SECRET",
        "CONFIG SET requirepass SECRET",
    ] {
        let reply = node.ask(request);
        assert!(reply.starts_with("(error)") && !reply.contains("SECRET"), "{request}: {reply}");
    }
    assert!(node.ask("SENTINEL SET mymaster typo 1").contains("'typo'"));
}
