//! The memory limit of the process's cgroup, in version 1 or 2.
//! <https://docs.kernel.org/admin-guide/cgroup-v2.html>

use std::path::{Path, PathBuf};

/// Version 1 reports "no limit" as a number near the largest one.
const UNLIMITED_MIN: u64 = 1 << 62;

/// The lowest limit of the process's cgroup and its visible ancestors. `read` returns the content of a file.
pub(super) fn memory_limit(read: impl Fn(&Path) -> Option<String>) -> Option<usize> {
    let (groups, mounts) = (read(Path::new("/proc/self/cgroup"))?, read(Path::new("/proc/self/mountinfo"))?);
    let mut limits = Vec::new();
    for mount in mounts.lines().filter_map(Mount::parse) {
        let Some(directory) = groups.lines().find_map(|line| mount.directory_of(line)) else { continue };
        let files = directory.ancestors().take_while(|path| path.starts_with(&mount.point));
        let texts = files.filter_map(|path| read(&path.join(mount.limit_file())));
        limits.extend(texts.filter_map(|text| text.trim().parse::<u64>().ok()));
    }
    limits.into_iter().filter(|limit| (1..UNLIMITED_MIN).contains(limit)).min().and_then(|limit| limit.try_into().ok())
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
        let mut paths = head.split(' ').skip(3).map(|path| path.replace("\\040", " ").replace("\\134", "\\").into());
        Some(Mount { is_unified, root: paths.next()?, point: paths.next()? })
    }

    /// The directory of the cgroup on a line of /proc/self/cgroup, if the line is about this hierarchy.
    fn directory_of(&self, line: &str) -> Option<PathBuf> {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let is_meant = if self.is_unified { controllers.is_empty() } else { has_memory(controllers) };
        // Some container runtimes mount the container's own cgroup at the usual mount point, but report the host's path.
        let own = self.point.starts_with("/sys/fs/cgroup").then_some(Path::new(""));
        let relative = Path::new(group).strip_prefix(&self.root).ok().or(own)?;
        is_meant.then(|| self.point.join(relative))
    }

    fn limit_file(&self) -> &'static str {
        if self.is_unified { "memory.max" } else { "memory.limit_in_bytes" }
    }
}

fn has_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 25 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";

    fn limit_of(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<usize> {
        let all = [&[("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)], files].concat();
        memory_limit(|path| all.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| text.to_string()))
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
    fn missing_or_malformed_files_mean_no_limit() {
        assert_eq!(memory_limit(|_| None), None);
        assert_eq!(limit_of("garbage", "- cgroup2\n1 - cgroup2 x\n", &[]), None);
    }
}
