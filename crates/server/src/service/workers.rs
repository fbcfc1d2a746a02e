//! Decides how many threads help to encode or decode a large file, and starts them.

use std::sync::Arc;

use crate::base::job::Urgency;
use crate::base::{Host, parse_cpu_list};
use crate::config::Config;
use crate::persistence::rdb::RdbWriter;
use crate::persistence::{Purpose, Workers};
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
    start(host, config, bytes.saturating_mul(4), urgency, ("bio-cpulist", config.bio_cpulist.display().into_owned()))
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
    let (cpus, serving_threads) = usable_cpus(host.cpu_count(), config, &cpu_list);
    let count = count(cpus, serving_threads, bytes, urgency);
    if count == 0 {
        return None;
    }
    let wake = host.wake();
    let breathe = (urgency == Urgency::Low).then(|| host.breathe());
    let after_task = Arc::new(move || {
        wake();
        if let Some(breathe) = &breathe {
            breathe();
        }
    });
    let (workers, mut jobs) = Workers::new(count, urgency, cpu_list, after_task);
    // A failure to spawn is ignored, because the job completes with any number of workers.
    let _ = jobs.try_for_each(|job| host.spawn("rdb-worker", job));
    Some(workers)
}

/// How many of the process's `cpus` a job with this CPU list can use, and how many threads serve clients on them. A
/// snapshot without a list of its own stays on `server-cpulist`, as Redis's child process does.
fn usable_cpus(cpus: usize, config: &Config, (directive, list): &(&str, String)) -> (usize, usize) {
    let serving = parse_cpu_list(&config.server_cpulist.display());
    let own = parse_cpu_list(list).or_else(|| serving.clone().filter(|_| *directive != "bio-cpulist"));
    let count_of = |list: &Option<Vec<usize>>| list.as_ref().map_or(cpus, |list| list.len().min(cpus));
    let shared =
        own.as_ref().zip(serving.as_ref()).map(|(own, serving)| own.iter().filter(|cpu| serving.contains(cpu)));
    (count_of(&own), config.io_threads.count(count_of(&serving)).min(shared.map_or(cpus, Iterator::count)))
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
    fn a_job_counts_the_cpus_of_its_own_list() {
        let usable = |server: &str, directive, own: &str| {
            let config = Config { server_cpulist: server.into(), ..Config::default() };
            usable_cpus(8, &config, &(directive, own.to_owned()))
        };
        assert_eq!(usable("0", "bgsave-cpulist", "1-4"), (4, 0));
        assert_eq!(usable("0", "bgsave-cpulist", "0-63"), (8, 1));
        assert_eq!(usable("0", "bgsave-cpulist", ""), (1, 1));
        assert_eq!(usable("0", "bio-cpulist", ""), (8, 1));
    }

    #[test]
    fn background_work_takes_only_spare_cpus() {
        assert_eq!([1, 2, 8].map(|cpus| count(cpus, 4, 1 << 30, Urgency::Usual)), [0, 1, 7]);
        assert_eq!([1, 2, 3, 64].map(|cpus| count(cpus, 1, 1 << 30, Urgency::Low)), [0, 0, 1, 3]);
        assert_eq!(count(5, 4, 1 << 30, Urgency::Low), 0);
        assert_eq!(count(8, 1, 1 << 20, Urgency::Usual), 0);
    }
}
