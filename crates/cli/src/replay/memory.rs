//! Keeps a replay from exhausting the memory of a host that may also run a production server.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

use indicatif::HumanBytes;

use crate::admin::{Result, bail};
use crate::output::PathContext;
use crate::reactor::{free_memory_bytes, is_memory_backed};

/// The memory that must stay free.
const RESERVE_BYTES: u64 = 128 << 20;
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The beginning of an RDB file, which has its auxiliary fields.
const HEADER_BYTES: u64 = 1024;
/// The opcode, the length and the name of the field that records the memory of the server that wrote the file.
const USED_MEMORY_FIELD: &[u8] = b"\xfa\x08used-mem";

/// Fails unless two copies of the file's data fit into the free memory. If the temporary directory is in memory, the
/// copy of the file must fit too.
pub(super) fn require_space(rdb: Option<&Path>) -> Result<()> {
    let Some(path) = rdb else { return require_reserve("use another machine") };
    let file = File::open(path).at(path)?;
    let file_bytes = file.metadata().at(path)?.len();
    let mut header = Vec::new();
    file.take(HEADER_BYTES).read_to_end(&mut header).at(path)?;
    let data_bytes = recorded_memory(&header).unwrap_or(0).max(file_bytes);
    let mut needed = data_bytes.saturating_mul(2).saturating_add(RESERVE_BYTES);
    let mut purpose = "two copies of the data";
    if is_memory_backed(&std::env::temp_dir()) {
        needed = needed.saturating_add(file_bytes);
        purpose = "two copies of the data, and for a copy of the file in TMPDIR, which is in memory";
    }
    if let Some(free) = free_memory_bytes().filter(|free| *free < needed) {
        bail!(
            "the replay needs {} for {purpose}, but only {} of memory is free; use another machine, or omit --rdb",
            HumanBytes(needed),
            HumanBytes(free)
        );
    }
    Ok(())
}

/// Fails once the free memory is nearly used up. The servers do not evict, so the recorded writes can fill it.
pub(super) async fn shortage<T>() -> Result<T> {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        require_reserve("use another machine, or a shorter recording")?;
    }
}

fn require_reserve(remedy: &str) -> Result<()> {
    if let Some(free) = free_memory_bytes().filter(|free| *free < RESERVE_BYTES) {
        bail!("only {} of memory is left; {remedy}", HumanBytes(free));
    }
    Ok(())
}

/// The memory that the data of an RDB file took in the server that wrote it.
fn recorded_memory(header: &[u8]) -> Option<u64> {
    let start = memchr::memmem::find(header, USED_MEMORY_FIELD)? + USED_MEMORY_FIELD.len();
    match header.get(start..)? {
        // A value that fits 32 bits is stored as an integer, and a larger one as text.
        [0xc2, bytes @ ..] => Some(u32::from_le_bytes(*bytes.first_chunk()?).into()),
        [length @ ..64, text @ ..] => str::from_utf8(text.get(..usize::from(*length))?).ok()?.parse().ok(),
        _ => None,
    }
}
