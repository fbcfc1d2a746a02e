//! Removes the names of keys that a user may not read. ACL rules check only a command's arguments, so SCAN, INFO and
//! the logs would otherwise reveal the name of any key.

use super::words::Words;
use crate::acl::{Access, User};
use crate::connection::{Frame, FrameExt};
use crate::http::prometheus::attribute;
use crate::resp::split_args;

const READ: Access = Access { reads: true, writes: false };

pub(super) fn redact(user: &User, db: u32, command: &Words, reply: &mut Frame) {
    if user.all_selectors().any(|selector| selector.allows_all_dbs() && selector.allows_every_key(READ)) {
        return;
    }
    let is = |names| command.find(names).is_some();
    let is_readable = |key: &Frame| may_read(user, db.into(), key.bytes());
    match reply {
        Frame::Array(keys) if is(&["keys", "cluster getkeysinslot"]) => keys.retain(is_readable),
        Frame::Array(page) if is(&["scan", "clusterscan"]) => {
            if let [_, Frame::Array(keys)] = page.as_mut_slice() {
                keys.retain(is_readable);
            }
        }
        Frame::Array(entries) if is(&["slowlog get", "commandlog get"]) => {
            for entry in entries.iter_mut() {
                hide_arguments(entry);
            }
        }
        Frame::Array(_) if is(&["hotkeys get", "acl log"]) => {
            *reply = Frame::Error("NOPERM The console shows this only to users who may read all keys".into());
        }
        Frame::BulkString(key) if is(&["randomkey"]) && !may_read(user, db.into(), key) => *reply = Frame::Null,
        Frame::BulkString(info) if is(&["info"]) => {
            let text = String::from_utf8_lossy(info);
            *info = text.split_inclusive('\n').filter(|line| may_see_line(user, line)).collect::<String>().into();
        }
        _ => {}
    }
}

fn may_read(user: &User, db: i64, key: &[u8]) -> bool {
    user.all_selectors().any(|selector| selector.allows_db(db) && selector.allows_key(key, READ))
}

/// Hides the arguments of a log entry. The entry is truncated and lacks its database, so access to its keys cannot be
/// checked.
fn hide_arguments(entry: &mut Frame) {
    if let Frame::Array(fields) = entry
        && let Some(Frame::Array(words)) = fields.get_mut(3)
        && words.len() > 1
    {
        words.truncate(1);
        words.push(Frame::BulkString("(redacted)".into()));
    }
}

fn may_see_line(user: &User, line: &str) -> bool {
    let Some((_, attributes)) = line.strip_prefix("hotkey_by_").and_then(|rest| rest.split_once(':')) else {
        return true;
    };
    let key = attributes.split_once(",key=").and_then(|(_, quoted)| split_args(quoted.trim_end().as_bytes())?.pop());
    key.zip(attribute(attributes, "db").parse().ok()).is_some_and(|(key, db)| may_read(user, db, &key))
}
