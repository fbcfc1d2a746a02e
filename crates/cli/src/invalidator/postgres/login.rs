//! Opens a connection to PostgreSQL as libpq does. Passwords and certificates are read each time, so they can be replaced.

use std::io;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use bytes::BytesMut;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use russet_invalidator::postgres::{APPLICATION_NAME, Host, SslMode, Target};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::connection::Connection;
use super::tls::Tls;
use crate::admin::address::Address;
use crate::admin::{Error, ErrorKind, Fault, Result, Stream, bail};
use crate::base::disk::reason;
use crate::endpoint::connect_tcp;
use crate::password_file::PasswordFile;
use crate::text_file;

const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
/// Keepalive probes end a wait without a timeout, such as that for a new slot, if the database's machine is gone.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// These fix the text form of values, and override defaults of the role that would break the queries.
const SESSION_SETTINGS: [(&str, &str); 13] = [
    ("application_name", APPLICATION_NAME),
    ("client_encoding", "UTF8"),
    ("DateStyle", "ISO"),
    ("IntervalStyle", "postgres"),
    ("TimeZone", "UTC"),
    ("bytea_output", "hex"),
    ("extra_float_digits", "1"),
    ("search_path", "pg_catalog"),
    ("default_transaction_isolation", "read committed"),
    ("statement_timeout", "0"),
    ("lock_timeout", "0"),
    ("jit", "off"),
    // A frozen instance loses the slot after this time.
    ("wal_sender_timeout", "30s"),
];

pub(crate) struct Login {
    pub(crate) target: Target,
    password_file: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Queries,
    Replication,
}

struct Opened {
    stream: Box<dyn Stream>,
    /// Has the server shown a trusted certificate?
    is_verified: bool,
}

impl Login {
    pub(crate) fn new(url: &str, password_file: Option<PathBuf>) -> std::result::Result<Login, String> {
        Ok(Login { target: Target::parse(url, |name| std::env::var(name).ok())?, password_file })
    }

    pub(crate) async fn connect(&self, host: &Host, mode: Mode) -> Result<Connection> {
        let tls = if host.is_socket() { None } else { Tls::load(&self.target)? };
        let opened = timeout(Duration::from_secs(self.target.timeout_seconds), open(host, tls.as_ref())).await;
        let Opened { stream, is_verified } = opened.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
            // rustls reports a rejected certificate as invalid data.
            let is_final = error.kind() == io::ErrorKind::InvalidData;
            let kind = if is_final { ErrorKind::Other } else { ErrorKind::Connection(Fault::Other) };
            Error::new(kind, format!("cannot connect to the database at {host}: {}", reason(&error)))
        })?;
        let mut connection = Connection::new(stream, host.clone(), REPLY_TIMEOUT);
        let mut parameters = vec![("user", &*self.target.user), ("database", &*self.target.database)];
        parameters.extend(SESSION_SETTINGS);
        if mode == Mode::Replication {
            parameters.push(("replication", "database"));
        }
        connection.send(|out| frontend::startup_message(parameters, out)).await?;
        self.authenticate(&mut connection, is_verified).await?;
        Ok(connection)
    }

    async fn authenticate(&self, connection: &mut Connection, is_verified: bool) -> Result<()> {
        let host = connection.host.clone();
        let mut scram = None;
        loop {
            match connection.message().await? {
                Some(Message::AuthenticationCleartextPassword) => {
                    // Anyone on the path could send this request.
                    if !is_verified && !is_local(&host) && self.target.ssl_mode.is_none() {
                        bail!("{host} asks for the password in clear text; set sslmode, preferably to verify-full");
                    }
                    let password = self.password(&host)?;
                    connection.send(|out| frontend::password_message(&password, out)).await?;
                }
                Some(Message::AuthenticationMd5Password(request)) => {
                    let hash = md5_hash(self.target.user.as_bytes(), &self.password(&host)?, request.salt());
                    connection.send(|out| frontend::password_message(hash.as_bytes(), out)).await?;
                }
                Some(Message::AuthenticationSasl(_)) => {
                    let scram = scram.insert(ScramSha256::new(&self.password(&host)?, ChannelBinding::unsupported()));
                    connection.send(|out| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), out)).await?;
                }
                Some(Message::AuthenticationSaslContinue(challenge)) if let Some(scram) = &mut scram => {
                    scram.update(challenge.data()).map_err(|error| connection.io_error(&error))?;
                    connection.send(|out| frontend::sasl_response(scram.message(), out)).await?;
                }
                Some(Message::AuthenticationSaslFinal(proof)) if let Some(mut scram) = scram.take() => {
                    scram.finish(proof.data()).map_err(|error| connection.io_error(&error))?;
                }
                Some(Message::BackendKeyData(key)) => connection.pid = key.process_id(),
                Some(Message::ErrorResponse(body)) => return Err(connection.server_error(&body)),
                Some(Message::AuthenticationOk | Message::ParameterStatus(_) | Message::NoticeResponse(_)) => {}
                Some(Message::ReadyForQuery(_)) if scram.is_none() => return Ok(()),
                _ => bail!("{host} asks for an unsupported login; use a password or a client certificate"),
            }
        }
    }

    fn password(&self, host: &Host) -> Result<Vec<u8>> {
        if let Some(path) = &self.password_file {
            return Ok(PasswordFile::read(path)?.password);
        }
        if let Some(password) = &self.target.password {
            return Ok(password.clone().into_bytes());
        }
        if let Some(path) = file_or_default(self.target.passfile.as_deref(), ".pgpass") {
            if std::fs::metadata(&path).is_ok_and(|file| file.permissions().mode() & 0o077 != 0) {
                bail!("{}: other users can access the password file; run chmod 600 on it", path.display());
            }
            if let Some(password) = self.target.password_in(&String::from_utf8_lossy(&text_file::read(&path)?), host) {
                return Ok(password.into_bytes());
            }
        }
        bail!("{host} requires a password; set `database_password_file` or PGPASSWORD, or add a line to ~/.pgpass")
    }
}

/// The file that a parameter names, or else libpq's default in the home directory, if that exists.
pub(super) fn file_or_default(parameter: Option<&str>, default: &str) -> Option<PathBuf> {
    match parameter {
        Some(path) => Some(path.into()),
        None => std::env::home_dir().map(|home| home.join(default)).filter(|path| path.exists()),
    }
}

async fn open(host: &Host, tls: Option<&Tls>) -> io::Result<Opened> {
    let plain = |stream: Box<dyn Stream>| Ok(Opened { stream, is_verified: false });
    if host.is_socket() {
        return plain(Box::new(UnixStream::connect(format!("{}/.s.PGSQL.{}", host.name, host.port)).await?));
    }
    let mut stream = connect_tcp(&Address { host: host.name.clone(), port: host.port }).await?;
    SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE))?;
    let Some(tls) = tls else { return plain(Box::new(stream)) };
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    stream.write_all(&request).await?;
    // Read only this byte, so that nothing from before the handshake counts as encrypted.
    match stream.read_u8().await? {
        b'S' => Ok(Opened { stream: Box::new(tls.connect(host, stream).await?), is_verified: tls.verifies_server }),
        b'N' if tls.mode == SslMode::Prefer => plain(Box::new(stream)),
        b'N' => Err(io::Error::new(io::ErrorKind::InvalidData, "the server offers no TLS, which sslmode requires")),
        _ => Err(io::Error::other("invalid reply; is this PostgreSQL's port?")),
    }
}

fn is_local(host: &Host) -> bool {
    host.is_socket() || host.name == "localhost" || host.name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
