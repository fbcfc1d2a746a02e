//! The values of `user-limit` and `priority-subnets`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::setting::{Line, Origin, Setting, Shape};
use super::words::quote_if_needed;
use crate::base::number::{parse_i64, parse_memory};

/// The limits of one ACL user, applied to all its connections together. Zero means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UserLimit {
    pub commands_per_second: u64,
    pub bytes_per_second: u64,
    pub connections: u64,
}

/// The value of `user-limit`: the limits of each user, by user name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserLimits(pub BTreeMap<Vec<u8>, UserLimit>);

/// The value of `priority-subnets`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subnets {
    /// Each subnet's address, and the length of its network prefix in bits.
    pub networks: Vec<(IpAddr, u32)>,
    pub has_unix_socket: bool,
}

impl UserLimit {
    fn words(&self, user: &[u8]) -> Vec<u8> {
        let numbers = format!(" {} {} {}", self.commands_per_second, self.bytes_per_second, self.connections);
        [user, numbers.as_bytes()].concat()
    }
}

impl Setting for UserLimits {
    const SHAPE: Shape = Shape::Words("groups of user, commands per second, bytes per second, connections");
    const IS_LIST: bool = true;

    /// As with `client-output-buffer-limit`, only the named users change. An empty string removes all limits.
    fn read(&mut self, words: &[&[u8]], _: &Shape, _: Origin) -> Result<(), String> {
        const EXPECTED: &str = "expected groups of user, commands per second, bytes per second and connections";
        if words == [b""] {
            self.0.clear();
            return Ok(());
        }
        let (groups @ [_, ..], []) = words.as_chunks::<4>() else { return Err(EXPECTED.to_owned()) };
        let count = |word: &[u8]| parse_i64(word).and_then(|number| u64::try_from(number).ok()).ok_or(EXPECTED);
        for [user, commands, bytes, connections] in groups {
            if user.is_empty() || user.iter().any(u8::is_ascii_whitespace) {
                return Err(EXPECTED.to_owned());
            }
            let limit = UserLimit {
                commands_per_second: count(commands)?,
                bytes_per_second: parse_memory(bytes).map_err(|_| EXPECTED)?,
                connections: count(connections)?,
            };
            self.0.insert(user.to_vec(), limit);
        }
        self.0.retain(|_, limit| *limit != UserLimit::default());
        Ok(())
    }

    fn show(&self, _: &Shape) -> Vec<u8> {
        self.0.iter().map(|(user, limit)| limit.words(user)).collect::<Vec<_>>().join(&b' ')
    }

    fn lines(&self, _: &Self, _: &Shape) -> Vec<Line> {
        if self.0.is_empty() {
            return empty_line();
        }
        self.0
            .iter()
            .map(|(user, limit)| Line { words: limit.words(&quote_if_needed(user)), is_forced: true })
            .collect()
    }
}

impl Subnets {
    pub(crate) fn is_empty(&self) -> bool {
        self.networks.is_empty() && !self.has_unix_socket
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|&(network, prefix)| match (network, address.to_canonical()) {
            (IpAddr::V4(one), IpAddr::V4(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros() >= prefix,
            (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros() >= prefix,
            _ => false,
        })
    }
}

impl Setting for Subnets {
    const SHAPE: Shape = Shape::Words("IP addresses, subnets in CIDR notation, and `unix` for the Unix socket");
    const IS_LIST: bool = true;

    fn read(&mut self, words: &[&[u8]], _: &Shape, _: Origin) -> Result<(), String> {
        *self = Subnets::default();
        for word in words.iter().flat_map(|word| word.split(|&byte| byte == b',')).filter(|word| !word.is_empty()) {
            if word.eq_ignore_ascii_case(b"unix") {
                self.has_unix_socket = true;
            } else {
                self.networks
                    .push(parse_subnet(word).ok_or("expected IP addresses, subnets such as 10.0.0.0/24, or 'unix'")?);
            }
        }
        Ok(())
    }

    fn show(&self, _: &Shape) -> Vec<u8> {
        let networks = self.networks.iter().map(|(address, prefix)| format!("{address}/{prefix}"));
        networks.chain(self.has_unix_socket.then(|| "unix".to_owned())).collect::<Vec<_>>().join(" ").into_bytes()
    }

    fn lines(&self, _: &Self, shape: &Shape) -> Vec<Line> {
        if self.is_empty() { empty_line() } else { vec![Line { words: self.show(shape), is_forced: true }] }
    }
}

fn parse_subnet(word: &[u8]) -> Option<(IpAddr, u32)> {
    let mut parts = str::from_utf8(word).ok()?.splitn(2, '/');
    let address: IpAddr = parts.next()?.parse().ok()?;
    let bits = if address.is_ipv4() { 32 } else { 128 };
    let prefix = parts.next().map_or(Ok(bits), str::parse).ok()?;
    (prefix <= bits).then_some((address, prefix))
}

fn empty_line() -> Vec<Line> {
    vec![Line { words: b"\"\"".to_vec(), is_forced: false }]
}
