//! `russet check-config`: the server's start-up checks, without listening or writing a file.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::Args;

use super::config_file;
use super::output::Outcome;
use crate::admin::{Result, bail};
use crate::base::disk::reason;
use crate::base::log::{self, Level};
use crate::config::Directive;
use crate::config::file::{Loaded, Role};
use crate::reactor::start;

#[derive(Args)]
pub(super) struct Arguments {
    /// A redis.conf or .toml file
    file: PathBuf,
    /// Check it as a sentinel's configuration
    #[arg(long)]
    sentinel: bool,
    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    super::apply_default_protected_mode();
    let role = if arguments.sentinel { Role::Sentinel } else { Role::Server };
    let (loaded, entered) = config_file::load_with_dirs(Some(&arguments.file), b"", role)?;
    let config = &loaded.config;
    let dir = Path::new(OsStr::from_bytes(&config.dir));
    let parent = |file| dir.join(Path::new(OsStr::from_bytes(file)).parent().unwrap_or(dir));
    let parents = [
        ("logfile", parent(&config.logfile)),
        ("audit-log", parent(&config.audit_log)),
        ("unixsocket", parent(&config.unixsocket)),
    ];
    for (directive, dir) in entered.into_iter().map(|dir| ("dir", dir)).chain(parents) {
        if !dir.is_dir() {
            bail!("{directive}: {} is not a directory", dir.display());
        }
        // Test the directory without entering it: looking up `.` in it needs the same permission.
        if let Err(error) = dir.join(".").metadata() {
            bail!("{directive}: cannot enter {}: {}", dir.display(), reason(&error));
        }
    }
    let mut warnings = validate(&loaded, role)?;
    warnings.extend(loaded.left_out.iter().map(|directive| format!("{}: {}", directive.name(), directive.refusal())));
    warnings.extend(Directive::ignored_in(config).iter().map(|name| format!("{name} has no effect in Russet")));
    let mut outcome = Outcome::message(format!("{} is valid.", arguments.file.display()));
    outcome.text.insert_str(0, &warnings.iter().map(|warning| format!("warning: {warning}\n")).collect::<String>());
    Ok(outcome.with("warnings", warnings))
}

/// Runs the server's start-up checks on `loaded`, and returns the warnings that the server would log.
pub(super) fn validate(loaded: &Loaded, role: Role) -> Result<Vec<String>> {
    let (sender, logged) = std::sync::mpsc::channel();
    log::set_sink(Box::new(move |level, text| {
        if level == Level::Warning {
            let _ = sender.send(text.trim_start_matches("WARNING: ").to_owned());
        }
    }));
    let result = start::validate(loaded, role);
    let warnings: Vec<String> = logged.try_iter().collect();
    match result {
        Ok(()) => Ok(warnings),
        Err(start::StartError::Unsaid(report)) => Err(config_file::without_banner(&report).into()),
        Err(start::StartError::Logged) => Err(warnings.join("\n").into()),
    }
}
