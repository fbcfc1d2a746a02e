//! The client's connection, and the state that it restores after a redirect or a disconnect. A command whose outcome is
//! unknown is never repeated.

use std::time::Duration;

use super::format::{Format, Printer};
use crate::admin::address::Address;
use crate::admin::{Connection, Connector, ErrorKind, Fault, Result, bail};
use crate::dialer::Dialer;
use crate::output::note;
use crate::reply::{self, Aggregate, Reply};

const REDIRECTS_MAX: usize = 16;

pub(super) struct Link {
    pub(super) dialer: Dialer,
    pub(super) address: Address,
    pub(super) db: u32,
    pub(super) is_resp3: bool,
    pub(super) follows_redirects: bool,
    connection: Option<Connection>,
    is_in_multi: bool,
    is_watching: bool,
}

impl Link {
    pub(super) fn new(dialer: Dialer, address: Address) -> Link {
        Link {
            dialer,
            address,
            db: 0,
            is_resp3: false,
            follows_redirects: true,
            connection: None,
            is_in_multi: false,
            is_watching: false,
        }
    }

    pub(super) async fn connection(&mut self) -> Result<&mut Connection> {
        let connection = self.take_connection().await?;
        Ok(self.connection.insert(connection))
    }

    pub(super) async fn take_connection(&mut self) -> Result<Connection> {
        if let Some(connection) = self.connection.take() {
            return Ok(connection);
        }
        let mut connection = self.dialer.connect(&self.address).await?;
        if self.db != 0 {
            connection.call(&["SELECT", &self.db.to_string()]).await?;
        }
        if self.is_resp3 {
            reply::send(&mut connection, &[b"HELLO", b"3"]).await?;
            if let Some(message) = Reply::read(&mut connection).await?.error() {
                return Err(connection.error_reply(&message));
            }
        }
        // There is no reply timeout, because commands may block.
        connection.timeout = Duration::MAX;
        Ok(connection)
    }

    /// Closes the connection. The next command reconnects.
    pub(super) fn disconnect(&mut self) {
        self.connection = None;
        self.is_in_multi = false;
        self.is_watching = false;
    }

    pub(super) fn is_in_transaction(&self) -> bool {
        self.is_in_multi || self.is_watching
    }

    pub(super) fn prompt(&self) -> String {
        let server =
            self.dialer.unix_socket.as_ref().map_or(self.address.to_string(), |path| path.display().to_string());
        let db = if self.db == 0 { String::new() } else { format!("[{}]", self.db) };
        format!("{server}{db}{}> ", if self.is_in_multi { "(TX)" } else { "" })
    }

    /// Runs a command, which must not be empty, and prints its replies.
    pub(super) async fn run(&mut self, printer: &Printer<'_>, words: &[Vec<u8>]) -> Result<()> {
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        let name = String::from_utf8_lossy(words[0]).to_uppercase();
        match self.converse(printer, &name, &words).await {
            Err(error) if error.is_connection_failure() => {
                let was_in_transaction = self.is_in_transaction();
                self.disconnect();
                // A successful SHUTDOWN closes the connection without a reply, so that is not an error.
                if name == "SHUTDOWN" && error.kind == ErrorKind::Connection(Fault::Closed) {
                    return Ok(());
                }
                Err(if was_in_transaction { error.with_hint("MULTI and WATCH no longer apply.") } else { error })
            }
            result => result,
        }
    }

    async fn converse(&mut self, printer: &Printer<'_>, name: &str, words: &[&[u8]]) -> Result<()> {
        let reply_count = match name {
            "SYNC" | "PSYNC" => bail!("{name} is not supported; `russet cluster backup` fetches a snapshot"),
            _ if self.is_in_multi => 1,
            "SUBSCRIBE" | "PSUBSCRIBE" | "SSUBSCRIBE" | "MONITOR" => usize::MAX,
            "UNSUBSCRIBE" | "PUNSUBSCRIBE" | "SUNSUBSCRIBE" => words.len() - 1,
            _ => 1,
        };
        let reply = self.request(printer, name, words).await?;
        self.track(name, words, &reply);
        printer.print(words, &reply)?;
        if reply.error().is_none() {
            for _ in 1..reply_count {
                printer.print(words, &Reply::read(self.connection().await?).await?)?;
            }
        }
        Ok(())
    }

    /// Sends a request and follows redirections. Returns the first reply that is not a redirection to follow.
    async fn request(&mut self, printer: &Printer<'_>, name: &str, words: &[&[u8]]) -> Result<Reply> {
        for _ in 0..REDIRECTS_MAX {
            let connection = self.connection().await?;
            reply::send(connection, words).await?;
            let mut reply = Reply::read(connection).await?;
            while reply.0[0].opens(Aggregate::Push) && !name.ends_with("SUBSCRIBE") {
                if printer.format == Format::Terminal {
                    printer.print(&[], &reply)?;
                }
                reply = Reply::read(connection).await?;
            }
            // Redirections are not followed in a transaction, because on another connection the command would run
            // outside it.
            let may_follow = self.follows_redirects && !self.is_in_transaction();
            let error = if may_follow { reply.error() } else { None };
            let error = error.unwrap_or_default();
            let [kind @ ("MOVED" | "ASK"), slot, target] = error.split(' ').collect::<Vec<_>>()[..] else {
                return Ok(reply);
            };
            let host = if target.rfind(':') == Some(0) { &self.address.host } else { "" };
            let Ok(address) = format!("{host}{target}").parse() else { return Ok(reply) };
            if printer.format == Format::Terminal {
                note(&format!("-> Redirected to slot [{slot}] located at {address}"));
            }
            // Connect with a new `Link` first, so that this one stays usable if the other node is down.
            let mut next = Link { db: self.db, is_resp3: self.is_resp3, ..Link::new(self.dialer.clone(), address) };
            next.dialer.unix_socket = None;
            let connection = next.connection().await?;
            if kind == "ASK" {
                connection.call(&["ASKING"]).await?;
            }
            *self = next;
        }
        bail!("the command was redirected {REDIRECTS_MAX} times; run `russet cluster check {}`", self.address)
    }

    fn track(&mut self, name: &str, words: &[&[u8]], reply: &Reply) {
        if reply.error().is_some_and(|error| name != "EXEC" || error.starts_with("ERR")) {
            return;
        }
        match (name, &words[1..]) {
            ("EXEC" | "DISCARD", _) => {
                self.is_in_multi = false;
                self.is_watching = false;
            }
            ("RESET", _) => {
                self.is_in_multi = false;
                self.is_watching = false;
                self.db = 0;
                self.is_resp3 = false;
                self.dialer = self.dialer.with_credentials(None);
            }
            _ if self.is_in_multi => {}
            ("MULTI", _) => self.is_in_multi = true,
            ("WATCH" | "UNWATCH", _) => self.is_watching = name == "WATCH",
            ("SELECT", [db]) => self.db = String::from_utf8_lossy(db).parse().unwrap_or(self.db),
            ("AUTH", [password]) => self.track(name, &[b"AUTH", b"default", password], reply),
            ("AUTH", [user, password]) => {
                self.dialer = self.dialer.with_credentials(Some((user.to_vec(), password.to_vec())))
            }
            ("HELLO", [version, options @ ..]) => {
                self.is_resp3 = version == b"3";
                if let Some(auth) = options.windows(3).find(|option| option[0].eq_ignore_ascii_case(b"AUTH")) {
                    self.track("AUTH", auth, reply);
                }
            }
            _ => {}
        }
    }
}
