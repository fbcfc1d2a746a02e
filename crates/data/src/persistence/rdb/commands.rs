//! The writes that Valkey 9.2 places between the keys of a forkless snapshot, each as a request in RESP.

use super::reader::Reader;
use super::redis_8_12::COMMANDS_IN_RDB;
use super::{BadFormat, UNEXPECTED_EOF};
use crate::base::number::parse_u64;
use crate::keyspace::DbIndex;
use crate::persistence::aof::CommandBatch;

const MALFORMED: &str = "a malformed command between the keys";

/// Reads a command, which applies to the database `db`.
pub(super) fn read(reader: &mut Reader<'_>, db: DbIndex) -> Result<CommandBatch, BadFormat> {
    let mut argv = Vec::new();
    for _ in 0..length(reader, b'*')? {
        let len = length(reader, b'$')?.checked_add(2).ok_or_else(|| reader.bad(UNEXPECTED_EOF))?;
        let arg = reader.take(len)?.strip_suffix(b"\r\n").map(<[u8]>::to_vec);
        argv.push(arg.ok_or_else(|| reader.bad(MALFORMED))?);
    }
    let select = vec![b"SELECT".to_vec(), db.0.to_string().into_bytes()];
    let commands = match argv.first().map(|name| name.to_ascii_uppercase()).as_deref() {
        None => return Err(reader.bad(MALFORMED)),
        // The effect of such a SELECT on the following keys is unknown.
        Some(b"SELECT") if argv[1..] != select[1..] => return Err(reader.bad("a SELECT command between the keys")),
        Some(b"MULTI" | b"EXEC") => Vec::new(),
        Some(_) => vec![select, argv],
    };
    Ok(CommandBatch::of(COMMANDS_IN_RDB.into(), &commands))
}

/// Reads a line with this first byte and a number.
fn length(reader: &mut Reader<'_>, first: u8) -> Result<usize, BadFormat> {
    let mut line = Vec::new();
    while !line.ends_with(b"\r\n") && line.len() < 24 {
        line.extend(reader.array::<1>()?);
    }
    let number = line.strip_prefix(&[first]).and_then(|rest| parse_u64(rest.strip_suffix(b"\r\n")?));
    number.and_then(|number| number.try_into().ok()).ok_or_else(|| reader.bad(MALFORMED))
}
