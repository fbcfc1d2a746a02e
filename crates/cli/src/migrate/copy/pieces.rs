//! Copies a large value page by page into a temporary key in the same slot, so that no client sees a partial value.

use bytes::Bytes;

use super::Job;
use super::lane::Lane;
use crate::admin::{Frame, FrameExt, Node, Result};
use crate::base::Slot;
use crate::migrate::keys::Database;
use crate::migrate::stream::{self, field};
use crate::migrate::value::{self, MISSING, Pages, Value};

/// Copies a value in pages. Returns false if commands cannot reproduce it.
pub(super) async fn copy(lane: &mut Lane<'_>, value: &Value) -> Result<bool> {
    if !value.has_pages() {
        return Ok(false);
    }
    let id = lane.job.progress.borrow().id();
    let temporary = &format!("russet-copy:{id:016x}:{{{}}}", Slot::of_key(&value.key).tag()).into_bytes();
    // If the tool is killed, the next run deletes this key like any other that the source lacks.
    lane.claim(temporary);
    let entry = (lane.target.db, temporary.clone());
    lane.job.temporary_keys.borrow_mut().insert(entry.clone());
    lane.job.progress.borrow_mut().flush()?;
    lane.target.call("UNLINK", temporary, &[]).await?;
    let mut pages = Pages::new(value, lane.source.page_bytes, value.length);
    let mut offset = 0;
    if value.kind == "string" && value.length > 0 {
        // Allocate the whole string at once. One that grows keeps spare capacity of up to its own size.
        let bytes = value.memory(&lane.target);
        lane.headroom.reserve(lane.target.owner(temporary), bytes).await?;
        lane.target.call("SETRANGE", temporary, &[(value.length - 1).to_string().as_bytes(), b"\0"]).await?;
    }
    while !pages.is_done {
        let page = [(value, pages.next(&mut lane.source).await?)];
        let field_expiry = value::field_expiry(&mut lane.source, &page).await?;
        let bytes = page[0].1.iter().map(value::size).sum();
        lane.job.throttle.spend(bytes).await;
        if let (b"string", [part]) = (&value.kind[..], &page[0].1[..]) {
            lane.target.push("SETRANGE", temporary, &[offset.to_string().as_bytes(), part.bytes()]);
            offset += part.bytes().len();
        } else {
            lane.headroom.reserve(lane.target.owner(temporary), bytes).await?;
            push_page(&mut lane.target, temporary, &value.kind, &page[0].1, &field_expiry[0]);
        }
        lane.target.run_tolerating(&[]).await?;
    }
    let is_complete = value.kind != "stream" || copy_groups(lane, &value.key, temporary).await?;
    if is_complete {
        rename(lane, value, temporary).await?;
    } else {
        lane.target.call("UNLINK", temporary, &[]).await?;
    }
    lane.job.temporary_keys.borrow_mut().remove(&entry);
    Ok(is_complete)
}

/// Deletes the partial values that an error or an interruption has left.
pub(super) async fn delete_temporary_keys(job: &Job<'_>, masters: &[Node]) -> Result<()> {
    for (db, key) in job.temporary_keys.take() {
        Database::new(&job.target.session, masters, db).call("UNLINK", &key, &[]).await?;
    }
    Ok(())
}

fn push_page(target: &mut Database<'_>, key: &[u8], kind: &[u8], page: &[Frame], field_expiry: &[i64]) {
    let mut words: Vec<&[u8]> = page.iter().map(Frame::bytes).collect();
    match kind {
        _ if page.is_empty() => {}
        b"list" => target.push("RPUSH", key, &words),
        b"set" => {
            target.push("SADD", key, &words);
            for (member, expire_at) in words.iter().zip(field_expiry) {
                match *expire_at {
                    MISSING => target.push("SREM", key, &[member]),
                    ..0 => {}
                    _ => target.push("SPEXPIREAT", key, &[expire_at.to_string().as_bytes(), b"MEMBERS", b"1", member]),
                }
            }
        }
        b"zset" => {
            for pair in words.chunks_mut(2) {
                pair.reverse();
            }
            target.push("ZADD", key, &words);
        }
        b"hash" => {
            target.push("HSET", key, &words);
            for (field, expire_at) in words.iter().step_by(2).zip(field_expiry) {
                match *expire_at {
                    MISSING => target.push("HDEL", key, &[field]),
                    ..0 => {}
                    _ => target.push("HPEXPIREAT", key, &[expire_at.to_string().as_bytes(), b"FIELDS", b"1", field]),
                }
            }
        }
        _ => {
            for [id, fields] in page.iter().filter_map(|entry| entry.elements().first_chunk()) {
                target.push(
                    "XADD",
                    key,
                    &[id].into_iter().chain(fields.elements()).map(Frame::bytes).collect::<Vec<_>>(),
                );
            }
        }
    }
}

/// Copies a stream's consumer groups. Returns false if the stream has state that no command can create: idempotency
/// records, or pending entries without a stream entry or a consumer.
async fn copy_groups(Lane { source, target, .. }: &mut Lane<'_>, key: &Bytes, temporary: &[u8]) -> Result<bool> {
    let info = source.call("XINFO STREAM", key, &[]).await?;
    let Some(last_id) = field(&info, "last-generated-id") else { return Ok(true) };
    // This creates an empty stream.
    target.push("XGROUP CREATE", temporary, &[b"", b"0", b"MKSTREAM"]);
    target.push("XGROUP DESTROY", temporary, &[b""]);
    match field(&info, "entries-added").zip(field(&info, "max-deleted-entry-id")) {
        Some((added, deleted)) => {
            target.push("XSETID", temporary, &[&last_id, b"ENTRIESADDED", &added, b"MAXDELETEDID", &deleted])
        }
        None => target.push("XSETID", temporary, &[&last_id]),
    }
    // XSETID fails if the stream has been replaced meanwhile.
    if matches!(target.run_tolerating(&["ERR"]).await?.last(), Some(Frame::Error(_)))
        || field(&info, "pids-tracked").is_some_and(|count| count != "0")
    {
        return Ok(false);
    }
    for mut group in stream::groups(source, std::slice::from_ref(key)).await?.into_iter().flatten() {
        let name = group.name.clone();
        let entries_read = group.entries_read.as_deref().unwrap_or(b"-1");
        target.push("XGROUP CREATE", temporary, &[&name, &group.last_id, b"ENTRIESREAD", entries_read]);
        for consumer in &group.consumers {
            target.push("XGROUP CREATECONSUMER", temporary, &[&name, consumer]);
        }
        target.run().await?;
        while let Some(entries) = group.pending(source).await? {
            for [id, consumer, idle, count] in &entries {
                target.push(
                    "XCLAIM",
                    temporary,
                    &[&name, consumer, b"0", id, b"IDLE", idle, b"RETRYCOUNT", count, b"FORCE", b"JUSTID"],
                );
            }
            for ([id, consumer, ..], claimed) in entries.iter().zip(target.run().await?) {
                // A failed XCLAIM is acceptable if the source has the stream entry. The entry was then added during
                // this copy, and that change causes the key to be copied again.
                if consumer.is_empty()
                    || (claimed.elements().is_empty()
                        && source.call("XRANGE", key, &[id, id]).await?.elements().is_empty())
                {
                    return Ok(false);
                }
            }
        }
    }
    Ok(true)
}

async fn rename(lane: &mut Lane<'_>, value: &Value, temporary: &[u8]) -> Result<()> {
    let key = &value.key;
    match value::run_with_expiry(&mut lane.source, std::slice::from_ref(value)).await?.1[0] {
        MISSING => lane.target.push("UNLINK", temporary, &[]),
        ..0 => {}
        expire_at => lane.target.push("PEXPIREAT", temporary, &[expire_at.to_string().as_bytes()]),
    }
    if lane.target.call("EXISTS", temporary, &[]).await?.count() == 0 {
        // The key has been deleted or has expired.
        return if lane.owns(key) { lane.target.call("UNLINK", key, &[]).await.map(drop) } else { Ok(()) };
    }
    let must_be_new = lane.claim(key);
    lane.job.progress.borrow_mut().flush()?;
    if lane.target.call(if must_be_new { "RENAMENX" } else { "RENAME" }, temporary, &[key]).await? == Frame::Integer(0)
    {
        return lane.refuse_foreign(key).and(lane.target.call("UNLINK", temporary, &[]).await.map(drop));
    }
    lane.job.copied_keys.update(|count| count + 1);
    Ok(())
}
