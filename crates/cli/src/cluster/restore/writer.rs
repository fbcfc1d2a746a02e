//! Sends keys to one master as pipelined RESTORE commands.
//!
//! A *window* bounds the bytes of the unanswered requests. A task reads the replies while further batches are sent, and
//! returns each batch's bytes to the window. The tool itself holds only the batch that it is building.

use std::io::Write;
use std::sync::Arc;

use bytes::Buf;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinHandle;

use super::Arguments;
use crate::admin::address::Address;
use crate::admin::{Connection, Error, ErrorKind, Fault, Fields, Frame, Node, Result, bail};
use crate::base::crc::crc64;
use crate::output::counted;
use crate::persistence::rdb;
use crate::persistence::rdb::encode::{self, Compression, Form};
use crate::persistence::rdb::version_of;
use crate::resp::TEMPLATE_RESTORE;
use crate::resp::client::write_request;
use crate::service::cluster::RESTORE_CLIENT_NAME;
use crate::session::Session;
use crate::storage::EntryRef;
use crate::types::has_sticky_template;

const BATCH_BYTES: usize = 64 << 10;
const OK: &[u8] = b"+OK\r\n";
const RESTORE_OPTIONS: &[u8] = b"\r\n$7\r\nREPLACE\r\n$6\r\nABSTTL\r\n";

/// A writer must be dropped after an error.
pub(super) struct Writer<'a> {
    pub(super) master: &'a Node,
    /// The sending half of the connection.
    connection: Connection,
    db: u16,
    batch: Vec<u8>,
    batched_count: usize,
    window: Arc<Semaphore>,
    window_bytes: usize,
    /// The window bounds this queue.
    in_flight: mpsc::UnboundedSender<SentBatch>,
    reader: JoinHandle<Result<()>>,
}

struct SentBatch {
    request_count: usize,
    last_reply: LastReply,
    _window_share: OwnedSemaphorePermit,
}

/// What the reader does with the last reply of a batch, unless it is an error.
enum LastReply {
    Discard,
    CheckEvictions,
    Return(oneshot::Sender<Frame>),
}

/// Watches a master's counter of evicted keys.
#[derive(Clone)]
pub(super) struct Evictions {
    address: Address,
    initial_count: u64,
    are_allowed: bool,
}

impl<'a> Writer<'a> {
    pub(super) async fn open(
        session: &Session<'_>,
        master: &'a Node,
        window_bytes: usize,
        evictions: Evictions,
    ) -> Result<Writer<'a>> {
        let (replies, connection) = announce_restore(session, master).await?.split();
        let (in_flight, batches) = mpsc::unbounded_channel();
        Ok(Writer {
            master,
            connection,
            db: 0,
            batch: Vec::new(),
            batched_count: 0,
            window: Arc::new(Semaphore::new(window_bytes)),
            window_bytes,
            in_flight,
            reader: tokio::spawn(read_replies(replies, batches, evictions)),
        })
    }

    pub(super) async fn restore(&mut self, db: u16, entry: EntryRef<'_>, payload: &[u8]) -> Result<()> {
        if self.db != db {
            // Await the reply, because after a refused SELECT, the keys would overwrite those of another database.
            self.call(&[b"SELECT", db.to_string().as_bytes()]).await?;
            self.db = db;
        }
        let key = entry.key();
        let expire_at = entry.expire_at().unwrap_or(0).to_string();
        self.batch.extend_from_slice(b"*6\r\n$7\r\n");
        self.batch.extend_from_slice(if has_sticky_template(entry) { TEMPLATE_RESTORE } else { b"RESTORE" });
        // Writing to a Vec cannot fail.
        let _ = write!(self.batch, "\r\n${}\r\n", key.len());
        self.batch.extend_from_slice(key);
        let _ = write!(self.batch, "\r\n${}\r\n{expire_at}\r\n${}\r\n", expire_at.len(), payload.len());
        self.batched_count += 1;
        if payload.len() >= BATCH_BYTES {
            return self.send_batch(&[payload, RESTORE_OPTIONS], LastReply::Discard).await;
        }
        self.batch.extend_from_slice(payload);
        self.batch.extend_from_slice(RESTORE_OPTIONS);
        if self.batch.len() >= BATCH_BYTES {
            self.send_batch(&[], LastReply::Discard).await?;
        }
        Ok(())
    }

    /// Makes a later call fail if the master has evicted keys although that is not allowed. The request also keeps the
    /// server's `timeout` from closing the connection while other masters receive keys.
    pub(super) async fn request_eviction_check(&mut self) -> Result<()> {
        self.send_command(&[b"INFO", b"stats"], LastReply::CheckEvictions).await
    }

    /// Runs a command. It succeeds only if all earlier requests have succeeded too.
    pub(super) async fn call(&mut self, words: &[&[u8]]) -> Result<Frame> {
        let (sender, reply) = oneshot::channel();
        self.send_command(words, LastReply::Return(sender)).await?;
        match reply.await {
            Ok(frame) => Ok(frame),
            Err(_) => Err(self.reader_error().await),
        }
    }

    async fn send_command(&mut self, words: &[&[u8]], reply: LastReply) -> Result<()> {
        write_request(&mut self.batch, words);
        self.batched_count += 1;
        self.send_batch(&[], reply).await
    }

    /// Sends the batch and then `tail`, which completes its last request. A batch that exceeds the window is sent alone.
    async fn send_batch(&mut self, tail: &[&[u8]], last_reply: LastReply) -> Result<()> {
        let bytes = self.batch.len() + tail.iter().map(|part| part.len()).sum::<usize>();
        // A reader that fails drops all batches, which ends this wait.
        let share = self.window.clone().acquire_many_owned(bytes.min(self.window_bytes) as u32).await;
        let share = share.expect("the window is never closed");
        if self.in_flight.is_closed() {
            return Err(self.reader_error().await);
        }
        let sent = self.write_to_socket(tail).await;
        // The reader's timeout starts only now, however long a large key has taken to send.
        let request_count = std::mem::take(&mut self.batched_count);
        if self.in_flight.send(SentBatch { request_count, last_reply, _window_share: share }).is_err() {
            return Err(self.reader_error().await);
        }
        match sent {
            // The runtime has one thread, so the reader runs only while this task yields.
            Ok(()) => tokio::task::yield_now().await,
            Err(error) if error.kind == ErrorKind::Connection(Fault::NoReply) => return Err(error),
            // The reader fails too, and may find an error reply that explains why the connection was closed.
            Err(_) => return Err(self.reader_error().await),
        }
        Ok(())
    }

    async fn write_to_socket(&mut self, tail: &[&[u8]]) -> Result<()> {
        self.connection.send(&self.batch).await?;
        self.batch.clear();
        for part in tail {
            self.connection.send(part).await?;
        }
        Ok(())
    }

    /// The error with which the reader has stopped.
    async fn reader_error(&mut self) -> Error {
        match (&mut self.reader).await {
            Ok(Err(error)) if error.code() == "MOVED" => {
                error.with_hint("A failover or a slot migration has occurred.")
            }
            Ok(Err(error)) => error,
            _ => self.connection.failure("the replies cannot be read"),
        }
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

impl Evictions {
    pub(super) fn since(master: &Node, arguments: &Arguments) -> Evictions {
        let initial_count = master.info.number("evicted_keys");
        Evictions { address: master.address.clone(), initial_count, are_allowed: arguments.allow_eviction }
    }

    pub(super) fn count(&self, info: &Fields) -> u64 {
        info.number("evicted_keys").saturating_sub(self.initial_count)
    }

    pub(super) fn check(&self, info: &Fields) -> Result<()> {
        let count = self.count(info);
        if count > 0 && !self.are_allowed {
            bail!(
                "{} has evicted {}; raise its maxmemory, or pass --allow-eviction",
                self.address,
                counted(count, "key")
            );
        }
        Ok(())
    }
}

/// Reads the replies of each batch, and stops at the first error.
async fn read_replies(
    mut connection: Connection,
    mut batches: mpsc::UnboundedReceiver<SentBatch>,
    evictions: Evictions,
) -> Result<()> {
    while let Some(batch) = batches.recv().await {
        for _ in 1..batch.request_count {
            if connection.input.starts_with(OK) {
                connection.input.advance(OK.len());
            } else {
                connection.reply().await?;
            }
        }
        let reply = connection.reply().await?;
        match batch.last_reply {
            LastReply::Discard => {}
            LastReply::CheckEvictions => evictions.check(&Fields::parse(&reply))?,
            // The caller is gone if another master has failed meanwhile.
            LastReply::Return(caller) => drop(caller.send(reply)),
        }
    }
    Ok(())
}

/// Opens a connection to `master`, which starts no failback while the connection is open.
pub(super) async fn announce_restore(session: &Session<'_>, master: &Node) -> Result<Connection> {
    let mut connection = session.transfer_connection(&master.address).await?;
    match connection.call(&["CLIENT", "SETNAME", RESTORE_CLIENT_NAME]).await {
        Err(error) if matches!(error.kind, ErrorKind::Connection(_)) => Err(error),
        // A user who may not set a name can still restore.
        _ => Ok(connection),
    }
}

/// Replaces `payload` with the value in the format of DUMP, but uncompressed, which saves CPU time on both ends.
pub(super) fn encode_payload(payload: &mut Vec<u8>, entry: EntryRef<'_>) {
    if let Some(blessed) = rdb::dump_with_blessing(entry) {
        *payload = blessed;
        return;
    }
    let kind = encode::payload_kind_of(entry, Form::Redis);
    payload.clear();
    payload.push(kind);
    encode::value(payload, entry, kind, Compression::None);
    payload.extend_from_slice(&version_of(kind).to_le_bytes());
    let checksum = crc64(0, payload);
    payload.extend_from_slice(&checksum.to_le_bytes());
}
