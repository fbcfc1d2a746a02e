//! Encodes a slot's keys for migration: another thread turns the pieces of a slot scan into commands. Commands that
//! were executed during the scan are forwarded unchanged, in order with the pieces.

use std::io;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};

use crate::base::job::{Job, Progress, Received, Sleep, Wait, Wake, receive};
use crate::base::{Account, Charge, Ledger};
use crate::keyspace::SnapshotPiece;
use crate::storage::alloc;

use super::aof::CommandSink;
use super::rdb::ByteSink;
use super::snapshot::write_charged;

enum Request {
    Piece(SnapshotPiece),
    Commands(Vec<u8>, Charge),
}

/// The node's handle to the encoder.
pub struct SlotStream {
    /// The channel to the encoder job; None once all input has been sent.
    requests: Option<Sender<Request>>,
    output: Receiver<JobOutput>,
    ledger: Ledger,
}

enum JobOutput {
    /// A chunk of a piece's encoded commands. It may end within a command.
    Part(Vec<u8>, Charge),
    /// The previous part ended at a command boundary.
    Whole,
    End,
}

/// The encoder's output.
#[derive(Debug, PartialEq, Eq)]
pub enum Encoded {
    /// The next bytes. They may end within a command.
    Bytes(Vec<u8>),
    /// The preceding bytes end at a command boundary.
    Whole,
    /// No bytes are available yet.
    Nothing,
    /// The output is complete.
    End,
    /// The thread has exited.
    Broken,
}

impl SlotStream {
    /// Returns the node's handle, and the job that encodes the stream. Its buffers are charged to `ledger`. The job
    /// sleeps `key_delay_us` microseconds per key, for tests.
    pub fn new(ledger: &Ledger, key_delay_us: u64, wake: Wake, sleep: Sleep) -> (SlotStream, Box<dyn Job>) {
        let (requests, received) = channel();
        let (sender, output) = channel();
        let sink = CommandSink::new(
            Box::new(ChunkSender { sender: sender.clone(), ledger: ledger.clone() }),
            None,
            Vec::new(),
        );
        let buffers = ledger.charge(Account::SlotMigration, 0);
        let job = StreamJob { requests: received, sink, buffers, sender, wake, sleep, key_delay_us };
        (SlotStream { requests: Some(requests), output, ledger: ledger.clone() }, Box::new(job))
    }

    /// Passes a piece of the slot's keys to the encoder.
    pub fn send_piece(&self, piece: SnapshotPiece) {
        self.send(Request::Piece(piece));
    }

    /// Passes `commands` through verbatim. They must begin with a SELECT if they depend on the selected database.
    pub fn send_commands(&self, commands: Vec<u8>) {
        // Charge for the commands twice, because the job copies them into its buffer.
        let charge = self.ledger.charge(Account::SlotMigration, commands.capacity() + commands.len());
        self.send(Request::Commands(commands, charge));
    }

    fn send(&self, request: Request) {
        if let Some(requests) = &self.requests {
            // A send fails only if the job has exited, which `poll` reports.
            let _ = requests.send(request);
        }
    }

    /// Ends the input.
    pub fn finish(&mut self) {
        self.requests = None;
    }

    /// Whether more input can be sent, which is true until `finish` is called.
    pub fn is_open(&self) -> bool {
        self.requests.is_some()
    }

    /// The next output.
    pub fn poll(&self) -> Encoded {
        match self.output.try_recv() {
            Ok(JobOutput::Part(bytes, _charge)) => Encoded::Bytes(bytes),
            Ok(JobOutput::Whole) => Encoded::Whole,
            Ok(JobOutput::End) => Encoded::End,
            Err(TryRecvError::Empty) => Encoded::Nothing,
            Err(TryRecvError::Disconnected) => Encoded::Broken,
        }
    }
}

struct ChunkSender {
    sender: Sender<JobOutput>,
    ledger: Ledger,
}

impl ByteSink for ChunkSender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if !bytes.is_empty() {
            let charge = self.ledger.charge(Account::SlotMigration, alloc::good_size(bytes.len()));
            let sent = self.sender.send(JobOutput::Part(bytes.to_vec(), charge));
            sent.map_err(|_| io::Error::other("nobody wants these keys any more"))?;
        }
        Ok(())
    }

    fn commit(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn abandon(&mut self) {}
}

struct StreamJob {
    requests: Receiver<Request>,
    sink: CommandSink,
    buffers: Charge,
    sender: Sender<JobOutput>,
    wake: Wake,
    sleep: Sleep,
    key_delay_us: u64,
}

impl StreamJob {
    fn write(&mut self, request: Request) -> io::Result<()> {
        let _charge = match request {
            Request::Piece(mut piece) => {
                let sleep = &self.sleep;
                let delay = self.key_delay_us;
                write_charged(&mut self.sink, &mut piece, &mut self.buffers, &mut || {
                    if delay > 0 {
                        sleep(delay);
                    }
                })?;
                None
            }
            Request::Commands(commands, charge) => {
                self.sink.pass(&commands);
                Some(charge)
            }
        };
        self.sink.flush()?;
        // Ignore a failure: if the node has dropped the receiver, the next piece detects that.
        let _ = self.sender.send(JobOutput::Whole);
        (self.wake)();
        Ok(())
    }
}

impl Job for StreamJob {
    fn run(&mut self, wait: Wait) -> Progress {
        loop {
            match receive(&self.requests, wait) {
                Received::Item(request) => {
                    if self.write(request).is_err() {
                        return Progress::Done;
                    }
                    alloc::publish_thread();
                }
                Received::Empty => return Progress::Idle,
                Received::Closed => {
                    // The node may have dropped the receiver already.
                    let _ = self.sender.send(JobOutput::End);
                    (self.wake)();
                    return Progress::Done;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::base::{KeyOrder, Slot};
    use crate::keyspace::{DbIndex, KeepTtl, Keyspace};
    use crate::storage::{NewValue, Type};

    #[test]
    fn keys_and_commands_keep_their_order() {
        let mut keyspace = Keyspace::new(2, 3, KeyOrder::BySlot);
        keyspace.db(DbIndex(1)).set_value(b"{tag}", Type::String, NewValue::Int(5), KeepTtl::At(77));
        let (mut stream, mut job) = SlotStream::new(keyspace.ledger(), 0, Arc::new(|| {}), Arc::new(|_| {}));
        for _ in 0..2 {
            keyspace.begin_slot_walk(Slot::of_key(b"{tag}"));
            let pieces = std::iter::repeat_with(|| keyspace.slot_walk_step().1).take(2);
            pieces.flatten().for_each(|piece| stream.send_piece(piece));
            stream.send_commands(b"*1\r\n$4\r\nPING\r\n".to_vec());
        }
        stream.finish();
        assert_eq!(job.run(Wait::Never), Progress::Done);
        let mut text = Vec::new();
        loop {
            match stream.poll() {
                Encoded::Bytes(bytes) => text.extend(bytes),
                Encoded::Whole => {}
                end => break assert_eq!(end, Encoded::End),
            }
        }
        let once = "*2 $6 SELECT $1 1 *3 $3 SET $5 {tag} $1 5 *3 $9 PEXPIREAT $5 {tag} $2 77 *1 $4 PING ";
        assert_eq!(String::from_utf8(text).unwrap().replace("\r\n", " "), once.repeat(2));
        drop(job);
        assert_eq!(stream.poll(), Encoded::Broken, "the end comes once");
    }
}
