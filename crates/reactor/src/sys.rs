//! System calls that std lacks. Those that are not available on every Unix are in `platform`, and are re-exported here.
#![allow(unsafe_code)]

use std::ffi::{CStr, CString};
use std::sync::OnceLock;

pub(crate) use super::platform::*;

/// The offset of the local time zone from UTC at this time, in seconds.
pub(crate) fn utc_offset(unix_seconds: i64) -> i32 {
    // SAFETY: tm is plain data for which zeros are valid.
    let mut tm: libc::tm = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers are to live values of the right types.
    unsafe { libc::localtime_r(&unix_seconds, &mut tm) };
    tm.tm_gmtoff as i32
}

/// Frees the hash templates that no hash uses. The event loop calls this between commands.
pub(super) fn free_unused_templates() {
    // SAFETY: the process runs only the server's code. Only COPY takes a value's bytes out of its entry, and it stores
    // them within the same command.
    unsafe { crate::storage::template::free_unused_templates() }
}

/// Bytes that an unprivileged process can still write to the file system of `dir`. None if it reports no size.
pub(crate) fn free_bytes(dir: &std::path::Path) -> Option<u64> {
    let path = CString::new(dir.as_os_str().as_encoded_bytes()).ok()?;
    // SAFETY: statvfs is plain data for which zeros are valid.
    let mut stats: libc::statvfs = unsafe { std::mem::zeroed() };
    // SAFETY: the path is NUL-terminated, and the pointer is to a live statvfs.
    if unsafe { libc::statvfs(path.as_ptr(), &mut stats) } != 0 || stats.f_blocks == 0 {
        return None;
    }
    u64::try_from(u128::from(stats.f_bavail) * u128::from(stats.f_frsize)).ok()
}

/// Raises the limit of open files to `wanted` if it is lower. Returns the resulting limit.
#[allow(clippy::unnecessary_cast, reason = "rlim_t is signed on FreeBSD")]
pub fn raise_open_files(wanted: u64) -> u64 {
    raise_nofile(wanted as libc::rlim_t) as u64
}

/// Makes the kernel enlarge the process's table of descriptors to `count` entries. A failure is ignored.
pub(super) fn grow_descriptor_table(count: libc::c_int) {
    // SAFETY: the duplicate is a new descriptor that nothing else owns.
    unsafe {
        let duplicate = libc::fcntl(libc::STDERR_FILENO, libc::F_DUPFD_CLOEXEC, count - 1);
        if duplicate >= 0 {
            libc::close(duplicate);
        }
    }
}

fn raise_nofile(wanted: libc::rlim_t) -> libc::rlim_t {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is to a live rlimit.
    if unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) } != 0 {
        return 1024;
    }
    if limit.rlim_cur >= wanted {
        return limit.rlim_cur;
    }
    let raised = libc::rlimit { rlim_cur: wanted, rlim_max: limit.rlim_max.max(wanted) };
    // SAFETY: the pointer is to a live rlimit.
    if unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raised) } == 0 {
        return wanted;
    }
    highest_accepted(limit.rlim_cur, limit.rlim_max.min(wanted), |rlim_cur| {
        // SAFETY: the pointer is to a live rlimit.
        unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &libc::rlimit { rlim_cur, ..limit }) == 0 }
    })
}

/// Bisects for the highest limit that `set` accepts. macOS reports no hard limit, but refuses a soft limit above
/// `kern.maxfilesperproc`.
fn highest_accepted(
    mut accepted: libc::rlim_t,
    mut max: libc::rlim_t,
    mut set: impl FnMut(libc::rlim_t) -> bool,
) -> libc::rlim_t {
    while accepted < max {
        let middle = max - (max - accepted) / 2;
        if set(middle) {
            accepted = middle;
        } else {
            max = middle - 1;
        }
    }
    accepted
}

/// The effective user of the process.
pub(super) fn user_id() -> u32 {
    // SAFETY: the call takes no arguments and has no side effects.
    unsafe { libc::geteuid() }
}

/// Bytes of a page of memory.
pub(crate) fn page_bytes() -> usize {
    // SAFETY: sysconf takes a number and accesses no memory of the caller.
    usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

/// The CPU time that this thread has used, in microseconds; None if the system does not report it.
pub(crate) fn thread_cpu_us() -> Option<u64> {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a live timespec.
    let told = unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &mut time) } == 0;
    told.then_some(time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000)
}

/// CPU seconds in kernel and user mode for the process, for this thread, and for terminated children.
pub(crate) fn cpu_seconds() -> [f64; 6] {
    let process = rusage_seconds(libc::RUSAGE_SELF);
    let thread = thread_cpu_seconds();
    let children = rusage_seconds(libc::RUSAGE_CHILDREN);
    [process[0], process[1], thread[0], thread[1], children[0], children[1]]
}

/// CPU seconds in kernel and user mode, from getrusage(2).
pub(super) fn rusage_seconds(who: i32) -> [f64; 2] {
    // SAFETY: rusage is plain data for which zeros are valid; the pointer is to a live one.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(who, &mut usage);
        usage
    };
    [usage.ru_stime, usage.ru_utime].map(|time| time.tv_sec as f64 + time.tv_usec as f64 / 1e6)
}

/// Reads a file of /proc or /sys. Such a file reports no size, so `read_to_string` would take many small reads.
pub(super) fn read_kernel_file(path: &std::path::Path) -> Option<String> {
    let mut text = String::with_capacity(8192);
    let mut file = std::fs::File::open(path).ok()?;
    std::io::Read::read_to_string(&mut file, &mut text).ok()?;
    Some(text)
}

/// The kernel's name and release, and the CPU architecture.
pub(super) fn operating_system() -> String {
    // SAFETY: utsname is plain data for which zeros are valid; its strings are NUL-terminated even if the call fails.
    let [name, release] = unsafe {
        let mut system: libc::utsname = std::mem::zeroed();
        libc::uname(&mut system);
        [&system.sysname, &system.release].map(|text| CStr::from_ptr(text.as_ptr()).to_string_lossy().into_owned())
    };
    format!("{name} {release} {}", std::env::consts::ARCH)
}

/// Does a process of any user have this id?
pub(super) fn process_exists(id: u32) -> bool {
    let Ok(id @ 1..) = libc::pid_t::try_from(id) else { return false };
    // SAFETY: signal 0 only checks for the process.
    let is_found = unsafe { libc::kill(id, 0) } == 0;
    is_found || std::io::Error::last_os_error().raw_os_error() != Some(libc::ESRCH)
}

/// Detaches from the terminal: forks, exits the parent, starts a session, points the standard streams to /dev/null.
/// Must be called before any thread is started.
///
/// # Errors
/// If `fork` fails.
pub(crate) fn daemonize() -> std::io::Result<()> {
    // SAFETY: no other thread exists, so the child is a complete copy. The parent exits without running destructors.
    unsafe {
        match libc::fork() {
            -1 => return Err(std::io::Error::last_os_error()),
            0 => {}
            _ => libc::_exit(0),
        }
        libc::setsid();
        let null = libc::open(c"/dev/null".as_ptr(), libc::O_RDWR);
        if null >= 0 {
            for stream in 0..3 {
                libc::dup2(null, stream);
            }
            if null > 2 {
                libc::close(null);
            }
        }
    }
    Ok(())
}

/// Stops this process until another process continues it.
pub(crate) fn stop_self() {
    // SAFETY: raise takes a number and accesses no memory of the caller.
    unsafe { libc::raise(libc::SIGSTOP) };
}

/// The maximum buffer size for an entry of the group database. The entry of a group with many members is long.
const GROUP_BYTES_MAX: usize = 16 << 20;

/// The number of a group, if the system knows the name.
pub(crate) fn group_id(name: &str) -> Option<u32> {
    let name = CString::new(name).ok()?;
    let mut buffer = vec![0; GROUP_BYTES_MAX];
    // SAFETY: group is plain data for which zeros are valid.
    let mut group: libc::group = unsafe { std::mem::zeroed() };
    let mut found = std::ptr::null_mut();
    // SAFETY: the name is NUL-terminated, the buffer has the length given, and all pointers are to live values.
    let code = unsafe { libc::getgrnam_r(name.as_ptr(), &mut group, buffer.as_mut_ptr(), buffer.len(), &mut found) };
    (code == 0 && !found.is_null()).then_some(group.gr_gid)
}

/// Sends a line to syslog.
pub(crate) fn syslog(priority: i32, text: &str) {
    if let Ok(text) = CString::new(text) {
        syslog_c_str(priority, &text);
    }
}

/// Like `syslog`, without copying the text.
pub(super) fn syslog_c_str(priority: i32, text: &CStr) {
    // SAFETY: the format takes one string, which is NUL-terminated.
    unsafe { libc::syslog(priority, c"%s".as_ptr(), text.as_ptr()) };
}

/// Opens syslog under a name that lives as long as the process.
pub(crate) fn open_syslog(ident: &str, facility: i32) {
    if let Ok(ident) = CString::new(ident) {
        // SAFETY: openlog keeps the pointer, so the string is leaked.
        unsafe { libc::openlog(ident.into_raw(), libc::LOG_PID | libc::LOG_NDELAY | libc::LOG_NOWAIT, facility) };
    }
}

/// The CPU's cycle counter, or zero if the architecture has none.
#[inline]
pub(crate) fn cycles() -> u64 {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: rdtsc reads a counter and has no other effect; every x86_64 processor has it.
    unsafe {
        std::arch::x86_64::_rdtsc()
    }
    #[cfg(not(target_arch = "x86_64"))]
    0
}

/// Is standard output a terminal?
pub(crate) fn stdout_is_terminal() -> bool {
    use std::io::IsTerminal;
    std::io::stdout().is_terminal()
}

/// The memory that holds the process's arguments and environment, which `ps` shows.
pub(crate) struct TitleArea {
    start: *mut u8,
    len: usize,
}

impl TitleArea {
    /// Claims the memory for the process title: the arguments and the environment that follows them. The environment's
    /// strings are moved to the heap. Must be called before any thread is started. Returns None if the system does not
    /// report the area.
    pub(crate) fn claim() -> Option<TitleArea> {
        let [start, arg_end, env_start, env_end] = argument_bounds()?;
        let adjoins = arg_end == env_start && env_end > env_start;
        if adjoins {
            // Strings without a valid variable name, such as `=x=1`, are left out: `set_var` would panic.
            let is_name = |name: &std::ffi::OsString| !name.is_empty() && !name.as_encoded_bytes().contains(&b'=');
            for (name, value) in std::env::vars_os().filter(|(name, _)| is_name(name)) {
                // SAFETY: no other thread exists. setenv(3) copies its arguments and no longer refers to the old
                // string.
                unsafe { std::env::set_var(name, value) };
            }
        }
        let end = if adjoins { env_end } else { arg_end };
        (end > start).then(|| TitleArea { start: std::ptr::with_exposed_provenance_mut(start), len: end - start })
    }

    /// Writes the title, truncated to the size of the area.
    pub(crate) fn set(&self, title: &str) {
        let bytes = &title.as_bytes()[..title.len().min(self.len - 1)];
        // SAFETY: the kernel placed arguments and environment there for the life of the process. `claim` moved the
        // environment away; code that reads the arguments later gets other bytes, which still end with a zero.
        unsafe {
            std::ptr::write_bytes(self.start, 0, self.len);
            std::ptr::copy_nonoverlapping(bytes.as_ptr(), self.start, bytes.len());
        }
    }
}

/// Makes the process exit quietly when the reader of its output closes the pipe, as command-line tools do.
pub fn end_at_closed_pipe() {
    // SAFETY: restoring the default action installs no handler.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
}

/// Makes writes to closed pipes and sockets fail instead of terminating the process, as a server requires.
pub(super) fn ignore_sigpipe() {
    // SAFETY: a signal that is ignored runs no handler.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_IGN) };
}

/// Makes the kernel reap this process's children when they exit. Their exit status can then no longer be read.
pub(super) fn reap_children_automatically() {
    // SAFETY: a signal that is ignored runs no handler.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_IGN) };
}

/// Reaps the children that have exited, and discards their exit status.
pub(super) fn reap_exited_children() {
    // SAFETY: waitpid accepts a null pointer for the status.
    while unsafe { libc::waitpid(-1, std::ptr::null_mut(), libc::WNOHANG) } > 0 {}
}

/// Terminates the process without waiting for its other threads. The handlers of an orderly exit could need locks that
/// those threads hold.
pub(super) fn exit_immediately(code: i32) -> ! {
    // SAFETY: _exit has no precondition and does not return.
    unsafe { libc::_exit(code) }
}

/// A signal that terminates the process.
pub(super) struct FatalSignal {
    pub(super) number: i32,
    /// `si_code` of sigaction(2).
    pub(super) code: i32,
    /// The process that sent the signal; None after a hardware fault.
    pub(super) sender: Option<u32>,
    /// The address that caused a hardware fault.
    pub(super) address: usize,
}

/// Calls `handler` for these signals, on the thread's alternate stack, so that it also runs after a stack overflow.
pub(super) fn handle_fatal_signals(signals: &[i32], handler: fn(&FatalSignal) -> !) {
    static HANDLER: OnceLock<fn(&FatalSignal) -> !> = OnceLock::new();
    extern "C" fn enter(number: i32, info: *mut libc::siginfo_t, _context: *mut libc::c_void) {
        // SAFETY: with SA_SIGINFO the kernel passes an initialized siginfo_t, whose union holds only plain numbers.
        let (code, pid, address) = unsafe { ((*info).si_code, (*info).si_pid(), (*info).si_addr().addr()) };
        if let Some(handler) = HANDLER.get() {
            handler(&FatalSignal { number, code, sender: is_sent_by_process(code).then_some(pid as u32), address });
        }
    }
    HANDLER.get_or_init(|| handler);
    for &signal in signals {
        // SAFETY: zeros are a valid sigaction, and `enter` has the signature that SA_SIGINFO requires. The handler
        // never returns, so the interrupted code cannot observe what it did.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = enter as *const () as usize;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK | libc::SA_NODEFER;
            libc::sigaction(signal, &action, std::ptr::null_mut());
        }
    }
}

/// Terminates the process by a signal's default action, which may dump core.
pub(super) fn die_by_signal(signal: i32) -> ! {
    // SAFETY: both calls take plain numbers, and the default action runs no handler.
    unsafe {
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
    // The init process of a container ignores signals with their default action, so exit explicitly.
    exit_immediately(128 + signal)
}

/// Terminates the process after this time, whatever its threads are doing.
pub(super) fn terminate_after(seconds: u32) {
    extern "C" fn expire(_signal: i32) {
        die_by_signal(libc::SIGABRT);
    }
    // SAFETY: `expire` has the signature of a handler, and makes only async-signal-safe calls.
    unsafe {
        libc::signal(libc::SIGALRM, expire as *const () as usize);
        libc::alarm(seconds);
    }
}

/// Fills `frames` with this thread's return addresses, innermost first, and returns their count. Does not allocate.
pub(super) fn return_addresses(frames: &mut [usize]) -> usize {
    type Slots<'a> = std::slice::IterMut<'a, usize>;
    type Pointer = *mut libc::c_void;
    const CONTINUE: i32 = 0;
    const STOP: i32 = 5;
    // The unwinder that the standard library links.
    unsafe extern "C" {
        fn _Unwind_Backtrace(visit: extern "C" fn(Pointer, Pointer) -> i32, argument: Pointer) -> i32;
        fn _Unwind_GetIP(frame: Pointer) -> usize;
    }
    extern "C" fn visit(frame: Pointer, slots: Pointer) -> i32 {
        // SAFETY: the unwinder passes a live frame, and the pointer to the iterator below.
        let (address, slots) = unsafe { (_Unwind_GetIP(frame), &mut *slots.cast::<Slots<'_>>()) };
        let Some(slot) = (address != 0).then(|| slots.next()).flatten() else { return STOP };
        *slot = address;
        CONTINUE
    }
    let capacity = frames.len();
    let mut slots = frames.iter_mut();
    // SAFETY: `slots` outlives the call, during which only `visit` uses it.
    unsafe { _Unwind_Backtrace(visit, (&raw mut slots).cast()) };
    capacity - slots.len()
}

/// Writes to a standard stream without the lock and buffer of `std::io`. Errors are ignored.
pub(super) fn write_unbuffered(descriptor: i32, bytes: &[u8]) {
    // SAFETY: the pointer and the length are those of a live slice.
    unsafe { libc::write(descriptor, bytes.as_ptr().cast(), bytes.len()) };
}

/// Causes a segmentation fault. Returns only if no page could be mapped for it.
pub(super) fn write_to_protected_page() {
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: nothing else uses the new page. The write traps, and execution never continues after it.
    unsafe {
        let page = libc::mmap(std::ptr::null_mut(), 1, libc::PROT_NONE, flags, -1, 0);
        if page != libc::MAP_FAILED {
            page.cast::<u8>().write_volatile(0);
        }
    }
}

/// The bytes that have arrived in a socket, and have not been read. Zero on failure.
pub(super) fn unread_bytes(fd: i32) -> usize {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the request writes one integer, to which the pointer refers.
    unsafe { libc::ioctl(fd, libc::FIONREAD, &raw mut bytes) };
    usize::try_from(bytes).unwrap_or(0)
}

/// Reads up to `count` bytes into the spare capacity of `bytes`, without clearing it first, and further bytes into `rest`.
/// Returns the total.
pub(super) fn read_appending(
    socket: std::os::fd::BorrowedFd<'_>,
    bytes: &mut Vec<u8>,
    count: usize,
    rest: &mut [u8],
) -> std::io::Result<usize> {
    use std::os::fd::AsRawFd;
    let mut parts = [
        libc::iovec { iov_base: bytes.spare_capacity_mut()[..count].as_mut_ptr().cast(), iov_len: count },
        libc::iovec { iov_base: rest.as_mut_ptr().cast(), iov_len: rest.len() },
    ];
    // recvmsg is used because it skips the kernel's file layer, which readv goes through.
    // SAFETY: msghdr is plain data for which zeros are valid.
    let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
    message.msg_iov = parts.as_mut_ptr();
    message.msg_iovlen = 2;
    // SAFETY: both parts describe writable memory that is borrowed exclusively for this call.
    let result = unsafe { libc::recvmsg(socket.as_raw_fd(), &mut message, 0) };
    let total = usize::try_from(result).map_err(|_| std::io::Error::last_os_error())?;
    // SAFETY: recvmsg fills the parts in order, so it has initialized this much of the spare capacity.
    unsafe { bytes.set_len(bytes.len() + total.min(count)) };
    Ok(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_descriptor_limit_rises_as_far_as_the_kernel_allows() {
        for (allowed, expected) in [(0, 256), (10_240, 10_240), (1 << 20, 50_000)] {
            assert_eq!(highest_accepted(256, 50_000, |limit| limit <= allowed), expected);
        }
    }
}
