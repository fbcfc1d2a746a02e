//! A connection to a read replica of PostgreSQL.

use russet_invalidator::postgres::{Server, parse_position};
use russet_invalidator::source::Position;
use russet_invalidator::target::Host;

use super::connection::Connection;
use super::control::Control;
use super::login::{Mode, connect};
use crate::admin::{Result, bail};
use crate::invalidator::database::Replica;
use crate::invalidator::login::Login;

pub(in crate::invalidator) struct Standby {
    connection: Connection,
    /// As it was when the connection was opened.
    is_standby: bool,
}

impl Replica<Control> for Standby {
    /// A standby on an older timeline may have lost transactions.
    async fn open(login: &Login, primary: &Server) -> Result<Standby> {
        let host = &login.target.hosts[0];
        let mut connection = connect(login, host, Mode::Queries).await?;
        let [is_standby] = connection.values("SELECT pg_is_in_recovery()").await?;
        // No function shows a standby's present timeline to an ordinary role.
        let [system_id, timeline, _, _] =
            connect(login, host, Mode::Replication).await?.values("IDENTIFY_SYSTEM").await?;
        if system_id != primary.system_id {
            bail!("{host} is no physical replica of the primary; correct `replicas`");
        }
        if timeline.parse().ok().map(|timeline: u32| format!("{timeline:08X}")) != primary.timeline {
            bail!("{host} does not follow the primary's timeline");
        }
        Ok(Standby { connection, is_standby: is_standby == "t" })
    }

    fn host(&self) -> &Host {
        &self.connection.socket.host
    }

    fn is_primary(&self) -> bool {
        !self.is_standby
    }

    async fn replayed(&mut self) -> Result<Position> {
        let sql = if self.is_standby {
            "SELECT pg_last_wal_replay_lsn() WHERE pg_is_in_recovery()"
        } else {
            "SELECT pg_current_wal_flush_lsn()"
        };
        let rows = self.connection.query(sql).await?;
        let position = rows.into_iter().flatten().flatten().find_map(|text| parse_position(&text));
        position.ok_or_else(|| self.connection.socket.failure("the replica has been promoted"))
    }
}
