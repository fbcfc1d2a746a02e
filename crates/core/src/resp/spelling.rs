//! Command names whose letter case is a signal to Russet. The case passes through replicas, slot migrations and AOFs
//! unchanged, and other servers execute the ordinary command.
//!
//! Every writer of these commands must remember the signal, tools included. Do not add another spelling.

/// Creates a hash with a sorted template (`storage::template::hint`).
pub const TEMPLATE_HMSET: &[u8] = b"hMSET";

/// Restores a hash with a sticky template, as HIMPORT would create it.
pub const TEMPLATE_RESTORE: &[u8] = b"rESTORE";

/// Deletes a key whose slot has moved to another master, so a Russet replica omits the `del` notification. The replica
/// cannot use its own view of the slot's owner for that, because the cluster bus and the replication stream are not
/// ordered relative to each other.
pub const UNLINK_MOVED: &[u8] = b"unLINK";
