//! A server as the command line names it: an address, or a `redis://` or `rediss://` URL.

use std::str::FromStr;

use percent_encoding::percent_decode_str;

use crate::admin::address::Address;

pub(super) const DEFAULT_PORT: u16 = 6379;

#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) address: Address,
    pub(super) user: Option<Vec<u8>>,
    pub(super) password: Option<Vec<u8>>,
    pub(super) tls: bool,
    pub(super) db: Option<u32>,
}

impl Endpoint {
    /// For commands that would otherwise seem to be limited to the URL's database.
    pub(super) fn require_no_db(&self) -> Result<(), String> {
        match self.db {
            None | Some(0) => Ok(()),
            Some(db) => Err(format!("this command cannot be limited to a database; remove /{db} from the URL")),
        }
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
        const INVALID: &str = "expected redis[s]://[[USER:]PASSWORD@]HOST[:PORT][/DB]";
        let Some((scheme, rest)) = text.split_once("://") else { return text.parse::<Address>().map(Endpoint::from) };
        let tls = match scheme.to_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return Err(INVALID),
        };
        // Splitting at the last @ keeps every part of an unescaped password out of the host, which messages name.
        let (credentials, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = credentials.split_once(':').unwrap_or(("", credentials));
        let [user, password] =
            [user, password].map(|part| (!part.is_empty()).then(|| percent_decode_str(part).collect()));
        let (host, db) = rest.split_once('/').unwrap_or((rest, ""));
        if host.contains(['?', '#']) {
            return Err(INVALID);
        }
        let has_port = host.contains(':') && !host.ends_with(']');
        let address = if has_port { host.parse() } else { format!("{host}:{DEFAULT_PORT}").parse() };
        let db = (!db.is_empty()).then(|| db.parse()).transpose().map_err(|_| INVALID)?;
        Ok(Endpoint { address: address.map_err(|_| INVALID)?, user, password, tls, db })
    }
}

/// Parses an argument that is a node's ID or address. Of a URL, only the address is kept.
pub(super) fn parse_node(text: &str) -> Result<String, &'static str> {
    if text.contains(['/', '@']) { Ok(text.parse::<Endpoint>()?.address.to_string()) } else { Ok(text.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_an_address_credentials_and_a_database() {
        let url: Endpoint = "rediss://shop:a%20b@/:c@[::1]/3".parse().expect("a URL");
        assert_eq!((url.address.to_string().as_str(), url.tls, url.db), ("[::1]:6379", true, Some(3)));
        assert_eq!((url.user, url.password), (Some(b"shop".to_vec()), Some(b"a b@/:c".to_vec())));
        for text in ["redis://secret@host:1", "redis://:secret@host:1/"] {
            let url: Endpoint = text.parse().expect(text);
            assert_eq!((url.user, url.password, url.address.port), (None, Some(b"secret".to_vec()), 1));
        }
        for text in ["http://host", "redis://", "redis://host:0", "redis://host/x", "redis://host?password=a", "a@b:1"]
        {
            assert!(text.parse::<Endpoint>().is_err(), "{text}");
        }
    }
}
