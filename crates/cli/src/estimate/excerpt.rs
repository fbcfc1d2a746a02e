//! Reads a part of a large collection, as a DUMP payload from which the size of the whole can be extrapolated.

use super::PIPELINE_BYTES_MAX;
use crate::admin::{Connection, Frame, FrameExt, Result};
use crate::key_scan::{Cursor, length_command};
use crate::persistence::rdb::{code, encode};

const PAGES: u64 = 32;
/// A placeholder for a DUMP payload's version and checksum, which the decoder skips.
const FOOTER: [u8; 10] = [0; 10];

/// Reads part of a collection. Returns its payload, and the ratio of the collection's length to the part's. Returns
/// None for other types, for very large elements, and if the server refuses a command.
pub(super) async fn read(connection: &mut Connection, name: &[u8], bytes: u64) -> Result<Option<(Vec<u8>, f64)>> {
    match read_elements(connection, name, bytes).await {
        Err(error) if !error.is_connection_failure() => Ok(None),
        result => result,
    }
}

async fn read_elements(connection: &mut Connection, name: &[u8], bytes: u64) -> Result<Option<(Vec<u8>, f64)>> {
    let type_name = connection.call_bytes(&[b"TYPE", name]).await?;
    let (kind, command, width): (_, &[u8], _) = match type_name.bytes() {
        b"list" => (code::LIST, b"LRANGE", 1),
        b"set" => (code::SET, b"SSCAN", 1),
        b"hash" => (code::HASH, b"HSCAN", 2),
        b"zset" => (code::ZSET_2, b"ZSCAN", 2),
        _ => return Ok(None),
    };
    let Some((length_command, _)) = length_command(type_name.bytes()) else { return Ok(None) };
    let length = connection.call_bytes(&[length_command, name]).await?.count();
    // Divide the length by a power of two, so that the part's hash table has the same load factor as that of the whole
    // collection.
    let wanted = length / bytes.div_ceil(PIPELINE_BYTES_MAX).next_power_of_two();
    if wanted < PAGES {
        return Ok(None);
    }
    let mut cursor = Cursor::default();
    let mut words = Vec::new();
    let page_size = wanted.div_ceil(PAGES);
    let mut read_bytes = 0;
    for page in 0..PAGES {
        let page = if kind == code::LIST {
            let [start, end] = [0, page_size - 1].map(|offset| (length / PAGES * page + offset).to_string());
            connection.call_bytes(&[command, name, start.as_bytes(), end.as_bytes()]).await?.elements().to_vec()
        } else {
            let count = page_size.to_string();
            cursor.next_page(connection, &[command, name], &[b"COUNT", count.as_bytes()]).await?.unwrap_or_default()
        };
        read_bytes += page.iter().map(|word| word.bytes().len() as u64).sum::<u64>();
        words.extend(page);
        // Stop early: the server has underestimated the collection's size.
        if read_bytes > 8 * PIPELINE_BYTES_MAX {
            break;
        }
    }
    let elements: Vec<&[Frame]> = words.chunks_exact(width).take(wanted as usize).collect();
    Ok(Some((payload(kind, &elements), length as f64 / elements.len() as f64)))
}

fn payload(kind: u8, elements: &[&[Frame]]) -> Vec<u8> {
    let mut out = vec![kind];
    encode::length(&mut out, elements.len() as u64);
    for (index, word) in elements.iter().flat_map(|element| element.iter().enumerate()) {
        if (kind, index) == (code::ZSET_2, 1) {
            out.extend(word.text().parse::<f64>().unwrap_or_default().to_le_bytes());
        } else {
            encode::length(&mut out, word.bytes().len() as u64);
            out.extend(word.bytes());
        }
    }
    out.extend(FOOTER);
    out
}
