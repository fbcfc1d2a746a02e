//! A connection to a read replica. A listed replica may also be the primary itself, as after its promotion.

use russet_invalidator::postgres::{Host, Server, parse_position};
use russet_invalidator::source::Position;

use super::connection::Connection;
use super::login::{Login, Mode};
use crate::admin::{Result, bail};

pub(crate) struct Replica {
    connection: Connection,
    /// As it was when the connection was opened.
    pub(super) is_standby: bool,
}

impl Replica {
    /// Fails unless the server has the primary's history. A standby on an older timeline may have lost transactions.
    pub(crate) async fn open(login: &Login, primary: &Server) -> Result<Replica> {
        let host = &login.target.hosts[0];
        let mut connection = login.connect(host, Mode::Queries).await?;
        let [is_standby] = connection.values("SELECT pg_is_in_recovery()").await?;
        // No function shows a standby's present timeline to an ordinary role.
        let [system_id, timeline, _, _] =
            login.connect(host, Mode::Replication).await?.values("IDENTIFY_SYSTEM").await?;
        if system_id != primary.system_id {
            bail!("{host} is no physical replica of the primary; correct `replicas`");
        }
        if timeline.parse().ok().map(|timeline: u32| format!("{timeline:08X}")) != primary.timeline {
            bail!("{host} does not follow the primary's timeline");
        }
        Ok(Replica { connection, is_standby: is_standby == "t" })
    }

    pub(super) fn host(&self) -> &Host {
        &self.connection.host
    }

    /// The position up to which its readers see all commits.
    pub(crate) async fn replayed(&mut self) -> Result<Position> {
        let sql = if self.is_standby {
            "SELECT pg_last_wal_replay_lsn() WHERE pg_is_in_recovery()"
        } else {
            "SELECT pg_current_wal_flush_lsn()"
        };
        let rows = self.connection.query(sql).await?;
        let position = rows.into_iter().flatten().flatten().find_map(|text| parse_position(&text));
        position.ok_or_else(|| self.connection.failure("the replica has been promoted"))
    }
}
