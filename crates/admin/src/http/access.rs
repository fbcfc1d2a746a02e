//! Decides from a request's connection and headers whether it may reach the metrics or the console.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use hyper::StatusCode;
use hyper::header::HeaderMap;

use super::message::{Refusal, Result, header};
use crate::config::{MetricsAuth, ProtectedFrom, TlsAuthClients};
use crate::state::Server;

const PROXY_HEADERS: [&str; 5] = ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-real-ip", "via"];

/// The sender of a request.
#[derive(Clone, Copy)]
pub(super) struct Caller {
    pub(super) addr: SocketAddr,
    pub(super) laddr: SocketAddr,
    /// Whether the sender presented a trusted client certificate.
    pub(super) has_certificate: bool,
}

impl Caller {
    /// Returns the `Caller` to which access rules are applied for one request. A local proxy or sidecar relays requests
    /// from anywhere, so the address of a relayed request is unknown and must not count as loopback.
    pub(super) fn for_request(mut self, headers: &HeaderMap) -> Caller {
        let is_relayed = !self.laddr.ip().is_loopback() || PROXY_HEADERS.iter().any(|name| headers.contains_key(*name));
        if self.is_local() && is_relayed {
            self.addr.set_ip(Ipv4Addr::UNSPECIFIED.into());
        }
        self
    }

    pub(super) fn is_local(&self) -> bool {
        self.addr.ip().is_loopback()
    }
}

/// The directives that govern access.
pub(super) struct Policy {
    console: ProtectedFrom,
    allowed_hosts: String,
    /// Does protected mode refuse remote clients?
    is_protected: bool,
    /// Does every TCP client need a certificate?
    requires_certificate: bool,
    /// Whether the console requires a user with a password. It does if clients can connect only over a Unix socket,
    /// because the HTTP port would otherwise bypass that socket's file permissions.
    pub(super) requires_password: bool,
    pub(super) metrics_auth: MetricsAuth,
    pub(super) is_https: bool,
    pub(super) tls_cluster: bool,
    pub(super) is_bus_authenticated: bool,
}

impl Policy {
    pub(super) fn of(server: &Server) -> Policy {
        let config = &server.config;
        Policy {
            console: config.http_console,
            allowed_hosts: format!(
                "localhost {} {}",
                config.http_allowed_hosts.display(),
                config.cluster_announce_hostname.display()
            ),
            is_protected: config.protected_mode && server.acl.default_user().no_password,
            requires_certificate: config.port == 0
                && config.tls_port != 0
                && config.tls_auth_clients == TlsAuthClients::Yes,
            requires_password: config.bind.0.is_empty() || (config.port, config.tls_port) == (0, 0),
            metrics_auth: config.http_metrics_auth,
            is_https: config.http_tls,
            tls_cluster: config.tls_cluster,
            is_bus_authenticated: config.is_bus_authenticated(),
        }
    }

    pub(super) fn admit_scrape(&self, caller: Caller, headers: &HeaderMap) -> Result<()> {
        // The Host header is checked only on loopback, because remote scrapers use whichever name their service
        // discovery yields.
        if caller.laddr.ip().is_loopback() {
            self.check_host(headers)?;
        }
        self.check_protected_mode(caller)
    }

    /// Whether the caller could not reach a user without a password on the client ports, for lack of a certificate or
    /// because there is only a Unix socket.
    pub(super) fn lacks_client_access(&self, caller: Caller) -> bool {
        self.requires_password || (self.requires_certificate && !caller.has_certificate)
    }

    pub(super) fn admit_browser(&self, caller: Caller, headers: &HeaderMap) -> Result<()> {
        match self.console {
            ProtectedFrom::No => return forbid("The console is disabled; see http-console"),
            ProtectedFrom::Local if !caller.is_local() => {
                return forbid("The console is served only to loopback; use a tunnel, or set http-console yes");
            }
            _ => {}
        }
        self.check_protected_mode(caller)?;
        if self.requires_certificate && !caller.has_certificate {
            return forbid(
                "This server requires client certificates: the console needs http-tls yes and a certificate in the browser",
            );
        }
        self.check_host(headers)
    }

    fn check_protected_mode(&self, caller: Caller) -> Result<()> {
        if self.is_protected && !caller.is_local() {
            return forbid("Protected mode admits only loopback clients; set a password for the default user");
        }
        Ok(())
    }

    /// Prevents DNS rebinding, in which a foreign page points its own name at this server. IP addresses cannot be rebound.
    fn check_host(&self, headers: &HeaderMap) -> Result<()> {
        let authority = header(headers, "host").unwrap_or_default();
        let host = authority
            .rsplit_once(':')
            .filter(|(_, port)| port.parse::<u16>().is_ok())
            .map_or(authority, |(host, _)| host);
        let ipv6 = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')?.parse::<Ipv6Addr>().ok());
        let is_listed = self.allowed_hosts.split_ascii_whitespace().any(|name| name.eq_ignore_ascii_case(host));
        if is_listed || ipv6.is_some() || host.parse::<Ipv4Addr>().is_ok() {
            return Ok(());
        }
        forbid("The host name of this URL is not in http-allowed-hosts")
    }
}

/// Refuses cross-origin requests. The scheme is not compared, because a proxy that terminates TLS may have changed it.
pub(super) fn check_origin(headers: &HeaderMap) -> Result<()> {
    let is_own = |origin: &str| {
        origin.split_once("://").is_some_and(|(_, authority)| Some(authority) == header(headers, "host"))
    };
    let is_same_site = matches!(header(headers, "sec-fetch-site"), None | Some("same-origin" | "none"));
    if is_same_site && header(headers, "origin").is_none_or(is_own) {
        return Ok(());
    }
    forbid("Cross-origin requests are not allowed")
}

pub(super) fn forbid<T>(message: &str) -> Result<T> {
    Err(Refusal::new(StatusCode::FORBIDDEN, message))
}
