//! Notifies the supervisor that started this process when the server is ready. systemd is notified by a datagram, and
//! upstart by the process stopping itself. INFO reports the result of `Supervisor::name`.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixDatagram;

use crate::base::disk::reason;
use crate::base::log;
use crate::config::Supervised;

use super::sys;

/// The supervisor of this process, according to the configuration and the environment.
pub(super) struct Supervisor {
    wanted: Supervised,
    /// The address that systemd listens on.
    notify_socket: Option<OsString>,
    is_upstart_job: bool,
}

impl Supervisor {
    /// Reads the environment.
    pub(super) fn find(wanted: Supervised) -> Supervisor {
        Supervisor {
            wanted,
            notify_socket: std::env::var_os("NOTIFY_SOCKET"),
            is_upstart_job: std::env::var_os("UPSTART_JOB").is_some(),
        }
    }

    /// The supervisor's name in INFO's process_supervised.
    pub(super) fn name(&self) -> &'static str {
        match self.wanted {
            Supervised::Upstart | Supervised::Auto if self.is_upstart_job => "upstart",
            Supervised::Systemd | Supervised::Auto if self.notify_socket.is_some() => "systemd",
            _ => "no",
        }
    }

    /// Whether the process has a supervisor. If so, the server must not daemonize, because the supervisor tracks this
    /// process.
    pub(super) fn is_present(&self) -> bool {
        self.name() != "no"
    }

    /// Notifies the supervisor that loading begins. Under upstart, the process stops itself with SIGSTOP; upstart then
    /// considers it ready and resumes it.
    pub(super) fn begin(&self) {
        match self.name() {
            "upstart" => {
                log::notice("supervised by upstart, will stop to signal readiness.");
                sys::stop_self();
            }
            "systemd" => {
                log::notice(
                    "Supervised by systemd. Please make sure you set appropriate values for TimeoutStartSec and \
                     TimeoutStopSec in your service unit.",
                );
                self.notify("STATUS=Redis is loading...\n");
            }
            _ => match self.wanted {
                Supervised::Upstart => log::warning("upstart supervision requested, but UPSTART_JOB not found!"),
                Supervised::Systemd => log::warning("systemd supervision error: NOTIFY_SOCKET not found!"),
                Supervised::Auto | Supervised::No => {}
            },
        }
    }

    /// Announces that clients are served.
    pub(super) fn ready(&self) {
        self.notify("STATUS=Ready to accept connections\n");
        self.notify("READY=1\n");
    }

    /// Announces that the process is about to exit.
    pub(super) fn stopping(&self) {
        self.notify("STOPPING=1\n");
    }

    fn notify(&self, state: &str) {
        let Some(address) = self.notify_socket.as_ref() else { return };
        if self.name() != "systemd" {
            return;
        }
        if let Err(error) = send(address.as_bytes(), state) {
            log::warning(&format!("systemd supervision error: can't send to NOTIFY_SOCKET: {}", reason(&error)));
        }
    }
}

/// Sends a datagram to the socket at a path, or to an abstract name, which begins with `@`.
fn send(address: &[u8], text: &str) -> io::Result<()> {
    use std::os::unix::net::SocketAddr;
    let address = match address {
        [b'@', name @ ..] => sys::abstract_address(name)?,
        path => SocketAddr::from_pathname(std::ffi::OsStr::from_bytes(path))?,
    };
    UnixDatagram::unbound()?.send_to_addr(text.as_bytes(), &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn supervisor(wanted: Supervised, notify_socket: Option<&str>, is_upstart_job: bool) -> Supervisor {
        Supervisor { wanted, notify_socket: notify_socket.map(OsString::from), is_upstart_job }
    }

    #[test]
    fn the_supervisor_is_detected_from_the_environment() {
        assert_eq!(supervisor(Supervised::No, Some("/s"), true).name(), "no");
        assert_eq!(supervisor(Supervised::Auto, Some("/s"), true).name(), "upstart");
        assert_eq!(supervisor(Supervised::Auto, Some("/s"), false).name(), "systemd");
        assert_eq!(supervisor(Supervised::Systemd, None, true).name(), "no");
        assert_eq!(supervisor(Supervised::Upstart, Some("/s"), false).name(), "no");
    }

    #[test]
    #[cfg(all(target_os = "linux", not(russet_portable)))]
    fn systemd_is_notified_through_an_abstract_socket() {
        use std::os::linux::net::SocketAddrExt;
        let name = format!("russet-supervisor-{}", std::process::id());
        let address = std::os::unix::net::SocketAddr::from_abstract_name(&name).expect("a name");
        let socket = UnixDatagram::bind_addr(&address).expect("a free name");
        let supervisor = supervisor(Supervised::Auto, Some(&format!("@{name}")), false);
        supervisor.ready();
        supervisor.stopping();
        for expected in ["STATUS=Ready to accept connections\n", "READY=1\n", "STOPPING=1\n"] {
            let mut bytes = [0; 64];
            let len = socket.recv(&mut bytes).expect("a datagram");
            assert_eq!(&bytes[..len], expected.as_bytes());
        }
    }
}
