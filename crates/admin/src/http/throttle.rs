//! Limits failed logins per address. An attempt is counted before it is checked, so concurrent attempts cannot exceed
//! the limit.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use hyper::StatusCode;

use super::message::{Refusal, Result};

const FAILURES_MAX: u32 = 10;
const WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of tracked addresses. Further remote addresses are refused until a window expires.
const ADDRESSES_MAX: usize = 4096;

/// For each address, the start of its rate-limit window and the number of failed logins since then.
#[derive(Default)]
pub(super) struct Throttle(BTreeMap<IpAddr, (Instant, u32)>);

impl Throttle {
    pub(super) fn charge(&mut self, ip: IpAddr, now: Instant) -> Result<()> {
        self.expire(now);
        let key = network_of(ip);
        if self.0.len() < ADDRESSES_MAX || ip.is_loopback() {
            self.0.entry(key).or_insert((now, 0));
        }
        match self.0.get_mut(&key) {
            Some((_, failures)) if *failures < FAILURES_MAX => *failures += 1,
            _ => {
                return Err(Refusal::new(
                    StatusCode::TOO_MANY_REQUESTS,
                    "Too many failed logins; try again in a minute",
                ));
            }
        }
        Ok(())
    }

    /// Forgets the addresses that have no failures in their current window.
    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, (start, failures)| *failures > 0 && now - *start < WINDOW);
    }

    /// Cancels the count of one attempt after a successful login. Earlier failures remain counted; otherwise one valid
    /// account would allow unlimited guessing at other accounts.
    pub(super) fn refund(&mut self, ip: IpAddr) {
        self.0.entry(network_of(ip)).and_modify(|(_, failures)| *failures = failures.saturating_sub(1));
    }
}

/// Maps an address to its network, so that all addresses that a single machine can choose from are throttled together.
pub(super) fn network_of(ip: IpAddr) -> IpAddr {
    match ip {
        _ if ip.is_loopback() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        IpAddr::V4(_) => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_is_locked_out_until_its_window_ends() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        let ip = |network, host| IpAddr::from([0x2001, 0xdb8, 0, network, 0, 0, 0, host]);
        assert_eq!((0..20).filter(|host| throttle.charge(ip(0, *host), now).is_ok()).count(), FAILURES_MAX as usize);
        assert!(throttle.charge(ip(1, 0), now).is_ok());
        assert!(throttle.charge(ip(0, 0), now + WINDOW).is_ok());
    }
}
