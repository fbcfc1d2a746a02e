//! Keeps the fields `commandlog`, `hotkeys`, `latency` and `slot_stats` of earlier releases accessible on `Server`.
//! Other code should name `Server::metrics`, which borrows only that field.

use std::ops::{Deref, DerefMut};

use crate::server::Server;
use crate::server::metrics::Metrics;

#[doc(hidden)]
impl Deref for Server {
    type Target = Metrics;

    fn deref(&self) -> &Metrics {
        &self.metrics
    }
}

#[doc(hidden)]
impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut Metrics {
        &mut self.metrics
    }
}
