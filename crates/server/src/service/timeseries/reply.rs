//! Samples and labels in replies.

use std::io::Write;

use russet_timeseries::Sample;

use crate::base::number::format_f64;
use crate::resp::Reply;

/// A time and its values, as one array.
#[inline]
pub fn write_row(reply: &mut Reply<'_>, time: u64, values: &[f64]) {
    reply.array(1 + values.len());
    reply.int(time as i64);
    for value in values {
        write_value(reply, *value);
    }
}

/// A sample, or an empty array.
pub fn write_last(reply: &mut Reply<'_>, sample: Option<Sample>) {
    match sample {
        Some(Sample { time, value }) => write_row(reply, time, &[value]),
        None => reply.array(0),
    }
}

/// A double, or in RESP2 a simple string in the notation of RedisTimeSeries.
pub fn write_value(reply: &mut Reply<'_>, value: f64) {
    let mut buffer = [0; 32];
    let mut rest = &mut buffer[..];
    let is_plain = (1.0..1e16).contains(&value.abs());
    let _ = match value {
        _ if is_plain && value as i64 as f64 == value => {
            rest.write_all(itoa::Buffer::new().format(value as i64).as_bytes())
        }
        0.0 => write!(rest, "{value}"),
        _ if reply.is_resp3() => return reply.double_text(format_f64(value).as_bytes()),
        f64::INFINITY => rest.write_all(b"Infinity"),
        f64::NEG_INFINITY => rest.write_all(b"-Infinity"),
        _ if is_plain => write!(rest, "{value}"),
        _ => write!(rest, "{value:E}"),
    };
    let len = 32 - rest.len();
    match reply.is_resp3() {
        true => reply.double_text(&buffer[..len]),
        false => reply.simple(str::from_utf8(&buffer[..len]).unwrap_or_default()),
    }
}

/// A map, or in RESP2 an array of pairs.
pub fn write_labels<'a>(reply: &mut Reply<'_>, labels: impl ExactSizeIterator<Item = (&'a [u8], Option<&'a [u8]>)>) {
    if reply.is_resp3() {
        reply.map(labels.len())
    } else {
        reply.array(labels.len())
    }
    for (name, value) in labels {
        if !reply.is_resp3() {
            reply.array(2);
        }
        reply.bulk(name);
        match value {
            Some(value) => reply.bulk(value),
            None => reply.null(),
        }
    }
}
