//! The reply of MGET. Uncompressed values are shared or copied immediately. Decompressing many values at once would
//! block other clients, so that is done in slices.

use std::collections::VecDeque;

use crate::resp::{Output, Reply};
use crate::state::{CommandResult, DataContext, Header, Outcome, SlicedReply, Step};
use crate::storage::alloc::good_size;
use crate::storage::{Compressed, Encoding, Type, Value};
use crate::types::string;

use super::reply_string;

/// Up to this many bytes are decompressed within the command; the rest is left to later turns.
const INLINE_BYTES_MAX: usize = 128 * 1024;

pub(super) fn mget(cx: &mut DataContext<'_>) -> CommandResult {
    cx.db.prefetch_keys(&cx.argv[1..], 1);
    cx.reply.array(cx.argv.len() - 1);
    let mut decompressed = 0;
    for (index, key) in cx.argv.iter().enumerate().skip(1) {
        if decompressed >= INLINE_BYTES_MAX {
            return Ok(slice_from(cx, index));
        }
        match cx.db.lookup_read(key) {
            Some(entry) if entry.value_type() == Type::String => {
                decompressed += if entry.encoding() == Encoding::Compressed { string::len(entry) } else { 0 };
                reply_string(&mut cx.reply, entry);
            }
            _ => cx.reply.null(),
        }
    }
    Ok(Outcome::Done)
}

/// Reads the keys from argument `first` on, and leaves their decompression to later turns.
#[cold]
fn slice_from(cx: &mut DataContext<'_>, first: usize) -> Outcome {
    // Each part is a compressed value together with the uncompressed reply elements that precede it.
    let mut parts = VecDeque::new();
    let mut others = Output::default();
    for key in &cx.argv[first..] {
        let mut reply = Reply::new(&mut others, cx.reply.proto());
        match cx.db.lookup_read(key).filter(|entry| entry.value_type() == Type::String) {
            Some(entry) if let Value::Compressed(value) = entry.value() => {
                parts.push_back((std::mem::take(&mut others), Some(Compressed::from(value))));
            }
            Some(entry) => reply_string(&mut reply, entry),
            None => reply.null(),
        }
    }
    parts.push_back((others, None));
    let bytes_of = |(others, value): &(Output, Option<Compressed>)| {
        others.owned_bytes() + value.as_ref().map_or(0, |value| good_size(value.read().stored_len()))
    };
    let mut memory_bytes = parts.iter().map(bytes_of).sum::<usize>() + parts.capacity() * size_of_val(&parts[0]);
    // Progress counts bytes, so that the estimate of the reply's length does not depend on the order of the values.
    let plain_len = |value: &Option<Compressed>| value.as_ref().map_or(0, |value| value.read().plain_len());
    let mut done = 0;
    let total = parts.iter().map(|(others, value)| others.len() + plain_len(value)).sum();
    SlicedReply::outcome(None, move |_, reply| {
        while !reply.is_slice_full()
            && let Some(mut part) = parts.pop_front()
        {
            memory_bytes -= bytes_of(&part);
            done += part.0.len() + plain_len(&part.1);
            reply.append(&mut part.0);
            if let Some(value) = part.1 {
                reply.bulk_compressed(value.read());
            }
        }
        if parts.is_empty() { Step::Done(Header::Written) } else { Step::Draining { done, total, memory_bytes } }
    })
}
