//! Reads the keys of one database in pipelined batches.

use bytes::Bytes;

use crate::admin::connection::Connection;
use crate::admin::survey::Node;
use crate::admin::{ErrorKind, Result};
use crate::cli::reply::Reply;
use crate::cli::session::Session;
use crate::resp::client::write_request;

pub(super) struct Database {
    connection: Connection,
    /// None at the end of the scan.
    cursor: Option<Bytes>,
}

impl Database {
    pub(super) async fn open(session: &Session<'_>, node: &Node, db: &str) -> Result<Database> {
        let mut connection = session.transfer_connection(&node.address).await?;
        connection.call(&["SELECT", db]).await?;
        if !node.is_standalone() {
            connection.call(&["READONLY"]).await?;
        }
        // Reading every key must not change which keys are evicted. Redis 7.0 lacks this command.
        match connection.call(&["CLIENT", "NO-TOUCH", "ON"]).await {
            Err(error) if error.kind != ErrorKind::Reply => Err(error),
            _ => Ok(Database { connection, cursor: Some("0".into()) }),
        }
    }

    pub(super) async fn scan(&mut self) -> Result<Option<Vec<Bytes>>> {
        let Some(cursor) = self.cursor.take() else { return Ok(None) };
        let replies = self.query(&[("SCAN _ COUNT 500", &cursor)]).await?;
        let mut scalars = replies[0].scalars();
        self.cursor = scalars.next().filter(|cursor| cursor != "0");
        Ok(Some(scalars.collect()))
    }

    /// Runs the same command for each key, and returns the first element of each reply.
    pub(super) async fn each(&mut self, command: &str, keys: &[Bytes]) -> Result<Vec<Bytes>> {
        let replies = self.query(&keys.iter().map(|key| (command, key)).collect::<Vec<_>>()).await?;
        Ok(replies.iter().map(|reply| reply.scalars().next().unwrap_or_default()).collect())
    }

    /// Runs commands in which `_` stands for a key. The only errors that are returned as replies are those of a key
    /// whose type has changed.
    pub(super) async fn query(&mut self, commands: &[(&str, &Bytes)]) -> Result<Vec<Reply>> {
        let (mut requests, mut replies) = (Vec::new(), Vec::new());
        for (command, key) in commands {
            let words: Vec<&[u8]> =
                command.split(' ').map(|word| if word == "_" { key } else { word.as_bytes() }).collect();
            write_request(&mut requests, &words);
        }
        self.connection.send(&requests).await?;
        for _ in commands {
            let reply = Reply::read(&mut self.connection).await?;
            if let Some(message) = reply.error().filter(|message| !message.starts_with("WRONGTYPE")) {
                return Err(self.connection.error_reply(&message));
            }
            replies.push(reply);
        }
        Ok(replies)
    }
}
