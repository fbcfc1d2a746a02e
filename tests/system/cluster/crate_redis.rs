//! The cluster client of the `redis` crate, in a thread of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use redis::cluster::{ClusterClient, ClusterConnection};
use redis::cluster_routing::{Route, RoutingInfo, SingleNodeRoutingInfo, SlotAddr};
use redis::{Cmd, Commands, FromRedisValue, RedisResult, cmd};

use super::TAGS;

/// Values that each master must take before and after the failover.
const ROUNDS: usize = 50;

pub struct Load {
    is_writing: Receiver<()>,
    has_failed_over: Arc<AtomicBool>,
    thread: JoinHandle<usize>,
}

impl Load {
    pub fn start(ports: &[u16]) -> Load {
        let urls: Vec<String> = ports.iter().map(|port| format!("redis://127.0.0.1:{port}/")).collect();
        let (sender, is_writing) = channel();
        let has_failed_over = Arc::new(AtomicBool::new(false));
        let told = has_failed_over.clone();
        let thread = std::thread::spawn(move || run(urls, &sender, &told));
        Load { is_writing, has_failed_over, thread }
    }

    pub fn await_writing(&self) {
        self.is_writing.recv().expect("the client of the redis crate writes");
    }

    pub fn tell_of_failover(&self) {
        self.has_failed_over.store(true, Ordering::Release);
    }

    pub fn finish(self) {
        println!(
            "the redis crate: {} checks passed",
            self.thread.join().expect("the client of the redis crate goes on")
        );
    }
}

/// Answers how many values were found again.
fn run(urls: Vec<String>, is_writing: &Sender<()>, has_failed_over: &AtomicBool) -> usize {
    let mut conn = ClusterClient::new(urls).expect("a client").get_connection().expect("a connection");
    let mut safe = BTreeMap::new();
    let (mut number, mut before, mut after) = (0, [0; 3], [0; 3]);
    let (begun, mut last_error) = (Instant::now(), None);
    while after.iter().any(|count| *count < ROUNDS) {
        assert!(begun.elapsed() < Duration::from_secs(50), "stuck at {before:?} and {after:?}: {last_error:?}");
        let is_after = has_failed_over.load(Ordering::Acquire);
        for (index, tag) in TAGS.into_iter().enumerate() {
            number += 1;
            match write(&mut conn, tag, number) {
                Ok(true) => {
                    safe.insert(format!("{{{tag}}}:rs:{number}"), number);
                    if is_after { after[index] += 1 } else { before[index] += 1 }
                }
                Ok(false) => {}
                Err(error) => last_error = Some(error),
            }
        }
        if !is_after && before.iter().all(|count| *count >= ROUNDS) {
            // The receiver is gone after the first message.
            let _ = is_writing.send(());
        }
    }
    for (key, value) in &safe {
        assert_eq!(
            conn.get::<_, Option<usize>>(key).expect("get"),
            Some(*value),
            "{key} was at a replica, and is lost"
        );
    }
    safe.len()
}

/// Writes values with one tag. Answers whether a replica has them.
fn write(conn: &mut ClusterConnection, tag: &str, number: usize) -> RedisResult<bool> {
    let key = format!("{{{tag}}}:rs:{number}");
    conn.hset::<_, _, _, ()>(format!("{{{tag}}}:rs:hash"), number % 100, number)?;
    conn.incr::<_, _, ()>(format!("{{{tag}}}:rs:count"), 1)?;
    conn.mget::<_, Vec<Option<usize>>>(&[format!("{{{tag}}}:rs:count"), format!("{{{tag}}}:rs:none")])?;
    // WAIT covers only its own connection's writes, so the result counts only if the owner did not change meanwhile.
    let node: String = ask_owner(conn, tag, cmd("CLUSTER").arg("MYID"))?;
    conn.set::<_, _, ()>(&key, number)?;
    let replicas: usize = ask_owner(conn, tag, cmd("WAIT").arg(1).arg(100))?;
    Ok(replicas >= 1 && node == ask_owner::<String>(conn, tag, cmd("CLUSTER").arg("MYID"))?)
}

/// Sends a request without keys to the master that has the keys with a tag.
fn ask_owner<T: FromRedisValue>(conn: &mut ClusterConnection, tag: &str, command: &Cmd) -> RedisResult<T> {
    let owner = SingleNodeRoutingInfo::SpecificNode(Route::with_key(tag, SlotAddr::Master));
    Ok(redis::from_redis_value(conn.route_command(command, RoutingInfo::SingleNode(owner))?)?)
}
