//! The parts of a login that all databases share. Passwords and certificates are read each time, so they can be
//! replaced.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use russet_invalidator::target::{Host, Target};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::admin::address::Address;
use crate::admin::{Error, ErrorKind, Fault, Result};
use crate::base::disk::reason;
use crate::endpoint::connect_tcp;
use crate::password_file::PasswordFile;

/// Keepalive probes end a wait without a timeout, such as that for a new slot, if the database's machine is gone.
const KEEPALIVE: Duration = Duration::from_secs(15);

pub(super) struct Login {
    pub(super) target: Target,
    password_file: Option<PathBuf>,
}

impl Login {
    pub(super) fn new(url: &str, password_file: Option<PathBuf>) -> std::result::Result<Login, String> {
        Ok(Login { target: Target::parse(url, |name| std::env::var(name).ok())?, password_file })
    }

    /// From `database_password_file`, the URL or the environment.
    pub(super) fn password(&self) -> Result<Option<Vec<u8>>> {
        match &self.password_file {
            Some(path) => Ok(Some(PasswordFile::read(path)?.password)),
            None => Ok(self.target.password.clone().map(String::into_bytes)),
        }
    }

    /// May this host learn the password itself? Anyone on the path could ask for it, so the server must have shown a
    /// trusted certificate, or the user must have chosen a TLS mode.
    pub(super) fn may_reveal_password(&self, host: &Host, is_verified: bool) -> bool {
        let is_loopback = host.name == "localhost" || host.name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        is_verified || host.is_socket() || is_loopback || self.target.ssl_mode.is_some()
    }

    /// Runs a step of connecting within the URL's timeout.
    pub(super) async fn limit<T>(&self, host: &Host, step: impl Future<Output = io::Result<T>>) -> Result<T> {
        let finished = timeout(Duration::from_secs(self.target.timeout_seconds), step).await;
        finished.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
            // rustls reports a rejected certificate as invalid data.
            let is_final = error.kind() == io::ErrorKind::InvalidData;
            let kind = if is_final { ErrorKind::Other } else { ErrorKind::Connection(Fault::Other) };
            Error::new(kind, format!("cannot connect to the database at {host}: {}", reason(&error)))
        })
    }
}

pub(super) async fn open_tcp(host: &Host) -> io::Result<TcpStream> {
    let stream = connect_tcp(&Address { host: host.name.clone(), port: host.port }).await?;
    SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE))?;
    Ok(stream)
}

/// The file that a parameter names, or else libpq's default in the home directory, if that exists.
pub(super) fn file_or_default(parameter: Option<&str>, default: &str) -> Option<PathBuf> {
    match parameter {
        Some(path) => Some(path.into()),
        None => std::env::home_dir().map(|home| home.join(default)).filter(|path| path.exists()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_server_may_learn_the_password() {
        let may_reveal = |url: &str, is_verified| {
            let login = Login { target: Target::parse(url, |_| None).expect(url), password_file: None };
            login.may_reveal_password(&login.target.hosts[0], is_verified)
        };
        assert!(!may_reveal("postgres://u@db/shop", false) && !may_reveal("mysql://u@192.0.2.1/shop", false));
        assert!(may_reveal("postgres://u@db/shop", true));
        for url in ["mysql://u@db?ssl-mode=REQUIRED", "mysql://u@[::1]", "postgres://u@localhost"] {
            assert!(may_reveal(url, false), "{url}");
        }
    }
}
