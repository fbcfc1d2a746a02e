//! `russet cluster list-backups`: the backups in a directory. It contacts no server, takes no lock and changes nothing.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::Args;
use indicatif::HumanBytes;
use jiff::{SignedDuration, Span, SpanRelativeTo};
use serde_json::{Value, json};

use super::manifest::{self, Backup};
use super::schedule::{Label, is_interrupted};
use crate::admin::Result;
use crate::output::{Outcome, PathContext, table};

/// A backup that is dated further in the future has no known age. It must not satisfy `--max-age` until that date.
const CLOCK_SKEW_SECONDS_MAX: u64 = 300;

#[derive(Args)]
pub(crate) struct Arguments {
    /// A directory of backups, or one backup
    dir: PathBuf,
    /// Read every file, and compare its checksum with the manifest's
    #[arg(long)]
    verify: bool,
    /// Fail unless a complete backup is at most this old: seconds, or a duration such as 26h
    #[arg(long, value_name = "AGE", value_parser = parse_age)]
    max_age: Option<Duration>,
    /// List only the backups of this schedule
    #[arg(long, value_name = "NAME")]
    schedule: Option<String>,
    /// List only the backups that were written with this --cluster-name
    #[arg(long, value_name = "NAME")]
    cluster_name: Option<String>,
}

pub(crate) struct Listed {
    dir: PathBuf,
    label: Option<Label>,
    /// None without a valid manifest.
    backup: Option<Backup>,
    state: State,
}

enum State {
    /// Every file has the size that the manifest lists.
    Complete,
    /// The checksums match too.
    Verified,
    /// The backup is being written or deleted, or that was interrupted.
    Incomplete,
    Damaged(String),
}

pub(crate) fn run(arguments: &Arguments) -> Result<Outcome> {
    let mut backups = list(&arguments.dir)?;
    backups.retain(|listed| arguments.selects(listed));
    let mut problems = Vec::new();
    if arguments.verify {
        for listed in &mut backups {
            listed.verify();
        }
        if backups.iter().any(|listed| listed.damage().is_some()) {
            problems.push("A backup is damaged.".to_owned());
        } else if !backups.iter().any(Listed::is_restorable) {
            problems.push("There is no complete backup to verify.".to_owned());
        }
    }
    if let Some(max_age) = arguments.max_age {
        let mut ages = backups.iter().filter(|listed| listed.is_restorable()).filter_map(Listed::age_seconds);
        if !ages.any(|age| age <= max_age.as_secs()) {
            let max_age = SignedDuration::try_from(max_age).unwrap_or(SignedDuration::MAX);
            problems.push(format!("No complete backup is younger than {max_age:#}."));
        }
    }
    let listing = if backups.is_empty() {
        format!("No backup found in {}.\n", arguments.dir.display())
    } else {
        render(&backups)
    };
    let objects: Vec<Value> = backups.iter().map(Listed::to_json).collect();
    Ok(Outcome {
        text: listing + &problems.join("\n"),
        json: json!({ "backups": objects, "problems": problems }),
        exit_code: u8::from(!problems.is_empty()),
    })
}

/// The backups in `dir` and in its direct subdirectories, newest first.
pub(crate) fn list(dir: &Path) -> Result<Vec<Listed>> {
    let mut backups = Vec::from_iter(Listed::inspect(dir));
    for entry in fs::read_dir(dir).at(dir)? {
        let path = entry.at(dir)?.path();
        // Only root can read `lost+found`, which would otherwise be reported as an unreadable backup.
        if path.is_dir() && !path.ends_with("lost+found") {
            backups.extend(Listed::inspect(&path));
        }
    }
    backups.sort_by_cached_key(|listed| (listed.sequence(), listed.name()));
    backups.reverse();
    Ok(backups)
}

/// A table of the backups, followed by the cause of each damage.
pub(crate) fn render(backups: &[Listed]) -> String {
    let mut text = table("BACKUP AGE KEYS SIZE STATE", backups.iter().map(Listed::to_row).collect());
    for cause in backups.iter().filter_map(Listed::damage) {
        text += &format!("{cause}\n");
    }
    text
}

impl Arguments {
    fn selects(&self, listed: &Listed) -> bool {
        let Some(label) = &listed.label else { return self.schedule.is_none() && self.cluster_name.is_none() };
        self.schedule.as_ref().is_none_or(|name| label.schedule == *name)
            && self.cluster_name.as_ref().is_none_or(|name| label.sources.contains(name))
    }
}

impl Listed {
    /// None if the directory has no file of a backup.
    fn inspect(dir: &Path) -> Option<Listed> {
        let label = Label::read(dir);
        let has_manifest = [manifest::NAME, manifest::PARTIAL_NAME].iter().any(|name| dir.join(name).exists());
        let lacks_data = manifest::shard_files(dir).is_ok_and(|files| files.is_empty());
        if label.is_none() && !has_manifest && lacks_data {
            return None;
        }
        let backup = Backup::read(dir);
        let state = match backup.as_ref().map_err(Clone::clone).and_then(Backup::check_sizes) {
            Ok(()) => State::Complete,
            Err(error) => State::after_failure(dir, error.message),
        };
        Some(Listed { dir: dir.to_owned(), label, backup: backup.ok(), state })
    }

    fn verify(&mut self) {
        let (State::Complete, Some(backup)) = (&self.state, &self.backup) else { return };
        self.state = match backup.check_checksums() {
            Ok(()) => State::Verified,
            Err(error) => State::after_failure(&self.dir, error.message),
        };
    }

    fn name(&self) -> String {
        self.dir.file_name().unwrap_or(self.dir.as_os_str()).display().to_string()
    }

    fn started_at(&self) -> Option<u64> {
        self.backup.as_ref().map(|backup| backup.started_at)
    }

    fn sequence(&self) -> Option<u64> {
        self.label.as_ref().map(|label| label.sequence).or(self.started_at())
    }

    fn age_seconds(&self) -> Option<u64> {
        let started_at = self.started_at()?;
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        (started_at <= now + CLOCK_SKEW_SECONDS_MAX).then(|| now.saturating_sub(started_at))
    }

    fn is_restorable(&self) -> bool {
        matches!(self.state, State::Complete | State::Verified)
    }

    fn damage(&self) -> Option<&str> {
        if let State::Damaged(cause) = &self.state { Some(cause) } else { None }
    }

    fn to_row(&self) -> Vec<String> {
        let [age, keys, size] = match &self.backup {
            Some(backup) => [
                self.age_seconds().map_or("future".to_owned(), format_age),
                backup.keys().to_string(),
                HumanBytes(backup.bytes()).to_string(),
            ],
            None => ["-"; 3].map(str::to_owned),
        };
        vec![self.name(), age, keys, size, self.state.name().to_owned()]
    }

    fn to_json(&self) -> Value {
        json!({
            "name": self.name(),
            "directory": self.dir.display().to_string(),
            "schedule": self.label.as_ref().map(|label| &label.schedule),
            "started_at": self.started_at(),
            "age_seconds": self.age_seconds(),
            "keys": self.backup.as_ref().map(Backup::keys),
            "bytes": self.backup.as_ref().map(Backup::bytes),
            "state": self.state.name(),
            "error": self.damage(),
        })
    }
}

impl State {
    /// The state of a backup that has failed a check. A scheduled run may have deleted it meanwhile.
    fn after_failure(dir: &Path, cause: String) -> State {
        if !dir.exists() || is_interrupted(dir).unwrap_or(false) { State::Incomplete } else { State::Damaged(cause) }
    }

    fn name(&self) -> &'static str {
        match self {
            State::Complete => "complete",
            State::Verified => "verified",
            State::Incomplete => "incomplete",
            State::Damaged(_) => "damaged",
        }
    }
}

fn format_age(seconds: u64) -> String {
    for (unit_seconds, unit) in [(86_400, "d"), (3600, "h"), (60, "m")] {
        if seconds >= 2 * unit_seconds {
            return format!("{}{unit}", seconds / unit_seconds);
        }
    }
    format!("{seconds}s")
}

fn parse_age(text: &str) -> std::result::Result<Duration, jiff::Error> {
    if let Ok(seconds) = text.parse() {
        return Ok(Duration::from_secs(seconds));
    }
    let span: Span = text.parse()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours())?.try_into()
}
