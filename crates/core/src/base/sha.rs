//! Digests in lower-case hex: SHA-1 for dataset digests and IDs, SHA-256 for passwords.

use sha1::{Digest, Sha1};
use sha2::Sha256;

/// The 40 hex digits of the SHA-1 of `bytes`.
pub fn sha1_hex(bytes: &[u8]) -> String {
    // Every EVAL calls this, so the digits are not appended one by one, as `hex::encode` does.
    let mut digits = vec![0; 40];
    hex::encode_to_slice(Sha1::digest(bytes), &mut digits).expect("a SHA-1 has 20 bytes");
    String::from_utf8(digits).expect("hex digits are ASCII")
}

pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    Sha256::digest(bytes).into()
}

/// The 64 hex digits of the SHA-256 of `bytes`.
pub fn sha256_hex(bytes: &[u8]) -> String {
    hex::encode(sha256(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_equal_the_test_vectors() {
        assert_eq!(sha1_hex(b"return 1"), "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
    }
}
