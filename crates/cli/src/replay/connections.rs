//! Finds the connections that began before the recording. MONITOR does not log a new connection, so only a handshake
//! shows that one is new. Everything here is pure.

use std::collections::BTreeMap;

use serde::Serialize;

use super::reply::excerpt;
use super::request::Request;

/// Disconnections are not logged, so all addresses are forgotten at this number.
const ADDRESSES_MAX: usize = 100_000;
const EXAMPLES_MAX: usize = 5;

#[derive(Default)]
pub(super) struct Connections {
    beginnings: BTreeMap<Vec<u8>, Beginning>,
    pub(super) census: Census,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Beginning {
    Undecided,
    Recorded,
    Earlier,
}

#[derive(Default, Serialize)]
pub(super) struct Census {
    pub(super) total: u64,
    /// The connections without a recorded handshake.
    pub(super) earlier: u64,
    /// The addresses of the first of those.
    pub(super) earlier_examples: Vec<String>,
}

impl Connections {
    /// Call this for each request of a client, in the order of the recording.
    pub(super) fn note(&mut self, address: &[u8], request: &Request<'_>) {
        let known = self.beginnings.get(address).copied();
        if known.is_none() {
            self.add();
        }
        if matches!(known, None | Some(Beginning::Undecided)) {
            self.decide(address, request);
        }
        // The next request from this address finds a connection in its initial state.
        if matches!(&*request.name, "quit" | "reset") {
            self.beginnings.insert(address.to_vec(), Beginning::Recorded);
        }
    }

    pub(super) fn began_earlier(&self, address: &[u8]) -> bool {
        self.beginnings.get(address) == Some(&Beginning::Earlier)
    }

    fn add(&mut self) {
        if self.beginnings.len() == ADDRESSES_MAX {
            self.beginnings.clear();
        }
        self.census.total += 1;
    }

    fn decide(&mut self, address: &[u8], request: &Request<'_>) {
        let beginning = match &*request.name {
            "hello" | "auth" | "client|setinfo" => Beginning::Recorded,
            // These can precede a handshake, but applications also send them on established connections.
            "select" | "client|setname" => Beginning::Undecided,
            _ => Beginning::Earlier,
        };
        self.beginnings.insert(address.to_vec(), beginning);
        if beginning != Beginning::Earlier {
            return;
        }
        self.census.earlier += 1;
        if self.census.earlier_examples.len() < EXAMPLES_MAX {
            self.census.earlier_examples.push(excerpt(address));
        }
    }
}
