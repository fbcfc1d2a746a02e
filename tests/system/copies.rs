//! A replica, an AOF and a later turn behave like the original command. `scripts/differential --replay` generates more.

use crate::client::Conn;
use crate::server::Server;
use crate::six::RUSSET;
use crate::wait::wait_until;

#[test]
fn a_duplicate_of_a_deleted_entry_adds_nothing_when_the_aof_is_loaded() {
    let options = ["--appendonly", "yes", "--aof-use-rdb-preamble", "no", "--enable-debug-command", "yes"];
    let server = Server::start(RUSSET, &options);
    let mut conn = Conn::to(&server);
    wait_until("it serves", || conn.ask_inline("PING") == "+PONG");
    let id = conn.ask_inline("XADD s IDMP p 1 * f v");
    conn.ask_inline(&format!("XDEL s {id}"));
    conn.ask_inline("BGREWRITEAOF");
    wait_until("the rewrite completes", || conn.info("aof_rewrite_in_progress") == 0);
    assert_eq!(conn.ask_inline("XADD s IDMP p 1 * f v"), id);
    for _ in 0..100 {
        conn.ask_inline("XADD s * f v");
    }
    assert_eq!(conn.ask_inline("DEBUG LOADAOF"), "+OK");
    assert_eq!(conn.ask_inline("XLEN s"), ":100");
    assert_eq!(conn.ask_inline("XADD s IDMP p 1 * f v"), id);
}

#[test]
fn a_duplicate_in_the_aof_of_an_earlier_release_adds_nothing() {
    let owner = Server::start(RUSSET, &[]);
    let mut aof = String::new();
    for command in ["XADD s 1-1 f v", "XADD s IDMP p 1 * f v", "XADD s 2-1 f v", "XADD s 3-1 f v"] {
        aof += &format!("*{}\r\n", command.split(' ').count());
        aof.extend(command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())));
    }
    std::fs::write(owner.dir().join("appendonly.aof"), aof).unwrap();
    let server = Server::start(RUSSET, &["--appendonly", "yes", "--dir", owner.dir().to_str().unwrap()]);
    let mut conn = Conn::to(&server);
    wait_until("it serves", || conn.ask_inline("EXISTS s") == ":1");
    assert_eq!(conn.ask_inline("XLEN s"), ":3");
}

#[test]
fn a_replica_has_the_commands_of_its_master_in_its_slow_log_and_latencies() {
    let master = Server::start(RUSSET, &["--repl-diskless-sync-delay", "0"]);
    let port = master.port().to_string();
    let replica = Server::start(RUSSET, &["--replicaof", "127.0.0.1", &port, "--slowlog-log-slower-than", "0"]);
    let mut conn = Conn::to(&replica);
    wait_until("the link is up", || conn.ask_inline("INFO replication").contains("master_link_status:up"));
    Conn::to(&master).ask_inline("SADD set replicated");
    wait_until("the write arrives", || conn.ask_inline("EXISTS set") == ":1");
    assert!(conn.ask(&["SLOWLOG", "GET", "-1"]).show().contains("replicated"));
    assert!(conn.ask_inline("INFO latencystats").contains("latency_percentiles_usec_sadd"));
}

#[test]
fn a_query_that_takes_several_turns_keeps_no_touch_while_other_clients_run() {
    let server = Server::start(RUSSET, &["--maxmemory-policy", "allkeys-lfu", "--lfu-log-factor", "0"]);
    let mut conn = Conn::to(&server);
    conn.ask_inline("CONFIG SET lfu-decay-time 0");
    conn.ask(&["EVAL", "for i = 1, 20000 do redis.call('TS.ADD', i, 1, 1, 'LABELS', 'a', 'b') end", "0"]);
    let total = ["EVAL", "local n = 0 for i = 1, 20000 do n = n + redis.call('OBJECT', 'FREQ', i) end return n", "0"];
    let before = conn.ask(&total).show();
    let mut reader = Conn::to(&server);
    reader.ask_inline("CLIENT NO-TOUCH ON");
    let query = std::thread::spawn(move || reader.ask(&["TS.MGET", "FILTER", "a=b"]));
    while !query.is_finished() {
        conn.ask_inline("PING");
    }
    assert!(query.join().unwrap().texts().len() >= 20_000);
    assert_eq!(conn.ask(&total).show(), before);
}

#[test]
fn a_replica_without_idempotency_gets_the_other_writes_of_a_transaction() {
    let Some(valkey) = crate::environment::reference_server("RUSSET_TEST_VALKEY") else { return };
    let master = Server::start(RUSSET, &["--repl-diskless-sync-delay", "0"]);
    let replica = Server::start(&valkey, &["--replicaof", "127.0.0.1", &master.port().to_string()]);
    let mut copy = Conn::to(&replica);
    wait_until("the link is up", || copy.ask_inline("INFO replication").contains("master_link_status:up"));
    let mut conn = Conn::to(&master);
    for request in ["MULTI", "SET order 1", "XADD s IDMP p 1 * f v", "XCFGSET s IDMP-MAXSIZE 100", "EXEC", "WAIT 1 0"] {
        conn.ask(&Vec::from_iter(request.split(' ')));
    }
    assert_eq!(copy.ask_inline("GET order"), "1");
}

#[test]
fn a_session_or_a_set_of_tags_needs_as_much_memory_as_after_a_reload() {
    let server = Server::start(RUSSET, &["--enable-debug-command", "yes"]);
    let mut conn = Conn::to(&server);
    wait_until("it serves", || conn.ask_inline("PING") == "+PONG");
    let mut keys = Vec::new();
    for command in ["SADD", "HSET"] {
        for distinct in (2..=40).step_by(2) {
            let words: String = (0..40).map(|number| format!(" {:080}", number % distinct)).collect();
            let key = format!("{command}:{distinct}");
            conn.ask_inline(&format!("{command} {key}{words}"));
            assert_eq!(conn.ask_inline(&format!("OBJECT ENCODING {key}")), "hashtable");
            keys.push(key);
        }
    }
    let sizes = |conn: &mut Conn| keys.iter().map(|key| conn.ask_inline(&format!("MEMORY USAGE {key}"))).collect();
    let written: Vec<String> = sizes(&mut conn);
    assert_eq!(conn.ask_inline("DEBUG RELOAD"), "+OK");
    assert_eq!(written, sizes(&mut conn));
}
