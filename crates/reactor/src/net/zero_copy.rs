//! Sends frozen strings (`storage/frozen.rs`) without copying them: their pages pass through a pipe into the socket.
//! Every other byte is copied as usual, and so is a frozen string wherever the pipe fails.

use std::cell::Cell;
use std::io::{self, ErrorKind, IoSlice, PipeReader, PipeWriter};
use std::ops::Range;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};

use mio::net::TcpStream;
use smallvec::SmallVec;
use socket2::SockRef;

use crate::base::disk::reason;
use crate::base::log;
use crate::storage::Shared;
use crate::storage::frozen::{self, FROZEN_BYTES_MIN, Pager};
use crate::sys;

/// The minimum length for a zero-copy send. Fewer bytes are not worth the three additional system calls.
pub(super) const SPLICED_BYTES_MIN: usize = FROZEN_BYTES_MIN * 3 / 4;
/// The pipe's capacity: enough for one turn's output to a client, at any page alignment.
const PIPE_BYTES: usize = 512 * 1024;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// This thread's pipe. It is always empty between calls, because bytes left in it would be sent to another client.
    static PIPE: Cell<Option<(PipeReader, PipeWriter)>> = const { Cell::new(None) };
}

/// Enables zero-copy sends, on systems that support them.
pub(crate) fn enable() {
    if !sys::CAN_SPLICE {
        return;
    }
    let pager = Pager { page_bytes: sys::page_bytes(), replace: sys::replace_pages };
    if pager.can_replace() {
        frozen::install(pager);
        IS_ENABLED.store(true, Ordering::Relaxed);
    } else {
        log::notice("Zero-copy replies are unavailable, so large strings are copied: MADV_DONTNEED has no effect");
    }
}

/// As a vectored write. `string_at` returns the shared string that the slice with a given index is a part of.
#[inline(never)]
pub(super) fn write<'a>(
    stream: &TcpStream,
    slices: &[IoSlice<'_>],
    string_at: &dyn Fn(usize) -> Option<&'a Shared<Vec<u8>>>,
) -> io::Result<usize> {
    let socket = SockRef::from(stream);
    let mut copied = SmallVec::<IoSlice<'_>, 8>::new();
    let mut total = 0;
    for (index, slice) in slices.iter().enumerate() {
        let is_candidate = slice.len() >= SPLICED_BYTES_MIN && IS_ENABLED.load(Ordering::Relaxed);
        let Some(pages) = is_candidate.then(|| frozen_part(slice, string_at(index)?)).flatten() else {
            copied.push(*slice);
            continue;
        };
        copied.push(IoSlice::new(&slice[..pages.start]));
        let offered: usize = copied.iter().map(|slice| slice.len()).sum();
        if offered > 0 {
            match socket.send_vectored_with_flags(&copied, sys::SEND_MORE) {
                Ok(sent) if sent == offered => total += sent,
                result => return add(total, result),
            }
        }
        let has_more = pages.end < slice.len() || index + 1 < slices.len();
        let sent = splice(stream, &slice[pages.clone()], has_more);
        total += sent;
        // The rest is sent by an ordinary write, which also reports the error if the splice was short.
        copied.clear();
        copied.push(IoSlice::new(&slice[pages.start + sent..]));
        if sent < pages.len() {
            copied.extend(&slices[index + 1..]);
            break;
        }
    }
    if copied.iter().all(|slice| slice.is_empty()) {
        return Ok(total);
    }
    add(total, socket.send_vectored(&copied))
}

/// The frozen bytes of a slice of `string`, as offsets into the slice, if there are enough of them.
fn frozen_part(slice: &[u8], string: &Shared<Vec<u8>>) -> Option<Range<usize>> {
    let offset = slice.as_ptr().addr().checked_sub(string.as_ptr().addr())?;
    if offset == 0 {
        string.note_send();
    }
    let frozen = string.frozen_range()?;
    let part = frozen.start.saturating_sub(offset)..frozen.end.saturating_sub(offset).min(slice.len());
    (part.len() >= SPLICED_BYTES_MIN).then_some(part)
}

/// Adds a write's result to the total of earlier writes. If some bytes were already written, an error is dropped; the
/// poll or the next write reports it again.
fn add(total: usize, result: io::Result<usize>) -> io::Result<usize> {
    if total == 0 { result } else { Ok(total + result.unwrap_or(0)) }
}

/// Passes frozen pages to the socket, and returns the number of bytes that it accepted.
fn splice(stream: &TcpStream, pages: &[u8], has_more: bool) -> usize {
    let Some((reader, writer)) = PIPE.take().or_else(open_pipe) else { return 0 };
    let mut total = 0;
    while total < pages.len() {
        let lent = match sys::lend_pages(writer.as_fd(), &pages[total..]) {
            Ok(lent @ 1..) => lent,
            Ok(0) => break,
            Err(error) => {
                disable_if_refused(&error);
                break;
            }
        };
        let result = sys::splice(reader.as_fd(), stream.as_fd(), lent, has_more || total + lent < pages.len());
        let sent = result.inspect_err(disable_if_refused).unwrap_or(0);
        total += sent;
        if sent < lent {
            // Closing the pipe discards the rest.
            return total;
        }
    }
    PIPE.set(Some((reader, writer)));
    total
}

fn open_pipe() -> Option<(PipeReader, PipeWriter)> {
    let (reader, writer) = io::pipe().ok()?;
    sys::resize_pipe(writer.as_fd(), PIPE_BYTES).inspect_err(disable_if_refused).ok()?;
    Some((reader, writer))
}

/// Disables zero-copy sends after an error that would recur, such as one from a sandbox or a limit on pipes.
fn disable_if_refused(error: &io::Error) {
    let is_refused =
        matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported | ErrorKind::InvalidInput);
    if is_refused && IS_ENABLED.swap(false, Ordering::Relaxed) {
        log::notice(&format!("Zero-copy replies are unavailable, so large strings are copied: {}", reason(error)));
    }
}
