//! Code shared by the collection commands: size limits, scan options and random sampling of elements.

use std::fmt::{self, Debug};

use crate::base::glob::{self, Case};
use crate::base::{Rng, Texts, number};
use crate::keyspace::{Bin, KeptEntry};
use crate::resp::output::{LongReply, SLICE_BYTES};
use crate::resp::{CommandError, Output, Proto, Reply};
use crate::spec::Group;
use crate::state::context::{Args, integer};
use crate::state::{DataContext, parse_scan_cursor};
use crate::storage::listpack::Element;
use crate::storage::{EntryRef, OwnedEntry, Value};
use crate::types::Limits;
use crate::types::set::SetLimits;

/// The configured size limits of the small set encodings.
pub(super) fn set_limits(cx: &DataContext<'_>) -> SetLimits {
    let packed = Limits::new(cx.config.set_max_listpack_entries, cx.config.set_max_listpack_value);
    SetLimits { intset: cx.config.set_max_intset_entries.min(1 << 27) as usize, packed }
}

/// Writes an element.
#[inline]
pub(super) fn reply_element(reply: &mut Reply<'_>, element: Element<'_>) {
    match element {
        Element::Int(number) => reply.bulk_int(number),
        Element::Str(bytes) => reply.bulk(bytes),
    }
}

/// Writes a number as RESP3's double, or as its text. Zero keeps its sign.
pub(super) fn reply_double(reply: &mut Reply<'_>, number: f64) {
    if number == 0.0 && number.is_sign_negative() {
        return reply.double_text(b"-0");
    }
    if f64::from(number as i32) == number {
        return reply.double_text(itoa::Buffer::new().format(number as i32).as_bytes());
    }
    reply.double_text(number::format_f64(number).as_bytes());
}

/// The options of HSCAN, SSCAN and ZSCAN.
pub(super) struct ScanOptions<'a> {
    /// About how many elements are wanted.
    pub(crate) count: usize,
    /// The glob pattern of the MATCH option.
    pub(crate) pattern: Option<&'a [u8]>,
    /// Whether only the fields or members are returned (HSCAN NOVALUES, ZSCAN NOSCORES).
    pub(crate) names_only: bool,
}

/// Parses the cursor of a scan.
pub(super) fn scan_cursor(arg: &[u8]) -> Result<u64, CommandError> {
    parse_scan_cursor(arg).ok_or(CommandError::err("invalid cursor"))
}

impl<'a> ScanOptions<'a> {
    /// Parses the options, which start at argument 3.
    pub(crate) fn parse(argv: &'a [&'a [u8]], group: Group) -> Result<ScanOptions<'a>, CommandError> {
        let mut options = ScanOptions { count: 10, pattern: None, names_only: false };
        let mut args = Args::new(argv, 3);
        while args.left() > 0 {
            if args.left() > 1 && args.take_word("COUNT") {
                let count = args.integer()?;
                if count < 1 {
                    return Err(CommandError::Syntax);
                }
                options.count = usize::try_from(count).unwrap_or(usize::MAX);
            } else if args.left() > 1 && args.take_word("MATCH") {
                options.pattern = args.next().filter(|pattern| *pattern != b"*");
            } else if args.take_word("NOVALUES") {
                if group != Group::Hash {
                    return Err(CommandError::err("NOVALUES option can only be used in HSCAN"));
                }
                options.names_only = true;
            } else if group == Group::SortedSet && args.take_word("NOSCORES") {
                options.names_only = true;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }

    /// Whether an element with this text matches the MATCH pattern.
    pub(crate) fn matches_pattern(&self, text: &[u8]) -> bool {
        self.pattern.is_none_or(|pattern| glob::is_match(pattern, text, Case::Sensitive))
    }
}

/// Writes the reply of a scan.
pub(super) fn reply_scan(reply: &mut Reply<'_>, cursor: u64, elements: &Texts) {
    reply.array(2);
    reply.bulk(number::Decimal::new().u64(cursor));
    reply.array(elements.len());
    for element in elements.iter() {
        reply.bulk(element);
    }
}

/// How many random elements are wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RandomCount {
    /// Up to this many distinct elements.
    Distinct(usize),
    /// Exactly this many elements, sampled with replacement.
    Repeating(usize),
}

/// The error for `i64::MIN`, which cannot be negated.
pub(super) fn negation_overflow() -> CommandError {
    CommandError::err(format!("value is out of range, value must between {} and {}", -i64::MAX, i64::MAX))
}

/// The count of HRANDFIELD or ZRANDMEMBER, if it is given, and whether `word` (WITHVALUES or WITHSCORES) follows it.
pub(super) fn random_options(argv: &[&[u8]], word: &str) -> Result<(Option<RandomCount>, bool), CommandError> {
    let count = argv.get(2).map(|count| random_count(count)).transpose()?;
    let pairs = match &argv[argv.len().min(3)..] {
        [] => false,
        [arg] if arg.eq_ignore_ascii_case(word.as_bytes()) => true,
        _ => return Err(CommandError::Syntax),
    };
    if let (true, Some(RandomCount::Distinct(size) | RandomCount::Repeating(size))) = (pairs, count)
        && size > (i64::MAX / 2) as usize
    {
        // The reply has two elements per pick, so twice the count must fit an `i64`.
        return Err(CommandError::err("value is out of range"));
    }
    Ok((count, pairs))
}

/// Parses the count of SRANDMEMBER, HRANDFIELD or ZRANDMEMBER. A negative count allows repetitions.
pub(super) fn random_count(arg: &[u8]) -> Result<RandomCount, CommandError> {
    let count = integer(arg)?;
    if count == i64::MIN {
        return Err(negation_overflow());
    }
    let size = count.unsigned_abs() as usize;
    Ok(if count < 0 { RandomCount::Repeating(size) } else { RandomCount::Distinct(size) })
}

/// Writes the reply of a random-element command for a missing key.
pub(super) fn reply_missing_key(reply: &mut Reply<'_>, count: Option<RandomCount>) {
    if count.is_some() { reply.array(0) } else { reply.null() }
}

/// Writes the header of a sample of `len` elements. Without a count, the reply is a single element and has no header.
/// `pairs` is true if each element is followed by its value or score.
pub(super) fn reply_sample_header(reply: &mut Reply<'_>, count: Option<RandomCount>, len: usize, pairs: bool) {
    if count.is_some() {
        let parts = if pairs && !reply.is_resp3() { 2 } else { 1 };
        reply.array(len * parts);
    }
}

/// A sample with replacement of at least this many elements is generated incrementally as it is sent.
pub(super) const LONG_MIN: usize = 1024;
/// Bytes of the shortest bulk string.
const BULK_BYTES_MIN: u64 = 6;

/// A function that writes elements of an entry to a reply. It calls its second argument with the current length of the
/// reply, and gets back the index of the next element to write, or None to stop.
pub(super) trait Show:
    Fn(EntryRef<'_>, &mut dyn FnMut(usize) -> Option<usize>, &mut Reply<'_>) + 'static
{
}

impl<F> Show for F where F: Fn(EntryRef<'_>, &mut dyn FnMut(usize) -> Option<usize>, &mut Reply<'_>) + 'static {}

/// A random sample of a collection's elements.
pub(super) struct RandomChoice {
    /// The generator that picks the elements.
    pub(crate) rng: Rng,
    /// The requested number of elements.
    pub(crate) count: RandomCount,
    /// The size of the collection; at least one.
    pub(crate) size: usize,
    /// Whether each element is followed by its value or score.
    pub(crate) pairs: bool,
    /// Disposes of the copy from which a long reply is written.
    pub(crate) bin: Bin,
}

impl RandomChoice {
    /// Replies with the sampled elements, using `show` to write them. A long reply is written from a copy of the entry,
    /// made by `copy`, because the key may change before the whole reply is sent.
    pub(crate) fn reply(
        mut self,
        reply: &mut Reply<'_>,
        entry: EntryRef<'_>,
        copy: impl FnOnce(EntryRef<'_>) -> OwnedEntry,
        show: impl Show,
    ) {
        match self.count {
            RandomCount::Distinct(wanted) => {
                let wanted = wanted.min(self.size);
                reply_sample_header(reply, Some(self.count), wanted, self.pairs);
                let mut chosen = self.rng.distinct_below(wanted, self.size).into_iter();
                show(entry, &mut |_| chosen.next(), reply);
            }
            RandomCount::Repeating(wanted) => {
                reply_sample_header(reply, Some(self.count), wanted, self.pairs);
                if wanted < LONG_MIN {
                    let mut left = wanted;
                    return show(entry, &mut |_| self.next(&mut left), reply);
                }
                let entry = self.bin.keep(copy(entry));
                reply.long(Box::new(LongChoice { choice: self, left: wanted, entry, proto: reply.proto(), show }));
            }
        }
    }

    /// Decrements `left` and picks a random index. None once `left` is zero.
    fn next(&mut self, left: &mut usize) -> Option<usize> {
        *left = left.checked_sub(1)?;
        Some(self.rng.below(self.size as u64) as usize)
    }
}

/// The part of a random sample that is still to be written.
struct LongChoice<S> {
    choice: RandomChoice,
    left: usize,
    entry: KeptEntry,
    proto: Proto,
    show: S,
}

impl<S> Debug for LongChoice<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LongChoice").field("left", &self.left).finish_non_exhaustive()
    }
}

impl<S: Show> LongReply for LongChoice<S> {
    fn write(&mut self, out: &mut Output) {
        let LongChoice { choice, left, entry, proto, show } = self;
        let mut next = |written: usize| if written < SLICE_BYTES { choice.next(left) } else { None };
        if let Some(entry) = entry.read() {
            show(entry, &mut next, &mut Reply::new(out, *proto));
        }
    }

    fn left_bytes_min(&self) -> u64 {
        let parts = if self.choice.pairs { 2 } else { 1 };
        (self.left as u64).saturating_mul(parts * BULK_BYTES_MIN)
    }

    fn memory_bytes(&self) -> usize {
        let nodes =
            |entry: EntryRef<'_>| if let Value::Object(object) = entry.value() { object.memory_bytes() } else { 0 };
        self.entry.read().map_or(0, |entry| entry.allocated_bytes() + nodes(entry))
    }
}

/// A random generator for one command, seeded from the node's.
pub(super) fn fork_rng(cx: &mut DataContext<'_>) -> Rng {
    Rng::new(cx.db.keyspace().rng.next_u64())
}
