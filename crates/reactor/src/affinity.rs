//! CPU affinity of threads: `server-cpulist`, `bio-cpulist`, `bgsave-cpulist` and `aof-rewrite-cpulist`.

use std::sync::OnceLock;

use crate::base::disk::reason;
use crate::base::{log, parse_cpu_list};
use crate::config::Config;

use super::sys;

/// The CPUs of background threads, and the number of CPUs that the process may use. A new thread would otherwise see
/// only those of the main thread.
static UNBOUND: OnceLock<(String, usize)> = OnceLock::new();

/// Binds the main thread to `server-cpulist`.
pub(super) fn bind_main_thread(config: &Config) {
    let own = config.server_cpulist.display();
    let mut background = config.bio_cpulist.display().into_owned();
    if !own.is_empty() && background.is_empty() {
        background = sys::allowed_cpus().filter(|list| parse_cpu_list(list).is_some()).unwrap_or_default();
    }
    let count = cpu_count();
    if !own.is_empty() || !background.is_empty() {
        UNBOUND.get_or_init(|| (background, count));
    }
    bind_thread("server-cpulist", &own);
}

/// The number of CPUs that the process may use, whatever `server-cpulist` is.
pub(super) fn cpu_count() -> usize {
    UNBOUND.get().map_or_else(|| std::thread::available_parallelism().map_or(1, usize::from), |(_, count)| *count)
}

/// Binds the calling thread to the CPUs in a list. A thread without a directive, or with an empty `bio-cpulist`, gets
/// the CPUs of background threads. Any other empty list changes nothing.
pub(super) fn bind_thread(directive: &str, list: &str) {
    let (directive, list) = match (directive, UNBOUND.get()) {
        ("" | "bio-cpulist", Some((background, _))) => ("bio-cpulist", background.as_str()),
        _ => (directive, list),
    };
    if list.is_empty() {
        return;
    }
    let Some(processors) = parse_cpu_list(list) else {
        log::warning(&format!("{directive}: invalid CPU list: {list}"));
        return;
    };
    if let Err(error) = sys::bind_thread_to(&processors) {
        log::warning(&format!("{directive}: {}", reason(&error)));
    }
}
