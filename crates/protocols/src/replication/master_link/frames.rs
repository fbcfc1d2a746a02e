//! The input of a compressed link. Frames are decoded only when the replica can accept their content, because one read
//! can expand to hundreds of megabytes.

use crate::replication::compression::Traffic;
use crate::replication::compression::decoder::{BadFrame, Decoder};

use super::{Greeting, Master, Phase, Step};

/// The state of a link's compression.
#[derive(Default)]
pub(super) enum Compression {
    #[default]
    Off,
    /// The handshake announces the capability.
    Offered,
    /// The master has accepted, and the frames have not begun yet.
    Accepted,
    Active(Box<Decoder>),
}

impl Master {
    /// Lets the handshake of a newly opened link offer compression, unless it is the second link of a sync.
    pub fn offer_compression(&mut self) {
        if !self.uses_dual_channel() {
            self.compression = Compression::Offered;
        }
    }

    /// Does the master send frames on the current link?
    pub fn is_compressed(&self) -> bool {
        self.decoder().is_some()
    }

    /// Is a complete frame waiting for `decode_frame`?
    pub fn has_frame(&self) -> bool {
        self.decoder().is_some_and(Decoder::has_frame)
    }

    /// The memory of the decoder's buffers.
    pub fn decoder_bytes(&self) -> usize {
        self.decoder().map_or(0, Decoder::memory_bytes)
    }

    /// Decodes the next complete frame, and processes its content as `handle_received` does on a plain link. Returns
    /// the size of that content.
    ///
    /// # Errors
    /// If the frame is invalid. The caller must close the link.
    pub(crate) fn decode_frame(&mut self, traffic: &mut Traffic, steps: &mut Vec<Step>) -> Result<usize, BadFrame> {
        let mut compression = std::mem::take(&mut self.compression);
        let decoded = match &mut compression {
            Compression::Active(decoder) => decoder.decode(traffic),
            _ => Ok(None),
        };
        if let Ok(Some(content)) = decoded {
            // Decoding is no sign of life from the master, so the time of the last input stays the same.
            let received_at = self.last_io;
            // Frames begin after the handshake, so no greeting is needed.
            self.handle_plain(received_at, content, &Greeting::default(), steps);
        }
        let result = decoded.map(|content| content.map_or(0, <[u8]>::len));
        self.compression = compression;
        result
    }

    /// Passes the unprocessed input to a new decoder, if the line before it was the last without a frame.
    pub(super) fn begin_frames_if_due(&mut self) {
        let has_passed_last_line =
            matches!(self.phase, Phase::Connected | Phase::SnapshotByLength { .. } | Phase::SnapshotByMark { .. });
        if has_passed_last_line && matches!(self.compression, Compression::Accepted) {
            let mut decoder = Box::<Decoder>::default();
            decoder.push(&std::mem::take(&mut self.rest));
            self.compression = Compression::Active(decoder);
        }
    }

    /// The received bytes that have not been decoded. They include any truncated or invalid frame.
    pub fn undecoded_bytes(&self) -> usize {
        self.decoder().map_or(0, Decoder::undecoded_bytes)
    }

    fn decoder(&self) -> Option<&Decoder> {
        match &self.compression {
            Compression::Active(decoder) => Some(decoder),
            _ => None,
        }
    }
}
