//! The snapshot of a full sync on the replica's side.

use crate::base::ReplOffset;

use super::feed::Feed;
use super::incoming_file::IncomingFile;

/// Where the bytes of a snapshot go.
pub enum Destination {
    /// Into a file, which is loaded when it is complete.
    File(IncomingFile),
    /// To the thread that loads the snapshot as it arrives. None once the transfer is complete.
    Loader(Option<Feed>),
}

/// A snapshot that is being received or loaded.
pub struct Incoming {
    /// The snapshot's replication ID.
    pub replid: String,
    /// The snapshot's replication offset. None for a forkless snapshot of Valkey, which records it after the keys.
    pub offset: Option<ReplOffset>,
    /// Where its bytes go.
    pub destination: Destination,
    /// Whether the old dataset is kept until the whole snapshot is loaded.
    pub keeps_old: bool,
    /// Has the replica's previous dataset been deleted?
    pub has_replaced: bool,
}

impl Incoming {
    /// Can the destination accept more bytes?
    pub fn has_room(&self) -> bool {
        match &self.destination {
            Destination::File(file) => file.has_room(),
            Destination::Loader(feed) => feed.as_ref().is_none_or(Feed::has_room),
        }
    }

    /// Received bytes that are still in memory.
    pub fn memory_bytes(&self) -> usize {
        match &self.destination {
            Destination::File(file) => file.memory_bytes(),
            Destination::Loader(feed) => feed.as_ref().map_or(0, Feed::memory_bytes),
        }
    }

    /// The file that the snapshot is received into, if there is one.
    pub fn file_mut(&mut self) -> Option<&mut IncomingFile> {
        match &mut self.destination {
            Destination::File(file) => Some(file),
            Destination::Loader(_) => None,
        }
    }
}
