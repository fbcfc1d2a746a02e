//! The resident memory of a server that is far from its process's limit stays close to the size of its data.

use russet_core::base::Rng;

use super::ours;
use super::squeezes::write;
use crate::client::Conn;
use crate::wait::wait_until;

const MB: u64 = 1 << 20;

#[test]
fn a_full_cache_closes_gaps_of_less_than_a_tenth() {
    let server = ours(&["--maxmemory", "200mb", "--maxmemory-policy", "allkeys-random", "--activedefrag", "no"]);
    let mut conn = Conn::to(&server);
    let mut rng = Rng::new(2);
    write(&mut conn, &mut rng, &["SET"], 800, 190);
    while conn.info("allocator_frag_bytes") < 14 * MB {
        write(&mut conn, &mut rng, &["SET"], 100_000, 1);
    }
    assert_eq!(conn.ask_inline("CONFIG SET activedefrag yes"), "+OK");
    wait_until("the gaps are closed", || conn.info("allocator_frag_bytes") < 8 * MB);
}

#[test]
fn the_gaps_that_compression_leaves_are_closed() {
    let server = ours(&[]);
    let mut conn = Conn::to(&server);
    let mut rng = Rng::new(3);
    for _ in 0..100 {
        let mut batch = Vec::new();
        for _ in 0..500 {
            // Half of the values cannot be compressed, and pin the pages of the others.
            let alphabet_len = if rng.below(2) == 0 { 16 } else { 256 };
            let value = (0..1000).map(|_| rng.below(alphabet_len) as u8).collect();
            batch.push(vec![b"SET".to_vec(), format!("key:{:016x}", rng.next_u64()).into_bytes(), value]);
        }
        conn.pipeline(&batch);
    }
    let plain_bytes = conn.info("allocator_active");
    assert_eq!(conn.ask_inline("CONFIG SET value-compression yes"), "+OK");
    wait_until("the values are compressed", || conn.info("compression_saved_bytes") > 8 * MB);
    wait_until("the data take fewer pages than before", || conn.info("allocator_active") < plain_bytes);
}
