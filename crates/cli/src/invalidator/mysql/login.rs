//! Opens a connection to MySQL or MariaDB, with TLS if the server offers it, and logs in.

use std::io;

use aws_lc_rs::rsa::{OAEP_SHA1_MGF1SHA1, OaepPublicEncryptingKey, PublicEncryptingKey};
use mysql_common::auth::plugins::caching_sha2_password::scramble_sha256;
use mysql_common::auth::plugins::mysql_native_password::scramble_native;
use mysql_common::constants::CapabilityFlags;
use mysql_common::io::ParseBuf;
use mysql_common::packets::{AuthPlugin, AuthSwitchRequest, HandshakePacket, HandshakeResponse, SslRequest};
use russet_invalidator::target::{Host, SslMode};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject;
use tokio::net::UnixStream;

use super::connection::{Connection, END, OK, PACKET_BYTES_MAX};
use crate::admin::{Result, Stream, bail};
use crate::invalidator::login::{Login, open_tcp};
use crate::invalidator::socket::Socket;
use crate::invalidator::tls::Tls;

const CAPABILITIES: CapabilityFlags = CapabilityFlags::CLIENT_LONG_PASSWORD
    .union(CapabilityFlags::CLIENT_PROTOCOL_41)
    .union(CapabilityFlags::CLIENT_TRANSACTIONS)
    .union(CapabilityFlags::CLIENT_SECURE_CONNECTION)
    .union(CapabilityFlags::CLIENT_MULTI_STATEMENTS)
    .union(CapabilityFlags::CLIENT_MULTI_RESULTS)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH_LENENC_CLIENT_DATA);
/// `utf8mb4_general_ci`.
const COLLATION: u8 = 45;
/// Settings that override defaults which would break the queries. An open transaction would fix MariaDB's snapshot
/// position, and keep the metadata locks of the tables that were read.
const SESSION_SETTINGS: &str = "SET NAMES utf8mb4, autocommit = 1, sql_mode = '', sql_quote_show_create = 1, \
                                sql_select_limit = 18446744073709551615, sql_big_selects = 1, \
                                lock_wait_timeout = 10, time_zone = '+00:00'";

/// The messages of `caching_sha2_password`. Those of the server follow this byte.
const MORE_DATA: u8 = 0x01;
const KEY_REQUEST: u8 = 0x02;
const FAST_PATH_SUCCEEDED: u8 = 0x03;
const PASSWORD_NEEDED: u8 = 0x04;

/// The state of the password exchange during a login.
struct Exchange<'a> {
    host: &'a Host,
    password: Vec<u8>,
    /// The server's latest challenge.
    nonce: Vec<u8>,
    /// Is this a Unix socket, or TLS?
    is_private: bool,
    may_reveal_password: bool,
}

pub(super) async fn connect(login: &Login, host: &Host) -> Result<Connection> {
    let mut connection = Connection::new(Socket::new(login.limit(host, open(host)).await?, host.clone()));
    let greeting = connection.reply().await?;
    let Ok(handshake) = ParseBuf(&greeting).parse::<HandshakePacket>(()) else {
        bail!("{host}: invalid greeting; is this MySQL's port?");
    };
    let mut capabilities = CAPABILITIES & handshake.capabilities();
    let mut tls = if host.is_socket() { None } else { Tls::load(&login.target)? };
    if !handshake.capabilities().contains(CapabilityFlags::CLIENT_SSL)
        && tls.take().is_some_and(|tls| tls.mode > SslMode::Prefer)
    {
        bail!("{host} offers no TLS, which the URL requires");
    }
    if let Some(tls) = &tls {
        capabilities |= CapabilityFlags::CLIENT_SSL;
        connection.send_message(&SslRequest::new(capabilities, PACKET_BYTES_MAX as u32, COLLATION)).await?;
        // The new socket has an empty buffer, so that nothing from before the handshake counts as encrypted.
        let stream = login.limit(host, tls.connect(host, connection.socket.stream)).await?;
        connection.socket = Socket::new(Box::new(stream), host.clone());
    }
    let mut exchange = Exchange {
        host,
        password: login.password()?.unwrap_or_default(),
        nonce: handshake.nonce(),
        is_private: host.is_socket() || tls.is_some(),
        may_reveal_password: login.may_reveal_password(host, tls.is_some_and(|tls| tls.verifies_server)),
    };
    // The server's default need not be the user's method. It switches to that one.
    let plugin = match handshake.auth_plugin() {
        Some(AuthPlugin::CachingSha2Password) => AuthPlugin::CachingSha2Password,
        _ => AuthPlugin::MysqlNativePassword,
    };
    let response = HandshakeResponse::new(
        Some(exchange.first_answer(&plugin)?),
        (8, 0, 0),
        Some(login.target.user.as_bytes()),
        None::<&[u8]>,
        Some(plugin),
        capabilities,
        None,
        PACKET_BYTES_MAX as u32,
    );
    connection.send_message(&response).await?;
    exchange.finish(&mut connection).await?;
    connection.query(SESSION_SETTINGS).await?;
    Ok(connection)
}

async fn open(host: &Host) -> io::Result<Box<dyn Stream>> {
    if host.is_socket() {
        Ok(Box::new(UnixStream::connect(&host.name).await?))
    } else {
        Ok(Box::new(open_tcp(host).await?))
    }
}

impl Exchange<'_> {
    async fn finish(&mut self, connection: &mut Connection) -> Result<()> {
        loop {
            let packet = connection.reply().await?;
            let answer = match packet[..] {
                [OK, ..] => return Ok(()),
                [END, ..] if let Ok(switch) = ParseBuf(&packet).parse::<AuthSwitchRequest>(()) => {
                    self.nonce = switch.plugin_data().to_vec();
                    self.first_answer(&switch.auth_plugin())?
                }
                [MORE_DATA, FAST_PATH_SUCCEEDED] => continue,
                [MORE_DATA, PASSWORD_NEEDED] if self.is_private => self.revealed_password()?,
                [MORE_DATA, PASSWORD_NEEDED] => vec![KEY_REQUEST],
                [MORE_DATA, ref key @ ..] => self.encrypted_password(key)?,
                _ => return Err(connection.socket.failure("unexpected reply to the login")),
            };
            connection.send(&answer).await?;
        }
    }

    fn first_answer(&self, plugin: &AuthPlugin) -> Result<Vec<u8>> {
        match (plugin, self.nonce.first_chunk()) {
            (AuthPlugin::MysqlNativePassword, Some(nonce)) => {
                Ok(scramble_native(nonce, &self.password).map_or_else(Vec::new, Vec::from))
            }
            (AuthPlugin::CachingSha2Password, Some(nonce)) => {
                // The server needs the password only after its restart. A login must not work until then, and fail
                // later.
                self.revealed_password()?;
                Ok(scramble_sha256(nonce, &self.password).map_or_else(Vec::new, Vec::from))
            }
            (AuthPlugin::MysqlClearPassword, _) if self.is_private => self.revealed_password(),
            _ => bail!(
                "{} asks for the login {}; use caching_sha2_password, mysql_native_password, or \
                 mysql_clear_password with TLS",
                self.host,
                plugin.as_bytes().escape_ascii()
            ),
        }
    }

    fn revealed_password(&self) -> Result<Vec<u8>> {
        if !self.may_reveal_password {
            bail!("{} may ask for the password itself; add ssl-mode to the URL, preferably VERIFY_IDENTITY", self.host);
        }
        Ok([&self.password[..], &[0]].concat())
    }

    /// The RSA code of `mysql_common` panics at a malformed key.
    fn encrypted_password(&self, key: &[u8]) -> Result<Vec<u8>> {
        let masked = self.revealed_password()?.into_iter().zip(self.nonce.iter().cycle());
        let masked: Vec<u8> = masked.map(|(byte, mask)| byte ^ mask).collect();
        let encrypt = || {
            let key = PublicEncryptingKey::from_der(&SubjectPublicKeyInfoDer::from_pem_slice(key).ok()?).ok()?;
            let key = OaepPublicEncryptingKey::new(key).ok()?;
            let mut encrypted = vec![0; key.ciphertext_size()];
            key.encrypt(&OAEP_SHA1_MGF1SHA1, &masked, &mut encrypted, None).ok()?;
            Some(encrypted)
        };
        encrypt()
            .ok_or_else(|| format!("{}: cannot encrypt the password with the server's key; use TLS", self.host).into())
    }
}
