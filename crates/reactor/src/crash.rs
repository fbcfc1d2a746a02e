//! Crash reports: a panic, a failed allocation or a fatal signal writes its cause and a backtrace to the log.
//!
//! The crashing thread may hold any lock, and the heap may be exhausted or corrupt. So a report first logs the cause
//! and the return addresses, without allocating. Only then does it resolve symbols, which allocates and may hang or
//! crash again; a timer bounds that.

use std::backtrace::Backtrace;
use std::fmt;
use std::panic::PanicHookInfo;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use corosensei::stack::DefaultStack;

use crate::base::{build_commit, log};
use crate::config::Config;
use crate::storage::alloc;

use super::logging::emergency;
use super::sys::{self, FatalSignal};

const FATAL_SIGNALS: [i32; 5] = [libc::SIGSEGV, libc::SIGBUS, libc::SIGFPE, libc::SIGILL, libc::SIGABRT];
/// A crashed process is killed after this time, even if its report is incomplete: a failover may be waiting for it.
const REPORT_SECONDS_MAX: u32 = 5;
const FRAMES_MAX: usize = 64;
const REPORT_STACK_BYTES: usize = 1 << 20;

static IS_ENABLED: AtomicBool = AtomicBool::new(true);
static EXITS_ON_PANIC: AtomicBool = AtomicBool::new(false);
/// The ID of the thread that is reporting a fatal crash; zero if there is none.
static CRASHED_THREAD: AtomicU32 = AtomicU32::new(0);
/// Signal handlers start on an alternate stack that is too small for resolving symbols, and switch to this one.
static REPORT_STACK: Mutex<Option<DefaultStack>> = Mutex::new(None);

/// Installs the panic hook and the signal handlers. The log must have been started.
pub(super) fn install(config: &Config) {
    configure(config);
    if let Ok(mut stack) = REPORT_STACK.lock() {
        *stack = DefaultStack::new(REPORT_STACK_BYTES).ok();
    }
    let print_to_stderr = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !IS_ENABLED.load(Ordering::Relaxed) {
            print_to_stderr(panic);
        }
        handle_panic(panic);
    }));
    sys::handle_fatal_signals(&FATAL_SIGNALS, handle_signal);
}

/// Applies `crash-log-enabled` and `use-exit-on-panic`.
pub(super) fn configure(config: &Config) {
    IS_ENABLED.store(config.crash_log_enabled, Ordering::Relaxed);
    EXITS_ON_PANIC.store(config.use_exit_on_panic, Ordering::Relaxed);
}

/// A panic of the main thread terminates the process. A background thread only unwinds, so that a bug in a save, for
/// example, fails that save and does not lose the dataset. Long-lived threads continue (`contain_panic`).
fn handle_panic(panic: &PanicHookInfo<'_>) {
    let log_cause = || {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("unnamed");
        let (file, line) = panic.location().map_or(("unknown", 0), |location| (location.file(), location.line()));
        // Only a formatted message can contain keys or values, so a string literal is safe to log.
        let message = match panic.payload().downcast_ref::<&'static str>() {
            Some(literal) => literal,
            None => log::user_data(panic.payload_as_str().unwrap_or_default()),
        };
        emergency(format_args!("Thread '{name}' panicked at {file}:{line}: {}", message.escape_debug()));
    };
    if !sys::is_main_thread() {
        return write_report(log_cause);
    }
    write_fatal_report(log_cause);
    if EXITS_ON_PANIC.load(Ordering::Relaxed) {
        sys::exit_immediately(1);
    }
    sys::die_by_signal(libc::SIGABRT);
}

fn handle_signal(signal: &FatalSignal) -> ! {
    write_fatal_report(|| {
        let name = signal_hook::low_level::signal_name(signal.number).unwrap_or("unknown");
        emergency(format_args!("Russet crashed by signal: {} ({name}), si_code: {}", signal.number, signal.code));
        // The standard library aborts after a failed allocation.
        let is_own_abort = signal.number == libc::SIGABRT && signal.sender == Some(std::process::id());
        let failed_bytes = if is_own_abort { alloc::last_failure_bytes() } else { None };
        match (failed_bytes, signal.sender) {
            (Some(bytes), _) => emergency(format_args!("Out of memory allocating {bytes} bytes")),
            (None, Some(pid)) => emergency(format_args!("Killed by PID: {pid}")),
            (None, None) => emergency(format_args!("Accessing address: {:#x}", signal.address)),
        }
    });
    sys::die_by_signal(signal.number);
}

/// Reports the first fatal crash of the process. The caller terminates the process afterwards.
fn write_fatal_report(log_cause: impl FnOnce()) {
    let thread = sys::thread_id();
    match CRASHED_THREAD.compare_exchange(0, thread, Ordering::Relaxed, Ordering::Relaxed) {
        Ok(_) => sys::terminate_after(REPORT_SECONDS_MAX),
        // The report itself has crashed.
        Err(first) if first == thread => return,
        Err(_) => return std::thread::sleep(Duration::from_secs(REPORT_SECONDS_MAX.into())),
    }
    match REPORT_STACK.try_lock().ok().and_then(|mut stack| stack.take()) {
        Some(stack) => corosensei::on_stack(stack, || write_report(log_cause)),
        None => write_report(log_cause),
    }
}

#[inline(never)]
fn write_report(log_cause: impl FnOnce()) {
    if !IS_ENABLED.load(Ordering::Relaxed) {
        return;
    }
    emergency(format_args!("=== RUSSET BUG REPORT START ==="));
    log_cause();
    let version = env!("CARGO_PKG_VERSION");
    let arch = std::env::consts::ARCH;
    let commit = build_commit();
    emergency(format_args!("Russet version={version}, arch={arch}, commit={commit}, thread={}", sys::thread_id()));
    let mut frames = [0; FRAMES_MAX];
    let count = sys::return_addresses(&mut frames);
    emergency(format_args!("Return addresses, relative to the executable:{}", Offsets(&frames[..count])));
    emergency(format_args!("------ STACK TRACE ------"));
    // A frame takes a second line if its source location is known.
    for line in Backtrace::force_capture().to_string().lines().take(4 * FRAMES_MAX) {
        emergency(format_args!("{line}"));
    }
    emergency(format_args!("=== RUSSET BUG REPORT END ==="));
}

/// Formats return addresses in the form that addr2line takes.
struct Offsets<'a>(&'a [usize]);

impl fmt::Display for Offsets<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|address| write!(out, " {:#x}", address.wrapping_sub(sys::executable_start())))
    }
}
