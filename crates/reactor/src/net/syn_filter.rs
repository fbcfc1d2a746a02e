//! Reserves a flooded listen queue for `priority-subnets`. Accepting and closing a connection costs more than most
//! requests, so the event loop cannot work through a flood to find the operator's connection. Instead, a socket filter
//! makes the kernel drop all other connection attempts until the queue has drained, as it would anyway once the queue
//! overflows.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, RawFd};

use socket2::SockRef;

use super::listener::Listener;
use crate::base::log;
use crate::config::Subnets;
use crate::sys;

/// A queue is flooded if it has not been empty for this long under overload.
const FLOOD_US: u64 = 20_000;

/// A classic BPF instruction: the operation, the jumps if true and if false, and the operand.
type Instruction = (u16, u8, u8, u32);

const LOAD_WORD: u16 = 0x20;
const LOAD_BYTE: u16 = 0x30;
const AND: u16 = 0x54;
const JUMP_IF_EQUAL: u16 = 0x15;
const PASS: Instruction = (0x06, 0, 0, u32::MAX);
const DROP: Instruction = (0x06, 0, 0, 0);
/// Packet offsets are relative to the TCP header. Offsets starting at this value are relative to the IP header
/// (`SKF_NET_OFF`).
const IP_HEADER: u32 = -0x10_0000_i32 as u32;
const TCP_FLAGS: u32 = 13;
const SYN: u32 = 0x02;

/// The filters of all client listeners.
#[derive(Default)]
pub(super) struct SynFilter {
    /// The listeners whose accept queue is not drained, by file descriptor.
    listeners: BTreeMap<RawFd, State>,
    /// Whether the log has reported that the kernel refuses the filter.
    has_warned: bool,
}

enum State {
    BehindSince(u64),
    Filtered,
}

impl SynFilter {
    /// Updates a listener's filter. `is_behind` is true if this turn left connections in its queue because of overload.
    pub(super) fn update(&mut self, now_us: u64, listener: &Listener, is_behind: bool, subnets: &Subnets) {
        let Some(socket) = client_socket(listener) else { return };
        if !is_behind || subnets.networks.is_empty() {
            if let Some(State::Filtered) = self.listeners.remove(&socket.as_raw_fd()) {
                sys::detach_filter(&socket);
            }
            return;
        }
        let state = self.listeners.entry(socket.as_raw_fd()).or_insert(State::BehindSince(now_us));
        if matches!(*state, State::BehindSince(since_us) if now_us >= since_us + FLOOD_US) {
            *state = State::Filtered;
            let result = sys::attach_filter(&socket, &program(&subnets.networks));
            if let Err(error) = result
                && !self.has_warned
            {
                self.has_warned = true;
                let is_denied = error.kind() == std::io::ErrorKind::PermissionDenied;
                let alternative = if is_denied { ", or grant the server CAP_NET_ADMIN" } else { "" };
                log::warning(&format!(
                    "Cannot reserve the listen queue for priority-subnets: {error}. Connect through a \
                     unixsocket{alternative}."
                ));
            }
        }
    }
}

fn client_socket(listener: &Listener) -> Option<SockRef<'_>> {
    match listener {
        Listener::Tcp(socket) | Listener::Tls(socket) => Some(socket.into()),
        Listener::Unix(..) | Listener::Bus(_) => None,
    }
}

/// Builds the BPF program. Accepted sockets inherit the filter, so it must pass every segment other than a SYN.
fn program(networks: &[(IpAddr, u32)]) -> Vec<Instruction> {
    let mut program = pass_if_all(&[(LOAD_BYTE, TCP_FLAGS, SYN, 0)]);
    for &(address, prefix) in networks {
        let (version, source_offset, bits) = match address {
            IpAddr::V4(address) => (4, 12, u128::from(address.to_bits()) << 96),
            IpAddr::V6(address) => (6, 8, address.to_bits()),
        };
        let mask = !u128::MAX.unbounded_shr(prefix);
        let mut tests = vec![(LOAD_BYTE, IP_HEADER, 0xf0, version << 4)];
        for index in 0..prefix.div_ceil(32) {
            let word = |bits: u128| (bits >> (96 - 32 * index)) as u32;
            tests.push((LOAD_WORD, IP_HEADER + source_offset + 4 * index, word(mask), word(bits & mask)));
        }
        program.extend(pass_if_all(&tests));
    }
    program.push(DROP);
    program
}

/// Builds instructions that accept the packet if all tests match. Each test is a load operation, an offset, a mask and
/// the expected value. If a test fails, execution continues after these instructions.
fn pass_if_all(tests: &[(u16, u32, u32, u32)]) -> Vec<Instruction> {
    let compile = |(index, &(load, offset, mask, expected))| {
        let remaining = 3 * (tests.len() - index - 1) + 1;
        [(load, 0, 0, offset), (AND, 0, 0, mask), (JUMP_IF_EQUAL, 0, remaining as u8, expected)]
    };
    tests.iter().enumerate().flat_map(compile).chain([PASS]).collect()
}

#[cfg(all(test, target_os = "linux", not(russet_portable)))]
mod tests {
    use std::io::{ErrorKind, Read, Write};
    use std::net::TcpStream;
    use std::time::Duration;

    use super::*;

    /// Recent kernels require CAP_NET_ADMIN for a filter on a TCP socket.
    fn may_attach_filter() -> bool {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let result = sys::attach_filter(&SockRef::from(&socket), &[PASS]);
        !result.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    }

    /// Writes a record for `scripts/report-skips`, or to stderr if that script is not in use.
    fn report_skip() {
        const RECORD: &[u8] = b"this kernel's socket filters need CAP_NET_ADMIN\tsyn_filter: dropping of connections\n";
        let Some(path) = std::env::var_os("RUSSET_TEST_SKIP_LOG") else {
            std::io::stderr().write_all(&[b"SKIPPED: ", RECORD].concat()).unwrap();
            return;
        };
        let mut log = std::fs::File::options().create(true).append(true).open(path).unwrap();
        log.write_all(RECORD).unwrap();
    }

    /// Without the permission for a filter, the server must warn, and the listener must keep admitting every client.
    #[test]
    fn a_flooded_listener_admits_only_the_subnets_until_it_has_drained() {
        let is_permitted = may_attach_filter();
        if !is_permitted {
            report_skip();
        }
        for (network, prefix, is_member) in [("127.0.0.0", 31, true), ("127.0.0.2", 31, false), ("::", 0, false)] {
            let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let listener = Listener::Tcp(mio::net::TcpListener::from_std(socket.try_clone().unwrap()));
            let networks = vec![("2001:db8::1".parse().unwrap(), 128), (network.parse().unwrap(), prefix)];
            let subnets = Subnets { networks, has_unix_socket: false };
            let mut filter = SynFilter::default();
            let connect = |ms| TcpStream::connect_timeout(&socket.local_addr().unwrap(), Duration::from_millis(ms));
            for now_us in [0, FLOOD_US] {
                filter.update(now_us, &listener, true, &subnets);
            }
            assert_eq!(filter.has_warned, !is_permitted);
            if !is_member && is_permitted {
                assert_eq!(connect(50).unwrap_err().kind(), ErrorKind::TimedOut);
                filter.update(FLOOD_US, &listener, false, &subnets);
            }
            connect(60_000).unwrap().write_all(b"x").unwrap();
            assert_eq!(socket.accept().unwrap().0.read(&mut [0; 2]).unwrap(), 1);
        }
    }
}
