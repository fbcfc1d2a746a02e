//! Atomic slot migrations back and forth, while clients write at full speed. `RUSSET_MOVES` sets their number.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::environment;
use crate::six::Six;

/// Requests that a writer sends at a time.
const BATCH: u64 = 20;
/// Writes a second that the slots take, of all writers together.
const RATE: u64 = 30_000;
/// The slots that move, and keys in them.
pub const SLOTS: (u16, u16) = (16_379, 16_383);
pub const TAGS: [&str; 4] = ["6ZJ", "4oi", "0TG", "wu"];

/// A client that counts a key up, and sees each step once.
pub struct Writer {
    pub key: String,
    ports: Vec<u16>,
    is_reference: Vec<bool>,
    at: usize,
    conns: Vec<Option<BufReader<TcpStream>>>,
    pub count: u64,
    /// How long each batch took, in microseconds.
    latencies: Vec<u64>,
}

impl Writer {
    fn conn(&mut self) -> &mut BufReader<TcpStream> {
        let port = self.ports[self.at];
        self.conns[self.at].get_or_insert_with(|| {
            let stream = TcpStream::connect(("127.0.0.1", port)).expect("the master accepts connections");
            stream.set_nodelay(true).expect("a socket of TCP");
            stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a time");
            BufReader::new(stream)
        })
    }

    /// Sends a batch, and what of it was redirected again to where it belongs.
    fn write_batch(&mut self) {
        let begun = Instant::now();
        let mut left = BATCH;
        while left > 0 {
            let request = format!("*2\r\n$4\r\nINCR\r\n${}\r\n{}\r\n", self.key.len(), self.key).repeat(left as usize);
            self.conn().get_mut().write_all(request.as_bytes()).expect("the master reads");
            let mut moved_to: Option<u16> = None;
            for _ in 0..left {
                let mut line = String::new();
                self.conn().read_line(&mut line).expect("the master answers");
                match line.trim_end().strip_prefix(':') {
                    Some(count) => {
                        assert_eq!(moved_to, None, "{}: served after a redirection", self.key);
                        assert_eq!(count.parse(), Ok(self.count + 1), "{}: a write was lost or doubled", self.key);
                        self.count += 1;
                    }
                    // Redis briefly drops a new master's slots if a header from before its promotion arrives late.
                    None if line.starts_with("-CLUSTERDOWN ") && self.is_reference[self.at] => {}
                    None => {
                        assert!(line.starts_with("-MOVED "), "{}: {line}", self.key);
                        moved_to = line.trim_end().rsplit(':').next().and_then(|port| port.parse().ok());
                    }
                }
            }
            left = BATCH - self.count % BATCH;
            match moved_to {
                Some(port) => self.at = self.ports.iter().position(|known| *known == port).expect("a known node"),
                None => break,
            }
        }
        self.latencies.push(begun.elapsed().as_micros() as u64);
    }
}

/// Counts a key of the third master up until `stop`. `all` goes up with each write.
pub fn start_writer(ports: &[u16], tag: &str, stop: &Arc<AtomicBool>, all: &Arc<AtomicU64>) -> JoinHandle<Writer> {
    let conns = ports.iter().map(|_| None).collect();
    let key = format!("{{{tag}}}:count");
    let is_reference = ports.iter().map(|port| is_reference_server(*port)).collect();
    let mut writer = Writer { key, ports: ports.to_vec(), is_reference, at: 2, conns, count: 0, latencies: Vec::new() };
    let (stop, all) = (stop.clone(), all.clone());
    std::thread::spawn(move || {
        let pause = Duration::from_micros(1_000_000 * BATCH * TAGS.len() as u64 / RATE);
        while !stop.load(Ordering::Relaxed) {
            let begun = Instant::now();
            writer.write_batch();
            all.fetch_add(BATCH, Ordering::Relaxed);
            std::thread::sleep(pause.saturating_sub(begun.elapsed()));
        }
        writer
    })
}

/// Does Redis or Valkey listen on this port?
fn is_reference_server(port: u16) -> bool {
    let connection = redis::Client::open(("127.0.0.1", port)).and_then(|client| client.get_connection());
    let info = connection.and_then(|mut connection| redis::cmd("INFO").query::<String>(&mut connection));
    info.is_ok_and(|info| !info.contains("russet_version:"))
}

#[test]
fn slots_migrate_back_and_forth_without_losing_or_duplicating_a_write() {
    let moves = environment::count("RUSSET_MOVES", 6);
    let mut six = Six::start();
    let (stop, all) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let ports = six.ports();
    let writers: Vec<_> = TAGS.iter().map(|tag| start_writer(&ports, tag, &stop, &all)).collect();
    six.until("clients write", |_| all.load(Ordering::Relaxed) > 1000);
    let (begun, before) = (Instant::now(), all.load(Ordering::Relaxed));
    let (mut from, mut to) = (2, 0);
    for _ in 0..moves {
        six.move_slots(SLOTS, from, to);
        (from, to) = (to, from);
    }
    let rate = (all.load(Ordering::Relaxed) - before) as f64 / begun.elapsed().as_secs_f64();
    stop.store(true, Ordering::Relaxed);
    let writers: Vec<Writer> = writers.into_iter().map(|writer| writer.join().expect("no check failed")).collect();
    for writer in &writers {
        assert_eq!(six.get(from, &writer.key), writer.count.to_string(), "{}", writer.key);
    }
    for (master, replica) in [(0, 3), (1, 4), (2, 5)] {
        six.until("master and replica have equal data", |six| six.digest(master) == six.digest(replica));
    }
    let mut latencies: Vec<u64> = writers.into_iter().flat_map(|writer| writer.latencies).collect();
    latencies.sort_unstable();
    let at = |part: usize| latencies[(latencies.len() * part / 1000).min(latencies.len() - 1)];
    println!(
        "{moves} moves at {rate:.0} writes a second; a batch took {} us in the median, {} at p99, {} at p99.9, {} at most",
        at(500),
        at(990),
        at(999),
        at(1000)
    );
}

#[test]
fn the_data_of_a_full_cache_migrate_to_a_slightly_smaller_one() {
    let mut six = Six::start_with(&["--maxmemory", "8mb", "--maxmemory-policy", "allkeys-lru"]);
    for key in 0..1000 {
        six.ask::<()>(2, &format!("SET {{{}}}{key} {}", TAGS[0], "v".repeat(10_000)));
    }
    let keys = six.key_count(2);
    six.ask::<()>(0, "CONFIG SET maxmemory 7500kb");
    six.move_slots(SLOTS, 2, 0);
    six.until("the target evicts the excess", |six| (keys * 3 / 4..keys).contains(&six.key_count(0)));
}
