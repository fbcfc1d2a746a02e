//! Writes nodes.conf in a background job. Cluster bus packets that depend on a durable version of the file are held
//! here until it is written: votes, vote requests, and any packet that announces a new claim on slots.
//! All packets are held while the node is silent (`disk_stall`).

use std::collections::VecDeque;
use std::path::Path;

use crate::base::disk::{FileLock, parent, reason};
use crate::base::{Host, LinkId, Table};
use crate::persistence::StateFile;

/// Packets are dropped while this many bytes wait for the disk.
const HELD_BYTES_MAX: usize = 64 << 20;

/// This node's nodes.conf.
pub struct NodesConf {
    pub file: StateFile,
    /// Packets to send, in order, each with the version of the file that must be written first.
    held: VecDeque<(u64, LinkId, Vec<u8>)>,
    held_bytes: usize,
    /// The version of the file that holds this node's newest claim on slots.
    claim: u64,
    /// Whether client writes are paused until the version in `claim` is written.
    pub pauses_writes: bool,
    /// The version of the file that holds the latest change of a slot's migrating or importing state. Synchronous
    /// replication waits for it.
    pub open_slots: u64,
    is_silent: bool,
    _lock: Option<FileLock>,
}

impl NodesConf {
    /// Opens the file of this name and locks it for this node.
    ///
    /// # Errors
    /// If another server has locked the file, or the system cannot start a thread.
    pub fn open(host: &mut dyn Host, name: &str, process_id: u32) -> Result<NodesConf, String> {
        let disk = host.disk();
        let path = disk.absolute(Path::new(name));
        // The lock is on a separate file next to nodes.conf, because each save replaces nodes.conf with a new file.
        let hidden = path.file_name().map(|name| format!(".{}.lock", name.to_string_lossy())).unwrap_or_default();
        let lock = disk.lock(&parent(&path).join(hidden), &process_id.to_string()).map_err(|owner| {
            format!(
                "Sorry, the cluster configuration file {name} is already used by a different Redis Cluster node (process \
                 {owner}). Please make sure that different nodes use different cluster configuration files."
            )
        })?;
        let file =
            StateFile::open(host, "nodes-conf", path, "Votes and new slot claims").map_err(|error| reason(&error))?;
        Ok(NodesConf {
            file,
            held: VecDeque::new(),
            held_bytes: 0,
            claim: 0,
            pauses_writes: false,
            open_slots: 0,
            is_silent: false,
            _lock: lock,
        })
    }

    /// Records that the most recently requested version of nodes.conf holds a new claim on slots.
    pub fn note_claim(&mut self) {
        self.claim = self.file.ordered();
    }

    pub fn is_claim_saved(&self) -> bool {
        self.file.is_written(self.claim) == Some(true)
    }

    /// Starts or stops holding all packets.
    pub fn set_silent(&mut self, is_silent: bool) {
        self.is_silent = is_silent;
    }

    pub fn has_held_packets(&self) -> bool {
        !self.held.is_empty()
    }

    /// Holds a packet until the version of nodes.conf with the newest slot claim is on disk. If `after_save` is set,
    /// the packet waits for the most recently requested version instead. Returns the packet if it can be sent now.
    pub fn hold(&mut self, link: LinkId, bytes: Vec<u8>, after_save: bool) -> Option<Vec<u8>> {
        let written = self.file.written();
        let needed = if after_save { self.file.ordered() } else { self.claim };
        // A packet must not overtake held packets that are about to be released.
        if !self.is_silent && written >= needed && self.held.front().is_none_or(|(texts, ..)| *texts > written) {
            return Some(bytes);
        }
        if self.held_bytes < HELD_BYTES_MAX {
            self.held_bytes += bytes.len();
            self.held
                .insert(self.held.partition_point(|(texts, ..)| *texts <= needed.max(written)), (needed, link, bytes));
        }
        None
    }

    /// The next packet whose version of the file is on disk.
    pub fn release(&mut self) -> Option<(LinkId, Vec<u8>)> {
        if self.is_silent {
            return None;
        }
        let written = self.file.written();
        let (_, link, bytes) = self.held.pop_front_if(|(texts, ..)| *texts <= written)?;
        self.held_bytes -= bytes.len();
        self.held.shrink_if_sparse();
        Some((link, bytes))
    }
}
