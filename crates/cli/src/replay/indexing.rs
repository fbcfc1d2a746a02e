//! Waits for search indexes that are built in the background. Until then, a query sees only some of the keys.

use std::time::{Duration, Instant};

use super::link::{Link, Target};
use super::request::Request;
use crate::admin::{Result, bail};
use crate::base::number::parse_f64;

const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Does the request scan the existing keys for the index that its first argument names?
pub(super) fn starts_indexing(request: &Request<'_>) -> bool {
    matches!(&*request.name, "ft.create" | "ft.alter" | "ft.synupdate")
}

/// Waits for the indexes of the RDB file. A server without search lists none.
pub(super) fn await_all_indexes(target: &Target, link: &mut Link) -> Result<()> {
    for name in link.call(&[b"FT._LIST"])?.elements() {
        await_index(target, link, name.text())?;
    }
    Ok(())
}

/// Returns at once if the index does not exist.
pub(super) fn await_index(target: &Target, link: &mut Link, name: &[u8]) -> Result<()> {
    let start = Instant::now();
    while is_indexing(link, name)? {
        if start.elapsed() > target.timeout {
            bail!("the {} has not built a search index within --timeout", target.role);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn is_indexing(link: &mut Link, name: &[u8]) -> Result<bool> {
    let flag = link.call(&[b"FT.INFO", name])?.field("indexing");
    Ok(flag.and_then(|flag| parse_f64(flag.text())).is_some_and(|flag| flag > 0.0))
}
