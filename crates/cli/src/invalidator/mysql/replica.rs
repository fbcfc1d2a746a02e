//! A connection to a read replica of MySQL or MariaDB.

use russet_invalidator::mysql::{Flavor, GtidSet};
use russet_invalidator::replicas::Progress;
use russet_invalidator::target::Host;

use super::connection::Connection;
use super::control::Control;
use super::login::connect;
use crate::admin::{Result, bail};
use crate::invalidator::database::Replica;
use crate::invalidator::login::Login;

#[derive(Clone)]
pub(in crate::invalidator) struct Lineage {
    pub(super) identity: String,
    pub(super) gtids: GtidSet,
}

pub(in crate::invalidator) struct ReadReplica {
    connection: Connection,
    is_primary: bool,
    /// The variable with the transactions that the server has applied.
    variable: &'static str,
}

impl Replica<Control> for ReadReplica {
    async fn open(login: &Login, primary: &Lineage) -> Result<ReadReplica> {
        let host = &login.target.hosts[0];
        let mut connection = connect(login, host).await?;
        let server = connection.read_server().await?;
        let is_primary = server.identity() == primary.identity;
        let variable = match server.flavor() {
            Flavor::Mysql => "@@global.gtid_executed",
            Flavor::Mariadb if is_primary => "@@global.gtid_binlog_pos",
            // A replica's own writes raise the other variables.
            Flavor::Mariadb => "@@global.gtid_slave_pos",
        };
        let mut replica = ReadReplica { connection, is_primary, variable };
        let replayed = replica.replayed().await?;
        if replayed.extent(&primary.gtids) == 0 && !replayed.includes(&primary.gtids) {
            bail!("{host} has none of the primary's transactions; correct `replicas`");
        }
        Ok(replica)
    }

    fn host(&self) -> &Host {
        &self.connection.socket.host
    }

    fn is_primary(&self) -> bool {
        self.is_primary
    }

    async fn replayed(&mut self) -> Result<GtidSet> {
        self.connection.read_gtids(self.variable).await
    }
}
