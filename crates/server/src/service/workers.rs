//! Decides how many threads help to encode or decode a large file, and starts them.

use std::sync::Arc;

use russet_data::internal::Workers;

use crate::base::host::Host;
use crate::base::job::Urgency;
use crate::config::Config;
use crate::persistence::rdb::writer::RdbWriter;
use crate::persistence::state::Purpose;
use crate::prelude::*;
use crate::storage::alloc;

use super::PersistenceContext;

/// Each worker needs at least this many bytes to process. For a snapshot, that also keeps its buffers small relative to
/// the data.
const BYTES_PER_WORKER: u64 = 32 << 20;
/// The maximum number of workers. More would only wait for the thread that scans or inserts the keys.
const WORKERS_MAX: usize = 11;
/// The maximum number of workers for a background job, which is lower because the other CPUs may belong to other
/// processes.
const BACKGROUND_WORKERS_MAX: usize = 3;

/// Gives the writer of a snapshot its workers.
pub(super) fn for_writer(
    cx: &mut PersistenceContext<'_>,
    writer: RdbWriter,
    purpose: Purpose,
    urgency: Urgency,
) -> Box<RdbWriter> {
    // While commands are being served, the workers' buffers must leave most of `working-memory` for the values that the
    // snapshot retains.
    let bytes_max = match cx.config.working_memory {
        bytes @ 1.. if urgency == Urgency::Low => bytes as usize,
        _ => usize::MAX,
    };
    let bytes = alloc::used_memory().min(bytes_max) as u64;
    let workers = start(cx.host, cx.config, bytes, urgency, cpu_list(cx.config, purpose));
    Box::new(writer.with_workers(workers, cx.keyspace.ledger()))
}

/// The workers for loading a file of this size, which is usually compressed.
pub(super) fn for_file(host: &mut dyn Host, config: &Config, bytes: u64, urgency: Urgency) -> Option<Workers> {
    start(host, config, bytes.saturating_mul(4), urgency, Default::default())
}

/// The name and the value of the directive that lists the CPUs of a snapshot.
pub(super) fn cpu_list(config: &Config, purpose: Purpose) -> (&'static str, String) {
    match purpose {
        Purpose::AofRewrite => ("aof-rewrite-cpulist", config.aof_rewrite_cpulist.display().into_owned()),
        _ => ("bgsave-cpulist", config.bgsave_cpulist.display().into_owned()),
    }
}

fn start(
    host: &mut dyn Host,
    config: &Config,
    bytes: u64,
    urgency: Urgency,
    cpu_list: (&'static str, String),
) -> Option<Workers> {
    let cpus = host.cpu_count();
    let count = count(cpus, config.io_threads.count(cpus), bytes, urgency);
    if count == 0 {
        return None;
    }
    let (wake, breathe) = (host.wake(), (urgency == Urgency::Low).then(|| host.breathe()));
    let after_task = Arc::new(move || {
        wake();
        breathe.iter().for_each(|breathe| breathe());
    });
    let (workers, mut jobs) = Workers::new(count, urgency, cpu_list, after_task);
    // A failure to spawn is ignored, because the job completes with any number of workers.
    let _ = jobs.try_for_each(|job| host.spawn("rdb-worker", job));
    Some(workers)
}

/// The number of workers to start. One CPU is reserved for the job itself. For a background job, the CPUs of the
/// threads that serve clients are reserved too.
fn count(cpus: usize, serving_threads: usize, bytes: u64, urgency: Urgency) -> usize {
    let (reserved, count_max) =
        if urgency == Urgency::Low { (1 + serving_threads, BACKGROUND_WORKERS_MAX) } else { (1, WORKERS_MAX) };
    cpus.saturating_sub(reserved).min(count_max).min((bytes / BYTES_PER_WORKER) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn background_work_takes_only_spare_cpus() {
        assert_eq!([1, 2, 8].map(|cpus| count(cpus, 4, 1 << 30, Urgency::Usual)), [0, 1, 7]);
        assert_eq!([1, 2, 3, 64].map(|cpus| count(cpus, 1, 1 << 30, Urgency::Low)), [0, 0, 1, 3]);
        assert_eq!(count(5, 4, 1 << 30, Urgency::Low), 0);
        assert_eq!(count(8, 1, 1 << 20, Urgency::Usual), 0);
    }
}
