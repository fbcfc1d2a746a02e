//! Charges the buffers of a TLS session to the accounts of working memory. They would otherwise count as data, and
//! evict keys. The session's fixed size is part of its client's usage.

use std::io::{self, IoSlice, Write};

use rustls::Connection;

use crate::base::{Account, Charge, Ledger};
use crate::storage::alloc;

/// The allocation of a full record: 16 KiB of content, a header and a tag.
const RECORD_BYTES_MAX: usize = alloc::good_size(16 * 1024 + 64);

pub(super) struct BufferCharges {
    /// The buffer for incoming records, decrypted bytes that wait to be read, and the peer's certificates.
    received: Charge,
    /// The part of `received` for decrypted bytes.
    decrypted_bytes: usize,
    /// Records that the socket has not accepted.
    unsent: Charge,
}

/// A writer that accepts nothing, and measures the records that it is offered.
struct RecordMeter {
    allocated_bytes: usize,
}

impl BufferCharges {
    pub(super) fn new(ledger: &Ledger, unsent_account: Account) -> BufferCharges {
        let received = ledger.charge(Account::Connections, 0);
        let unsent = ledger.charge(unsent_account, 0);
        BufferCharges { received, decrypted_bytes: 0, unsent }
    }

    /// Records that the memory for received bytes has grown or shrunk.
    #[inline]
    pub(super) fn adjust_received(&mut self, change_bytes: isize) {
        if change_bytes != 0 {
            self.received.set(self.received.bytes().saturating_add_signed(change_bytes));
        }
    }

    #[inline]
    pub(super) fn set_decrypted(&mut self, bytes: usize) {
        self.adjust_received(bytes as isize - self.decrypted_bytes as isize);
        self.decrypted_bytes = bytes;
    }

    /// Call this once, when the handshake is complete.
    pub(super) fn add_certificates(&mut self, session: &Connection) {
        for certificate in session.peer_certificates().unwrap_or_default() {
            self.received.add(alloc::good_size(certificate.len()));
        }
    }

    #[cold]
    pub(super) fn measure_unsent(&mut self, session: &mut Connection) {
        let mut meter = RecordMeter { allocated_bytes: 0 };
        // The meter cannot fail.
        let _ = session.write_tls(&mut meter);
        self.unsent.set(meter.allocated_bytes);
    }
}

impl Write for RecordMeter {
    fn write_vectored(&mut self, records: &[IoSlice<'_>]) -> io::Result<usize> {
        // The first record may be partly sent, so its size is unknown. Overstating it evicts nothing.
        let later_bytes: usize = records.iter().skip(1).map(|record| alloc::good_size(record.len())).sum();
        self.allocated_bytes = RECORD_BYTES_MAX + later_bytes;
        Ok(0)
    }

    fn write(&mut self, record: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(record)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
