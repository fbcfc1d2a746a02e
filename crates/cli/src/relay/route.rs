//! The current master, its IP addresses, and the links to it.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::select;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::admin::address::Address;
use crate::base::disk::reason;
use crate::daemon_log as log;

const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Route {
    target: watch::Sender<Target>,
    links: Mutex<JoinSet<()>>,
}

#[derive(Clone, Default)]
pub(super) struct Target {
    /// None until a majority of the sentinels has named one master.
    pub(super) master: Option<Address>,
    /// Empty until the master's host is resolved.
    pub(super) sockets: Vec<SocketAddr>,
    /// How often one master has replaced another.
    pub(super) switch_count: u64,
}

impl Route {
    pub(super) fn subscribe(&self) -> watch::Receiver<Target> {
        self.target.subscribe()
    }

    pub(super) fn switch_count(&self) -> u64 {
        self.target.borrow().switch_count
    }

    /// Aborts the links to the previous master, and returns their number. None of them runs again.
    pub(super) fn switch_to(&self, master: Address) -> usize {
        self.remove_finished_links();
        let aborted = std::mem::take(&mut *self.links());
        self.target.send_modify(|target| {
            target.switch_count += u64::from(target.master.is_some());
            target.master = Some(master);
            target.sockets.clear();
        });
        aborted.len()
    }

    /// Runs a link to the current master, until it ends or the master changes.
    pub(super) fn add_link(&self, link: impl Future<Output = ()> + Send + 'static) {
        self.links().spawn(link);
    }

    pub(super) fn remove_finished_links(&self) {
        let mut links = self.links();
        while links.try_join_next().is_some() {}
    }

    /// Keeps the master's IP addresses current, so that no client waits for DNS. A new IP address closes no link,
    /// because caches of DNS can alternate between the old and the new one.
    pub(super) async fn resolve_master(&self) {
        let mut changes = self.subscribe();
        loop {
            let master = changes.borrow().master.clone();
            let lookups = async {
                let Some(master) = &master else { return std::future::pending().await };
                loop {
                    self.look_up(master).await;
                    sleep(LOOKUP_INTERVAL).await;
                }
            };
            // `select` polls its first future first, so a previous master's lookup cannot finish after a switch.
            select(pin!(changes.wait_for(|target| target.master != master)), pin!(lookups)).await;
        }
    }

    /// A failed lookup keeps the last addresses.
    async fn look_up(&self, master: &Address) {
        let sockets: Vec<SocketAddr> = match lookup_host((master.host.as_str(), master.port)).await {
            Ok(sockets) => sockets.collect(),
            Err(error) => {
                log::limited(&format!("Cannot resolve the master's host {}: {}", master.host, reason(&error)));
                return;
            }
        };
        self.target.send_if_modified(|target| {
            let is_changed = target.sockets != sockets;
            target.sockets = sockets;
            is_changed
        });
    }

    fn links(&self) -> MutexGuard<'_, JoinSet<()>> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
