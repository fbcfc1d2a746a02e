//! Opens a connection to PostgreSQL as libpq does.

use std::io;
use std::os::unix::fs::PermissionsExt;

use bytes::BytesMut;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use russet_invalidator::postgres::APPLICATION_NAME;
use russet_invalidator::target::{Host, SslMode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use super::connection::Connection;
use crate::admin::{Result, Stream, bail};
use crate::invalidator::login::{Login, file_or_default, open_tcp};
use crate::invalidator::socket::Socket;
use crate::invalidator::tls::Tls;
use crate::text_file;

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

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Queries,
    Replication,
}

struct Opened {
    stream: Box<dyn Stream>,
    /// Has the server shown a trusted certificate?
    is_verified: bool,
}

pub(super) async fn connect(login: &Login, host: &Host, mode: Mode) -> Result<Connection> {
    let tls = if host.is_socket() { None } else { Tls::load(&login.target)? };
    let Opened { stream, is_verified } = login.limit(host, open(host, tls.as_ref())).await?;
    let mut connection = Connection { socket: Socket::new(stream, host.clone()), pid: 0 };
    let mut parameters = vec![("user", &*login.target.user), ("database", &*login.target.database)];
    parameters.extend(SESSION_SETTINGS);
    if mode == Mode::Replication {
        parameters.push(("replication", "database"));
    }
    connection.socket.send(|out| frontend::startup_message(parameters, out)).await?;
    authenticate(login, &mut connection, is_verified).await?;
    Ok(connection)
}

async fn authenticate(login: &Login, connection: &mut Connection, is_verified: bool) -> Result<()> {
    let host = connection.socket.host.clone();
    let mut scram = None;
    loop {
        match connection.message().await? {
            Some(Message::AuthenticationCleartextPassword) => {
                if !login.may_reveal_password(&host, is_verified) {
                    bail!("{host} asks for the password in clear text; set sslmode, preferably to verify-full");
                }
                let password = password(login, &host)?;
                connection.socket.send(|out| frontend::password_message(&password, out)).await?;
            }
            Some(Message::AuthenticationMd5Password(request)) => {
                let hash = md5_hash(login.target.user.as_bytes(), &password(login, &host)?, request.salt());
                connection.socket.send(|out| frontend::password_message(hash.as_bytes(), out)).await?;
            }
            Some(Message::AuthenticationSasl(_)) => {
                let scram = scram.insert(ScramSha256::new(&password(login, &host)?, ChannelBinding::unsupported()));
                connection
                    .socket
                    .send(|out| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), out))
                    .await?;
            }
            Some(Message::AuthenticationSaslContinue(challenge)) if let Some(scram) = &mut scram => {
                scram.update(challenge.data()).map_err(|error| connection.socket.io_error(&error))?;
                connection.socket.send(|out| frontend::sasl_response(scram.message(), out)).await?;
            }
            Some(Message::AuthenticationSaslFinal(proof)) if let Some(mut scram) = scram.take() => {
                scram.finish(proof.data()).map_err(|error| connection.socket.io_error(&error))?;
            }
            Some(Message::BackendKeyData(key)) => connection.pid = key.process_id(),
            Some(Message::ErrorResponse(body)) => return Err(connection.server_error(&body)),
            Some(Message::AuthenticationOk | Message::ParameterStatus(_) | Message::NoticeResponse(_)) => {}
            Some(Message::ReadyForQuery(_)) if scram.is_none() => return Ok(()),
            _ => bail!("{host} asks for an unsupported login; use a password or a client certificate"),
        }
    }
}

fn password(login: &Login, host: &Host) -> Result<Vec<u8>> {
    if let Some(password) = login.password()? {
        return Ok(password);
    }
    if let Some(path) = file_or_default(login.target.passfile.as_deref(), ".pgpass") {
        if std::fs::metadata(&path).is_ok_and(|file| file.permissions().mode() & 0o077 != 0) {
            bail!("{}: other users can access the password file; run chmod 600 on it", path.display());
        }
        if let Some(password) = login.target.password_in(&String::from_utf8_lossy(&text_file::read(&path)?), host) {
            return Ok(password.into_bytes());
        }
    }
    bail!("{host} requires a password; set `database_password_file` or PGPASSWORD, or add a line to ~/.pgpass")
}

async fn open(host: &Host, tls: Option<&Tls>) -> io::Result<Opened> {
    let plain = |stream: Box<dyn Stream>| Ok(Opened { stream, is_verified: false });
    if host.is_socket() {
        return plain(Box::new(UnixStream::connect(format!("{}/.s.PGSQL.{}", host.name, host.port)).await?));
    }
    let mut stream = open_tcp(host).await?;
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
