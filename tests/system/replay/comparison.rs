//! Faults are found, and what differs between correct servers is not reported.

use std::fs;

use russet_core::base::sha::sha1_hex;

use super::{Site, totals};
use crate::cluster_tool::harness::RUSSET;
use crate::environment;

/// Ordinary traffic of 50 clients.
fn background(count: usize) -> String {
    let line = |index: usize| match index % 4 {
        0 => format!("c{} SET key:{} {index} EX 1000\n", index % 50, index % 97),
        1 => format!("c{} GET key:{}\n", index % 50, index % 97),
        2 => format!("c{} HINCRBY hash field{} 1\n", index % 50, index % 7),
        _ => format!("c{} RPUSH list {index}\n", index % 50),
    };
    (0..count).map(line).collect()
}

#[test]
fn one_wrong_reply_lost_write_or_wrong_ttl_is_found() {
    let site = Site::of(&format!(
        "{}a STRLEN key:1\na LTRIM list 0 1\na EXPIRE hash 50000\n{}",
        background(400),
        background(400)
    ));
    assert_eq!(totals(&site.report("", 0)), [803, 0, 0]);
    let replace = |command: &str, by: &str| {
        site.write_server(&format!("--rename-command {command} unused --rename-command {by} {command}"));
        site.report("--candidate ./server", 1)
    };

    let report = replace("STRLEN", "TOUCH");
    assert_eq!(totals(&report), [802, 1, 0]);
    assert_eq!(report["commands"]["strlen"]["first_difference"]["line"], 402);

    let report = replace("LTRIM", "WATCH");
    assert_eq!(report["commands"]["ltrim"]["equal"], 1);
    assert_eq!(report["keys"]["examples"][0]["key"], "list");

    let report = replace("EXPIRE", "PEXPIRE");
    assert_eq!(totals(&report), [802, 1, 0]);
    assert_eq!(report["commands"]["expire"]["first_difference"]["line"], 404);
    assert_eq!(report["keys"]["examples"][0]["cause"], "the TTLs differ");
}

#[test]
fn what_may_differ_hides_no_fault_beside_it() {
    let finds = |script: &str, command: &str, by: &str| {
        let site = Site::of(script);
        site.report("", 0);
        site.write_server(&format!("--rename-command {command} unused --rename-command {by} {command}"));
        site.report("--candidate ./server", 1);
    };
    let limiter = "redis.call('pttl',KEYS[1])_redis.call('incr',KEYS[1])_redis.call('expire',KEYS[1],50000)";
    finds(&format!("a EVAL {limiter} 1 key"), "EXPIRE", "PEXPIRE");
    finds("a EVAL redis.call('time')_return_redis.call('incr','key') 0", "INCR", "APPEND");
    finds("a SET key 1 EX 1000 \n a MULTI \n a PERSIST key \n a CLIENT INFO \n a EXEC", "PERSIST", "TOUCH");
    finds("a HSET hash field 1 \n a HEXPIRE hash 50000 FIELDS 1 field", "HEXPIRE", "HPEXPIRE");
    finds("a SADD set 1 \n a SSCAN set 0", "SSCAN", "SISMEMBER");
}

#[test]
fn a_scripts_undeclared_keys_and_large_hashes_cause_no_difference() {
    let fields: String = (0..600).map(|index| format!(" f{index} 1")).collect();
    let lock = "if_redis.call('set',ARGV[1],1,'NX','PX',3)_then_return_redis.call('incr','n')_end_return_0";
    let first_field = "return_redis.call('rpush','list',redis.call('hkeys',KEYS[1])[1])";
    let round = format!("a EVAL {lock} 0 lock\na EVAL {first_field} 1 hash\n");
    let site = Site::of(&format!("a HSET hash{fields}\n{}a LRANGE list 0 -1", round.repeat(100)));
    assert_eq!(site.report("", 0)["commands"]["lrange"]["equal"], 1);
}

#[test]
fn a_key_that_only_one_server_has_is_found() {
    let site = Site::of("a/3 SET extra 1\na/3 DEL extra");
    site.write_server("--rename-command DEL unused --rename-command TOUCH DEL");
    assert!(site.text("--candidate ./server", 1).contains("database 3, \"extra\": only the candidate has the key"));
    assert!(site.text("--reference ./server", 1).contains("the candidate lacks the key"));
}

#[test]
fn order_randomness_and_time_cause_no_difference() {
    let members: String = (0..600).map(|index| format!(" m{index}")).collect();
    let mut script = format!("a SADD set{members}\na HSET hash{members}{members}\nb HELLO 3\nb SUBSCRIBE news\n");
    for index in 0..200 {
        let client = ["a", "b"][index % 2];
        let commands = format!(
            "SPOP set; SRANDMEMBER set 3; SMEMBERS set; HGETALL hash; XADD stream MAXLEN ~ 50 * f *; XRANGE stream - +; \
             SET short 1 PX 1 NX; INCR short; SADD brief {index}; PEXPIRE brief 2 NX; SCARD brief; PTTL brief; TIME; \
             KEYS *; DBSIZE; BLPOP empty 0; XREAD BLOCK 0 STREAMS stream $; PUBLISH news text; WATCH short; MULTI; \
             SPOP set; XADD stream * f v; EXEC; EVAL return_redis.call('set','now',redis.call('time')[2]) 0; GET now"
        );
        script.extend(commands.split("; ").map(|command| format!("{client} {command}\n")));
    }
    let site = Site::of(&script);
    let references = ["RUSSET_TEST_REDIS_8_10", "RUSSET_TEST_VALKEY"].map(environment::reference_server);
    for reference in references.iter().flatten().map(String::as_str).chain([RUSSET]) {
        let report = site.report(&format!("--reference {reference}"), 0);
        for command in ["smembers", "hgetall", "xrange", "blpop", "publish", "get"] {
            assert_eq!(report["commands"][command]["equal"], 200, "{command}: {report:#}");
        }
    }
}

#[test]
fn a_known_script_is_executed_once_and_an_unknown_one_by_its_calls() {
    let source = "return redis.call('incr',KEYS[1])";
    let sha = sha1_hex(source.as_bytes());
    let calls =
        format!("a EVALSHA {sha} 1 count\nlua incr count\nb MULTI\nb EVALSHA {sha} 1 count\nlua incr count\nb EXEC\n");
    let site = Site::of(&format!("{calls}a FCALL missing 0\n"));
    let report = site.report("", 0);
    assert_eq!(report["commands"]["evalsha"]["unchecked"], 2);
    assert_eq!(report["commands"]["fcall"]["unchecked"], 1);
    assert_eq!(report["commands"]["incr"]["equal"], 2);

    fs::create_dir(site.lab.dir.join("scripts")).expect("a directory");
    fs::write(site.lab.dir.join("scripts/count.lua"), format!("{source}\n")).expect("a script");
    let report = site.report("--scripts scripts", 0);
    assert_eq!(report["commands"]["evalsha"]["equal"], 2);
    assert!(report["commands"]["incr"].is_null());

    let site = Site::of(&format!("c SCRIPT LOAD {}\nc SCRIPT FLUSH\n{calls}", source.replace(' ', "_")));
    assert_eq!(totals(&site.report("", 0)), [6, 0, 0]);
}

#[test]
fn skipped_requests_check_nothing() {
    let site = Site::of("a AUTH (redacted)\na EXEC");
    assert_eq!(totals(&site.report("", 2)), [0, 0, 2]);
    assert!(site.text("", 2).contains("logins are not replayed: AUTH 1"));
}

#[test]
fn both_servers_start_from_the_rdb_file() {
    let mut site = Site::of("a INCR count\na/20 GET other");
    site.lab.start(0, RUSSET, "--cluster-enabled no");
    site.lab.ok("ping @0 --wait 55");
    site.lab.call::<()>(0, "MSET count 41 idle 1");
    site.lab.call::<()>(0, "SAVE");
    assert!(site.text("--rdb 0/dump.rdb", 2).contains("--reference-directive \"databases 21\""));
    for options in ["", "--proxy"] {
        let mut command = site.command(&format!("traffic.txt --rdb 0/dump.rdb {options}"));
        let output = site.run(command.args(["--reference-directive", "databases 21"]), 0);
        assert!(super::all_text(&output).contains("Data: 2 keys compared, 0 different"));
    }
}

#[test]
fn the_proxy_ports_refusals_are_listed_and_do_not_spread() {
    let site = Site::of(
        "a MSET x 1 y 2 \n a RENAME x z \n a GET z \n a MULTI \n a INCR y \n a INCR z \n a EXEC \n a MGET y z
         a BLPOP {q}1 {q}2 0 \n a CLIENT TRACKING on BCAST \n b SUBSCRIBE news \n a PUBLISH news 1 \n a/2 SET x 1",
    );
    let report = site.report("--proxy", 1);
    assert_eq!(totals(&report), [8, 3, 2], "{report:#}");
    assert_eq!(report["keys"]["different"], 0);
    for (command, remedy) in [("rename", "hash tag"), ("exec", "pinned database"), ("client|tracking", "ordinary port")]
    {
        assert!(report["commands"][command]["refusal"]["message"].to_string().contains(remedy), "{report:#}");
    }
}

#[test]
fn a_refusal_is_the_only_difference_that_it_causes() {
    let site = Site::of(
        "a MULTI \n a RENAME a a \n a SET b 1 \n a EXEC \n a SET a 1 \n a COPY a b DB 1 \n a/1 GET b \n a COPY a b DB 99
         a MULTI \n a FLUSHDB \n a SET b 2 \n a EXEC \n a MGET a b \n a EVAL return_redis.call('incr',ARGV[1]) 1 a d",
    );
    let report = site.report("--proxy", 1);
    assert_eq!(report["keys"]["different"], 0, "{report:#}");
    let commands = report["commands"].as_object().expect("commands");
    assert!(commands.values().all(|tally| tally["first_difference"].is_null()), "{report:#}");
    // The keys `a` and `d` have different slots of one master.
    assert!(commands["eval"]["refusal"]["message"].to_string().contains("share a slot"), "{report:#}");
}

#[test]
fn keys_that_expire_out_of_sight_cause_no_difference() {
    let round =
        "a HSETEX hash PX 2 FIELDS 1 field 1 \n a KEYS * \n a SET weight:a 1 PX 2 \n a SORT list ALPHA GET weight:*
                 a SET key 1 PX 2 \n a MOVE key 1 \n a/1 INCR key \n a/1 DEL key \n";
    Site::of(&format!("a RPUSH list a\n{}", round.repeat(200))).report("", 0);
}

#[test]
fn keys_that_expire_out_of_a_scripts_sight_cause_no_difference() {
    let sort = "a EVAL return_redis.call('sort',KEYS[1],'get','value:*') 1 list\n".repeat(8);
    let read = "a/1 EVAL return_redis.call('hget',ARGV[1],'field') 0 hash\n".repeat(8);
    let sorts = format!("a SET value:1 a PX 3\n{sort}").repeat(60);
    Site::of(&format!("a RPUSH list 1\n{sorts}")).report("", 0);
    for transfer in ["MOVE hash 1", "COPY hash hash DB 1"] {
        let round = format!("a/1 DEL hash \n a HSETEX hash PX 4 FIELDS 1 field 1 \n a {transfer} \n {read}");
        Site::of(&round.repeat(60)).report("", 0);
    }
}

#[test]
fn a_distant_deadline_excuses_no_difference() {
    let site = Site::of(
        "a SET other 1 EX 86400 \n a RPUSH list 1 \n a HMSET value:1 f old \n a HSET value:1 f new
         a SORT list GET value:*->f \n a SORT list GET value:*->f STORE sorted \n a LRANGE sorted 0 -1",
    );
    let report = site.report_with_fault("HSET", "HSETNX", 1);
    assert_eq!(report["commands"]["sort"]["different"], 1, "{report:#}");
    assert_eq!(report["commands"]["lrange"]["different"], 1, "{report:#}");

    let site = Site::of("a HSET hash f 1 \n a HEXPIRE hash 86400 FIELDS 1 f \n a SET key 1 \n a DEL key \n a DBSIZE");
    assert_eq!(site.report_with_fault("DEL", "TOUCH", 1)["commands"]["dbsize"]["different"], 1);
}

#[test]
fn a_large_hash_that_is_listed_and_deleted_causes_no_difference() {
    let fields: String = (0..600).map(|index| format!(" f{index} 1")).collect();
    let site = Site::of(&format!(
        "a HSET hash{fields}
         a EVAL local_all=redis.call('hgetall',KEYS[1])_redis.call('del',KEYS[1])_return_all 1 hash
         a HSET hash{fields}
         a MULTI \n a EVAL return_redis.call('hgetall',KEYS[1]) 1 hash \n a DEL hash \n a EXEC
         a HSET hash{fields}
         a MULTI \n a EVAL return_redis.call('hgetall',KEYS[1]) 1 hash \n a FLUSHDB \n a EXEC
         a HSET hash{fields}
         a EVAL local_all=redis.call('hgetall',KEYS[1])_redis.call('flushdb')_return_all 1 hash
         a HSET hash{fields}
         a MULTI \n a EVAL return_redis.call('hgetall',KEYS[1]) 1 hash \n a SWAPDB 0 1 \n a EXEC"
    ));
    site.report("", 0);
}

#[test]
fn a_key_that_a_script_has_renamed_keeps_its_deadline() {
    let rename = "a EVAL return_redis.call('exists',KEYS[1])==1_and_redis.call('rename',KEYS[1],'d') 1 s";
    let reads = "a EVAL return_redis.call('exists','d') 0\n".repeat(12);
    Site::of(&format!("a SET s 1 PX 4 \n {rename} \n {reads}").repeat(100)).report("", 0);
}

#[test]
fn only_the_ttl_that_a_script_has_read_may_differ_in_its_reply() {
    for (command, count) in [("ttl", 1000), ("pttl", 1000), ("ttl", 3_600_000), ("pttl", 3600)] {
        let site = Site::of(&format!(
            "a SET key 1 EX 3600 \n a HMSET hash count {} \n a HSET hash count {count}
             a EVAL redis.call('{command}',KEYS[1])_return_tonumber(redis.call('hget','hash','count')) 1 key",
            count - 1
        ));
        let report = site.report_with_fault("HSET", "HSETNX", 1);
        assert_eq!(totals(&report["commands"]["eval"]), [0, 0, 1], "{command} {count}");
    }

    let limiter = "a EVAL return_{redis.call('incr',KEYS[1]),redis.call('pttl',KEYS[1])} 1 key\n";
    let site = Site::of(&format!("a SET key 0 EX 3600\n{}", limiter.repeat(200)));
    assert_eq!(totals(&site.report("", 0)), [201, 0, 0]);
}

#[test]
fn a_refused_flush_leaves_the_references_data_intact() {
    let executed = "a SET old 1 \n a MULTI \n a FLUSHDB \n a SET a 1 \n a SET b 2 \n a EXEC";
    let aborted = "a MSET a 1 b 2 \n a WATCH a \n a SET a 2 \n a MULTI \n a FLUSHDB \n a EXEC";
    for script in [executed, aborted] {
        let text = Site::of(script).text("--proxy", 1);
        assert!(text.contains("Data: 2 keys compared, 0 different"), "{text}");
    }
}
