//! Listening sockets: TCP on several addresses, and a Unix socket.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use mio::event::Source;
use mio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use socket2::{Domain, Protocol, SockAddr, Socket, TcpKeepalive, Type};

use crate::base::disk::reason;
use crate::base::log;
use crate::config::{Config, Text};

use crate::sys;

/// The protocol of a listener's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Tcp,
    Tls,
    Unix,
    /// The cluster bus, between the nodes of a cluster.
    Bus,
}

/// A listening socket.
pub(crate) enum Listener {
    Tcp(TcpListener),
    Tls(TcpListener),
    Unix(UnixListener, String),
    /// The cluster bus.
    Bus(TcpListener),
}

/// An accepted connection.
pub(crate) enum Stream {
    Tcp(TcpStream, SocketAddr),
    Tls(TcpStream, SocketAddr),
    Unix(UnixStream, String),
    /// A connection of the cluster bus.
    Bus(TcpStream, SocketAddr),
}

impl Kind {
    /// The regular port and the proxy port for `Tcp` or `Tls`.
    pub(crate) fn ports(self, config: &Config) -> [u16; 2] {
        if self == Kind::Tls { [config.tls_port, config.tls_proxy_port] } else { [config.port, config.proxy_port] }
    }
}

impl Listener {
    /// Accepts the next waiting connection.
    pub(crate) fn accept(&self) -> io::Result<Stream> {
        match self {
            Listener::Tcp(listener) => listener.accept().map(|(stream, addr)| Stream::Tcp(stream, addr)),
            Listener::Tls(listener) => listener.accept().map(|(stream, addr)| Stream::Tls(stream, addr)),
            Listener::Bus(listener) => listener.accept().map(|(stream, addr)| Stream::Bus(stream, addr)),
            Listener::Unix(listener, path) => listener.accept().map(|(stream, _)| Stream::Unix(stream, path.clone())),
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        match self {
            Listener::Tcp(_) => Kind::Tcp,
            Listener::Tls(_) => Kind::Tls,
            Listener::Unix(..) => Kind::Unix,
            Listener::Bus(_) => Kind::Bus,
        }
    }

    /// The listener's port; zero for a Unix socket.
    pub(crate) fn port(&self) -> u16 {
        match self {
            Listener::Tcp(listener) | Listener::Tls(listener) | Listener::Bus(listener) => {
                listener.local_addr().map_or(0, |addr| addr.port())
            }
            Listener::Unix(..) => 0,
        }
    }

    /// Whether this is a listener of the cluster bus that other machines may reach.
    pub(crate) fn is_reachable_bus(&self) -> bool {
        let Listener::Bus(listener) = self else { return false };
        listener.local_addr().is_ok_and(|address| !address.ip().is_loopback())
    }

    /// The socket, for the poll.
    pub(crate) fn source(&mut self) -> &mut dyn Source {
        match self {
            Listener::Tcp(listener) | Listener::Tls(listener) | Listener::Bus(listener) => listener,
            Listener::Unix(listener, _) => listener,
        }
    }
}

/// Listens on the port of this kind at every address of `bind`, or on the Unix socket.
pub(crate) fn listen(kind: Kind, config: &Config) -> io::Result<Vec<Listener>> {
    match kind {
        Kind::Tcp => listen_on_ports(config, &kind.ports(config), Listener::Tcp),
        Kind::Tls => listen_on_ports(config, &kind.ports(config), Listener::Tls),
        Kind::Bus if !config.cluster_enabled => Ok(Vec::new()),
        Kind::Bus => listen_on_ports(config, &[config.bus_port()], Listener::Bus),
        Kind::Unix => Ok(listen_unix(config)?.into_iter().collect()),
    }
}

fn listen_on_ports(config: &Config, ports: &[u16], wrap: fn(TcpListener) -> Listener) -> io::Result<Vec<Listener>> {
    let mut listeners = Vec::new();
    for &port in ports {
        listeners.extend(listen_at(&config.bind.0, config, port, wrap)?);
    }
    Ok(listeners)
}

/// Listens at every address. An address that begins with `-` may be missing on this machine. An address of a
/// family that the kernel does not support may always be missing, so that `127.0.0.1 ::1` works without IPv6.
pub(super) fn listen_at<T>(
    addresses: &[Text],
    config: &Config,
    port: u16,
    kind: fn(TcpListener) -> T,
) -> io::Result<Vec<T>> {
    if port == 0 {
        return Ok(Vec::new());
    }
    let mut listeners = Vec::new();
    for address in addresses {
        let text = address.display();
        let (optional, name) = match text.strip_prefix('-') {
            Some(rest) => (true, rest),
            None => (false, text.as_ref()),
        };
        match listen_on(name, port, config) {
            Ok(listener) => listeners.push(kind(listener)),
            Err(error) => {
                log::warning(&format!(
                    "Warning: Could not create server TCP listening socket {name}:{port}: bind: {}",
                    reason(&error)
                ));
                if !may_be_absent(&error, optional) {
                    return Err(error);
                }
            }
        }
    }
    Ok(listeners)
}

/// May the server start without listening at an address whose bind failed with `error`? `optional` is true if the
/// address has the prefix `-`.
fn may_be_absent(error: &io::Error, optional: bool) -> bool {
    let unknown_family = [libc::EAFNOSUPPORT, libc::EPFNOSUPPORT, libc::ESOCKTNOSUPPORT, libc::EPROTONOSUPPORT];
    let is_unknown = error.raw_os_error().is_some_and(|code| unknown_family.contains(&code));
    is_unknown || (optional && error.kind() == io::ErrorKind::AddrNotAvailable)
}

/// Resolves `name`, an entry of the `bind` directive, to a socket address. If the name has several addresses, IPv4 is
/// preferred, because all clients try IPv4.
fn address_of(name: &str, port: u16) -> io::Result<SocketAddr> {
    let found: Vec<SocketAddr> = (name, port).to_socket_addrs()?.collect();
    let first = found.iter().find(|address| address.is_ipv4()).or(found.first());
    first.copied().ok_or_else(|| io::ErrorKind::AddrNotAvailable.into())
}

fn listen_on(name: &str, port: u16, config: &Config) -> io::Result<TcpListener> {
    let addr = match name {
        "*" => SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port),
        "::*" => SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), port),
        _ => address_of(name, port)?,
    };
    let protocol = if config.mptcp { sys::MPTCP } else { Protocol::TCP };
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(protocol))?;
    if addr.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    mark(&socket, config.socket_mark_id);
    if [Kind::Tcp, Kind::Tls].iter().any(|kind| kind.ports(config).contains(&port)) {
        set_client_options(&socket, config);
    }
    socket.bind(&addr.into())?;
    socket.listen(config.tcp_backlog)?;
    socket.set_nonblocking(true)?;
    Ok(TcpListener::from_std(socket.into()))
}

/// Sets `TCP_NODELAY` and `tcp-keepalive` on a client's socket, or on a listener whose connections inherit them, which
/// saves five system calls per connection. A connection still works if this fails.
pub(crate) fn set_client_options(socket: &Socket, config: &Config) {
    let _ = socket.set_tcp_nodelay(true);
    let time = Duration::from_secs(config.tcp_keepalive as u64);
    let probes = TcpKeepalive::new().with_time(time).with_interval((time / 3).max(Duration::from_secs(1)));
    let _ =
        if time.is_zero() { socket.set_keepalive(false) } else { socket.set_tcp_keepalive(&probes.with_retries(3)) };
}

/// Marks a socket for packet filters; accepted connections inherit the mark. If the server lacks the privilege, it
/// continues without the mark.
fn mark(socket: &Socket, id: u32) {
    if id == 0 {
        return;
    }
    if let Err(error) = sys::mark_socket(socket, id) {
        log::warning(&format!("Could not set socket-mark-id {id}: {}", reason(&error)));
    }
}

/// Warns if connections to other servers cannot start from `bind-source-addr`. Like Redis, the server accepts the value
/// nevertheless. A host name is not looked up, because that could take long.
pub(crate) fn warn_of_source_address(config: &Config) {
    let text = config.bind_source_addr.display();
    let is_name = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    let is_usable = match text.parse::<IpAddr>() {
        Ok(address) => UdpSocket::bind((address, 0)).is_ok(),
        Err(_) => is_name,
    };
    if !is_usable {
        log::warning(&format!("bind-source-addr is not a local address: {text}"));
    }
}

/// Listens on the Unix socket, if one is configured.
fn listen_unix(config: &Config) -> io::Result<Option<Listener>> {
    if config.unixsocket.is_empty() {
        return Ok(None);
    }
    let path = config.unixsocket.display().into_owned();
    let socket = bind_unix(&path, config)?;
    // A negative backlog selects the system's maximum.
    socket.listen(-1)?;
    Ok(Some(Listener::Unix(UnixListener::from_std(socket.into()), path)))
}

/// Creates the socket's file with its group and mode. Nobody can connect yet, whatever the umask has allowed.
fn bind_unix(path: &str, config: &Config) -> io::Result<Socket> {
    let address = SockAddr::unix(path)?;
    if has_listener(&address)? {
        let why = format!("another process listens on {path}. Stop it, or give this server its own unixsocket.");
        return Err(io::Error::new(io::ErrorKind::AddrInUse, why));
    }
    // An earlier process may have left its socket. If the file cannot be removed, `bind` fails and reports it.
    let _ = fs::remove_file(path);
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address)?;
    if !config.unixsocketgroup.is_empty() {
        let name = config.unixsocketgroup.display();
        let group = sys::group_id(&name).ok_or_else(|| io::Error::other(format!("no group '{name}'")))?;
        std::os::unix::fs::chown(path, None, Some(group))?;
    }
    if config.unixsocketperm != 0 {
        fs::set_permissions(path, fs::Permissions::from_mode(config.unixsocketperm))?;
    }
    Ok(socket)
}

/// Does a process listen on this Unix socket?
fn has_listener(address: &SockAddr) -> io::Result<bool> {
    let probe = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    probe.set_nonblocking(true)?;
    Ok(match probe.connect(address) {
        Ok(()) => true,
        // The listener's backlog is full.
        Err(error) => error.kind() == io::ErrorKind::WouldBlock,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unix_socket_has_its_mode_before_it_accepts_connections() {
        let path = std::env::temp_dir().join(format!("russet-mode-{}.sock", std::process::id()));
        let config = Config { unixsocketperm: 0o700, ..Config::default() };
        let _socket = bind_unix(&path.display().to_string(), &config).expect("a socket");
        let mode = fs::metadata(&path).expect("the socket's file").permissions().mode();
        let refusal = std::os::unix::net::UnixStream::connect(&path).err().map(|error| error.kind());
        fs::remove_file(&path).expect("the socket's file");
        assert_eq!(mode & 0o777, 0o700);
        assert_eq!(refusal, Some(io::ErrorKind::ConnectionRefused));
    }

    #[test]
    fn addresses_of_an_unsupported_family_are_skipped() {
        let error = io::Error::from_raw_os_error;
        // The error for `::1` on a kernel without IPv6, then the error where IPv6 is turned off.
        assert!(may_be_absent(&error(libc::EAFNOSUPPORT), false));
        assert!(!may_be_absent(&error(libc::EADDRNOTAVAIL), false));
        assert!(may_be_absent(&error(libc::EADDRNOTAVAIL), true));
        assert!(!may_be_absent(&error(libc::EADDRINUSE), true));
    }

    #[test]
    fn connections_inherit_the_current_options_of_their_listener() {
        let mut config = Config::default();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        for seconds in [300, 0, 60] {
            config.tcp_keepalive = seconds;
            set_client_options(&socket2::SockRef::from(&listener), &config);
            let _client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let accepted = Socket::from(listener.accept().unwrap().0);
            if !sys::INHERITS_TCP_OPTIONS {
                set_client_options(&accepted, &config);
            }
            assert!(accepted.tcp_nodelay().unwrap());
            assert_eq!(accepted.keepalive().unwrap(), seconds > 0);
            if seconds > 0 {
                assert_eq!(accepted.tcp_keepalive_time().unwrap().as_secs(), seconds as u64);
                assert_eq!(accepted.tcp_keepalive_interval().unwrap().as_secs(), seconds as u64 / 3);
            }
        }
    }

    #[test]
    fn a_hostname_resolves_to_its_ipv4_address() {
        assert_eq!(address_of("localhost", 1).ok(), Some(SocketAddr::from(([127, 0, 0, 1], 1))));
        assert_eq!(address_of("::1", 1).ok(), Some(SocketAddr::from((Ipv6Addr::LOCALHOST, 1))));
    }
}
