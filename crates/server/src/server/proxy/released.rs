//! Methods that exist only for programs written against earlier releases.

use super::link::Failure;
use super::{Call, Proxy, Submission, View};
use crate::server::{ClientId, ClientIndex};

#[doc(hidden)]
impl Proxy {
    pub fn submit(&mut self, view: View<'_>, call: &Call<'_>) -> Submission {
        self.forward(view, call, &[], call.client.multi.as_ref().map(|multi| multi.queue.clone()).unwrap_or_default())
    }

    pub fn handle_closed(&mut self, view: View<'_>, number: u64) {
        self.fail_link(view, number, Failure::Lost);
    }

    /// Aborts the request with the largest buffered data. Unlike `largest_backlog`, this also considers a session with
    /// a single request.
    pub fn abort_largest_request(&mut self, view: View<'_>) -> Option<(usize, ClientIndex, ClientId)> {
        self.abort_largest(view, true)
    }
}
