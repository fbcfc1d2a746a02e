//! A server as the command line names it: an address, or a `redis://` or `rediss://` URL.

use std::net::Ipv6Addr;
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;

use crate::admin::address::Address;

pub(super) const DEFAULT_PORT: u16 = 6379;
const INVALID: &str = "expected redis[s]://[[USER:]PASSWORD@]HOST[:PORT][/DB][?NAME=VALUE&...]";

#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) address: Address,
    pub(super) user: Option<Vec<u8>>,
    pub(super) password: Option<Vec<u8>>,
    pub(super) tls: bool,
    pub(super) db: Option<u32>,
}

impl Endpoint {
    /// Rejects a URL that selects a database, for commands that always cover all databases.
    pub(super) fn require_no_db(&self) -> Result<(), String> {
        match self.db {
            None | Some(0) => Ok(()),
            Some(db) => Err(format!("this command cannot be limited to a database; remove /{db} from the URL")),
        }
    }

    /// Applies the URL's query parameters. Unknown parameters are meant for an application's client library and are
    /// ignored; none of them can weaken TLS.
    fn with_query(mut self, query: &str) -> Result<Endpoint, &'static str> {
        let parameters = query.split('&').filter_map(|parameter| parameter.split_once('='));
        for (name, value) in parameters.filter(|(_, value)| !value.is_empty()) {
            let decoded = Some(percent_decode_str(value).collect());
            match name {
                "db" | "database" => self.db = Some(value.parse().map_err(|_| INVALID)?),
                "username" | "user" => self.user = self.user.or(decoded),
                "password" => self.password = self.password.or(decoded),
                "ssl" | "tls" => self.tls |= !matches!(value.to_lowercase().as_str(), "false" | "no" | "0"),
                _ => {}
            }
        }
        Ok(self)
    }
}

pub(super) fn addresses(endpoints: &[Endpoint]) -> Vec<Address> {
    endpoints.iter().map(|endpoint| endpoint.address.clone()).collect()
}

impl From<Address> for Endpoint {
    fn from(address: Address) -> Endpoint {
        Endpoint { address, user: None, password: None, tls: false, db: None }
    }
}

impl FromStr for Endpoint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Endpoint, Self::Err> {
        let Some((scheme, rest)) = text.split_once("://") else { return parse_address(text).map(Endpoint::from) };
        let tls = match scheme.to_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err(INVALID),
        };
        let (rest, query) = split_query(rest);
        // Split at the last @, so that no part of an unescaped password ends up in the host, which appears in messages.
        let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = credentials.split_once(':').unwrap_or(("", credentials));
        let [user, password] =
            [user, password].map(|part| (!part.is_empty()).then(|| percent_decode_str(part).collect()));
        let (host, db) = rest.split_once('/').unwrap_or((rest, ""));
        if host.contains('#') {
            return Err(INVALID);
        }
        // In a URL, the `%` before an IPv6 zone ID is written as `%25`.
        let host = host.replace("%25", "%");
        let address = if host.contains(':') { parse_address(&host) } else { format!("{host}:{DEFAULT_PORT}").parse() };
        let db = (!db.is_empty()).then(|| db.parse()).transpose().map_err(|_| INVALID)?;
        Endpoint { address: address.map_err(|_| INVALID)?, user, password, tls, db }.with_query(query)
    }
}

/// Splits off a URL's query. An unescaped password may contain a `?` before the host, or an `@` in the query.
fn split_query(url: &str) -> (&str, &str) {
    let credentials = ["?password=", "&password=", "?username=", "&username="];
    let end = credentials.iter().filter_map(|name| url.find(name)).min().unwrap_or(url.len());
    let host = url[..end].rfind('@').unwrap_or(0);
    url[host..].find('?').map_or((url, ""), |mark| (&url[..host + mark], &url[host + mark + 1..]))
}

/// Parses an address, including an IPv6 address without a port. `::1:7000` is read as having a port, as in cluster
/// replies.
fn parse_address(text: &str) -> Result<Address, &'static str> {
    let is_ipv6 = |text: &str| text.parse::<Ipv6Addr>().is_ok();
    let is_bare = is_ipv6(text) && !text.parse().is_ok_and(|address: Address| is_ipv6(&address.host));
    if is_bare || (text.starts_with('[') && text.ends_with(']')) {
        format!("{text}:{DEFAULT_PORT}").parse()
    } else {
        text.parse()
    }
}

/// Parses an argument that is a node's ID or address. Of a URL, only the address is kept.
pub(super) fn parse_node(text: &str) -> Result<String, &'static str> {
    if text.contains(['/', '@']) { Ok(text.parse::<Endpoint>()?.address.to_string()) } else { Ok(text.to_owned()) }
}

pub(super) async fn connect_tcp(address: &Address) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect((address.host.as_str(), address.port)).await?;
    stream.set_nodelay(true).map(|()| stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_supplies_credentials_a_database_and_tls() {
        for text in ["redis://h?timeout=5&password=a?@b&db=2&ssl=True", "rediss://:a?@b@h/2?ssl=false&protocol=3"] {
            let url: Endpoint = text.parse().expect(text);
            assert_eq!((url.address.host.as_str(), url.db, url.tls), ("h", Some(2), true), "{text}");
            assert_eq!(url.password, Some(b"a?@b".to_vec()), "{text}");
        }
    }

    #[test]
    fn an_ipv6_address_needs_neither_brackets_nor_a_port() {
        for text in ["::1", "[::1]", "::1:6379", "[::1]:6379", "redis://[::1]?db=1", "redis://::1"] {
            assert_eq!(text.parse::<Endpoint>().expect(text).address.to_string(), "[::1]:6379");
        }
    }

    #[test]
    fn a_url_has_an_address_credentials_and_a_database() {
        let url: Endpoint = "rediss://shop:a%20b@/:c@[::1]/3".parse().expect("a URL");
        assert_eq!((url.address.to_string().as_str(), url.tls, url.db), ("[::1]:6379", true, Some(3)));
        assert_eq!((url.user, url.password), (Some(b"shop".to_vec()), Some(b"a b@/:c".to_vec())));
        for text in ["redis://secret@host:1", "redis://:secret@host:1/"] {
            let url: Endpoint = text.parse().expect(text);
            assert_eq!((url.user, url.password, url.address.port), (None, Some(b"secret".to_vec()), 1));
        }
        for text in ["http://host", "redis://", "redis://host:0", "redis://host/x", "redis://host?db=x", "a@b:1"] {
            assert!(text.parse::<Endpoint>().is_err(), "{text}");
        }
    }
}
