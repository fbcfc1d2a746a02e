//! CRC-64/Jones, the checksum of RDB files and DUMP payloads: polynomial 0xad93d23594c935a9, reflected in and out,
//! initial value 0, no final xor.

use crc_fast::{CrcAlgorithm, Digest};

/// Extends the checksum `crc` with `bytes`. The initial value is 0.
pub fn crc64(crc: u64, bytes: &[u8]) -> u64 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc64Redis, crc);
    digest.update(bytes);
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::rng::Rng;

    #[test]
    fn the_crc_matches_its_check_value_and_can_be_computed_incrementally() {
        assert_eq!(crc64(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
        let zeros = [&b"123456789"[..], &[0; 9999]].concat();
        assert_eq!(crc64(0, &zeros), zeros.iter().fold(0, |crc, byte| crc64(crc, &[*byte])));
        let mut rng = Rng::new(4);
        let bytes: Vec<u8> = (0..10_000).map(|_| rng.next_u64() as u8).collect();
        let whole = crc64(0, &bytes);
        for _ in 0..200 {
            let cut = rng.below(10_001) as usize;
            assert_eq!(crc64(crc64(0, &bytes[..cut]), &bytes[cut..]), whole);
        }
    }
}
