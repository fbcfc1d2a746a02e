//! The file descriptor budget. A connection is accepted only if descriptors remain for data files, spill files and
//! links to other servers, so that saving and failover work however many clients connect.

use crate::http::descriptors_max;
use crate::replication::spill_budget;
use crate::state::Server;

use super::sys;

/// File descriptors reserved for links beyond the expected ones: the link to the master, links to a joining node, and
/// links that are being replaced.
const SPARE_LINKS: usize = 4;
/// Where possible, the open-file limit is raised by this many descriptors more than needed, for outbound links that are
/// opened later.
const HEADROOM: u64 = 1024;
/// The kernel's table takes eight bytes per descriptor.
const PREALLOCATED_MAX: u64 = 1 << 17;

/// Descriptors that are needed besides those of clients.
pub(super) const RESERVED_FILES: u64 = 32;

/// Sizes the kernel's table for `count` descriptors. Call it before any thread starts: in a process with threads, Linux
/// blocks for tens of milliseconds each time that the table doubles.
pub(super) fn preallocate(count: u64) {
    sys::grow_descriptor_table(count.min(PREALLOCATED_MAX) as libc::c_int);
}

/// Is there a descriptor for another client while `links` links are open?
pub(super) fn admits_client(server: &Server, links: usize, has_priority: bool) -> bool {
    let reserved =
        if has_priority { 0 } else { server.config.reserved_clients().min(server.config.maxclients as usize) };
    // The first client is always admitted, so that an operator can connect.
    server.clients.is_empty() || fits(server, links.max(reserved_links(server)) + reserved + 1)
}

/// Is there a descriptor for another inbound bus link?
pub(super) fn admits_link(server: &Server, links: usize) -> bool {
    links < reserved_links(server) || fits(server, links + 1)
}

/// Is there a descriptor for another link of the proxy port, without using the descriptors reserved for the cluster
/// bus?
pub(super) fn admits_proxy_link(server: &Server, links: usize) -> bool {
    fits(server, links + reserved_links(server) + 1)
}

/// The number of descriptors reserved for links. Two bus links are reserved per peer, even while the peer is down.
fn reserved_links(server: &Server) -> usize {
    server.cluster.as_ref().map_or(0, |cluster| 2 * (cluster.nodes().len() - 1) + SPARE_LINKS)
}

/// Whether the open-file limit allows `sockets` in addition to the current clients and all files. Raises the limit if
/// necessary.
fn fits(server: &Server, sockets: usize) -> bool {
    let spill_files = if server.replication.is_active { spill_budget::FILES_MAX } else { 0 };
    // Each I/O thread needs a poll, a waker and both ends of a pipe.
    let io_threads = 4 * server.stats.io_threads.len();
    let http = descriptors_max(server);
    let needed = (server.clients.len() + sockets + spill_files + io_threads + http) as u64 + RESERVED_FILES;
    sys::raise_open_files(needed + HEADROOM) >= needed
}
