use crate::runner::{TestNode, check, check3};

#[test]
fn fields_are_set_read_and_removed() {
    check(
        r#"
        > HSET h a 1 b two
        (int) 2
        > HSET h a 3 c 4
        (int) 1
        > HGET h a
        3
        > HGET h nosuch
        (nil)
        > HGET nokey a
        (nil)
        > HMGET h a nosuch b
        [3 (nil) two]
        > HMGET nokey a
        [(nil)]
        > HLEN h
        (int) 3
        > HLEN nokey
        (int) 0
        > HSTRLEN h b
        (int) 3
        > HSTRLEN h nosuch
        (int) 0
        > HEXISTS h a
        (int) 1
        > HEXISTS h nosuch
        (int) 0
        > HGETALL h
        [a 3 b two c 4]
        > HGETALL nokey
        []
        > HKEYS h
        [a b c]
        > HVALS h
        [3 two 4]
        > HKEYS nokey
        []
        > HSETNX h a 9
        (int) 0
        > HSETNX h d 9
        (int) 1
        > HMSET h e 5
        OK
        > HDEL h a nosuch b
        (int) 2
        > HDEL h c d e
        (int) 3
        > HDEL nokey a
        (int) 0
        > HSET h a
        (error) ERR wrong number of arguments for 'hset' command
        > HSET h a 1 b
        (error) ERR wrong number of arguments for 'hset' command
        > HMSET h a 1 b
        (error) ERR wrong number of arguments for 'hmset' command
        > HSET h "" ""
        (int) 1
        > HGETALL h
        ["" ""]
        > HMGET h ""
        [""]
        > SET str x
        OK
        > HSET str a 1
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HGET str a
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HDEL str a
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HLEN str
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HGETALL str
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HSETNX str a 1
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HMGET str a
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        "#,
    );
}

#[test]
fn numeric_fields_are_incremented() {
    check(
        r#"
        > HSET h n 10 f 1.5 s abc big 9223372036854775807 sp "1 "
        (int) 5
        > HINCRBY h n 5
        (int) 15
        > HINCRBY h new -3
        (int) -3
        > HINCRBY h f 1
        (error) ERR hash value is not an integer
        > HINCRBY h s 1
        (error) ERR hash value is not an integer
        > HINCRBY h sp 1
        (error) ERR hash value is not an integer
        > HINCRBY h big 1
        (error) ERR increment or decrement would overflow
        > HINCRBY h n x
        (error) ERR value is not an integer or out of range
        > HINCRBYFLOAT h n 0.1
        15.1
        > HINCRBYFLOAT h fresh 3.0e3
        3000
        > HINCRBYFLOAT h s 1
        (error) ERR hash value is not a float
        > HINCRBYFLOAT h n x
        (error) ERR value is not a valid float
        > HINCRBYFLOAT h n inf
        (error) ERR value is NaN or Infinity
        > HINCRBYFLOAT h sp 1
        (error) ERR hash value is not a float
        > SET str x
        OK
        > HINCRBY str a x
        (error) ERR value is not an integer or out of range
        > HINCRBY str a 1
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HINCRBYFLOAT str a 1
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HSET g g 1e4932
        (int) 1
        > HINCRBYFLOAT g g 1e4932
        (error) ERR increment would produce NaN or Infinity
        > HGETALL h
        [n 15.1 f 1.5 s abc big 9223372036854775807 sp "1 " new -3 fresh 3000]
        "#,
    );
}

#[test]
fn fields_are_sampled_at_random_and_scanned() {
    check(
        r#"
        > HSET h a 1
        (int) 1
        > HRANDFIELD h
        a
        > HRANDFIELD h 5
        [a]
        > HRANDFIELD h -3
        [a a a]
        > HRANDFIELD h -2 WITHVALUES
        [a 1 a 1]
        > HRANDFIELD h 2 WITHVALUES
        [a 1]
        > HRANDFIELD h 0
        []
        > HRANDFIELD h 10 foo
        (error) ERR syntax error
        > HRANDFIELD h 10 WITHVALUES foo
        (error) ERR syntax error
        > HRANDFIELD h -9223372036854775808
        (error) ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807
        > HRANDFIELD h 9223372036854775807 WITHVALUES
        (error) ERR value is out of range
        > HRANDFIELD h x
        (error) ERR value is not an integer or out of range
        > HRANDFIELD nokey
        (nil)
        > HRANDFIELD nokey 3
        []
        > HRANDFIELD nokey 3 foo
        (error) ERR syntax error
        > HSCAN h 0
        [0 [a 1]]
        > HSCAN h 0 NOVALUES
        [0 [a]]
        > HSCAN h 0 MATCH b* COUNT 100
        [0 []]
        > HSCAN h 0 MATCH * COUNT 1
        [0 [a 1]]
        > HSCAN nokey 0 foo
        [0 []]
        > HSCAN nokey x
        (error) ERR invalid cursor
        > HSCAN h x
        (error) ERR invalid cursor
        > HSCAN h -1
        (error) ERR invalid cursor
        > HSCAN h 0 foo
        (error) ERR syntax error
        > HSCAN h 0 MATCH
        (error) ERR syntax error
        > HSCAN h 0 COUNT 0
        (error) ERR syntax error
        > HSCAN h 0 COUNT x
        (error) ERR value is not an integer or out of range
        > SET str x
        OK
        > HSCAN str 0 foo
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HRANDFIELD str
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        "#,
    );
}

#[test]
fn fields_expire() {
    check(
        r#"
        > HSET h a 1 b 2 c 3 d 4
        (int) 4
        > HEXPIRE h 100 FIELDS 3 a b nosuch
        [(int) 1 (int) 1 (int) -2]
        > HTTL h FIELDS 4 a b c nosuch
        [(int) 100 (int) 100 (int) -1 (int) -2]
        > HEXPIRE h 50 GT FIELDS 2 a c
        [(int) 0 (int) 0]
        > HEXPIRE h 200 GT FIELDS 2 a c
        [(int) 1 (int) 0]
        > HEXPIRE h 150 LT FIELDS 2 a c
        [(int) 1 (int) 1]
        > HEXPIRE h 10 NX FIELDS 2 a d
        [(int) 0 (int) 1]
        > HEXPIRE h 20 XX FIELDS 1 d
        [(int) 1]
        > HPERSIST h FIELDS 3 a d nosuch
        [(int) 1 (int) 1 (int) -2]
        > HTTL h FIELDS 2 a d
        [(int) -1 (int) -1]
        > HTTL nokey FIELDS 1 a
        [(int) -2]
        > HPERSIST nokey FIELDS 1 a
        [(int) -2]
        > HEXPIRE nokey 10 FIELDS 2 a b
        [(int) -2 (int) -2]
        > HPEXPIREAT h 70368744177663 FIELDS 1 a
        [(int) 1]
        > HPEXPIRETIME h FIELDS 1 a
        [(int) 70368744177663]
        > HEXPIRETIME h FIELDS 1 a
        [(int) 70368744178]
        > HPEXPIREAT h 70368744177664 FIELDS 1 a
        (error) ERR invalid expire time in 'hpexpireat' command
        > HEXPIRE h 9223372036854775807 FIELDS 1 a
        (error) ERR invalid expire time in 'hexpire' command
        > HEXPIRE h -1 FIELDS 1 a
        (error) ERR invalid expire time, must be >= 0
        > HEXPIRE h x FIELDS 1 a
        (error) ERR value is not an integer or out of range
        > HEXPIRE h 100 FIELDS 2 a
        (error) ERR wrong number of arguments
        > HEXPIRE h 100 FIELDS -1 a
        (error) ERR Parameter `numFields` should be greater than 0
        > HEXPIRE h 100 FOO 1 a
        (error) ERR unknown argument: FOO
        > HEXPIRE h 100 NX XX FIELDS 1 a
        (error) ERR Multiple condition flags specified
        > HTTL h FIELDS 0 a
        (error) ERR Number of fields must be a positive integer
        > HTTL h FIELDS 2 a
        (error) ERR The `numfields` parameter must match the number of arguments
        > HTTL h FOO 1 a
        (error) ERR Mandatory argument FIELDS is missing or not at the right position
        > HPEXPIRE h 0 FIELDS 2 a nosuch
        [(int) 2 (int) -2]
        > HEXPIREAT h 1 FIELDS 3 b c d
        [(int) 2 (int) 2 (int) 2]
        > HGETALL h
        []
        > HSET h a 1 b 2 c 3
        (int) 3
        > HPEXPIRE h 40000 FIELDS 2 a b
        [(int) 1 (int) 1]
        > HSET h b 5
        (int) 0
        ~ 60000
        > HGET h a
        (nil)
        > HGETALL h
        [c 3 b 5]
        > HLEN h
        (int) 2
        > HEXISTS h a
        (int) 0
        > HSCAN h 0
        [0 [c 3 b 5]]
        > HTTL h FIELDS 2 a b
        [(int) -2 (int) -1]
        > SET str x
        OK
        > HEXPIRE str 10 FIELDS 1 a
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HTTL str FIELDS 1 a
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HPERSIST str FIELDS 1 a
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        "#,
    );
}

#[test]
fn fields_are_read_and_set_with_their_expiry() {
    check(
        r#"
        > HSET h a 1 b 2 c 3
        (int) 3
        > HGETEX h FIELDS 2 a nosuch
        [1 (nil)]
        > HGETEX h EX 100 FIELDS 2 a b
        [1 2]
        > HTTL h FIELDS 3 a b c
        [(int) 100 (int) 100 (int) -1]
        > HGETEX h PERSIST FIELDS 1 a
        [1]
        > HTTL h FIELDS 3 a b c
        [(int) -1 (int) 100 (int) -1]
        > HGETEX h PXAT 1 FIELDS 1 a
        [1]
        > HGETALL h
        [b 2 c 3]
        > HGETEX nokey FIELDS 2 a b
        [(nil) (nil)]
        > HGETEX h FIELDS 0 a
        (error) ERR invalid number of fields
        > HGETEX h FIELDS 2 a
        (error) ERR wrong number of arguments
        > HGETEX h FOO 1 a
        (error) ERR unknown argument: FOO
        > HGETEX h EX 10 PX 10 FIELDS 1 a
        (error) ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified
        > HGETEX h EX -1 FIELDS 1 a
        (error) ERR invalid expire time, must be >= 0
        > HGETEX h EX x FIELDS 1 a
        (error) ERR value is not an integer or out of range
        > HGETDEL h FIELDS 2 b nosuch
        [2 (nil)]
        > HGETDEL h FIELDS 1 c
        [3]
        > HGETDEL nokey FIELDS 1 c
        [(nil)]
        > HGETDEL h FIELDS x c
        (error) ERR Number of fields must be a positive integer
        > HSETEX h EX 100 FIELDS 2 a 1 b 2
        (int) 1
        > HTTL h FIELDS 2 a b
        [(int) 100 (int) 100]
        > HSETEX h KEEPTTL FIELDS 1 a 3
        (int) 1
        > HSETEX h FIELDS 1 b 3
        (int) 1
        > HTTL h FIELDS 2 a b
        [(int) 100 (int) -1]
        > HSETEX h FNX FIELDS 2 a 9 z 9
        (int) 0
        > HSETEX h FXX FIELDS 2 a 9 z 9
        (int) 0
        > HSETEX h FXX PX 10000 FIELDS 2 a 9 b 9
        (int) 1
        > HSETEX h FNX FIELDS 1 z 9
        (int) 1
        > HSETEX nokey FXX FIELDS 1 a b
        (int) 0
        > HSETEX h PXAT 1 FIELDS 1 z 9
        (int) 1
        > HMGET h a b z
        [9 9 (nil)]
        > HSETEX h FIELDS 0 a b
        (error) ERR invalid number of fields
        > HSETEX h FIELDS 1 a
        (error) ERR wrong number of arguments for 'hsetex' command
        > HSETEX h FIELDS 1 a b c
        (error) ERR unknown argument: c
        > HSETEX h FOO 1 a b
        (error) ERR unknown argument: FOO
        > HSETEX h FNX FXX FIELDS 1 a b
        (error) ERR Only one of FXX or FNX arguments can be specified
        > HSETEX h EX 1 KEEPTTL FIELDS 1 a b
        (error) ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified
        > HSETEX h PXAT 99999999999999999 FIELDS 1 a b
        (error) ERR invalid expire time in 'hsetex' command
        > HSETEX h PXAT -5 FIELDS 1 a b
        (error) ERR invalid expire time, must be >= 0
        > HSETEX new PXAT 1 FIELDS 1 a b
        (int) 1
        > HLEN new
        (int) 0
        > SET str x
        OK
        > HGETEX str FIELDS 0 a
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HSETEX str FIELDS 1 a b
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HGETDEL str FIELDS 1 a
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        "#,
    );
}

#[test]
fn resp3_has_maps_of_fields() {
    check3(
        r#"
        > HSET h a 1 b 2
        (int) 2
        > HGETALL h
        {a: 1, b: 2}
        > HGETALL nokey
        {}
        > HKEYS h
        [a b]
        > HRANDFIELD nokey
        (nil)
        > HINCRBYFLOAT h c 1.5
        1.5
        > HGET h nosuch
        (nil)
        > HSCAN h 0
        [0 [a 1 b 2 c 1.5]]
        "#,
    );
}

#[test]
fn a_field_given_an_expiry_in_the_past_counts_as_expired() {
    check(
        "> HSET h a 1 b 2 c 3 d 4
         (int) 4
         > HEXPIRE h 0 FIELDS 2 a nosuch
         [(int) 2 (int) -2]
         > HGETEX h PXAT 1 FIELDS 1 b
         [2]
         > HSETEX h PXAT 1 FIELDS 1 c 5
         (int) 1
         > HGETDEL h FIELDS 1 d
         [4]
         > INFO stats
         \"...expired_subkeys:3\\r...",
    );
}

#[test]
fn hashes_of_prepared_fields_are_set() {
    check(
        r#"
        > HIMPORT PREPARE user name age city
        OK
        > HIMPORT SET u:1 user Ann 33 Oslo
        OK
        > HGETALL u:1
        [age 33 city Oslo name Ann]
        > HIMPORT SET u:1 user Bob 34 Bergen
        OK
        > HGETALL u:1
        [age 34 city Bergen name Bob]
        > OBJECT ENCODING u:1
        template-listpack
        > HIMPORT SET u:1 user Bob 34
        (error) ERR value count does not match fieldset field count
        > HIMPORT SET u:1 none Bob
        (error) ERR no such fieldset
        > HIMPORT SET u:1 user
        (error) ERR wrong number of arguments for 'himport|set' command
        > HSET u:1 age 35
        (int) 0
        > HGET u:1 age
        35
        > HGET u:1 nosuch
        (nil)
        > HMGET u:1 city name x
        [Bergen Bob (nil)]
        > HINCRBY u:1 age 2
        (int) 37
        > HSTRLEN u:1 city
        (int) 6
        > HSCAN u:1 0
        [0 [age 37 city Bergen name Bob]]
        > HLEN u:1
        (int) 3
        > HSET u:1 more 1
        (int) 1
        > HGETALL u:1
        [age 37 city Bergen more 1 name Bob]
        > HIMPORT SET u:1 user a b c
        OK
        > HDEL u:1 name nosuch
        (int) 1
        > HGETALL u:1
        [age b city c]
        > HIMPORT SET u:2 user a b c
        OK
        > HEXPIRE u:2 100 FIELDS 2 age none
        [(int) 1 (int) -2]
        > HTTL u:2 FIELDS 2 age city
        [(int) 100 (int) -1]
        > HKEYS u:2
        [age city name]
        > EXPIRE u:2 100
        (int) 1
        > HIMPORT SET u:2 user d e f
        OK
        > TTL u:2
        (int) -1
        > HTTL u:2 FIELDS 1 age
        [(int) -1]
        > HGETALL u:2
        [age e city f name d]
        > COPY u:2 u:3
        (int) 1
        > HSETNX u:3 age x
        (int) 0
        > HDEL u:3 age city name
        (int) 3
        > EXISTS u:3
        (int) 0
        > SET s text
        OK
        > HIMPORT SET s user a b c
        (error) WRONGTYPE Operation against a key holding the wrong kind of value
        > HIMPORT PREPARE twice a b a
        (error) ERR duplicate field name in fieldset
        > HIMPORT PREPARE none
        (error) ERR wrong number of arguments for 'himport|prepare' command
        > HIMPORT PREPARE "" ""
        OK
        > HIMPORT SET e "" ""
        OK
        > HGETALL e
        ["" ""]
        > HIMPORT DISCARD user
        (int) 1
        > HIMPORT DISCARD user
        (int) 0
        > HIMPORT SET u:1 user a b c
        (error) ERR no such fieldset
        > HIMPORT PREPARE a a
        OK
        > HIMPORT PREPARE b b
        OK
        > HIMPORT DISCARDALL
        (int) 3
        > HIMPORT DISCARDALL
        (int) 0
        > HIMPORT PREPARE a a
        OK
        > RESET
        RESET
        > HIMPORT SET k a 1
        (error) ERR no such fieldset
        > HIMPORT
        (error) ERR wrong number of arguments for 'himport' command
        > HIMPORT HELP
        (error) ERR unknown subcommand 'HELP'. Try HIMPORT HELP.
        "#,
    );
}

/// The hashes `u:0` to `u:199`, of the same names and different values.
fn import_users(node: &mut TestNode) {
    assert_eq!(node.ask("HIMPORT PREPARE user name age"), "OK");
    for n in 0..200 {
        assert_eq!(node.ask(&format!("HIMPORT SET u:{n} user name:{n} {n}")), "OK");
    }
}

#[test]
fn hashes_of_one_template_are_loaded_from_commands_and_files() {
    let debug = ("enable-debug-command", "yes");
    let mut node = TestNode::new(&[("appendonly", "yes"), debug]);
    import_users(&mut node);
    let commands = node.commands_of("appendonlydir/appendonly.aof.1.incr.aof");
    assert!(commands[1].starts_with("rESTORE u:0 0 "), "{}", commands[1]);
    let digest = node.ask("DEBUG DIGEST");
    for way in ["DEBUG LOADAOF", "DEBUG RELOAD"] {
        assert_eq!(node.ask(way), "OK");
        assert_eq!(node.ask("DEBUG DIGEST"), digest, "{way}");
        let of_template = (0..200).filter(|n| node.ask(&format!("OBJECT ENCODING u:{n}")) == "template-listpack");
        assert!(of_template.count() == 200, "{way}: not all hashes share their names");
    }
}

#[test]
fn hashes_of_one_template_take_less_memory() {
    let mut node = TestNode::new(&[]);
    import_users(&mut node);
    assert_eq!(node.ask("HSET plain name name:199 age 199"), "(int) 2");
    let bytes = |node: &mut TestNode, key: &str| {
        let reply = node.ask(&format!("MEMORY USAGE {key}"));
        reply.trim_start_matches("(int) ").parse::<usize>().expect("a number of bytes")
    };
    assert!(bytes(&mut node, "u:199") < bytes(&mut node, "plain"));
}

#[test]
fn hashes_in_the_forms_of_redis_are_restored() {
    // DUMP of Redis 8.10 after HIMPORT SET: values in a listpack, and one by one.
    let payloads = [
        r#"RESTORE a 0 "\x1d\x00\x18\x18\x00\x00\x00\x03\x00\x83age\x04\x84city\x05\x84name\x05\xff99\x00\x00\x00\x04\x00\x03\x01!\x01\xa7somewhere over the rainbow, way up high(\x83bob\x04\xff\x0f\x00\xb4\xb1\\\x06>c \xb5""#,
        r#"RESTORE b 0 "\x1f\x00\x18\x18\x00\x00\x00\x03\x00\x83age\x04\x84city\x05\x84name\x05\xff\xc0!\x01x\xc3\t@d\x01bb\xe0W\x00\x01bb\x0f\x00\xc72\x04n]\xbfj\x0c""#,
    ];
    let mut node = TestNode::new(&[]);
    for payload in payloads {
        assert_eq!(node.ask(payload), "OK");
    }
    assert_eq!(node.ask("HMGET a age name"), "[33 bob]");
    assert_eq!(node.ask("HMGET b age city name"), format!("[33 x {}]", "b".repeat(100)));
}
