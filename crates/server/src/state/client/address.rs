//! The parts of a connection's address, which is `ip:port`, `[ipv6]:port`, or `path:0` for a Unix socket.

/// The address without its port. An IPv6 address keeps its brackets.
pub(crate) fn host_of(address: &str) -> Option<&str> {
    address.rsplit_once(':').map(|(host, _port)| host)
}

/// Like `host_of`, but without the brackets.
pub fn ip_of(address: &str) -> Option<&str> {
    Some(host_of(address)?.trim_matches(['[', ']']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_split_at_its_last_colon() {
        assert_eq!(ip_of("10.0.0.5:6379"), Some("10.0.0.5"));
        assert_eq!(ip_of("[::1]:6379"), Some("::1"));
        assert_eq!(host_of("[::1]:6379"), Some("[::1]"));
        assert_eq!(host_of("/run/russet.sock:0"), Some("/run/russet.sock"));
        assert_eq!(host_of(""), None);
    }
}
