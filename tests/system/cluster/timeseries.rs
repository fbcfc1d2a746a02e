//! Time series and suggestions in a cluster of six processes: queries by label see every series once, on every port.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use redis::{Connection, FromRedisValue};

use super::SECOND_SLOT;
use crate::six::{RUSSET, Six};

const SERIES: usize = 60;
const SUM: &str = "TS.MRANGE - + LATEST FILTER kind=sum GROUPBY kind REDUCE sum";

type Groups = Vec<(String, Vec<String>, Vec<(u64, f64)>)>;

fn connect(port: u16) -> Connection {
    redis::Client::open(("127.0.0.1", port)).and_then(|client| client.get_connection()).expect("a connection")
}

fn call<T: FromRedisValue>(connection: &mut Connection, request: &str) -> T {
    let words: Vec<_> = request.split(' ').collect();
    redis::cmd(words[0]).arg(&words[1..]).query(connection).unwrap_or_else(|error| panic!("{request}: {error}"))
}

/// Adds one sample to each series, in a new bucket.
fn add_round(proxy: &mut Connection, round: u64) {
    (0..SERIES).for_each(|number| call(proxy, &format!("TS.ADD {{{number}}}raw {} 1", round * 10)));
}

fn assert_rounds(connection: &mut Connection, rounds: u64) {
    let expected: Vec<_> = (0..rounds).map(|round| (round * 10, SERIES as f64)).collect();
    assert_eq!(call::<Groups>(connection, SUM), [("kind=sum".to_owned(), Vec::new(), expected)]);
}

#[test]
fn series_and_rules_survive_a_save_a_failover_and_a_rebalance() {
    let mut six = Six::start_with(&["--proxy-port", "{free_port}"]);
    let mut proxy = connect(six.ask::<(String, u16)>(2, "CONFIG GET proxy-port").1);
    for number in 0..SERIES {
        call::<()>(&mut proxy, &format!("TS.CREATE {{{number}}}raw LABELS kind raw"));
        call::<()>(&mut proxy, &format!("TS.CREATE {{{number}}}sum LABELS kind sum"));
        call::<()>(&mut proxy, &format!("TS.CREATERULE {{{number}}}raw {{{number}}}sum AGGREGATION sum 10"));
        call::<()>(&mut proxy, &format!("FT.SUGADD {{{number}}}words word{number} 1"));
    }
    add_round(&mut proxy, 0);
    six.ports().into_iter().for_each(|port| assert_rounds(&mut connect(port), 1));

    six.until("the replica has the writes", |six| six.digest(0) == six.digest(3));
    six.ask::<()>(0, "SAVE");
    six.kill(0);
    six.until("a replica takes over", |six| six.is_master(3));
    six.restart(0);
    six.until("the killed node is a replica", |six| six.is_replica_in_step(0));
    add_round(&mut proxy, 1);
    six.take_over(0, 3);
    add_round(&mut proxy, 2);

    // A key-by-key migration that is half done.
    (0..2).for_each(|number| call(&mut proxy, &format!("TS.ADD {{c}}{number} 1 1 LABELS kind moving")));
    six.open_slot(SECOND_SLOT, 1, 2);
    let port = six.ports()[2];
    six.ask::<()>(1, &format!("MIGRATE 127.0.0.1 {port} {{c}}0 0 60000"));
    assert_eq!(six.ask::<Vec<String>>(0, "TS.QUERYINDEX kind=moving"), ["{c}0", "{c}1"]);
    six.move_slot(SECOND_SLOT, 1, 2);

    six.move_slots((0, 3000), 0, 1);
    let (is_done, seed) = (AtomicBool::new(false), format!("127.0.0.1:{port}"));
    six.until("all nodes know the move", |six| {
        (0..6).all(|node| six.ask::<String>(node, "CLUSTER NODES").contains(" 0-3000"))
    });
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                assert_rounds(&mut proxy, 3);
            }
        });
        let output = Command::new(RUSSET).args(["cluster", "rebalance", &seed, "--yes"]).output();
        is_done.store(true, Ordering::Relaxed);
        assert!(output.as_ref().is_ok_and(|output| output.status.success()), "{output:?}");
    });
    add_round(&mut proxy, 3);
    six.ports().into_iter().for_each(|port| assert_rounds(&mut connect(port), 4));
    for number in 0..SERIES {
        assert_eq!(
            call::<Vec<String>>(&mut proxy, &format!("FT.SUGGET {{{number}}}words w")),
            [format!("word{number}")]
        );
    }
    for master in 0..3 {
        six.until("master and replica have equal data", |six| six.digest(master) == six.digest(master + 3));
    }
}
