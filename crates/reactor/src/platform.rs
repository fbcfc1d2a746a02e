//! Everything that is specific to Linux, and its fallbacks for macOS and BSD. Both modules have the same interface,
//! which the reactor calls through `sys`. On Linux, `--cfg russet_portable` selects the fallbacks, and unit tests always
//! compile them.
#![allow(unsafe_code)]

#[cfg(all(target_os = "linux", not(russet_portable)))]
pub(crate) use linux::*;
#[cfg(any(not(target_os = "linux"), russet_portable))]
pub(crate) use portable::*;

#[cfg(all(target_os = "linux", not(russet_portable)))]
mod linux {
    use std::fs::{self, File};
    use std::io;
    use std::os::fd::{AsRawFd, BorrowedFd};
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::fs::FileExt;
    use std::os::unix::net::SocketAddr;
    use std::sync::OnceLock;

    use socket2::{Protocol, Socket};

    use crate::sys;

    /// Multipath TCP.
    pub(crate) const MPTCP: Protocol = Protocol::MPTCP;
    /// Can pages be passed to a socket by reference?
    pub(crate) const CAN_SPLICE: bool = true;
    /// Does an accepted TCP socket inherit `TCP_NODELAY` and all keepalive options from its listener?
    pub(crate) const INHERITS_TCP_OPTIONS: bool = true;
    /// The send flag that announces that more data follows immediately.
    pub(crate) const SEND_MORE: i32 = libc::MSG_MORE;
    const OOM_SCORE_PATH: &str = "/proc/self/oom_score_adj";

    /// Can `lower_priority` and `shorten_slice` be called? A seccomp filter, such as systemd's
    /// `SystemCallFilter=~@resources`, may kill the process for their system calls. A filter cannot be inspected, so if
    /// one is installed, a child process tries the calls. Call this at start-up, while a fork is cheap.
    pub(crate) fn allows_scheduling_hints() -> bool {
        // SAFETY: prctl with this constant takes plain integers.
        if unsafe { libc::prctl(libc::PR_GET_SECCOMP, 0, 0, 0, 0) } <= 0 {
            return true;
        }
        // SAFETY: the child makes only system calls, which take no lock of another thread, and then exits.
        let child = unsafe { libc::fork() };
        if child == 0 {
            // SAFETY: the arguments are plain integers. The call prevents a core dump if the child is killed.
            unsafe { libc::prctl(libc::PR_SET_DUMPABLE, 0, 0, 0, 0) };
            shorten_slice(1000);
            lower_priority(0);
            // SAFETY: `_exit` takes only the status, and runs no destructors.
            unsafe { libc::_exit(0) };
        }
        let mut status = -1;
        // SAFETY: the pointer is to a live integer.
        child > 0 && unsafe { libc::waitpid(child, &mut status, 0) } == child && status == 0
    }

    /// Limits the unsent bytes that a TCP socket queues beyond its peer's receive window (`TCP_NOTSENT_LOWAT`). Has no
    /// effect on other descriptors.
    pub(crate) fn limit_unsent(fd: i32, bytes: i32) {
        let value = (&raw const bytes).cast();
        let length = size_of_val(&bytes) as libc::socklen_t;
        // SAFETY: the pointer is to a live integer of that length.
        unsafe { libc::setsockopt(fd, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, value, length) };
    }

    /// Suspends or resumes the automatic growth of a socket's receive buffer. Has no effect before Linux 5.14.
    pub(crate) fn freeze_receive_buffer(fd: i32, is_frozen: bool) {
        const SOCK_RCVBUF_LOCK: i32 = 2;
        let locks = if is_frozen { SOCK_RCVBUF_LOCK } else { 0 };
        let length = size_of_val(&locks) as libc::socklen_t;
        // SAFETY: the pointer is to a live integer of that length.
        unsafe { libc::setsockopt(fd, libc::SOL_SOCKET, libc::SO_BUF_LOCK, (&raw const locks).cast(), length) };
    }

    /// Lowers this thread's share of a contended CPU. When the thread becomes runnable, it does not preempt the running
    /// thread.
    pub(crate) fn lower_priority(niceness: i32) {
        // SAFETY: the arguments are plain integers; zero names the calling thread. Lowering the priority is always
        // allowed, and a failure is harmless.
        unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, libc::getpriority(libc::PRIO_PROCESS, 0) + niceness) };
        // Make the system call directly, because musl's `sched_setscheduler` always fails, and musl's `sched_param` has
        // more fields than the kernel's one integer.
        let priority: libc::c_int = 0;
        // SAFETY: the pointer is to live parameters; zero names the calling thread. A failure is harmless.
        unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, libc::SCHED_BATCH, &priority) };
    }

    /// Asks for short time slices of `us` microseconds. In return the thread gets a CPU sooner when threads with longer
    /// slices compete for it. Systems without such slices (Linux before 6.12 among them) ignore the request.
    /// <https://docs.kernel.org/scheduler/sched-eevdf.html>
    pub(crate) fn shorten_slice(us: u64) {
        // SAFETY: the attributes are plain data for which zeros are valid.
        let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
        let size = size_of::<libc::sched_attr>() as u32;
        // SAFETY: the pointer is to live attributes of the given size. The first zero names this thread, and the last
        // means no flags.
        let told = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &mut attributes, size, 0) } == 0;
        // A kernel without configurable time slices reports zero.
        if told && attributes.sched_runtime > 0 {
            attributes.sched_runtime = us * 1000;
            // SAFETY: the pointer is to live attributes, as for `sched_getattr` above. If the call is refused, nothing
            // changes.
            unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &attributes, 0) };
        }
    }

    /// The CPU on which this thread is running; None if the system does not report it.
    pub(crate) fn current_cpu() -> Option<usize> {
        // SAFETY: the call takes no arguments and has no side effects.
        usize::try_from(unsafe { libc::sched_getcpu() }).ok()
    }

    /// Restricts the calling thread to these CPUs.
    ///
    /// # Errors
    /// The error of `sched_setaffinity`, or `Unsupported` on systems without it.
    pub(crate) fn bind_thread_to(processors: &[usize]) -> io::Result<()> {
        // SAFETY: the set is plain data for which zeros are valid.
        let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
        for &processor in processors.iter().filter(|&&processor| processor < libc::CPU_SETSIZE as usize) {
            // SAFETY: the number lies within the set.
            unsafe { libc::CPU_SET(processor, &mut set) };
        }
        // SAFETY: the pointer is to a live set of the size given; 0 is this thread.
        match unsafe { libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &set) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// The CPUs on which the main thread may run, in the form of `server-cpulist`.
    pub(crate) fn allowed_cpus() -> Option<String> {
        let status = fs::read_to_string("/proc/self/status").ok()?;
        status.lines().find_map(|line| Some(line.strip_prefix("Cpus_allowed_list:")?.trim().to_owned()))
    }

    /// Makes the kernel start writing a file's changed pages, so that a later sync has little to do.
    pub(crate) fn start_sync(file: &fs::File) {
        // SAFETY: the descriptor is open for as long as `file` is borrowed. A failure only makes a later fsync slower.
        unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
    }

    /// Allocates disk space for the first `bytes` of a file, without changing its length.
    pub(crate) fn allocate(file: &File, bytes: u64) -> io::Result<()> {
        let bytes = libc::off_t::try_from(bytes).map_err(|_| io::ErrorKind::FileTooLarge)?;
        // SAFETY: the descriptor is open for as long as `file` is borrowed, and the other arguments are plain integers.
        let status = unsafe { libc::fallocate(file.as_raw_fd(), libc::FALLOC_FL_KEEP_SIZE, 0, bytes) };
        if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    /// Atomically exchanges the names of two files.
    pub(crate) fn exchange(first: &std::path::Path, second: &std::path::Path) -> io::Result<()> {
        let first = std::ffi::CString::new(first.as_os_str().as_encoded_bytes())?;
        let second = std::ffi::CString::new(second.as_os_str().as_encoded_bytes())?;
        let dir = libc::AT_FDCWD;
        // Make the system call directly, because older C libraries lack `renameat2`.
        // SAFETY: the pointers are to live strings that end in NUL.
        let status = unsafe {
            libc::syscall(libc::SYS_renameat2, dir, first.as_ptr(), dir, second.as_ptr(), libc::RENAME_EXCHANGE)
        };
        if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    /// Is this directory on tmpfs or ramfs? True if that cannot be determined.
    pub(crate) fn is_in_memory(dir: &std::path::Path) -> bool {
        const MAGIC_NUMBERS: [u32; 2] = [0x0102_1994, 0x8584_58f6];
        let Ok(path) = std::ffi::CString::new(dir.as_os_str().as_encoded_bytes()) else { return true };
        // SAFETY: statfs is plain data for which zeros are valid.
        let mut stats: libc::statfs = unsafe { std::mem::zeroed() };
        // SAFETY: the path is NUL-terminated, and the pointer is to a live statfs.
        let has_failed = unsafe { libc::statfs(path.as_ptr(), &mut stats) } != 0;
        has_failed || MAGIC_NUMBERS.contains(&(stats.f_type as u32))
    }

    /// Sets the capacity of a pipe.
    pub(crate) fn resize_pipe(pipe: BorrowedFd<'_>, bytes: usize) -> io::Result<()> {
        // SAFETY: the descriptor is open, and this command takes an integer.
        let result = unsafe { libc::fcntl(pipe.as_raw_fd(), libc::F_SETPIPE_SZ, bytes as libc::c_int) };
        byte_count(result as isize).map(drop)
    }

    /// Puts references to `bytes` into a pipe, and returns the number of bytes that fitted. The bytes are not copied,
    /// so the pipe's reader sees any later change to them.
    pub(crate) fn lend_pages(pipe: BorrowedFd<'_>, bytes: &[u8]) -> io::Result<usize> {
        let part = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
        // SAFETY: the iovec describes live memory. The caller passes a pipe's write end, so the kernel only reads it.
        byte_count(unsafe { libc::vmsplice(pipe.as_raw_fd(), &part, 1, libc::SPLICE_F_NONBLOCK) })
    }

    /// Moves up to `count` bytes from a pipe to a socket, without copying them.
    pub(crate) fn splice(
        pipe: BorrowedFd<'_>,
        socket: BorrowedFd<'_>,
        count: usize,
        has_more: bool,
    ) -> io::Result<usize> {
        let flags = libc::SPLICE_F_NONBLOCK | if has_more { libc::SPLICE_F_MORE } else { 0 };
        let no_offset = std::ptr::null_mut();
        // SAFETY: both descriptors are open, and null offsets are required for pipes and sockets.
        byte_count(unsafe { libc::splice(pipe.as_raw_fd(), no_offset, socket.as_raw_fd(), no_offset, count, flags) })
    }

    /// Replaces whole pages of the heap with zeroed ones. Socket buffers keep the old pages. Returns false on failure.
    pub(crate) fn replace_pages(pages: &mut [u8]) -> bool {
        let is_whole = (pages.as_ptr().addr() | pages.len()).is_multiple_of(sys::page_bytes());
        // SAFETY: the slice consists of whole pages and is borrowed exclusively, and zeros are valid bytes.
        is_whole
            && unsafe {
                split_huge_pages(pages.as_ptr().addr(), pages.len());
                libc::madvise(pages.as_mut_ptr().cast(), pages.len(), libc::MADV_DONTNEED) == 0
            }
    }

    fn byte_count(result: isize) -> io::Result<usize> {
        usize::try_from(result).map_err(|_| io::Error::last_os_error())
    }

    /// Allows or forbids new transparent huge pages in this process. Returns whether they were allowed before.
    pub(crate) fn allow_huge_pages(is_allowed: bool) -> bool {
        let is_disabled = libc::c_ulong::from(!is_allowed);
        let zero = libc::c_ulong::MIN;
        // SAFETY: prctl with these constants takes plain integers.
        unsafe {
            let was_allowed = libc::prctl(libc::PR_GET_THP_DISABLE, zero, zero, zero, zero) == 0;
            libc::prctl(libc::PR_SET_THP_DISABLE, is_disabled, zero, zero, zero) == 0 && was_allowed
        }
    }

    /// Requests huge pages for a mapping. The advice takes effect whenever the process is allowed to use them.
    pub(crate) fn advise_huge_pages(address: usize, len: usize) {
        // SAFETY: this advice changes no content, whatever the range.
        unsafe { libc::madvise(std::ptr::without_provenance_mut(address), len, libc::MADV_HUGEPAGE) };
    }

    /// Splits the huge pages at both ends of a range that is about to be returned to the kernel. After `MADV_DONTNEED`
    /// alone, a partly returned huge page stays allocated and charged to the cgroup until memory runs short.
    /// `MADV_FREE` of a part splits it at once.
    ///
    /// # Safety
    /// The range must consist of whole pages whose content is no longer needed.
    pub(crate) unsafe fn split_huge_pages(address: usize, len: usize) {
        let page_bytes = sys::page_bytes();
        // A huge page replaces one page table, whose entries have eight bytes.
        let huge_bytes = page_bytes * (page_bytes / 8);
        for (edge, page) in [(address, address), (address + len, (address + len).wrapping_sub(page_bytes))] {
            if len > 0 && !edge.is_multiple_of(huge_bytes) {
                // SAFETY: the page lies within the range.
                unsafe { libc::madvise(std::ptr::without_provenance_mut(page), page_bytes, libc::MADV_FREE) };
            }
        }
    }

    /// How often a thread of any process has waited for the kernel to compact memory; zero if unknown.
    pub(crate) fn compaction_stalls() -> u64 {
        let text = fs::read_to_string("/proc/vmstat").unwrap_or_default();
        text.lines().find_map(|line| line.strip_prefix("compact_stall ")?.parse().ok()).unwrap_or(0)
    }

    /// Whether the CPU's cycle counter runs at a constant rate, regardless of frequency scaling and idle states.
    pub(crate) fn has_steady_cycles() -> bool {
        cfg!(target_arch = "x86_64")
            && fs::read_to_string("/proc/cpuinfo")
                .is_ok_and(|text| text.contains(" constant_tsc") && text.contains(" nonstop_tsc"))
    }

    /// The kernel's id of this thread. The main thread's id equals the process id.
    pub(crate) fn thread_id() -> u32 {
        // SAFETY: the call takes no arguments and has no side effects.
        unsafe { libc::syscall(libc::SYS_gettid) as u32 }
    }

    /// The address at which the executable is mapped.
    pub(crate) fn executable_start() -> usize {
        unsafe extern "C" {
            /// Defined by the linker.
            static __executable_start: u8;
        }
        (&raw const __executable_start).addr()
    }

    /// Is this the thread that runs `main`?
    pub(crate) fn is_main_thread() -> bool {
        thread_id() == std::process::id()
    }

    /// Does a signal's `si_code` mean that a process sent it?
    pub(crate) fn is_sent_by_process(code: i32) -> bool {
        code <= 0
    }

    /// This thread's CPU seconds in kernel and user mode.
    pub(crate) fn thread_cpu_seconds() -> [f64; 2] {
        sys::rusage_seconds(libc::RUSAGE_THREAD)
    }

    /// The resident set size; zero if unknown.
    pub(crate) fn resident_bytes() -> usize {
        let [resident, _] = resident_pages().unwrap_or_default();
        resident * sys::page_bytes()
    }

    /// The resident set size without file-backed pages; zero if unknown.
    pub(crate) fn anonymous_bytes() -> usize {
        let [resident, file_backed] = resident_pages().unwrap_or_default();
        resident.saturating_sub(file_backed) * sys::page_bytes()
    }

    /// The number of all resident pages, and of the file-backed ones among them. Call this only after daemonizing.
    fn resident_pages() -> Option<[usize; 2]> {
        // Cron reads this file in every run, and opening it costs several times as much as reading it.
        static STATM: OnceLock<File> = OnceLock::new();
        if STATM.get().is_none() {
            let file = File::open("/proc/self/statm").ok()?;
            STATM.get_or_init(|| file);
        }
        let mut buffer = [0; 128];
        let len = STATM.get()?.read_at(&mut buffer, 0).ok()?;
        let mut numbers = str::from_utf8(&buffer[..len]).ok()?.split(' ').skip(1).map(|word| word.parse().ok());
        Some([numbers.next()??, numbers.next()??])
    }

    /// The machine's memory; zero if unknown.
    pub(crate) fn physical_bytes() -> usize {
        let text = sys::read_kernel_file("/proc/meminfo".as_ref()).unwrap_or_default();
        text.split_whitespace().nth(1).and_then(|kilobytes| kilobytes.parse().ok()).unwrap_or(0) * 1024
    }

    /// How many more bytes the process may map below `RLIMIT_AS` and `RLIMIT_DATA`. None if it has neither limit.
    pub(crate) fn mappable_bytes() -> Option<usize> {
        let remainder = |resource, field: &str| {
            let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
            // SAFETY: the pointer is to a live rlimit.
            if unsafe { libc::getrlimit(resource, &mut limit) } != 0 || limit.rlim_cur == libc::RLIM_INFINITY {
                return None;
            }
            let status = fs::read_to_string("/proc/self/status").ok()?;
            let value = status.lines().find_map(|line| line.strip_prefix(field))?;
            let mapped_kb: usize = value.split_whitespace().next()?.parse().ok()?;
            Some(usize::try_from(limit.rlim_cur).ok()?.saturating_sub(mapped_kb * 1024))
        };
        [remainder(libc::RLIMIT_AS, "VmSize:"), remainder(libc::RLIMIT_DATA, "VmData:")].into_iter().flatten().min()
    }

    /// The process's adjustment for the out-of-memory killer.
    pub(crate) fn oom_score() -> i32 {
        fs::read_to_string(OOM_SCORE_PATH).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
    }

    pub(crate) fn set_oom_score(score: i32) -> io::Result<()> {
        fs::write(OOM_SCORE_PATH, score.to_string())
    }

    /// The start and end addresses of the process's arguments, then those of its environment.
    pub(crate) fn argument_bounds() -> Option<[usize; 4]> {
        let stat = fs::read_to_string("/proc/self/stat").ok()?;
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        // Fields 48 to 51 of proc(5) are arg_start, arg_end, env_start and env_end. `fields` starts at field 3.
        let at = |number: usize| fields.get(number - 3)?.parse::<usize>().ok();
        Some([at(48)?, at(49)?, at(50)?, at(51)?])
    }

    /// Filters a socket's incoming packets with a classic BPF program.
    pub(crate) fn attach_filter(socket: &Socket, program: &[(u16, u8, u8, u32)]) -> io::Result<()> {
        let instruction =
            |&(code, if_true, if_false, operand)| socket2::SockFilter::new(code, if_true, if_false, operand);
        socket.attach_filter(&program.iter().map(instruction).collect::<Vec<_>>())
    }

    pub(crate) fn detach_filter(socket: &Socket) {
        // This fails only if there is no filter.
        let _ = socket.detach_filter();
    }

    /// Marks a socket for packet filters.
    pub(crate) fn mark_socket(socket: &Socket, id: u32) -> io::Result<()> {
        socket.set_mark(id)
    }

    /// The address of a Unix socket in the abstract namespace.
    pub(crate) fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
        SocketAddr::from_abstract_name(name)
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn thread_priority_is_lowered_relative_to_the_current_niceness() {
            // SAFETY: a plain call; zero names the calling thread.
            let niceness = || unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) };
            let thread = std::thread::spawn(move || {
                let before = niceness();
                lower_priority(3);
                lower_priority(2);
                (before, niceness())
            });
            let (before, after) = thread.join().expect("the thread ends");
            assert_eq!(after, (before + 5).min(19));
        }
    }
}

/// The portable fallbacks. Performance hints do nothing, and features that an operator must request fail as
/// unsupported.
#[cfg(any(not(target_os = "linux"), russet_portable, test))]
mod portable {
    use std::os::fd::BorrowedFd;
    use std::os::unix::net::SocketAddr;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::{fs, io};

    use socket2::{Protocol, Socket};

    use crate::storage::alloc;
    use crate::sys;

    pub(crate) const MPTCP: Protocol = Protocol::TCP;
    pub(crate) const CAN_SPLICE: bool = false;
    pub(crate) const INHERITS_TCP_OPTIONS: bool = false;
    pub(crate) const SEND_MORE: i32 = 0;

    /// Always false, because POSIX's `setpriority` would apply to the whole process.
    pub(crate) fn allows_scheduling_hints() -> bool {
        false
    }

    pub(crate) fn limit_unsent(_fd: i32, _bytes: i32) {}

    pub(crate) fn freeze_receive_buffer(_fd: i32, _is_frozen: bool) {}

    pub(crate) fn lower_priority(_niceness: i32) {}

    pub(crate) fn shorten_slice(_us: u64) {}

    pub(crate) fn current_cpu() -> Option<usize> {
        None
    }

    pub(crate) fn bind_thread_to(_processors: &[usize]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn start_sync(_file: &fs::File) {}

    pub(crate) fn allocate(_file: &fs::File, _bytes: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn exchange(_first: &std::path::Path, _second: &std::path::Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn is_in_memory(_dir: &std::path::Path) -> bool {
        true
    }

    pub(crate) fn resize_pipe(_pipe: BorrowedFd<'_>, _bytes: usize) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn lend_pages(_pipe: BorrowedFd<'_>, _bytes: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn splice(
        _pipe: BorrowedFd<'_>,
        _socket: BorrowedFd<'_>,
        _count: usize,
        _has_more: bool,
    ) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn replace_pages(_pages: &mut [u8]) -> bool {
        false
    }

    pub(crate) fn allow_huge_pages(_is_allowed: bool) -> bool {
        false
    }

    pub(crate) fn allowed_cpus() -> Option<String> {
        None
    }

    pub(crate) fn advise_huge_pages(_address: usize, _len: usize) {}

    pub(crate) unsafe fn split_huge_pages(_address: usize, _len: usize) {}

    pub(crate) fn compaction_stalls() -> u64 {
        0
    }

    pub(crate) fn has_steady_cycles() -> bool {
        false
    }

    /// Numbers the threads from 1, in the order of their first call.
    pub(crate) fn thread_id() -> u32 {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        thread_local!(static ID: u32 = NEXT.fetch_add(1, Ordering::Relaxed));
        ID.with(|id| *id)
    }

    pub(crate) fn executable_start() -> usize {
        // SAFETY: Dl_info is plain data for which zeros are valid; dladdr only writes to it.
        unsafe {
            let mut info: libc::Dl_info = std::mem::zeroed();
            libc::dladdr(executable_start as *const libc::c_void, &mut info);
            info.dli_fbase.addr()
        }
    }

    pub(crate) fn is_main_thread() -> bool {
        std::thread::current().name() == Some("main")
    }

    /// Hardware faults have small positive codes. `SI_USER` is 0x10001 on macOS and FreeBSD, and 0 elsewhere.
    pub(crate) fn is_sent_by_process(code: i32) -> bool {
        !(1..=0x10000).contains(&code)
    }

    /// This thread's CPU seconds in kernel and user mode. The fallback reports all CPU time as user mode.
    pub(crate) fn thread_cpu_seconds() -> [f64; 2] {
        [0.0, sys::thread_cpu_us().unwrap_or(0) as f64 / 1e6]
    }

    /// The allocator's estimate of the resident set size.
    pub(crate) fn resident_bytes() -> usize {
        alloc::allocator_stats().resident
    }

    pub(crate) fn anonymous_bytes() -> usize {
        resident_bytes()
    }

    pub(crate) fn physical_bytes() -> usize {
        // SAFETY: sysconf only takes a number.
        usize::try_from(unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) }).unwrap_or(0).saturating_mul(sys::page_bytes())
    }

    pub(crate) fn mappable_bytes() -> Option<usize> {
        None
    }

    pub(crate) fn oom_score() -> i32 {
        0
    }

    pub(crate) fn set_oom_score(_score: i32) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn argument_bounds() -> Option<[usize; 4]> {
        None
    }

    pub(crate) fn attach_filter(_socket: &Socket, _program: &[(u16, u8, u8, u32)]) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn detach_filter(_socket: &Socket) {}

    pub(crate) fn mark_socket(_socket: &Socket, _id: u32) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(crate) fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[cfg(all(test, not(miri)))]
mod tests {
    use super::*;

    // Compiles only if each fallback has the type of its Linux counterpart.
    macro_rules! same_types {
        ($($name:ident)*) => { const _: () = { $(let _ = [$name, portable::$name];)* }; };
    }
    same_types! {
        MPTCP limit_unsent lower_priority shorten_slice current_cpu bind_thread_to start_sync has_steady_cycles
        thread_id executable_start is_main_thread is_sent_by_process thread_cpu_seconds resident_bytes anonymous_bytes
        physical_bytes oom_score set_oom_score argument_bounds mark_socket abstract_address
        allows_scheduling_hints CAN_SPLICE SEND_MORE resize_pipe lend_pages splice replace_pages
        attach_filter detach_filter allow_huge_pages advise_huge_pages split_huge_pages compaction_stalls
        is_in_memory allowed_cpus mappable_bytes freeze_receive_buffer
        INHERITS_TCP_OPTIONS allocate exchange
    }

    #[test]
    fn fallbacks_describe_the_process() {
        assert_eq!(portable::executable_start(), executable_start());
        assert!((1..portable::physical_bytes()).contains(&portable::resident_bytes()));
    }

    #[test]
    fn fallbacks_distinguish_threads() {
        let id = portable::thread_id();
        let other = std::thread::spawn(|| (portable::thread_id(), portable::is_main_thread()));
        let (other_id, is_main) = other.join().expect("the thread exits");
        assert_ne!(other_id, id);
        assert!(!is_main);
        assert_eq!(portable::thread_id(), id);
    }
}
