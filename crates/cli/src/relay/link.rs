//! Copies bytes in both directions between one client and the master.
//!
//! All links read into one buffer. A link allocates only for bytes that their receiver cannot take yet, and reads no
//! more from that sender meanwhile.

use std::cell::RefCell;
use std::io;
use std::net::Shutdown;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Sleep, sleep};

use super::Relay;
use super::gate::{Direction, Gate};

/// The most that a link holds in each direction.
const CHUNK_BYTES: usize = 16 << 10;
/// After the master has closed, the client has this long to do the same. Otherwise the leaked connections that the
/// master's `timeout` closes would accumulate in the relay.
const LINGER_TIME: Duration = Duration::from_secs(5);

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; CHUNK_BYTES]);
}

/// A future that completes when the connections are to be closed.
pub(super) struct Link {
    relay: Arc<Relay>,
    client: TcpStream,
    master: TcpStream,
    requests: Flow,
    replies: Flow,
    order: [Direction; 2],
    linger: Option<Pin<Box<Sleep>>>,
    is_complete: bool,
    _permit: OwnedSemaphorePermit,
}

/// One direction of a link.
struct Flow {
    direction: Direction,
    stage: Stage,
    unsent: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Copying,
    /// The sender has closed or failed, and all its bytes have been passed on.
    Closed,
    /// The receiver has failed.
    Broken,
}

impl Link {
    pub(super) fn new(relay: Arc<Relay>, client: TcpStream, master: TcpStream, permit: OwnedSemaphorePermit) -> Link {
        Link {
            relay,
            client,
            master,
            requests: Flow::new(Direction::ToMaster),
            replies: Flow::new(Direction::ToClient),
            order: [Direction::ToClient, Direction::ToMaster],
            linger: None,
            is_complete: false,
            _permit: permit,
        }
    }

    fn poll_both(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // The flows alternate in going first, because a busy one uses up the budget that Tokio gives a task per poll.
        self.order.reverse();
        for direction in self.order {
            let gate = &self.relay.gate;
            match direction {
                Direction::ToMaster => self.requests.advance(cx, gate, &mut self.client, &mut self.master),
                Direction::ToClient => self.replies.advance(cx, gate, &mut self.master, &mut self.client),
            }
        }
        match (self.requests.stage, self.replies.stage) {
            (Stage::Closed | Stage::Broken, Stage::Closed) => Poll::Ready(()),
            (Stage::Broken, _) | (_, Stage::Closed) => {
                let linger = self.linger.get_or_insert_with(|| Box::pin(sleep(LINGER_TIME)));
                linger.as_mut().poll(cx)
            }
            _ => Poll::Pending,
        }
    }
}

impl Future for Link {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        ready!(self.poll_both(cx));
        self.is_complete = true;
        Poll::Ready(())
    }
}

impl Drop for Link {
    /// An aborted link resets the master's connection. After an ordinary close, the kernel would still deliver its
    /// queued requests, perhaps minutes later, to a server that is a master again.
    fn drop(&mut self) {
        if !self.is_complete {
            let _ = SockRef::from(&self.master).set_linger(Some(Duration::ZERO));
        }
    }
}

impl Flow {
    fn new(direction: Direction) -> Flow {
        Flow { direction, stage: Stage::Copying, unsent: Bytes::new() }
    }

    /// Copies what can be copied now, and passes on the sender's close.
    fn advance(&mut self, cx: &mut Context<'_>, gate: &Gate, sender: &mut TcpStream, receiver: &mut TcpStream) {
        // The last writes of a client that has gone must still execute. Closing the master's connection with unread
        // replies would reset it, and could discard them.
        if self.stage == Stage::Broken && self.direction == Direction::ToClient {
            if poll_discard(cx, sender).is_ready() {
                self.stage = Stage::Closed;
            }
            return;
        }
        if self.stage != Stage::Copying {
            return;
        }
        match BUFFER.with_borrow_mut(|buffer| self.poll_copy(cx, gate, buffer, sender, receiver)) {
            Poll::Pending => {}
            Poll::Ready(Ok(())) => {
                // This fails only if the receiver has gone, which the other direction notices.
                let _ = SockRef::from(&*receiver).shutdown(Shutdown::Write);
                self.stage = Stage::Closed;
            }
            Poll::Ready(Err(_)) => {
                self.unsent = Bytes::new();
                self.stage = Stage::Broken;
                self.advance(cx, gate, sender, receiver);
            }
        }
    }

    /// Completes at the end of the sender's bytes, or with the receiver's error.
    fn poll_copy(
        &mut self,
        cx: &mut Context<'_>,
        gate: &Gate,
        buffer: &mut [u8],
        sender: &mut TcpStream,
        receiver: &mut TcpStream,
    ) -> Poll<io::Result<()>> {
        let direction = self.direction;
        let mut poll_write = |cx: &mut Context<'_>, bytes: &[u8]| {
            ready!(gate.poll_open(cx, direction));
            Pin::new(&mut *receiver).poll_write(cx, bytes)
        };
        loop {
            while !self.unsent.is_empty() {
                let count = ready!(poll_write(cx, &self.unsent))?;
                self.unsent.advance(count);
                if self.unsent.is_empty() {
                    // Free the allocation.
                    self.unsent = Bytes::new();
                }
            }
            let Some(received) = ready!(poll_read(cx, sender, buffer)) else { return Poll::Ready(Ok(())) };
            let sent_count = match poll_write(cx, received) {
                Poll::Ready(result) => result?,
                Poll::Pending => 0,
            };
            if sent_count < received.len() {
                self.unsent = Bytes::copy_from_slice(&received[sent_count..]);
            }
        }
    }
}

/// Returns None if the sender has closed or failed. Unlike `try_read`, this takes a short read to mean that the socket
/// is empty, which saves a system call.
fn poll_read<'a>(cx: &mut Context<'_>, sender: &mut TcpStream, buffer: &'a mut [u8]) -> Poll<Option<&'a [u8]>> {
    let mut read_buffer = ReadBuf::new(buffer);
    let result = ready!(Pin::new(sender).poll_read(cx, &mut read_buffer));
    let count = read_buffer.filled().len();
    Poll::Ready(if result.is_ok() && count > 0 { Some(&buffer[..count]) } else { None })
}

/// Completes at the end of the sender's bytes.
fn poll_discard(cx: &mut Context<'_>, sender: &mut TcpStream) -> Poll<()> {
    BUFFER.with_borrow_mut(|buffer| {
        while ready!(poll_read(cx, sender, buffer)).is_some() {}
        Poll::Ready(())
    })
}
