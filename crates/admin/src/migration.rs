//! The atomic slot migrations that a node reports.

use serde::Serialize;

use super::Result;
use super::address::Address;
use super::client::{Client, Fields};
use super::connection::FrameExt;
use crate::base::Slot;

/// The variant of the migration commands: Redis's or Valkey's. Russet implements both.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    Valkey,
    Redis,
}

#[derive(Clone, Debug, Serialize)]
pub struct Migration {
    pub source_id: String,
    pub target_id: String,
    pub slots: String,
    pub state: String,
    /// The cause of a failure.
    pub message: String,
}

impl Migration {
    pub(crate) fn has_slot(&self, slot: Slot) -> bool {
        let range_of = |text: &str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some(first.parse::<usize>().ok()?..=last.parse().ok()?)
        };
        self.slots.split([' ', ',']).filter_map(range_of).any(|range| range.contains(&slot.index()))
    }

    /// Running and finished migrations, the newest first.
    pub async fn list(client: &Client, address: &Address, dialect: Dialect) -> Result<Vec<Migration>> {
        let (command, names): (&[&str], _) = match dialect {
            Dialect::Valkey => {
                (&["CLUSTER", "GETSLOTMIGRATIONS"], ["source_node", "target_node", "slot_ranges", "state", "message"])
            }
            Dialect::Redis => {
                (&["CLUSTER", "MIGRATION", "STATUS", "ALL"], ["source", "dest", "slots", "state", "last_error"])
            }
        };
        let reply = client.call(address, command).await?;
        let migrations = reply.elements().iter().map(Fields::parse).map(|fields| {
            let [source_id, target_id, slots, state, message] = names.map(|name| fields.text(name).to_owned());
            Migration { source_id, target_id, slots, state, message }
        });
        Ok(migrations.collect())
    }

    pub fn is_running(&self) -> bool {
        !matches!(self.state.as_str(), "success" | "completed" | "failed" | "cancelled" | "canceled")
    }
}
