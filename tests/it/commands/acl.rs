use std::path::Path;

use russet_core::base::disk::MemoryDisk;

use crate::runner::{TestNode, check, check3, encode, run};

#[test]
fn a_new_user_may_do_nothing() {
    check(
        "> ACL WHOAMI
         default
         > ACL USERS
         [default]
         > ACL LIST
         [\"user default on nopass sanitize-payload ~* &* +@all\"]
         > ACL SETUSER bob
         OK
         > ACL LIST
         [\"user bob off sanitize-payload resetchannels -@all\" \"user default on nopass sanitize-payload ~* &* +@all\"]
         > ACL GETUSER bob
         [flags [off sanitize-payload] passwords [] commands -@all keys \"\" channels \"\" selectors []]
         > ACL GETUSER nobody
         (nil)
         b> AUTH bob x
         (error) WRONGPASS invalid username-password pair or user is disabled.
         > ACL SETUSER bob on >secret
         OK
         b> AUTH bob wrong
         (error) WRONGPASS invalid username-password pair or user is disabled.
         b> AUTH bob secret
         OK
         b> ACL WHOAMI
         (error) NOPERM User bob has no permissions to run the 'acl|whoami' command
         b> GET k
         (error) NOPERM User bob has no permissions to run the 'get' command
         b> HELLO 2 AUTH default any
         !reference differs: its version and modules
         [server redis version 8.12.0 proto (int) 2 id ...
         b> ACL WHOAMI
         default",
    );
}

#[test]
fn rules_name_commands_categories_keys_and_channels() {
    check(
        "> ACL SETUSER u on nopass +get +set +@hash -hdel ~a* %R~r* %W~w* &news* +config|get +select|0
         OK
         > ACL GETUSER u
         [flags [on nopass sanitize-payload] passwords [] \
         commands \"-@all +get +set +@hash -hdel +config|get +select|0\" keys \"~a* %R~r* %W~w*\" channels &news* selectors []]
         b> AUTH u any
         OK
         b> SET a1 v
         OK
         b> GET a1
         v
         b> GET b
         (error) NOPERM No permissions to access a key
         b> GET r1
         (nil)
         b> SET r1 v
         (error) NOPERM No permissions to access a key
         b> SET w1 v
         OK
         b> GET w1
         (error) NOPERM No permissions to access a key
         b> SET w1 v GET
         (error) NOPERM No permissions to access a key
         b> HSET a2 f v
         (int) 1
         b> HDEL a2 f
         (error) NOPERM User u has no permissions to run the 'hdel' command
         b> CONFIG GET port
         [port ...]
         b> CONFIG SET port 1
         (error) NOPERM User u has no permissions to run the 'config|set' command
         b> SELECT 0
         OK
         b> SELECT 1
         (error) NOPERM User u has no permissions to run the 'select' command
         > ACL SETUSER u +publish +subscribe +psubscribe
         OK
         b> PUBLISH news1 m
         (int) 0
         b> PUBLISH other m
         (error) NOPERM No permissions to access a channel
         b> PSUBSCRIBE news1*
         (error) NOPERM No permissions to access a channel
         b> PSUBSCRIBE news*
         [psubscribe news* (int) 1]",
    );
}

#[test]
fn any_selector_may_allow_a_request_as_a_whole() {
    check3(
        "> ACL SETUSER u on nopass (+get ~x %R~y &c) \"(+set ~s)\"
         OK
         > ACL GETUSER u
         {flags: ~[on nopass sanitize-payload], passwords: [], commands: -@all, keys: \"\", channels: \"\", selectors: \
         [{commands: \"-@all +get\", keys: \"~x %R~y\", channels: &c} {commands: \"-@all +set\", keys: ~s, channels: \"\"}]}
         > ACL DRYRUN u GET y
         OK
         > ACL DRYRUN u GET s
         \"User u has no permissions to access the 's' key\"
         > ACL DRYRUN u SET s v
         OK
         > ACL DRYRUN u DEL s
         \"User u has no permissions to run the 'del' command\"
         > ACL DRYRUN u NOSUCH
         (error) ERR Command 'NOSUCH' not found
         > ACL DRYRUN nobody GET s
         (error) ERR User 'nobody' not found
         > ACL DRYRUN u GET
         (error) ERR wrong number of arguments for 'get' command
         > ACL SETUSER u (+get
         (error) ERR Unmatched parenthesis in acl selector starting at '(+get'.
         > ACL SETUSER u clearselectors
         OK
         > ACL DRYRUN u GET y
         \"User u has no permissions to run the 'get' command\"",
    );
}

#[test]
fn a_dry_run_knows_subcommands_and_names_of_any_bytes() {
    check3(
        r#"
        > ACL SETUSER "u\xff" on nopass +get ~x
        OK
        > ACL DRYRUN "u\xff" SET x v
        "User u\xff has no permissions to run the 'set' command"
        > ACL DRYRUN "u\xff" GET "y\xfe"
        "User u\xff has no permissions to access the 'y\xfe' key"
        > ACL DRYRUN default CONFIG NOSUCH
        (error) ERR Command 'CONFIG' not found
        > ACL DRYRUN default ACL "" x
        (error) ERR Command 'ACL' not found
        > ACL DRYRUN default CONFIG
        (error) ERR wrong number of arguments for 'config' command
        > ACL DRYRUN default CONFIG GET a
        OK
        "#,
    );
}

#[test]
fn invalid_rules_change_nothing() {
    check(
        "> ACL SETUSER u +get +nosuch
         (error) ERR Error in ACL SETUSER modifier '+nosuch': Unknown command or category name in ACL
         > ACL GETUSER u
         (nil)
         > ACL SETUSER u +@nosuch
         (error) ERR Error in ACL SETUSER modifier '+@nosuch': Unknown command or category name in ACL
         > ACL SETUSER u +config|get|x
         (error) ERR Error in ACL SETUSER modifier '+config|get|x': Allowing first-arg of a subcommand is not supported
         > ACL SETUSER u +get|a|b
         (error) ERR Error in ACL SETUSER modifier '+get|a|b': Unknown command or category name in ACL
         > ACL SETUSER u ~* ~a
         (error) ERR Error in ACL SETUSER modifier '~a': Adding a pattern after the * pattern (or the 'allkeys' flag) is not \
         valid and does not have any effect. Try 'resetkeys' to start with an empty list of patterns
         > ACL SETUSER u &* &a
         (error) ERR Error in ACL SETUSER modifier '&a': Adding a pattern after the * pattern (or the 'allchannels' flag) is \
         not valid and does not have any effect. Try 'resetchannels' to start with an empty list of channels
         > ACL SETUSER u #short
         !reference differs: it quotes the hash
         (error) ERR Error in ACL SETUSER modifier '#(redacted)': The password hash must be exactly 64 characters and contain only \
         lowercase hexadecimal characters
         > ACL SETUSER u <unknown
         !reference differs: it quotes the password
         (error) ERR Error in ACL SETUSER modifier '<(redacted)': The password you are trying to remove from the user does not exist
         > ACL SETUSER u %X~a
         (error) ERR Error in ACL SETUSER modifier '%X~a': Syntax error
         > ACL SETUSER u what
         (error) ERR Error in ACL SETUSER modifier 'what': Syntax error
         > ACL SETUSER \"a b\"
         (error) ERR Usernames can't contain spaces or null characters
         > ACL DELUSER default
         (error) ERR The 'default' user cannot be removed
         > ACL CAT nosuch
         (error) ERR Unknown category 'nosuch'
         > ACL GENPASS 0
         (error) ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096
         > ACL LOAD
         (error) ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL \
         SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store \
         users in the Redis configuration.",
    );
}

#[test]
fn a_zero_byte_ends_a_rule_but_not_a_password() {
    check(
        "> ACL SETUSER u \"+get\\x00x\" \"on\\x00\" \"(+set ~a\\x00 ~b)\" (+get \"\\x00\" ~c)
         OK
         > ACL LIST
         [\"user default on nopass sanitize-payload ~* &* +@all\" \"user u on sanitize-payload resetchannels -@all +get (~a \
         resetchannels -@all +set) (~c resetchannels -@all +get)\"]
         > ACL SETUSER v on \">p\\x00w\"
         OK
         > AUTH v p
         (error) WRONGPASS invalid username-password pair or user is disabled.
         > ACL SETUSER u \"~a\\x00b\"
         (error) ERR Error in ACL SETUSER modifier '~a': Syntax error
         > ACL SETUSER u \"%R~a\\x00b\"
         (error) ERR Error in ACL SETUSER modifier '%R~a': Syntax error
         > ACL SETUSER u \"\\x00\"
         (error) ERR Error in ACL SETUSER modifier '': Syntax error
         > ACL SETUSER u \"(+nosuch\\x00x)\"
         (error) ERR Error in ACL SETUSER modifier '(+nosuch': Unknown command or category name in ACL
         > AUTH v \"p\\x00w\"
         OK",
    );
}

#[test]
fn words_in_parentheses_may_be_quoted() {
    check(
        "> ACL SETUSER u \"(+get '~a)')\" \"(+set\\t~b )\" \"(+del \\\"~c)\"
         OK
         > ACL LIST
         [\"user default on nopass sanitize-payload ~* &* +@all\" \"user u off sanitize-payload resetchannels -@all (~a) \
         resetchannels -@all +get) (~b resetchannels -@all +set) (resetchannels -@all)\"]
         > ACL SETUSER u \"(+get '~a b')\"
         (error) ERR Error in ACL SETUSER modifier '(+get '~a b')': Syntax error",
    );
}

#[test]
fn a_first_argument_that_a_file_cannot_hold_is_rejected() {
    check(
        "!reference ends: Redis accepts the rule, and aborts when it lists the user
         > ACL SETUSER u \"+get|a b\"
         (error) ERR Error in ACL SETUSER modifier '+get|a b': Syntax error
         > ACL USERS
         [default]",
    );
}

#[test]
fn databases_may_be_limited() {
    check(
        "!reference ends: rules of Valkey
         > ACL SETUSER u on nopass +@all ~* &* db=0,2
         OK
         > ACL GETUSER u
         [flags [on nopass sanitize-payload] passwords [] commands +@all keys ~* channels &* databases db=0,2 selectors [] \
         roles []]
         > ACL SETUSER u db=x
         (error) ERR Error in ACL SETUSER modifier 'db=x': Syntax error
         b> AUTH u any
         OK
         b> SET k v
         OK
         b> SELECT 1
         (error) NOPERM No permissions to access database
         b> MOVE k 1
         (error) NOPERM No permissions to access database
         b> COPY k l DB 3
         (error) NOPERM No permissions to access database
         b> COPY k l DB 0 DB 3
         (error) NOPERM No permissions to access database
         b> COPY k l DB 3 DB 0
         (error) NOPERM No permissions to access database
         b> SWAPDB 0 1
         (error) NOPERM No permissions to access database
         b> FLUSHALL
         (error) NOPERM No permissions to access database
         b> SELECT 2
         OK
         b> SELECT 99
         (error) ERR DB index is out of range
         > ACL SETUSER v DB=02
         OK
         > ACL SETUSER v db=0,99999999999
         (error) ERR Error in ACL SETUSER modifier 'db=0,99999999999': The provided database ID is out of range
         > ACL SETUSER v on nopass +get ~b
         OK
         > ACL DRYRUN v get a
         \"User v has no permissions to access database get\"
         > ACL DRYRUN v set a b
         \"User v has no permissions to access database set\"
         > ACL SETUSER v \"(-@all db=0)\"
         OK
         > ACL DRYRUN v get a
         \"User v has no permissions to run the 'get' command\"
         > ACL SETUSER v resetdbs
         OK
         > ACL GETUSER v
         [flags [on nopass sanitize-payload] passwords [] commands \"-@all +get\" keys ~b channels \"\" databases \"\" selectors \
         [[commands -@all keys \"\" channels \"\" databases db=0]] roles []]
         > ACL SETUSER u resetdbs
         OK
         b> GET k
         (error) NOPERM No permissions to access database
         b> EVAL \"return 1\" 0
         (error) NOPERM No permissions to access database
         b> PING
         PONG
         > ACL SETUSER u alldbs
         OK
         b> SELECT 1
         OK",
    );
}

/// What is checked are the keys that the command takes, also where its words stand twice or are names.
#[test]
fn keys_are_found_as_the_commands_find_them() {
    check(
        "> GEOADD a 1 1 m
         (int) 1
         > XADD s 1-1 f v
         1-1
         > XGROUP CREATE s g 0
         OK
         > ACL SETUSER u on nopass +@all ~a ~b ~streams
         OK
         b> AUTH u any
         OK
         b> GEORADIUS a 1 1 1 km STORE b STORE c
         (error) NOPERM No permissions to access a key
         b> GEORADIUS a 1 1 1 km STORE b STOREDIST c
         (error) NOPERM No permissions to access a key
         b> GEORADIUSBYMEMBER a m 1 km STOREDIST b STORE c
         (error) NOPERM No permissions to access a key
         b> GEORADIUS a 1 1 1 km STOREDIST c STORE b
         (int) 1
         > COMMAND GETKEYS GEORADIUSBYMEMBER a m 1 km STOREDIST b ASC STORE c
         [a c]
         > EXISTS c
         (int) 0
         b> XREADGROUP NOACK GROUP g streams STREAMS s >
         (error) NOPERM No permissions to access a key
         b> XREADGROUP COUNT 1 GROUP streams c STREAMS s >
         (error) NOPERM No permissions to access a key
         > COMMAND GETKEYS XREADGROUP CLAIM 0 NOACK GROUP g streams STREAMS s streams > >
         [s streams]
         > COMMAND GETKEYS XREAD COUNT 1 BLOCK 0 STREAMS s t 0 0
         [s t]
         > COMMAND GETKEYS XREAD COUNT 1 STREAMS
         (error) ERR Invalid arguments specified for command
         > COMMAND GETKEYS EVAL x 3 a
         []
         > COMMAND GETKEYSANDFLAGS FCALL_RO x -3 a
         []",
    );
}

#[test]
fn refusals_of_databases_are_counted() {
    let mut node = TestNode::new(&[]);
    run(
        &mut node,
        "> ACL SETUSER u on nopass +@all ~* &* db=0\nOK\nb> AUTH u any\nOK\nb> SELECT 1\n(error) NOPERM ...",
    );
    node.send("a", b"INFO stats\r\n");
    let stats = String::from_utf8(node.take_bulk("a")).expect("text");
    assert!(stats.contains("acl_access_denied_db:1\r\n"), "{stats}");
}

#[test]
fn refusals_are_logged() {
    check(
        "> ACL SETUSER u on nopass +@all -@admin ~a*
         OK
         b> AUTH u any
         OK
         b> GET x
         (error) NOPERM No permissions to access a key
         b> GET x
         (error) NOPERM No permissions to access a key
         b> CONFIG GET x
         (error) NOPERM User u has no permissions to run the 'config|get' command
         b> MULTI
         OK
         b> GET y
         (error) NOPERM No permissions to access a key
         b> EXEC
         (error) EXECABORT Transaction discarded because of previous errors.
         b> AUTH nobody any
         (error) WRONGPASS invalid username-password pair or user is disabled.
         > ACL LOG 3
         [[count (int) 1 reason auth context toplevel object AUTH username nobody age-seconds ... client-info ... entry-id (int) 3 \
         timestamp-created ... timestamp-last-updated ...] \
         [count (int) 1 reason key context multi object y username u age-seconds ... client-info ... entry-id (int) 2 \
         timestamp-created ... timestamp-last-updated ...] \
         [count (int) 1 reason command context toplevel object config|get username u age-seconds ... client-info ... entry-id \
         (int) 1 timestamp-created ... timestamp-last-updated ...]]
         > ACL LOG RESET
         OK
         > ACL LOG
         []
         > ACL LOG what
         (error) ERR value is not an integer or out of range",
    );
}

#[test]
fn the_acl_log_truncates_long_values() {
    let mut node = TestNode::new(&[]);
    run(&mut node, "> ACL SETUSER u on nopass +@all ~a\nOK\nb> AUTH u any\nOK");
    node.send("b", &encode(&[b"GET".to_vec(), vec![b'x'; 1_000_000]]));
    assert_eq!(node.read("b").as_deref(), Some("(error) NOPERM No permissions to access a key"));
    node.send("b", &encode(&[b"AUTH".to_vec(), vec![b'y'; 1_000_000], b"any".to_vec()]));
    assert!(node.read("b").is_some_and(|text| text.starts_with("(error) WRONGPASS")));
    let log = node.ask("ACL LOG");
    let count = |letter: char| log.chars().filter(|&other| other == letter).count();
    assert!((65_536..66_000).contains(&count('x')) && (65_536..66_000).contains(&count('y')));
}

#[test]
fn changes_to_a_user_apply_to_its_connected_clients() {
    check(
        "> ACL SETUSER u on nopass +@all ~* &*
         OK
         b> AUTH u any
         OK
         b> MULTI
         OK
         b> SET k v
         QUEUED
         b> GET k
         QUEUED
         > ACL SETUSER u -set
         OK
         b> EXEC
         [(error) NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is \
         no longer allowed for the following reason: no permission to execute the command or subcommand (nil)]
         b> BLPOP l 0
         (none)
         > ACL SETUSER u resetkeys
         OK
         > RPUSH l e
         (int) 1
         < b (error) NOPERM No permissions to access a key
         b> SORT l BY w_*
         (error) NOPERM No permissions to access a key
         > ACL SETUSER u ~l
         OK
         b> SORT l BY w_*
         (error) ERR BY option of SORT denied due to insufficient ACL permissions.
         b> SORT l GET w_*
         (error) ERR GET option of SORT denied due to insufficient ACL permissions.
         > ACL SETUSER default resetpass >pw
         OK
         c> PING
         (error) NOAUTH Authentication required.
         c> AUTH pw
         OK
         > ACL SETUSER default nopass
         OK
         d> PING
         PONG
         d> AUTH pw
         (error) ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration \
         is correct?
         > CLIENT KILL USER u
         (int) 1",
    );
}

#[test]
fn rules_may_name_unimplemented_commands() {
    check(
        "> ACL SETUSER replica on nopass +psync +REPLCONF +ping
         OK
         > ACL SETUSER app on nopass ~* +@all -@dangerous +migrate -cluster -readonly +cluster|slots
         OK
         > ACL LIST
         [\"user app on nopass sanitize-payload ~* resetchannels +@all -@dangerous +migrate -cluster -readonly +cluster|slots\" \
         \"user default on nopass sanitize-payload ~* &* +@all\" \
         \"user replica on nopass sanitize-payload resetchannels -@all +psync +replconf +ping\"]
         > ACL SETUSER app +cluster|nosuch
         (error) ERR Error in ACL SETUSER modifier '+cluster|nosuch': Unknown command or category name in ACL
         > ACL SETUSER app +nosuch
         (error) ERR Error in ACL SETUSER modifier '+nosuch': Unknown command or category name in ACL",
    );
}

#[test]
fn users_are_kept_in_a_file() {
    let disk = MemoryDisk::default();
    disk.put(
        Path::new("/data/users.acl"),
        b"# who\nuser a on nopass ~* +@all\n\n  #user b on\nuser default on >pw ~* &* +@all\n",
    );
    let mut node = TestNode::start_on(disk.clone(), &[("aclfile", "/data/users.acl")]);
    run(
        &mut node,
        "> ACL LOAD
         OK
         > ACL LIST
         [\"user a on nopass sanitize-payload ~* resetchannels +@all\" \
         \"user default on sanitize-payload #30c952fab122c3f9759f02a6d95c3758b246b4fee239957b2d4fee46e26170c4 ~* &* +@all\"]
         > ACL DELUSER a
         (int) 1
         > ACL SETUSER b +get ~x
         OK
         > ACL SAVE
         OK",
    );
    let saved = russet_core::base::disk::read_all(&disk, Path::new("/data/users.acl")).expect("the file");
    let saved = String::from_utf8(saved).expect("text");
    assert!(saved.starts_with("user b off sanitize-payload ~x resetchannels -@all +get\nuser default on "), "{saved}");
    disk.put(Path::new("/data/users.acl"), b"user a on +nosuch\nuser a on\nbad\nuser c (+get\nuser d what\n");
    run(
        &mut node,
        "> ACL LOAD
         (error) ERR /data/users.acl:1: Error in applying operation '+nosuch': Unknown command or category name in ACL. WARNING: \
         Duplicate user 'a' found on line 2. /data/users.acl:3 should start with user keyword followed by the username. \
         /data/users.acl:4: Unmatched parenthesis in selector definition: '(+get'. /data/users.acl:5: Syntax error. WARNING: ACL \
         errors detected, no change to the previously active ACL rules was performed
         > ACL USERS
         [b default]",
    );
}

#[test]
fn an_acl_file_saved_on_windows_is_loaded() {
    let disk = MemoryDisk::default();
    let path = Path::new("/data/users.acl");
    disk.put(path, b"\xef\xbb\xbfuser a on nopass ~* +@all\r\nuser default on nopass ~* &* +@all\r\n");
    let mut node = TestNode::start_on(disk.clone(), &[("aclfile", "/data/users.acl")]);
    run(&mut node, "> ACL LOAD\nOK\n> ACL USERS\n[a default]");
    disk.put(path, &"\u{feff}user b on\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    run(&mut node, "> ACL LOAD\n(error) ERR ...'/data/users.acl': the file is UTF-16...\n> ACL USERS\n[a default]");
}

#[test]
fn rules_with_special_characters_survive_acl_save_and_load() {
    let disk = MemoryDisk::default();
    disk.put(Path::new("/data/users.acl"), b"");
    let mut node = TestNode::start_on(disk.clone(), &[("aclfile", "/data/users.acl")]);
    let rules = ["~a)", "~\"b\"", "(+get ~c) %R~(d &e\\)", "(-@all +set|x) ~f))", "(~\\\"g +del)", "('~\"h' +get)"];
    let argv: Vec<Vec<u8>> =
        ["ACL", "SETUSER", "u"].iter().chain(&rules).map(|word| word.as_bytes().to_vec()).collect();
    node.send("a", &encode(&argv));
    run(&mut node, "< a OK\n> ACL SAVE\nOK");
    let before = node.ask("ACL GETUSER u");
    assert!(before.contains("~c) %R~(d"), "{before}");
    assert_eq!(node.ask("ACL LOAD"), "OK");
    assert_eq!(node.ask("ACL GETUSER u"), before);
}

#[test]
fn a_client_that_has_never_authenticated_gets_small_buffers() {
    let mut node = TestNode::new(&[("requirepass", "secret")]);
    assert_eq!(node.ask("AUTH secret"), "OK");
    let mut survives = |first: &str, request: &str, count: usize| {
        let (id, index) = node.stop_reading("b");
        node.node.receive(index, first.as_bytes());
        for _ in 0..count {
            node.node.receive(index, request.repeat(1000).as_bytes());
            node.turn();
        }
        node.node.server.clients.get(id).is_some()
    };
    for request in ["PING\r\n", "*1\r\n$4\r\nPING\r\n", "NOSUCH\r\n", "AUTH\r\n", "HELLO 9\r\n", "RESET\r\n"] {
        assert!(survives("", request, 1), "{request}");
        assert!(!survives("", request, 10), "{request}");
    }
    assert!(survives("AUTH secret\r\nRESET\r\n", "PING\r\n", 10));
    // The pause postpones AUTH, so the input behind it accumulates.
    assert!(survives("AUTH secret\r\nCLIENT PAUSE 100000 ALL\r\n", "PING\r\n", 200));
    assert!(!survives("AUTH secret\r\n", "PING\r\n", 200));
}

#[test]
fn an_application_user_cannot_publish_on_the_sentinels_channel() {
    check(
        "!proxy ends: ACL SETUSER is not supported there
         !reference ends: a wildcard grants this channel too
         > ACL SETUSER shop on nopass ~shop:* &* +@all -@admin
         OK
         s> SUBSCRIBE __sentinel__:hello
         [subscribe __sentinel__:hello (int) 1]
         b> AUTH shop any
         OK
         b> PUBLISH __sentinel__:hello forged
         (error) NOPERM No permissions to access a channel
         > ACL LOG 1
         [[count (int) 1 reason channel context toplevel object __sentinel__:hello username shop ...
         b> MULTI
         OK
         b> PUBLISH __sentinel__:hello forged
         (error) NOPERM No permissions to access a channel
         b> EXEC
         (error) EXECABORT ...
         b> EVAL \"return redis.call('PUBLISH', '__sentinel__:hello', 'forged')\" 0
         (error) ERR ACL failure in script: No permissions to access a channel...
         b> FUNCTION LOAD \"#!lua name=l\\nredis.register_function('f', function(_, a) return redis.call(unpack(a)) end)\"
         l
         b> FCALL f 0 publish __sentinel__:hello forged
         (error) ERR ACL failure in script: No permissions to access a channel...
         b> EVAL \"return redis.acl_check_cmd('PUBLISH', '__sentinel__:hello', 'forged')\" 0
         (nil)
         > ACL DRYRUN shop PUBLISH __sentinel__:hello forged
         \"User shop has no permissions to access the '__sentinel__:hello' channel\"
         > ACL SETUSER shop +slaveof
         OK
         b> MULTI
         OK
         b> PUBLISH __sentinel__:hello forged
         QUEUED
         > ACL SETUSER shop -slaveof
         OK
         b> EXEC
         [(error) NOPERM ACLs rules changed ...
         > PUBLISH __sentinel__:hello genuine
         (int) 1
         < s [message __sentinel__:hello genuine]",
    );
}

#[test]
fn an_application_user_keeps_every_other_use_of_channels() {
    check(
        "!proxy ends: ACL SETUSER is not supported there
         > ACL SETUSER shop on nopass ~shop:* &* +@all -@admin
         OK
         s> AUTH shop any
         OK
         s> SUBSCRIBE __sentinel__:hello
         [subscribe __sentinel__:hello (int) 1]
         b> AUTH shop any
         OK
         b> SPUBLISH __sentinel__:hello unheard
         (int) 0
         b> PUBLISH __sentinel__:hello2 __sentinel__:hello
         (int) 0
         b> PUBLISH __SENTINEL__:HELLO unheard
         (int) 0
         > ACL SETUSER shop -keys
         OK
         > PUBLISH __sentinel__:hello genuine
         (int) 1
         < s [message __sentinel__:hello genuine]",
    );
}

#[test]
fn the_sentinels_channel_needs_replicaof_or_its_literal_name() {
    const ALLOWED: &str = "(int) 0";
    const DENIED: &str = "(error) NOPERM No permissions to access a channel";
    for (rules, reply) in [
        ("&* +publish +slaveof", ALLOWED),
        ("&* +publish +replicaof", ALLOWED),
        ("&__sentinel__:* +publish (+slaveof)", ALLOWED),
        ("&* +publish role=failover", ALLOWED),
        ("&__sentinel__:hello +publish", ALLOWED),
        ("&* +@all -@admin (+publish &__sentinel__:hello)", ALLOWED),
        ("&* +@all -@admin role=announcer", ALLOWED),
        ("&* +@all -replicaof -slaveof", DENIED),
        ("&__sentinel__:* +publish", DENIED),
        ("&__sentinel__:hell[o] +publish", DENIED),
        ("&* +publish (+subscribe &__sentinel__:hello)", DENIED),
        ("&other +publish +slaveof", DENIED),
    ] {
        check(&format!(
            "!proxy ends: ACL SETUSER is not supported there
             !reference ends: a wildcard grants this channel too
             > ACL SETROLE failover +slaveof
             OK
             > ACL SETROLE announcer +publish &__sentinel__:hello
             OK
             > ACL SETUSER u on nopass {rules}
             OK
             > AUTH u any
             OK
             > PUBLISH __sentinel__:hello \"{rules}\"
             {reply}"
        ));
    }
}

#[test]
fn a_selector_names_the_sentinels_channel_although_new_selectors_have_all_channels() {
    run(
        &mut TestNode::new(&[("acl-pubsub-default", "allchannels")]),
        "> ACL SETUSER u on nopass +@all -@admin (resetchannels +publish &__sentinel__:hello)
         OK
         > ACL DRYRUN u PUBLISH __sentinel__:hello text
         OK",
    );
}

#[test]
fn a_replica_delivers_its_masters_hello_messages_whatever_its_users_may_do() {
    const SNAPSHOT: &[u8] = b"REDIS0010\xff\0\0\0\0\0\0\0\0";
    let mut node = TestNode::new(&[]);
    run(
        &mut node,
        "> ACL SETUSER admin on nopass ~* &* +@all
         OK
         > AUTH admin any
         OK
         > ACL SETUSER default -@admin
         OK
         s> SUBSCRIBE __sentinel__:hello
         [subscribe __sentinel__:hello (int) 1]",
    );
    let header = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), SNAPSHOT.len());
    let message = encode(&["PUBLISH", "__sentinel__:hello", "genuine"].map(|word| word.as_bytes().to_vec()));
    node.replicate_script(&[header.as_bytes(), SNAPSHOT, &message]);
    run(&mut node, "< s [message __sentinel__:hello genuine]");
}

#[test]
fn the_patterns_of_sort_need_one_selector_with_the_command_and_all_keys() {
    check(
        "> SET secret:1 v
         OK
         > RPUSH mine 1
         (int) 1
         > ACL SETUSER u on nopass +sort +sort_ro ~mine \"(+exists %R~*)\"
         OK
         b> AUTH u any
         OK
         b> SORT_RO mine GET secret:*
         (error) ERR GET option of SORT denied due to insufficient ACL permissions.
         b> SORT mine BY secret:* ALPHA
         (error) ERR BY option of SORT denied due to insufficient ACL permissions.
         b> SORT mine BY nosort
         [1]
         b> SORT_RO mine BY secret:1->field
         [1]
         b> SORT mine BY nosort BY secret:*
         (error) ERR BY option of SORT denied due to insufficient ACL permissions.
         b> SORT_RO mine BY secret:* BY nosort
         (error) ERR BY option of SORT denied due to insufficient ACL permissions.
         b> SORT mine BY nosort GET #
         (error) ERR GET option of SORT denied due to insufficient ACL permissions.
         b> SORT_RO mine GET secret:1
         (error) ERR GET option of SORT denied due to insufficient ACL permissions.
         > ACL SETUSER u \"(+sort_ro ~*)\"
         OK
         b> SORT_RO mine GET secret:*
         [v]
         !reference ends: Redis has no rules for databases
         > ACL SETUSER u clearselectors \"(+@all ~* db=1)\"
         OK
         b> SORT_RO mine GET secret:*
         (error) ERR GET option of SORT denied due to insufficient ACL permissions.",
    );
}

#[test]
fn exec_checks_the_keys_of_its_commands_again() {
    check(
        "> ACL SETUSER u on nopass +@all ~k
         OK
         b> AUTH u any
         OK
         b> MULTI
         OK
         b> SET k v
         QUEUED
         > ACL SETUSER u resetkeys
         OK
         b> EXEC
         [(error) NOPERM ...no permission to touch the specified keys]
         > EXISTS k
         (int) 0",
    );
}

#[test]
fn a_queued_command_is_checked_in_the_database_that_the_transaction_selects() {
    check(
        "!reference ends: rules of Valkey
         > ACL SETUSER u on nopass +@all ~* db=1 \"(+select +exec ~own db=0)\"
         OK
         b> AUTH u any
         OK
         b> MULTI
         OK
         b> SELECT 1
         QUEUED
         b> SET k 1
         QUEUED
         b> EXEC
         [OK OK]
         b> MULTI
         OK
         b> SELECT 0
         QUEUED
         b> SET k 2
         (error) NOPERM ...
         b> DISCARD
         OK
         b> SET k 3
         OK
         b> SELECT 0
         OK
         b> MULTI
         OK
         b> SELECT 1
         QUEUED
         b> EXEC NX k
         (error) EXECABORT ...
         b> SET k 4
         (error) NOPERM ...",
    );
}

#[test]
fn a_key_permission_without_a_pattern_allows_only_the_empty_key() {
    check(
        "!reference ends: only Redis 8 accepts the rule
         > ACL SETUSER u on nopass +@all %RW
         OK
         > ACL DRYRUN u GET \"\"
         OK
         > ACL DRYRUN u GET k
         \"User u has no permissions to access the 'k' key\"
         > ACL SETUSER u %
         (error) ERR Error in ACL SETUSER modifier '%': Syntax error
         > ACL SETUSER u %Rk
         (error) ERR Error in ACL SETUSER modifier '%Rk': Syntax error",
    );
}
