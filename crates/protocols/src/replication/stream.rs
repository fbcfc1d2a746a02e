//! Parses a master's stream into complete commands and transactions. The bytes are kept until they are applied, since
//! they are forwarded verbatim to this server's replicas.

use std::ops::Range;

use smallvec::SmallVec;

/// An upper bound on any valid argument count or length. It can be generous, because memory is allocated only in
/// proportion to the bytes received.
const COUNT_MAX: u64 = 1 << 36;
/// The maximum length of a header line, or of an inline command.
const LINE_MAX: usize = 64 * 1024;
/// The capacity that each buffer keeps after a large command or a backlog.
const BYTES_KEPT: usize = 1 << 20;

/// The error for bytes that are not a valid stream of commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Garbled;

/// A command's location in the buffer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct CommandSpan {
    /// The indexes of the command's arguments in `Stream::args`.
    args: Range<usize>,
    /// The offset in the buffer after the command's last byte.
    end: usize,
}

/// The arguments of a command.
pub(crate) type Argv<'a> = SmallVec<&'a [u8], 8>;

/// The received part of the stream that is not yet applied.
#[derive(Debug, Default)]
pub struct Stream {
    bytes: Vec<u8>,
    /// Arguments of the commands in `commands` and of the one that is being parsed.
    args: Vec<Range<usize>>,
    commands: Vec<CommandSpan>,
    /// The number of bytes at the start of `bytes` that have been applied and forwarded.
    done: usize,
    /// The number of commands that `next_command` has returned.
    taken: usize,
    /// The offset of the first unparsed byte.
    parsed: usize,
    /// The number of arguments missing from the incomplete command; None between commands.
    missing: Option<u64>,
    /// Have bytes arrived since the last `parse`?
    has_unparsed_bytes: bool,
    /// The index in `commands` of a MULTI whose EXEC has not arrived yet.
    multi: Option<usize>,
}

impl Stream {
    /// Appends received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.has_unparsed_bytes |= !bytes.is_empty();
    }

    /// The memory of the buffers.
    pub fn memory_bytes(&self) -> usize {
        let parsed =
            self.args.capacity() * size_of::<Range<usize>>() + self.commands.capacity() * size_of::<CommandSpan>();
        self.bytes.capacity() + parsed
    }

    /// The number of buffered bytes that have not been applied.
    pub fn len(&self) -> usize {
        self.bytes.len() - self.done
    }

    /// The offset in the buffer of the first byte that has not been applied.
    pub fn position(&self) -> usize {
        self.done
    }

    /// Are all bytes applied?
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether more commands may be ready to apply. Unparsed bytes count as such.
    pub fn has_more(&self) -> bool {
        // The commands from an unfinished MULTI on are not ready until its EXEC arrives.
        let ready_count = self.multi.unwrap_or(self.commands.len());
        self.taken < ready_count || self.has_unparsed_bytes
    }

    /// Discards everything.
    pub fn clear(&mut self) {
        *self = Stream::default();
    }

    /// Parses the received bytes into commands.
    ///
    /// # Errors
    /// On a protocol error.
    pub fn parse(&mut self) -> Result<(), Garbled> {
        self.has_unparsed_bytes = false;
        loop {
            let Some(missing) = self.missing else {
                if !self.begin_command()? {
                    return Ok(());
                }
                continue;
            };
            if missing == 0 {
                self.end_command();
                continue;
            }
            let Some((length, start)) = self.number(b'$')? else { return Ok(()) };
            let end = start + length as usize;
            match self.bytes.get(end..end + 2) {
                None => {
                    self.reserve_for_argument(start, end);
                    return Ok(());
                }
                Some(b"\r\n") => {}
                Some(_) => return Err(Garbled),
            }
            self.args.push(start..end);
            self.parsed = end + 2;
            self.missing = Some(missing - 1);
        }
    }

    /// Reserves the space for a huge, incomplete argument at once. Growing by doubling would leave as much memory again
    /// in freed buffers, which stay resident.
    fn reserve_for_argument(&mut self, start: usize, end: usize) {
        // `start` is also the number of bytes before the argument. One doubling suffices for an argument shorter than
        // that.
        let is_huge = end - start > BYTES_KEPT.max(start);
        // A length alone must not allocate memory, so a sixteenth of the bytes has to arrive first.
        let is_credible = self.bytes.len() > end / 16;
        if is_huge && is_credible && end > self.bytes.capacity() {
            // The margin is for the commands that follow, which would otherwise double the buffer.
            let capacity = end + end / 16;
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
    }

    /// Starts parsing the next command. False if more bytes are needed.
    fn begin_command(&mut self) -> Result<bool, Garbled> {
        match self.bytes.get(self.parsed) {
            None => Ok(false),
            // A keepalive between commands. It becomes a command without arguments, so that its byte is consumed and
            // forwarded like any other.
            Some(b'\n' | b'\r') => {
                self.parsed += 1;
                let args = self.args.len()..self.args.len();
                self.commands.push(CommandSpan { args, end: self.parsed });
                Ok(true)
            }
            Some(b'*') => {
                let Some((count, start)) = self.number(b'*')? else { return Ok(false) };
                self.parsed = start;
                self.missing = Some(count);
                Ok(true)
            }
            Some(_) => self.inline_command(),
        }
    }

    /// Parses a command that is one line of words, without RESP framing. False if the line is incomplete.
    fn inline_command(&mut self) -> Result<bool, Garbled> {
        let rest = &self.bytes[self.parsed..];
        let Some(len) = memchr::memchr(b'\n', rest) else {
            return if rest.len() > LINE_MAX { Err(Garbled) } else { Ok(false) };
        };
        let first = self.args.len();
        let mut at = self.parsed;
        for word in rest[..len].split(|byte| byte.is_ascii_whitespace()) {
            if !word.is_empty() {
                self.args.push(at..at + word.len());
            }
            at += word.len() + 1;
        }
        self.parsed += len + 1;
        self.commands.push(CommandSpan { args: first..self.args.len(), end: self.parsed });
        Ok(true)
    }

    /// Parses the header line at `parsed`, which must begin with `sign`. Returns the line's number and the offset after
    /// the line, or None if the line is incomplete.
    fn number(&self, sign: u8) -> Result<Option<(u64, usize)>, Garbled> {
        let rest = &self.bytes[self.parsed..];
        // A valid header is shorter than 32 bytes, so the search ends there.
        let Some(end) = memchr::memchr(b'\n', &rest[..rest.len().min(32)]) else {
            return if rest.len() >= 32 { Err(Garbled) } else { Ok(None) };
        };
        let digits = rest[..end].strip_prefix(&[sign]).and_then(|line| line.strip_suffix(b"\r")).ok_or(Garbled)?;
        // Most numbers have one or two digits, which are converted directly for speed.
        let number = match *digits {
            [ones @ b'0'..=b'9'] => u64::from(ones - b'0'),
            [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => u64::from((tens - b'0') * 10 + (ones - b'0')),
            _ => std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()).ok_or(Garbled)?,
        };
        if number > COUNT_MAX { Err(Garbled) } else { Ok(Some((number, self.parsed + end + 1))) }
    }

    /// Records the command whose last argument has been parsed, and notes where a transaction begins or ends.
    fn end_command(&mut self) {
        self.missing = None;
        let first = self.commands.last().map_or(0, |last| last.args.end);
        let args = first..self.args.len();
        let is = |name: &[u8]| args.len() == 1 && self.bytes[self.args[first].clone()].eq_ignore_ascii_case(name);
        if is(b"multi") {
            self.multi.get_or_insert(self.commands.len());
        } else if is(b"exec") {
            self.multi = None;
        }
        self.commands.push(CommandSpan { args, end: self.parsed });
    }

    /// The arguments and end offset of the next command to apply. A transaction is withheld until its EXEC has arrived.
    /// A command without arguments is a no-op.
    pub fn next_command(&mut self) -> Option<(Argv<'_>, usize)> {
        if self.taken == self.multi.unwrap_or(self.commands.len()) {
            return None;
        }
        let CommandSpan { args, end } = self.commands[self.taken].clone();
        self.taken += 1;
        Some((self.args[args].iter().map(|range| &self.bytes[range.clone()]).collect(), end))
    }

    /// The first argument, usually a key, of each of the next `commands_max` commands. It is used for prefetching, and
    /// consumes no command.
    pub fn next_keys(&self, commands_max: usize) -> impl Iterator<Item = &[u8]> {
        let commands = self.commands[self.taken..].iter().take(commands_max);
        commands.filter_map(|command| {
            let args = &self.args[command.args.clone()];
            let key = args.get(1)?;
            Some(&self.bytes[key.clone()])
        })
    }

    /// Passes the unforwarded bytes up to `end` to `hand_on`, and discards them. `end` must be the end of the last
    /// command that `next_command` returned. Offsets obtained before this call become invalid.
    pub fn forget(&mut self, end: usize, hand_on: impl FnOnce(&[u8])) {
        hand_on(&self.bytes[self.done..end]);
        self.done = end;
        // Compact only when the remainder is the smaller part, so that copying stays linear however much is buffered.
        if self.done > self.bytes.len() / 2 {
            self.compact();
        }
    }

    /// The unforwarded bytes up to `end`.
    pub fn applied(&self, end: usize) -> &[u8] {
        &self.bytes[self.done..end]
    }

    /// Like `forget`, but returns the bytes in their own buffer. It copies the rest, so it suits a huge command.
    pub fn take_applied(&mut self, end: usize) -> Vec<u8> {
        let rest = self.bytes.split_off(end);
        let mut applied = std::mem::replace(&mut self.bytes, rest);
        applied.drain(..std::mem::take(&mut self.done));
        self.remove_commands(end);
        applied
    }

    /// Removes the applied bytes and commands from the buffers.
    fn compact(&mut self) {
        let done = std::mem::take(&mut self.done);
        self.bytes.drain(..done);
        self.remove_commands(done);
    }

    /// Removes the applied commands, whose `done` bytes have left the buffer, and shifts the remaining offsets.
    fn remove_commands(&mut self, done: usize) {
        // The number of arguments that belong to the applied commands.
        let args = self.commands[..self.taken].last().map_or(0, |last| last.args.end);
        self.args.drain(..args);
        self.commands.drain(..self.taken);
        for range in &mut self.args {
            *range = range.start - done..range.end - done;
        }
        for command in &mut self.commands {
            command.args = command.args.start - args..command.args.end - args;
            command.end -= done;
        }
        self.parsed -= done;
        self.multi = self.multi.map(|number| number - self.taken);
        self.taken = 0;
        shrink(&mut self.bytes);
        shrink(&mut self.args);
        shrink(&mut self.commands);
    }
}

/// Releases the capacity of a mostly empty buffer. It keeps twice its length, and at least `BYTES_KEPT` bytes.
fn shrink<T>(buffer: &mut Vec<T>) {
    let kept = (2 * buffer.len()).max(BYTES_KEPT / size_of::<T>());
    if buffer.capacity() > 2 * kept {
        buffer.shrink_to(kept);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_all(stream: &mut Stream) -> (Vec<String>, usize) {
        let (mut found, mut done) = (Vec::new(), 0);
        while let Some((argv, end)) = stream.next_command() {
            found.push(argv.iter().map(|arg| String::from_utf8_lossy(arg)).collect::<Vec<_>>().join(" "));
            done = end;
        }
        (found, done)
    }

    #[test]
    fn commands_are_parsed_however_the_input_is_split() {
        let bytes =
            b"*2\r\n$6\r\nSELECT\r\n$1\r\n3\r\n\n*1\r\n$5\r\nMULTI\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$2\r\n\r\n\r\n\
                      *1\r\n$4\r\nexec\r\nPING\r\n*1\r\n$4\r\nping\r\n";
        let expected = ["SELECT 3", "", "MULTI", "SET a \r\n", "exec", "PING", "ping"];
        for step in 1..bytes.len() {
            let mut stream = Stream::default();
            let (mut found, mut passed) = (Vec::new(), Vec::new());
            for part in bytes.chunks(step) {
                stream.push(part);
                stream.parse().unwrap();
                let (new, done) = take_all(&mut stream);
                assert!(!new.contains(&"MULTI".to_owned()) || new.contains(&"exec".to_owned()), "{new:?}");
                found.extend(new);
                stream.forget(done.max(stream.position()), |bytes| passed.extend_from_slice(bytes));
            }
            assert_eq!(
                (found.as_slice(), passed.as_slice(), stream.len()),
                (&expected.map(String::from)[..], &bytes[..], 0)
            );
        }
    }

    #[test]
    fn the_buffers_shrink_after_a_large_transaction() {
        let mut stream = Stream::default();
        stream.push(
            &[&b"*1\r\n$5\r\nMULTI\r\n"[..], &b"INCR counter\r\n".repeat(300_000), b"*1\r\n$4\r\nEXEC\r\n"].concat(),
        );
        stream.parse().unwrap();
        let (_, end) = take_all(&mut stream);
        stream.forget(end, |_| {});
        assert!(stream.memory_bytes() <= 3 * BYTES_KEPT);
    }

    #[test]
    fn an_argument_may_exceed_four_gibibytes() {
        let mut stream = Stream::default();
        stream.push(b"*1\r\n$5000000000\r\nabc");
        assert_eq!(stream.parse(), Ok(()));
    }

    #[test]
    fn a_malformed_stream_is_refused() {
        for bytes in [&b"*x\r\n"[..], b"*1\r\n:5\r\n", b"*1\r\n$99999999999\r\n", b"*1\r\n$1\r\nabc", b"*-1\r\n"] {
            let mut stream = Stream::default();
            stream.push(bytes);
            assert_eq!(stream.parse(), Err(Garbled), "{}", bytes.escape_ascii());
        }
    }
}
