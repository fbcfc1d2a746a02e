//! The memory limit of the process's cgroup, in version 1 or 2, and the memory that is free within it.
//! <https://docs.kernel.org/admin-guide/cgroup-v2.html>

use std::path::{Path, PathBuf};

use crate::base::KernelCharges;

/// cgroup v1 reports "no limit" as a value close to the largest integer. Values from this one up count as unlimited.
const UNLIMITED_MIN: u64 = 1 << 62;

/// The fields of version 2's `memory.stat` that the kernel cannot reclaim without swap. The files of a tmpfs count as
/// shared memory.
const UNRECLAIMABLE: [&str; 8] =
    ["anon", "shmem", "sock", "kernel_stack", "pagetables", "percpu", "vmalloc", "slab_unreclaimable"];

/// The memory limit of the process's cgroup.
#[derive(Default)]
pub(super) struct Cgroup {
    /// The lowest limit of the cgroup and its ancestors.
    pub(super) limit: Option<usize>,
    /// The cgroup's `memory.stat` in version 2. Version 1 accounts for socket buffers separately.
    unified_stat: Option<PathBuf>,
}

/// The memory that new processes can take without swapping: the host's, or less within a cgroup's limit. None on
/// systems that do not report it.
pub fn free_memory_bytes() -> Option<u64> {
    let read = |path: &Path| std::fs::read_to_string(path).ok();
    let meminfo = read(Path::new("/proc/meminfo"))?;
    let available = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    let host_bytes = available.split_whitespace().next()?.parse::<u64>().ok()? * 1024;
    Some(host_bytes.min(free_bytes_in_cgroups(read).unwrap_or(u64::MAX)))
}

/// Do the files in this directory take memory, as on tmpfs? False on systems that do not report it.
pub fn is_memory_backed(directory: &Path) -> bool {
    let Ok(directory) = directory.canonicalize() else { return false };
    let Ok(mounts) = std::fs::read_to_string("/proc/self/mountinfo") else { return false };
    matches!(file_system_of(&directory, &mounts), Some("tmpfs" | "ramfs" | "devtmpfs"))
}

/// The type of the file system that holds a canonical path. Of several mounts at one point, the last is visible.
fn file_system_of<'a>(path: &Path, mounts: &'a str) -> Option<&'a str> {
    let holders = mounts.lines().filter_map(|line| {
        let (head, tail) = line.split_once(" - ")?;
        let point = unescape(head.split(' ').nth(4)?);
        path.starts_with(&point).then_some((point.components().count(), tail.split(' ').next()?))
    });
    holders.max_by_key(|(depth, _)| *depth).map(|(_, kind)| kind)
}

/// The least room below any limit of the process's cgroup and its ancestors. None if there is no limit.
fn free_bytes_in_cgroups(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    own_cgroups(&read)?.iter().filter_map(|(mount, directory)| mount.free_bytes(directory, &read)).min()
}

/// The directory of the process's cgroup in each hierarchy. None if the process's cgroups cannot be listed.
fn own_cgroups(read: impl Fn(&Path) -> Option<String>) -> Option<Vec<(Mount, PathBuf)>> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    let found = mounts.lines().filter_map(Mount::parse).filter_map(|mount| {
        let directory = groups.lines().find_map(|line| mount.directory_of(line))?;
        Some((mount, directory))
    });
    Some(found.collect())
}

impl Cgroup {
    /// Finds the process's cgroup, using `read` to read files. Returns None if the process's cgroups cannot be listed.
    pub(super) fn find(read: impl Fn(&Path) -> Option<String>) -> Option<Cgroup> {
        let cgroups = own_cgroups(&read)?;
        let limited = cgroups.iter().filter_map(|(mount, directory)| mount.limited_cgroup(directory, &read));
        Some(limited.min_by_key(|cgroup| cgroup.limit).unwrap_or_default())
    }

    /// The cgroup's charges besides the process's anonymous memory. Only the part that exceeds the gap
    /// between `process_limit` and the cgroup's limit counts, because the operator has left that gap for other processes.
    /// None if the reading fails.
    pub(super) fn charges(
        &self,
        process_limit: usize,
        anonymous_bytes: impl FnOnce() -> usize,
        read: impl Fn(&Path) -> Option<String>,
    ) -> Option<KernelCharges> {
        let Some(path) = &self.unified_stat else { return Some(KernelCharges::default()) };
        let stat = read(path)?;
        let gap_bytes = self.limit?.saturating_sub(process_limit);
        let anonymous_bytes = anonymous_bytes();
        let mut charged_bytes = usize::try_from(unreclaimable_bytes(&stat)).ok()?;
        if gap_bytes > 0 {
            charged_bytes = charged_bytes.saturating_sub(gap_bytes).max(anonymous_bytes);
        }
        let socket_bytes = usize::try_from(statistic(&stat, "sock")?).ok()?;
        Some(KernelCharges {
            bytes: charged_bytes.checked_signed_diff(anonymous_bytes)?,
            socket_bytes: socket_bytes.saturating_sub(gap_bytes),
        })
    }
}

/// A mounted hierarchy that may have the memory controller.
struct Mount {
    is_unified: bool,
    /// The cgroup that is mounted at `point`.
    root: PathBuf,
    point: PathBuf,
}

impl Mount {
    /// Parses a line of mountinfo: `36 35 0:30 <root> <point> <options> ... - <type> <source> <options>`.
    fn parse(line: &str) -> Option<Mount> {
        let (head, tail) = line.split_once(" - ")?;
        let is_unified = match tail.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => true,
            ["cgroup", _, options, ..] if has_memory(options) => false,
            _ => return None,
        };
        let mut paths = head.split(' ').skip(3).map(unescape);
        Some(Mount { is_unified, root: paths.next()?, point: paths.next()? })
    }

    /// The directory of the cgroup that `line`, a line of /proc/self/cgroup, names. None if the line describes another
    /// hierarchy.
    fn directory_of(&self, line: &str) -> Option<PathBuf> {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let is_meant = if self.is_unified { controllers.is_empty() } else { has_memory(controllers) };
        // Some container runtimes mount the container's own cgroup at the usual mount point, but report the host's path.
        let own = self.point.starts_with("/sys/fs/cgroup").then_some(Path::new(""));
        let relative = Path::new(group).strip_prefix(&self.root).ok().or(own)?;
        is_meant.then(|| self.point.join(relative))
    }

    /// The cgroup in `directory`, unless it has no limit.
    fn limited_cgroup(&self, directory: &Path, read: impl Fn(&Path) -> Option<String>) -> Option<Cgroup> {
        let paths = |name: &'static str| {
            directory.ancestors().take_while(|path| path.starts_with(&self.point)).map(move |path| path.join(name))
        };
        let numbers = |name| paths(name).filter_map(|path| read(&path)?.trim().parse::<u64>().ok());
        // A cgroup without the memory controller is charged to the nearest ancestor that has it.
        let (stat, stat_path) = paths("memory.stat").find_map(|path| Some((read(&path)?, path))).unzip();
        let limits: Vec<u64> = if self.is_unified {
            // Above `memory.high`, the kernel throttles a process whose memory it cannot reclaim.
            numbers("memory.max").chain(numbers("memory.high")).collect()
        } else if let Some(limit) = stat.and_then(|stat| statistic(&stat, "hierarchical_memory_limit")) {
            // This value includes ancestors outside the container, and omits ancestors without `memory.use_hierarchy`.
            vec![limit]
        } else {
            numbers("memory.limit_in_bytes").collect()
        };
        let limit = limits.into_iter().filter(|limit| (1..UNLIMITED_MIN).contains(limit)).min()?;
        let unified_stat = if self.is_unified { stat_path } else { None };
        Some(Cgroup { limit: Some(limit.try_into().ok()?), unified_stat })
    }

    /// The least room in the cgroup in `directory` and in its ancestors, which are also charged for other children.
    fn free_bytes(&self, directory: &Path, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
        let own_limit = self.limited_cgroup(directory, &read)?.limit?;
        let fields: &[&str] = if self.is_unified { &UNRECLAIMABLE } else { &["total_rss", "total_shmem"] };
        let room = |path: &Path| {
            // In version 1, a lower limit belongs to an ancestor that does not limit its children.
            let limit = self.limited_cgroup(path, &read)?.limit.filter(|limit| *limit >= own_limit)?;
            let stat = read(&path.join("memory.stat")).unwrap_or_default();
            let used = fields.iter().filter_map(|field| statistic(&stat, field)).fold(0, u64::saturating_add);
            Some((limit as u64).saturating_sub(used))
        };
        directory.ancestors().take_while(|path| path.starts_with(&self.point)).filter_map(room).min()
    }
}

/// The memory of a cgroup of version 2 that the kernel cannot reclaim.
fn unreclaimable_bytes(stat: &str) -> u64 {
    let field = |name| statistic(stat, name).unwrap_or(0);
    // An open socket pins an inode and a directory entry, which count as reclaimable, and are smaller than its other
    // structures. The rest of that field belongs to cached files, and can take all free memory.
    let pinned_bytes = field("slab_reclaimable").min(field("slab_unreclaimable"));
    UNRECLAIMABLE.into_iter().map(field).fold(pinned_bytes, u64::saturating_add)
}

/// A path as mountinfo writes it.
fn unescape(path: &str) -> PathBuf {
    path.replace("\\040", " ").replace("\\134", "\\").into()
}

/// A value in the text of `memory.stat`.
fn statistic(stat: &str, name: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

fn has_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 25 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";
    const V1: &str = "40 36 0:36 / /sys/fs/cgroup rw - cgroup cgroup rw,memory";

    fn reader(groups: &str, mounts: &str, files: &[(&str, &str)]) -> impl Fn(&Path) -> Option<String> {
        move |path| {
            let all = [&[("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)], files].concat();
            all.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| text.to_string())
        }
    }

    fn limit_of(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<usize> {
        Cgroup::find(reader(groups, mounts, files))?.limit
    }

    #[test]
    fn a_throttling_limit_counts_but_a_reservation_does_not() {
        for (name, text, limit) in [
            ("app/memory.high", "4096\n", 4096),
            ("memory.high", "4096\n", 4096),
            ("app/memory.high", "max\n", 8192),
            ("app/memory.low", "4096\n", 8192),
            ("app/memory.swap.max", "4096\n", 8192),
        ] {
            let path = format!("/sys/fs/cgroup/{name}");
            let files = [("/sys/fs/cgroup/app/memory.max", "8192\n"), (&path, text)];
            assert_eq!(limit_of("0::/app\n", V2, &files), Some(limit), "{name}");
        }
    }

    #[test]
    fn version_1_reports_which_ancestors_limit_it() {
        for (effective, limit) in [(4096, Some(4096)), (i64::MAX, None)] {
            let stat = format!("rss 1\nhierarchical_memory_limit {effective}\n");
            let files = [("/sys/fs/cgroup/memory.limit_in_bytes", "8192\n"), ("/sys/fs/cgroup/app/memory.stat", &stat)];
            assert_eq!(limit_of("4:memory:/app\n", V1, &files), limit);
        }
    }

    #[test]
    fn sockets_count_only_toward_a_limit_of_version_2() {
        for (mounts, max, process_limit, bytes) in [
            (V2, "8000", 8000, Some(3000)),
            (V2, "8000", 6000, Some(1000)),
            (V2, "8000", 4000, Some(0)),
            (V2, "max", 4000, Some(0)),
            (V1, "8000", 8000, Some(0)),
        ] {
            let stat = "sock_throttled 7\nsock 3000\nhierarchical_memory_limit 8000\n";
            let files = [("/sys/fs/cgroup/memory.max", max), ("/sys/fs/cgroup/memory.stat", stat)];
            let read = reader("4:memory:/\n0::/app\n", mounts, &files);
            let charges = Cgroup::find(&read).expect("a cgroup").charges(process_limit, || 0, &read);
            assert_eq!(charges.map(|charges| charges.socket_bytes), bytes);
        }
    }

    #[test]
    fn version_2_charges_all_that_it_cannot_reclaim() {
        let sockets = "anon 5000\nfile 900\nsock 100\nslab_unreclaimable 600\nslab_reclaimable 200\npagetables 50\n";
        let cached_files = "anon 5000\nfile 2000\nslab_unreclaimable 10\nslab_reclaimable 900\n";
        for (stat, process_limit, anonymous_bytes, bytes) in [
            (sockets, 8000, 5000, 950),
            (sockets, 7500, 5000, 450),
            (sockets, 6000, 5000, 0),
            (cached_files, 8000, 5000, 20),
            (cached_files, 8000, 5300, -280),
            ("anon 5000\nfile 700\nshmem 700\n", 8000, 4000, 1700),
        ] {
            let stat = format!("{stat}sock 0\n");
            let files = [("/sys/fs/cgroup/memory.max", "8000"), ("/sys/fs/cgroup/memory.stat", &stat)];
            let read = reader("0::/\n", V2, &files);
            let charges = Cgroup::find(&read).expect("a cgroup").charges(process_limit, || anonymous_bytes, &read);
            assert_eq!(charges.map(|charges| charges.bytes), Some(bytes), "{stat}");
        }
    }

    #[test]
    fn version_2_takes_the_lowest_limit_of_all_ancestors() {
        let files = [("/sys/fs/cgroup/pod/app/memory.max", "max\n"), ("/sys/fs/cgroup/pod/memory.max", "4096\n")];
        assert_eq!(limit_of("0::/pod/app\n", V2, &files), Some(4096));
        assert_eq!(limit_of("0::/\n", V2, &[("/sys/fs/cgroup/memory.max", "8192\n")]), Some(8192));
        assert_eq!(limit_of("0::/other\n", V2, &files), None);
        let foreign = "31 25 0:26 /other /mnt/other rw - cgroup2 cgroup2 rw";
        assert_eq!(limit_of("0::/pod\n", foreign, &[("/mnt/other/memory.max", "4096")]), None);
    }

    #[test]
    fn version_1_is_found_beside_an_empty_unified_hierarchy() {
        let mounts = "40 36 0:36 /docker/abc /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n\
                      41 36 0:37 /docker/abc /sys/fs/cgroup/cpu ro - cgroup cgroup rw,cpu\n\
                      46 36 0:42 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw";
        let groups = "5:cpu:/docker/abc\n4:memory:/docker/abc\n0::/\n";
        let file = "/sys/fs/cgroup/memory/memory.limit_in_bytes";
        assert_eq!(limit_of(groups, mounts, &[(file, "268435456\n")]), Some(256 << 20));
        assert_eq!(limit_of("4:memory:/elsewhere\n", mounts, &[(file, "4096")]), Some(4096));
        assert_eq!(limit_of(groups, mounts, &[(file, "9223372036854771712\n")]), None);
    }

    #[test]
    fn free_memory_counts_the_other_children_of_a_limited_ancestor() {
        for (parent_max, own_max, free) in [
            ("9000", "max", Some(2000)),
            ("9000", "5000", Some(2000)),
            ("9000", "600", Some(500)),
            ("max", "max", None),
        ] {
            let files = [
                ("/sys/fs/cgroup/pod/memory.max", parent_max),
                ("/sys/fs/cgroup/pod/memory.stat", "anon 6000\nfile 2500\nsock 300\nshmem 700\n"),
                ("/sys/fs/cgroup/pod/app/memory.max", own_max),
                ("/sys/fs/cgroup/pod/app/memory.stat", "anon 100\nfile 400\n"),
            ];
            assert_eq!(free_bytes_in_cgroups(reader("0::/pod/app\n", V2, &files)), free, "{parent_max} {own_max}");
        }
    }

    #[test]
    fn free_memory_in_version_1_counts_only_ancestors_that_limit_their_children() {
        for (own_limit, free) in [(9000, 2000), (20_000, 19_900)] {
            let own_stat = format!("hierarchical_memory_limit {own_limit}\ntotal_rss 100\n");
            let files = [
                (
                    "/sys/fs/cgroup/pod/memory.stat",
                    "hierarchical_memory_limit 9000\ntotal_rss 6000\ntotal_shmem 1000\n",
                ),
                ("/sys/fs/cgroup/pod/app/memory.stat", &own_stat),
            ];
            assert_eq!(free_bytes_in_cgroups(reader("4:memory:/pod/app\n", V1, &files)), Some(free));
        }
    }

    #[test]
    fn a_path_belongs_to_the_last_of_its_deepest_mounts() {
        let mounts = "1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 0:2 / /tmp rw - xfs /dev/b rw\n\
                      3 2 0:3 / /tmp rw - tmpfs tmpfs rw\n4 3 8:2 / /tmp/a\\040b rw - btrfs /dev/c rw";
        for (path, kind) in [("/tmp", "tmpfs"), ("/tmp/a", "tmpfs"), ("/tmp/a b/c", "btrfs"), ("/tmp2", "ext4")] {
            assert_eq!(file_system_of(Path::new(path), mounts), Some(kind), "{path}");
        }
    }

    #[test]
    fn missing_or_malformed_files_mean_no_limit() {
        assert!(Cgroup::find(|_| None).is_none());
        assert_eq!(limit_of("garbage", "- cgroup2\n1 - cgroup2 x\n", &[]), None);
    }
}
