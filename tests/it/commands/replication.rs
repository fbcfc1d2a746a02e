use crate::runner::{TestNode, check, encode, run};

/// Sends a request without waiting for a reply.
fn send(node: &mut TestNode, client: &str, words: &[&str]) {
    let argv: Vec<Vec<u8>> = words.iter().map(|word| word.as_bytes().to_vec()).collect();
    node.send(client, &encode(&argv));
}

/// What a client has to read, with spaces for line ends.
fn text(node: &mut TestNode, client: &str) -> String {
    String::from_utf8_lossy(&node.read_raw(client)).replace("\r\n", " ")
}

#[test]
fn a_master_reports_its_role() {
    check(
        "> ROLE
         [master (int) 0 []]
         > REPLICAOF NO ONE
         OK
         > REPLICAOF here abc
         (error) ERR Invalid master port
         > REPLICAOF here 99999
         (error) ERR Invalid master port
         > WAIT 0 0
         (int) 0
         > WAIT -1 -1
         (error) ERR timeout is negative
         > REPLCONF
         OK
         > REPLCONF capa
         (error) ERR syntax error
         > REPLCONF listening-port x
         (error) ERR value is not an integer or out of range
         > REPLCONF nonsense 1
         (error) ERR Unrecognized REPLCONF option: nonsense
         > REPLCONF rdb-filter-only foo
         (error) ERR Unsupported rdb-filter-only option: foo",
    );
}

#[test]
fn a_replica_refuses_writes_and_reports_its_master() {
    let mut node = TestNode::new(&[]);
    run(
        &mut node,
        "
        > SET k v PX 1000
        OK
        > REPLICAOF 127.0.0.1 1
        OK
        > REPLICAOF 127.0.0.1 1
        OK Already connected to specified master
        > SET k w
        (error) READONLY You can't write against a read only replica.
        > EVAL \"return redis.call('SET', KEYS[1], 'w')\" 1 k
        (error) READONLY You can't write against a read only replica. script: ...
        > GET k
        v
        > WAIT 1 0
        (error) ERR WAIT cannot be used with replica instances. ...
        > WAITAOF 0 1 0
        (error) ERR WAITAOF cannot be used with replica instances. ...
        !sockets ends: the state of a link is a matter of the moment
        > ROLE
        [slave 127.0.0.1 (int) 1 connect (int) -1]
        > PSYNC ? -1
        (error) NOMASTERLINK Can't SYNC while not connected with my master
        ~ 2000
        > GET k
        (nil)
        > DBSIZE
        (int) 1
        > CONFIG SET replica-serve-stale-data no
        OK
        > GET k
        (error) MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.
        > EVAL 'return 1' 0
        (error) MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.
        > EVAL \"#!lua flags=allow-stale,no-writes\\nreturn 1\" 0
        (int) 1
        > EVAL \"#!lua flags=allow-stale,no-writes\\nreturn redis.call('GET', KEYS[1])\" 1 k
        (error) ERR Can not execute the command on a stale replica script: ...
        > REPLICAOF NO ONE
        OK
        > SET k w
        OK
        ",
    );
}

#[test]
fn the_stream_begins_for_a_replica_that_acknowledges_sync_without_an_offset() {
    let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0")]);
    send(&mut node, "r", &["REPLCONF", "capa", "eof"]);
    send(&mut node, "r", &["SYNC"]);
    node.settle();
    assert!(text(&mut node, "r").contains("$EOF:"));
    assert_eq!(node.ask("SET after 2"), "OK");
    assert_eq!(text(&mut node, "r"), "");
    send(&mut node, "r", &["REPLCONF", "ACK", "-1"]);
    assert!(text(&mut node, "r").ends_with("$3 SET $5 after $1 2 "));
}

#[test]
fn a_replica_gets_a_full_sync_the_stream_and_a_partial_resync() {
    let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0"), ("min-replicas-to-write", "0")]);
    assert_eq!(node.ask("SET before 1"), "OK");
    send(&mut node, "r", &["REPLCONF", "capa", "eof", "capa", "psync2", "listening-port", "7000"]);
    send(&mut node, "r", &["PSYNC", "?", "-1"]);
    node.settle();
    let answer = text(&mut node, "r");
    let replid = node.node.server.replication.replid.clone();
    assert!(answer.starts_with(&format!("+OK +FULLRESYNC {replid} 0 $EOF:")), "{answer}");
    assert!(answer.contains("REDIS0010") && answer.contains("before"), "{answer}");
    // The stream waits until the snapshot is loaded.
    assert_eq!(node.ask("SET after 2"), "OK");
    assert_eq!(text(&mut node, "r"), "");
    send(&mut node, "r", &["REPLCONF", "ACK", "0"]);
    let stream = "*2 $6 SELECT $1 0 *3 $3 SET $5 after $1 2 ";
    assert_eq!(text(&mut node, "r"), stream);
    assert_eq!(node.ask("ROLE"), "[master (int) 54 [[127.0.0.1 7000 0]]]");
    // WAIT asks the replica how far it is, and ends with its answer.
    send(&mut node, "w", &["SET", "k", "v"]);
    send(&mut node, "w", &["WAIT", "1", "0"]);
    let stream = text(&mut node, "r");
    assert!(stream.ends_with("*3 $8 REPLCONF $6 GETACK $1 * "), "{stream}");
    assert_eq!(text(&mut node, "w"), "+OK ");
    send(&mut node, "r", &["REPLCONF", "ACK", "1000"]);
    assert_eq!(text(&mut node, "w"), ":1 ");
    // It comes back and asks for what it has not got.
    let offset = node.node.server.replication.offset();
    send(&mut node, "t", &["REPLCONF", "capa", "psync2"]);
    send(&mut node, "t", &["PSYNC", &replid, &(offset + 1).to_string()]);
    assert_eq!(text(&mut node, "t"), format!("+OK +CONTINUE {replid} "));
    send(&mut node, "m", &["PUBLISH", "c", "message"]);
    assert_eq!(text(&mut node, "t"), "*3 $7 PUBLISH $1 c $7 message ");
    // One that speaks as a client does is closed.
    send(&mut node, "t", &["PING"]);
    assert!(!node.is_connected("t"));
}

#[test]
fn no_reply_gets_into_the_stream_of_a_replica() {
    for request in ["REPLCONF ACK 0", "NOSUCH", "PSYNC", "REPLCONF odd", "REPLCONF listening-port 1"] {
        let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0")]);
        send(&mut node, "r", &["REPLCONF", "capa", "eof"]);
        send(&mut node, "r", &["PSYNC", "?", "-1"]);
        node.settle();
        send(&mut node, "r", &["REPLCONF", "ACK", "0"]);
        text(&mut node, "r");
        if request.contains("ACK") {
            assert_eq!(node.ask("ACL SETUSER default -replconf"), "OK");
        }
        send(&mut node, "r", &request.split(' ').collect::<Vec<_>>());
        assert_eq!(text(&mut node, "r"), "", "{request}");
        assert!(node.ask("INFO replication").contains("connected_slaves:0"), "{request}");
    }
}

#[test]
fn replicas_acknowledge_while_clients_are_paused() {
    let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0")]);
    send(&mut node, "r", &["REPLCONF", "capa", "eof"]);
    send(&mut node, "r", &["PSYNC", "?", "-1"]);
    node.settle();
    send(&mut node, "r", &["REPLCONF", "ACK", "0"]);
    send(&mut node, "w", &["SET", "k", "v"]);
    send(&mut node, "w", &["WAIT", "1", "0"]);
    assert_eq!(text(&mut node, "w"), "+OK ");
    assert_eq!(node.ask("CLIENT PAUSE 100000 ALL"), "OK");
    text(&mut node, "r");
    send(&mut node, "r", &["REPLCONF", "ACK", "1000"]);
    assert_eq!(text(&mut node, "w"), ":1 ");
}

#[test]
fn a_stalled_replica_does_not_block_the_full_sync_of_others() {
    let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0"), ("repl-timeout", "10")]);
    assert_eq!(node.ask("SET key 1"), "OK");
    send(&mut node, "stuck", &["REPLCONF", "capa", "eof"]);
    let (id, index) = node.stop_reading("stuck");
    let argv: Vec<Vec<u8>> = ["PSYNC", "?", "-1"].iter().map(|word| word.as_bytes().to_vec()).collect();
    node.node.begin_turn(node.now());
    node.node.receive(index, &encode(&argv));
    node.settle();
    node.advance_ms(1000);
    assert!(node.node.server.replication_state.sharing.is_some());
    send(&mut node, "r", &["REPLCONF", "capa", "eof"]);
    send(&mut node, "r", &["PSYNC", "?", "-1"]);
    node.advance_ms(15_000);
    assert!(node.node.server.clients.get(id).is_none());
    node.advance_ms(1000);
    assert!(text(&mut node, "r").contains("REDIS0010"));
}

/// Connects a replica that requests a full sync and reads nothing.
fn add_stalled_replica(node: &mut TestNode) {
    send(node, "stalled", &["REPLCONF", "capa", "eof"]);
    let (_, index) = node.stop_reading("stalled");
    node.node.begin_turn(node.now());
    node.node.receive(index, b"PSYNC ? -1\r\n");
    (0..20).for_each(|_| node.advance_ms(100));
}

#[test]
fn a_master_sleeps_while_a_replica_does_not_read_its_snapshot() {
    let mut node =
        TestNode::new(&[("repl-diskless-sync-delay", "0"), ("rdbcompression", "no"), ("enable-debug-command", "yes")]);
    assert_eq!(node.ask("DEBUG POPULATE 200 key 10000"), "OK");
    add_stalled_replica(&mut node);
    let server = &mut node.node.server;
    for id in server.clients.ids() {
        server.clients.get_mut(id).expect("a client").pending_write = false;
    }
    node.node.work_on_files();
    assert!(node.node.server.replication_state.sharing.is_some() && node.node.server.pending_writes.is_empty());
}

#[test]
fn save_aborts_a_full_sync_only_if_its_snapshot_cannot_spill() {
    for (is_disk_full, replicas) in [(false, "connected_slaves:1"), (true, "connected_slaves:0")] {
        let mut node = TestNode::new(&[
            ("repl-diskless-sync-delay", "0"),
            ("rdbcompression", "no"),
            ("rdbchecksum", "no"),
            ("enable-debug-command", "yes"),
        ]);
        assert_eq!(node.ask("DEBUG POPULATE 4000 key 10000"), "OK");
        node.host.disk.set_full(is_disk_full);
        add_stalled_replica(&mut node);
        node.host.disk.set_full(false);
        assert_eq!(node.ask("SAVE"), "OK");
        assert!(node.ask("INFO replication").contains(replicas), "{replicas}");
    }
}

#[test]
fn a_turn_waits_for_the_spill_file_only_while_the_disk_is_behind() {
    for held_job in [None, Some("replica-disk")] {
        let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0")]);
        add_stalled_replica(&mut node);
        node.host.held_job.set(held_job);
        let value = "v".repeat(1 << 20);
        (0..44).for_each(|_| send(&mut node, "writer", &["SET", "key", &value]));
        let before = node.now().mono;
        assert_eq!(node.ask("SET key 1"), "OK");
        assert_eq!(node.now().mono.since(before) >= 500, held_job.is_some());
        assert!(node.ask("INFO replication").contains("connected_slaves:1"));
    }
}

#[test]
fn a_script_that_has_written_continues_when_the_last_replica_is_lost() {
    let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0"), ("busy-reply-threshold", "10")]);
    send(&mut node, "r", &["REPLCONF", "capa", "eof", "capa", "psync2"]);
    send(&mut node, "r", &["PSYNC", "?", "-1"]);
    node.settle();
    text(&mut node, "r");
    send(&mut node, "r", &["REPLCONF", "ACK", "0"]);
    assert_eq!(node.ask("CONFIG SET min-replicas-to-write 1"), "OK");
    node.host.tick_us.set(1000);
    let script = "redis.call('INCR', 'n') \
                  repeat until redis.call('INFO', 'replication'):find('good_slaves:0') \
                  return redis.call('INCR', 'n')";
    send(&mut node, "s", &["EVAL", script, "0"]);
    let (replica, _) = node.stop_reading("r");
    node.node.disconnect(replica);
    assert!((0..100).any(|_| node.ask("PING") == "PONG"));
    assert_eq!(text(&mut node, "s"), ":2 ");
    assert!(node.ask("INCR n").contains("NOREPLICAS"));
}

#[test]
fn without_enough_replicas_nothing_is_written() {
    let mut node = TestNode::new(&[("min-replicas-to-write", "1")]);
    run(
        &mut node,
        "
        > SET k v
        (error) NOREPLICAS Not enough good replicas to write.
        > GET k
        (nil)
        > CONFIG SET min-replicas-to-write 0
        OK
        > SET k v
        OK
        ",
    );
}

#[test]
fn keys_written_to_a_writable_replica_expire_there() {
    let mut node = TestNode::new(&[("replica-read-only", "no")]);
    run(
        &mut node,
        "
        > SET of-the-master v PX 1000
        OK
        > REPLICAOF 127.0.0.1 1
        OK
        > SET own v PX 1000
        OK
        > SET later v PX 5000
        OK
        > EVAL \"return redis.call('SET', KEYS[1], 'w', 'PX', '1000')\" 1 by-script
        OK
        > DBSIZE
        (int) 4
        ~ 2000
        > DBSIZE
        (int) 2
        > EXISTS of-the-master own by-script later
        (int) 1
        ",
    );
}

#[test]
fn a_writable_replica_keeps_up_with_many_expiring_keys() {
    let mut node = TestNode::new(&[("replica-read-only", "no")]);
    node.ask("REPLICAOF 127.0.0.1 1");
    node.ask("EVAL \"for key = 1, 20000 do redis.call('SET', key, 'v', 'PX', 100) end\" 0");
    assert_eq!(node.ask("DBSIZE"), "(int) 20000");
    for _ in 0..10 {
        node.advance_ms(100);
    }
    assert_eq!(node.ask("DBSIZE"), "(int) 0");
}

/// Asks a client for its number, before it speaks as a replica.
fn number_of(node: &mut TestNode, client: &str) -> String {
    send(node, client, &["CLIENT", "ID"]);
    text(node, client).trim_matches([':', ' ']).to_owned()
}

#[test]
fn a_redis_gets_its_snapshot_on_a_second_connection() {
    let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0")]);
    assert_eq!(node.ask("SET before 1"), "OK");
    let main = number_of(&mut node, "main");
    send(&mut node, "main", &["REPLCONF", "capa", "eof", "capa", "psync2", "capa", "rdb-channel-repl"]);
    send(&mut node, "main", &["PSYNC", "?", "-1"]);
    assert_eq!(text(&mut node, "main"), format!("+OK +RDBCHANNELSYNC {main} "));
    send(&mut node, "other", &["REPLCONF", "main-ch-client-id", "99"]);
    assert_eq!(text(&mut node, "other"), "-ERR Unrecognized RDB client id: 99 ");
    let words = ["REPLCONF", "capa", "eof", "rdb-only", "1", "rdb-channel", "1", "main-ch-client-id", &main];
    send(&mut node, "second", &words);
    send(&mut node, "second", &["PSYNC", "?", "-1"]);
    node.settle();
    let answer = text(&mut node, "second");
    let replid = node.node.server.replication.replid.clone();
    assert!(answer.starts_with(&format!("+OK +FULLRESYNC {replid} 0 $EOF:")) && answer.contains("before"), "{answer}");
    // The stream does not wait until the snapshot is loaded.
    assert_eq!(node.ask("SET after 2"), "OK");
    assert_eq!(text(&mut node, "main"), "*2 $6 SELECT $1 0 *3 $3 SET $5 after $1 2 ");
    assert!(node.ask("INFO replication").contains("connected_slaves:1"));
    assert!(!node.is_connected("second"));
    assert!(node.ask("INFO replication").contains("state=send_bulk_and_stream"));
    send(&mut node, "main", &["REPLCONF", "ACK", "0"]);
    assert!(node.ask("INFO replication").contains("state=online"));
}

#[test]
fn a_valkey_gets_its_snapshot_on_a_second_connection_and_asks_for_the_stream() {
    let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0"), ("dual-channel-replication-enabled", "yes")]);
    assert_eq!(node.ask("SET before 1"), "OK");
    send(&mut node, "main", &["REPLCONF", "capa", "eof", "capa", "psync2", "capa", "dual-channel"]);
    send(&mut node, "main", &["REPLCONF", "version", "9.1.2"]);
    send(&mut node, "main", &["PSYNC", "?", "-1"]);
    assert_eq!(text(&mut node, "main"), "+OK +OK +DUALCHANNELSYNC ");
    let second = number_of(&mut node, "second");
    send(&mut node, "second", &["REPLCONF", "capa", "eof", "rdb-only", "1", "rdb-channel", "1", "version", "9.1.2"]);
    send(&mut node, "second", &["SYNC"]);
    node.settle();
    let answer = text(&mut node, "second");
    let replid = node.node.server.replication.replid.clone();
    assert!(answer.starts_with(&format!("+OK $ENDOFF:0 {replid} -1 {second} $EOF:")), "{answer}");
    assert!(answer.contains("valkey-ver") && answer.contains("before"), "{answer}");
    // The log is kept until the replica asks for it, though the snapshot has left.
    assert_eq!(node.ask("SET after 2"), "OK");
    assert!(node.ask("INFO replication").contains("replicas_waiting_psync:1"));
    send(&mut node, "main", &["REPLCONF", "set-rdb-client-id", "99"]);
    assert_eq!(text(&mut node, "main"), "-ERR Unrecognized RDB client id 99 ");
    send(&mut node, "main", &["REPLCONF", "set-rdb-client-id", &second]);
    send(&mut node, "main", &["PSYNC", &replid, "1"]);
    let stream = "*2 $6 SELECT $1 0 *3 $3 SET $5 after $1 2 ";
    assert_eq!(text(&mut node, "main"), format!("+OK +CONTINUE {replid} {stream}"));
    let info = node.ask("INFO replication");
    assert!(info.contains("replicas_waiting_psync:0") && info.contains("state=bg_transfer"), "{info}");
}

#[test]
fn a_snapshot_connection_without_a_version_gets_the_format_of_its_valkey_replica() {
    let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0"), ("dual-channel-replication-enabled", "yes")]);
    let replicas = [("7001", "9.1.0", "VALKEY080"), ("7002", "8.1.0", "REDIS0010")];
    node.ask("HSETEX hash EX 1000 FIELDS 1 field value");
    for (port, version, _) in replicas {
        let options = ["REPLCONF", "listening-port", port, "capa", "eof", "capa", "dual-channel", "version", version];
        send(&mut node, port, &options);
        send(&mut node, port, &["PSYNC", "?", "-1"]);
        assert_eq!(text(&mut node, port), "+OK +DUALCHANNELSYNC ");
    }
    for (port, version, signature) in replicas {
        if version == "8.1.0" {
            node.ask("DEL hash");
        }
        let options = ["REPLCONF", "capa", "eof", "rdb-only", "1", "rdb-channel", "1", "listening-port", port];
        send(&mut node, version, &options);
        send(&mut node, version, &["SYNC"]);
        node.advance_ms(200);
        let snapshot = text(&mut node, version);
        assert!(snapshot.contains(signature), "{version}: {snapshot}");
    }
}

#[test]
fn failover_and_shutdown_accept_an_ack_that_excludes_the_getack() {
    const GETACK_BYTES: u64 = 37;
    for command in ["FAILOVER", "SHUTDOWN NOSAVE"] {
        let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0")]);
        send(&mut node, "r", &["REPLCONF", "capa", "eof", "capa", "psync2", "listening-port", "7000"]);
        send(&mut node, "r", &["PSYNC", "?", "-1"]);
        node.settle();
        send(&mut node, "r", &["REPLCONF", "ACK", "0"]);
        assert_eq!(node.ask("SET k v"), "OK");
        let written = node.node.server.replication.offset();
        let words: Vec<&str> = command.split(' ').collect();
        send(&mut node, "a", &words);
        assert_eq!(node.node.server.replication.offset(), written + 2 * GETACK_BYTES);
        // It has all that was written. The first question may still be on its way to it, and the new master must have both.
        send(&mut node, "r", &["REPLCONF", "ACK", &written.to_string()]);
        node.settle();
        let is_over = |node: &TestNode| node.node.server.is_replica() || node.node.server.shutdown.requested.is_some();
        assert!(!is_over(&node), "{command}");
        send(&mut node, "r", &["REPLCONF", "ACK", &(written + GETACK_BYTES).to_string()]);
        node.settle();
        assert!(is_over(&node), "{command}");
    }
}

#[test]
fn a_replica_redirects_a_client_that_supports_redirects() {
    check(
        r#"
        !reference ends: Redis has no CLIENT CAPA
        > CLIENT CAPA unknown redirect
        OK
        > SET k v
        OK
        > REPLICAOF 127.0.0.1 1
        OK
        > GET k
        (error) REDIRECT 127.0.0.1:1
        > PING
        PONG
        > READONLY
        OK
        > GET k
        v
        > MULTI
        OK
        > SET k w
        (error) REDIRECT 127.0.0.1:1
        > EXEC
        (error) EXECABORT Transaction discarded because of previous errors.
        > RESET
        RESET
        > GET k
        (error) REDIRECT 127.0.0.1:1
        > REPLICAOF NO ONE
        OK
        > GET k
        v
        "#,
    );
}

#[test]
fn a_replica_over_both_the_output_limit_and_the_spill_limit_is_counted_once() {
    let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0")]);
    node.send("r", b"PSYNC ? -1\r\n");
    node.advance_ms(1000);
    node.stop_reading("r");
    assert_eq!(node.ask("CONFIG SET client-output-buffer-limit \"replica 1mb 0 0\""), "OK");
    // The log piles up in memory between two runs of the cron, as if the disk were stalled.
    node.host.holds_jobs.set(true);
    let chunk = vec![b'\n'; 1 << 20];
    for _ in 0..300 {
        node.node.server.replication.log.append(&chunk);
    }
    russet_server::service::replication::master::cron(&mut node.node.server);
    assert_eq!(node.node.server.stats.client_output_buffer_limit_disconnections, 1);
}

/// Only the scripts in an AOF are exempt from the checks, not all that run during a load.
#[test]
fn a_busy_script_keeps_its_restrictions_when_a_full_sync_begins() {
    const SNAPSHOT: &[u8] = b"REDIS0010\xff\0\0\0\0\0\0\0\0";
    for forbidden in ["'GET', 'secret'", "'SET', 'mine', 'v'"] {
        let mut node = TestNode::new(&[("repl-diskless-load", "swapdb"), ("busy-reply-threshold", "10")]);
        run(&mut node, "> ACL SETUSER u on nopass +eval +get +set ~mine\nOK\ns> AUTH u any\nOK");
        // A replica that loads without a disk sends one more REPLCONF.
        node.replicate_script(&[b"+OK\r\n"]);
        let link = node.node.server.replication.master.as_ref().and_then(|master| master.link).expect("a link");
        node.host.tick_us.set(1000);
        let script = format!("while not pcall(redis.call, {forbidden}) do end return 'permitted'");
        send(&mut node, "s", &["EVAL", &script, "0"]);
        let header = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), SNAPSHOT.len());
        node.node.link_received(link, &[header.as_bytes(), SNAPSHOT].concat());
        for _ in 0..10 {
            node.turn();
        }
        assert_eq!(text(&mut node, "s"), "", "{forbidden}");
        assert!(node.node.is_script_parked());
        assert!(node.node.server.persistence.loading.is_some());
    }
}
