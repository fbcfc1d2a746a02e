//! Server startup: from the command line to a running event loop.

mod checks;
mod users;

use std::cell::RefCell;
use std::ffi::OsString;
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mio::net::UnixStream;

use crate::base::disk::reason;
use crate::base::{log, sha};
use crate::config::file::{self, LoadError, Role, Sources};
use crate::config::{Config, Directive, Text};
use crate::descriptors::RESERVED_FILES;
use crate::node::Node;
use crate::state::apply::warn_of_shutdown_flags;
use crate::state::{Identity, REDIS_VERSION, config_rewrite};

use super::config_sources::{ConfigSources, StartFiles};
use super::host::{Changes, RealHost, set_background_thread, set_oom_score};
use super::jobs::Jobs;
use super::net::listener::Kind;
use super::net::{MainLoop, http, listener};
use super::ping_responder::PingResponder;
use super::supervisor::Supervisor;
use super::title::Title;
use super::{affinity, crash, logging, sys};
use crate::base::build_commit;
use crate::clock::Clock;
use crate::jobs::JOBS;
use crate::storage::{alloc, set_address_space_probe};

pub use checks::validate;
use checks::{Checked, check_sentinel_file, set_up_node, warn_of_open_server, warn_of_unwritable_dir};

/// The product name and version, as start-up errors and the start-up banner show them.
pub const PRODUCT: &str = concat!("Russet ", env!("CARGO_PKG_VERSION"));

/// Runs a server or a sentinel until it exits. `usage` is shown if the first argument is neither a file nor an option.
pub fn run(called: &str, arguments: &[OsString], role: Role, usage: &str) -> ExitCode {
    sys::ignore_sigpipe();
    let title_area = sys::TitleArea::claim();
    match start(called, arguments, role, usage, title_area) {
        Ok(code) => ExitCode::from(code),
        Err(StartError::Unsaid(text)) => {
            eprintln!("{}", text.trim_end());
            ExitCode::FAILURE
        }
        Err(StartError::Logged) => ExitCode::FAILURE,
    }
}

/// Why the server did not start.
pub enum StartError {
    /// The error text has not been shown to the operator yet.
    Unsaid(String),
    /// The error text has already been logged.
    Logged,
}

impl From<String> for StartError {
    fn from(text: String) -> StartError {
        StartError::Unsaid(text)
    }
}

impl StartError {
    /// Logs the text.
    fn logged(text: &str) -> StartError {
        log::warning(text);
        StartError::Logged
    }
}

fn start(
    called: &str,
    arguments: &[OsString],
    role: Role,
    usage: &str,
    title_area: Option<sys::TitleArea>,
) -> Result<u8, StartError> {
    let words: Vec<&[u8]> = arguments.iter().map(|word| word.as_bytes()).collect();
    let line = file::parse_command_line(&words);
    let mut stdin = Vec::new();
    if line.reads_stdin {
        io::stdin().read_to_end(&mut stdin).map_err(|error| reason(&error))?;
    }
    // The path is made absolute before `dir` changes the working directory, so that CONFIG REWRITE still finds the
    // file.
    let config_file = line.path.as_ref().map(|path| {
        let path = std::ffi::OsStr::from_bytes(path);
        std::path::absolute(path).unwrap_or_else(|_| path.into())
    });
    let start_dir = std::env::current_dir().unwrap_or_default();
    let sources = Sources {
        path: line.path.as_deref(),
        stdin: line.reads_stdin.then_some(stdin.as_slice()),
        options: &line.options,
    };
    let mut files = StartFiles { start_dir: &start_dir };
    let (loaded, overridden) = file::load_with_overrides(sources, role, &mut files).map_err(|error| {
        let usage = if is_mistyped_command(&error, line.path.as_deref()) { usage } else { "" };
        format!("{}{usage}", error.report(PRODUCT))
    })?;
    let clock = Clock::new();
    let early_log = logging::hold();
    let checked = checks::check(&loaded, role, &clock);
    let Checked { tls, acl } = checked.inspect_err(|error| {
        if let StartError::Logged = error {
            early_log.report_failure(&loaded.config, role);
        }
    })?;
    checks::check_password_variables(&loaded.config, &acl)?;
    logging::probe(&loaded.config).map_err(|why| LoadError::Whole(why).report(PRODUCT))?;
    let mut config = loaded.config.clone();
    if role == Role::Sentinel {
        check_sentinel_file(config_file.as_deref())?;
        // A sentinel has no data, and must not touch a server's files in the same directory.
        config.save = Default::default();
        config.appendonly = false;
        config.cluster_enabled = false;
        config.save.0.clear();
    }
    // `dir` is stored as an absolute path, because backup scripts read it with CONFIG GET.
    let here = std::env::current_dir().map_err(|error| reason(&error))?;
    config.dir = Text(here.into_os_string().into_vec());
    // A daemon could not report the failure in its exit code.
    let audit_destination = super::audit_log::open(&config).map_err(|why| LoadError::Whole(why).report(PRODUCT))?;
    let supervisor = Supervisor::find(config.supervised);
    if config.daemonize && !supervisor.is_present() {
        sys::daemonize().map_err(|error| format!("Can't daemonize: {}", reason(&error)))?;
        if config.pidfile.is_empty() {
            config.pidfile = Text::from("/var/run/redis.pid");
        }
    }
    logging::start(&config, role);
    crash::install(&config);
    supervisor.begin();
    let pid = std::process::id();
    log::notice("oO0OoO0OoO0Oo Russet is starting oO0OoO0OoO0Oo");
    let version = env!("CARGO_PKG_VERSION");
    let commit = build_commit();
    log::notice(&format!("Russet version={version}, bits=64, commit={commit}, pid={pid}, just started"));
    match &config_file {
        Some(_) => log::notice("Configuration loaded"),
        None if line.options.is_empty() && !line.reads_stdin => log::warning(&format!(
            "Warning: no config file specified, using the default config. In order to specify a config file use {called} \
             /path/to/russet.conf"
        )),
        None => log::notice("Configuration loaded"),
    }
    for directive in &loaded.left_out {
        log::warning(&format!("WARNING: {} is left at its default: {}", directive.name(), directive.refusal()));
    }
    let ignored = Directive::ignored_in(&config);
    if !ignored.is_empty() {
        log::notice(&format!("These directives are set but have no effect in Russet: {}", ignored.join(", ")));
    }
    warn_of_shutdown_flags(&config, &["shutdown-on-sigint", "shutdown-on-sigterm"]);
    early_log.release();
    warn_of_unwritable_dir(&config);
    alloc::track_other_threads();
    set_address_space_probe(sys::mappable_bytes);
    adjust_open_files(&mut config);
    let huge_pages = super::huge_pages::HugePages::start(&config);
    if config.zero_copy_replies {
        super::net::zero_copy::enable();
    }
    let shutting_down = Arc::new(AtomicBool::new(false));
    let (listeners, signals) = open_sockets(&config, &shutting_down)?;
    listener::warn_of_source_address(&config);
    log::notice(&format!("monotonic clock: {}", clock.describe()));
    show_logo(&config, role, pid);
    write_pidfile(&config, pid);
    // A failure has already been logged.
    let _ = set_oom_score(&config, false);
    set_background_thread(&config);
    let config_file = config_file.map(|path| path.display().to_string()).unwrap_or_default();
    let title =
        if config.set_proc_title { title_area.map(|area| Title::new(area, called, &config_file)) } else { None };
    if let Some(title) = &title {
        title.show(&config);
    }
    let seed = random_seed();
    let identity = Identity {
        run_id: sha::sha1_hex(&seed)[..40].to_owned(),
        process_id: pid,
        executable: std::env::current_exe().map(|path| path.display().to_string()).unwrap_or_default(),
        config_file,
        supervised: supervisor.name(),
        started: clock.now().mono,
        os: sys::operating_system(),
        monotonic_clock: clock.describe(),
    };
    let changes = Rc::new(RefCell::new(Changes { listeners, has_new_listeners: true, tls, http: None }));
    let poll = mio::Poll::new().map_err(|error| reason(&error))?;
    let waker = mio::Waker::new(poll.registry(), JOBS).map_err(|error| reason(&error))?;
    let jobs = Jobs::new(waker);
    // A container's first process inherits the orphans of probes, whose zombies would exhaust its process limit. After
    // `Jobs::new`, only a sentinel needs the exit status of a child, for its scripts.
    if pid == 1 && role == Role::Server {
        sys::reap_children_automatically();
    }
    let waker = jobs.waker();
    http::listen(&mut changes.borrow_mut().http, &config, jobs.wake())
        .map_err(|_| StartError::logged(&format!("Failed listening on port {} (http), aborting.", config.http_port)))?;
    let ping_responder = Arc::new(PingResponder::default());
    let host = Box::new(RealHost {
        clock: clock.clone(),
        changes: changes.clone(),
        jobs,
        title,
        ping_responder: ping_responder.clone(),
        programs: Vec::new(),
        is_replica: false,
        cgroup: Default::default(),
        charges: Default::default(),
    });
    let seed = u128::from_le_bytes(seed);
    let mut node = Node::new(config, seed as u64, clock.now(), identity, host);
    node.reseed((seed >> 64) as u64);
    node.server.config_origin.command_line_directives = directive_names(&line.options);
    node.server.config_origin.included_directives = overridden.join(",");
    node.server.debug.checks_invariants = std::env::var("RUSSET_CHECK_INVARIANTS").is_ok_and(|value| value == "1");
    if node.server.debug.checks_invariants {
        log::notice("RUSSET_CHECK_INVARIANTS is set: the server checks its state, and aborts if it is inconsistent");
    }
    set_up_node(&mut node, role, &loaded, acl)?;
    config_rewrite::set_source(&mut node.server, Box::new(ConfigSources { line, stdin, start_dir }));
    if role == Role::Server {
        warn_of_open_server(&node);
    }
    node.open_cluster().map_err(|why| StartError::logged(&why))?;
    if node.server.cluster.is_some() {
        ping_responder.clone().start().map_err(|error| reason(&error))?;
    }
    if let Some(destination) = audit_destination {
        super::audit_log::start(&mut node.server, destination).map_err(|error| reason(&error))?;
    }
    let main_loop = MainLoop::new(poll, node, clock, changes, ping_responder, signals, shutting_down);
    let mut main_loop = main_loop.map_err(|error| reason(&error))?;
    log::notice("Server initialized");
    // Bind the main thread only now, after the background threads have started with their own CPU lists.
    affinity::bind_main_thread(main_loop.config());
    main_loop.start_io_threads(&waker).map_err(|error| format!("Cannot start the I/O threads: {}", reason(&error)))?;
    main_loop.load();
    let code = main_loop.run(&supervisor, huge_pages);
    supervisor.stopping();
    Ok(code)
}

/// The canonical names of the directives in these configuration lines, separated by commas.
fn directive_names(lines: &[u8]) -> String {
    let words = lines.split(|byte| *byte == b'\n').filter_map(|line| line.split(|byte| *byte == b' ').next());
    let name = |word: &[u8]| {
        Directive::find(word).map(Directive::name).or(matches!(word, b"user" | b"role").then_some("user"))
    };
    Vec::from_iter(std::collections::BTreeSet::from_iter(words.filter_map(name))).join(",")
}

/// Is the missing file more likely a mistyped command? True for `russet chekc-rdb`, but not for `russet my.conf`.
fn is_mistyped_command(error: &LoadError, path: Option<&[u8]>) -> bool {
    let LoadError::Open { path: missing, error } = error else { return false };
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'-';
    error.kind() == io::ErrorKind::NotFound && path == Some(missing) && missing.iter().all(is_word)
}

fn open_sockets(
    config: &Config,
    shutting_down: &Arc<AtomicBool>,
) -> Result<(Vec<listener::Listener>, UnixStream), StartError> {
    let bus_port = if config.cluster_enabled { config.bus_port() } else { 0 };
    let mut listeners = Vec::new();
    for (port, kind, name) in
        [(config.port, Kind::Tcp, "tcp"), (config.tls_port, Kind::Tls, "tls"), (bus_port, Kind::Bus, "cluster bus")]
    {
        let ports = match kind.ports(config) {
            [_, proxy] if proxy != 0 && kind != Kind::Bus => format!("{port} or {proxy}"),
            _ => port.to_string(),
        };
        let failed = || StartError::logged(&format!("Failed listening on port {ports} ({name}), aborting."));
        let found = listener::listen(kind, config).map_err(|_| failed())?;
        // With an empty `bind` the server may still listen on a Unix socket.
        if port != 0 && found.is_empty() && !config.bind.0.is_empty() {
            return Err(failed());
        }
        listeners.extend(found);
    }
    let unix = listener::listen(Kind::Unix, config)
        .map_err(|error| StartError::logged(&format!("Failed opening Unix socket: bind: {}", reason(&error))))?;
    listeners.extend(unix);
    if listeners.is_empty() {
        return Err(StartError::logged("Configured to not listen anywhere, exiting."));
    }
    let signals = (|| {
        let (reader, writer) = std::os::unix::net::UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        for signal in [libc::SIGTERM, libc::SIGINT] {
            register_signal(signal, writer.try_clone()?, shutting_down.clone())?;
        }
        // Closing the terminal (SIGHUP) must not terminate the server. Neither must SIGALRM and SIGUSR2, which
        // watchdogs send to make a stuck Redis log its state. The flags themselves are never read.
        for signal in [libc::SIGHUP, libc::SIGALRM, libc::SIGUSR2] {
            signal_hook::flag::register(signal, Arc::default())?;
        }
        // A file that reaches `ulimit -f` (SIGXFSZ) does not terminate the process: the write fails, as on a full disk.
        signal_hook::flag::register(libc::SIGXFSZ, Arc::default())?;
        io::Result::Ok(UnixStream::from_std(reader))
    })();
    let signals = signals.map_err(|error| reason(&error))?;
    Ok((listeners, signals))
}

/// Makes a signal write its number to `writer`. If a signal has already requested a shutdown, a SIGINT terminates the
/// process immediately, because the event loop may be busy with the final save.
fn register_signal(
    signal: i32,
    writer: std::os::unix::net::UnixStream,
    shutting_down: Arc<AtomicBool>,
) -> io::Result<()> {
    let (mut reader, inner) = std::os::unix::net::UnixStream::pair()?;
    signal_hook::low_level::pipe::register(signal, inner)?;
    super::threads::spawn(&format!("signal-{signal}"), move || {
        use std::io::Write;
        let mut writer = writer;
        let mut byte = [0];
        while reader.read_exact(&mut byte).is_ok() {
            if shutting_down.swap(true, Ordering::Relaxed) && signal == libc::SIGINT {
                log::warning("You insist... exiting now.");
                // Remove the temporary RDB file, which exists if the final save was being written.
                let _ = std::fs::remove_file(format!("temp-{}.rdb", std::process::id()));
                sys::exit_immediately(1);
            }
            if writer.write_all(&[signal as u8]).is_err() {
                return;
            }
        }
    })?;
    Ok(())
}

fn adjust_open_files(config: &mut Config) {
    let wanted = u64::from(config.maxclients) + RESERVED_FILES;
    let limit = sys::raise_open_files(wanted);
    super::descriptors::preallocate(wanted.min(limit));
    if limit < wanted {
        let old = config.maxclients;
        config.maxclients = limit.saturating_sub(RESERVED_FILES).max(1) as u32;
        log::warning(&format!(
            "You requested maxclients of {old} requiring at least {wanted} max file descriptors. Current maximum open files \
             is {limit}. maxclients has been reduced to {} to compensate for low ulimit.",
            config.maxclients
        ));
    }
}

fn show_logo(config: &Config, role: Role, pid: u32) {
    let show = config.always_show_logo
        || (!config.daemonize && config.logfile.is_empty() && !config.syslog_enabled && sys::stdout_is_terminal());
    let port = if config.port != 0 { config.port } else { config.tls_port };
    let mode = match (role, config.cluster_enabled) {
        (Role::Sentinel, _) => "sentinel",
        (Role::Server, true) => "cluster",
        (Role::Server, false) => "standalone",
    };
    if !show {
        log::notice(&format!("Running mode={mode}, port={port}."));
        return;
    }
    println!(
        "\n    .--.      {PRODUCT} (Redis {REDIS_VERSION} protocol)\n   /  \\ \\     Running in {mode} mode\n  |    | |    Port: {port}\n   \
         \\  / /     PID: {pid}\n    `--'\n"
    );
}

fn write_pidfile(config: &Config, pid: u32) {
    if config.pidfile.is_empty() {
        return;
    }
    if let Err(error) = std::fs::write(config.pidfile.display().as_ref(), format!("{pid}\n")) {
        log::warning(&format!("Failed to write PID file: {}", reason(&error)));
    }
}

pub fn random_seed() -> [u8; 16] {
    let mut seed = [0; 16];
    let read = getrandom::fill(&mut seed);
    if read.is_err() {
        // Without a source of entropy the seed is taken from the time.
        let time = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        seed.copy_from_slice(&(time.as_nanos() as u64).to_le_bytes().repeat(2));
    }
    seed
}
