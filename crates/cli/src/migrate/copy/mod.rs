//! `russet migrate --copy`: copies keys as an ordinary client, between any two topologies. docs/internals/copy.md
//! explains why the result is correct. Deliberately absent: users, directives, search indexes, and moving the clients.
//! Called by `migrate`.

mod changes;
mod controls;
mod copier;
mod feed;
mod functions;
mod headroom;
mod key_access;
mod lane;
mod pieces;
mod plan;
mod progress;
mod rounds;
mod scope;
mod side;
mod window;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures_util::future::select;

use super::Arguments;
use super::facts::is_unavailable;
use super::throttle::Throttle;
use crate::admin::{Result, bail};
use crate::base::number;
use crate::output::{Outcome, counted, note};
use crate::session::Options;
use crate::signals::interruption;
use controls::Controls;
use copier::Scanned;
use feed::Feed;
use progress::Progress;
use scope::Scope;
use side::{MasterState, Masters, Side};

/// How many times in a row the copy may restart.
const RESTARTS_MAX: u32 = 10;
/// The interval at which flags and changed keys are polled.
const TICK: Duration = Duration::from_millis(50);

#[derive(Args)]
#[command(next_help_heading = "Copy options")]
#[group(requires = "is_requested")]
pub(super) struct CopyArguments {
    /// Copy the keys instead of replicating: from a managed service, from Redis 5 or 6, or to another topology
    #[arg(long = "copy", conflicts_with = "no_compare")]
    pub(super) is_requested: bool,
    /// Copy only keys with this prefix; can be repeated
    #[arg(long)]
    prefix: Vec<String>,
    /// Do not copy keys with this prefix; can be repeated
    #[arg(long, value_name = "PREFIX")]
    exclude_prefix: Vec<String>,
    /// Copy only these databases, optionally into others, as in 0,3:1
    #[arg(long, value_name = "FROM[:TO],...", value_delimiter = ',', value_parser = scope::parse_mapping)]
    db: Vec<(u16, u16)>,
    /// Read at most this much per second from the source, such as 20mb
    #[arg(long, value_name = "BYTES", value_parser = parse_rate)]
    rate: Option<u64>,
    /// Overwrite keys and function libraries that the target already has
    #[arg(long)]
    replace: bool,
    /// Repeat a finished copy after a rehearsal, undoing the target's changes to the copied keys
    #[arg(long)]
    repeat: bool,
    /// Verify and exit once the source has had no write for this long, instead of waiting for Enter or SIGUSR1
    #[arg(long, value_name = "SECONDS")]
    idle: Option<u32>,
    /// How to learn of changed keys [default: the first that the source offers]
    #[arg(long, value_name = "METHOD")]
    changes: Option<feed::Method>,
    /// The record of the copied keys, which is needed to resume
    #[arg(long, value_name = "FILE", default_value = "russet-copy.progress")]
    progress_file: PathBuf,
}

/// The state of a copy that persists across failovers.
struct Job<'a> {
    arguments: &'a Arguments,
    scope: Arc<Scope>,
    source: Side<'a>,
    target: Side<'a>,
    progress: RefCell<Progress>,
    throttle: Throttle,
    target_throttle: Throttle,
    controls: Controls,
    /// The temporary keys on the target in which large values are being built, each with its database.
    temporary_keys: RefCell<BTreeSet<(u16, Vec<u8>)>>,
    /// The source's masters at the last poll.
    polled_sources: RefCell<Vec<MasterState>>,
    /// The number of keys written, including repeated writes of the same key.
    copied_keys: Cell<u64>,
    /// The keys that the target has evicted, which only `--allow-eviction` tolerates.
    target_evictions: Cell<u64>,
    /// How many keys that the target lacks have been attributed to those evictions since the last scan began.
    assumed_evictions: Cell<u64>,
    restarts: Cell<u32>,
}

pub(super) async fn run(arguments: &Arguments, options: &Options) -> Result<Outcome> {
    let copy = &arguments.copy;
    let [target] = &arguments.targets[..] else {
        bail!("--copy takes one target: a master, or any node of a complete cluster");
    };
    let scope = Arc::new(Scope::new(copy)?);
    let source = Side::new(options, &arguments.source, target, arguments.master_name.as_deref())?;
    let target = Side::new(options, target, &arguments.source, None)?;
    let mut masters = Masters::find(&source, &target).await?;
    let job = Job {
        arguments,
        progress: Progress::open(copy, masters.addresses.clone(), &scope)?.into(),
        scope,
        source,
        target,
        throttle: Throttle::new(copy.rate),
        target_throttle: Throttle::new(None),
        controls: Controls::new(),
        temporary_keys: RefCell::default(),
        polled_sources: MasterState::of(&masters.source).into(),
        copied_keys: Cell::new(0),
        target_evictions: Cell::new(0),
        assumed_evictions: Cell::new(0),
        restarts: Cell::new(0),
    };
    let feed = Feed::choose(&job, &masters).await?;
    let confirmed = plan::make(&job, &masters, &feed).await.and_then(|plan| options.confirm(&plan));
    if confirmed.is_err() && !options.dry_run {
        // Restore the source's settings, because an earlier run may have been killed before it could.
        feed.restore_source(&job).await;
    }
    if let Some(dry_run) = confirmed? {
        return Ok(dry_run);
    }
    job.progress.borrow_mut().create()?;
    if copy.idle.is_none() {
        job.controls.read_terminal();
    }
    let result = select(pin!(interruption()), pin!(job.copy(&mut masters, &feed))).await.factor_first().0;
    feed.restore_source(&job).await;
    if let Err(error) = pieces::delete_temporary_keys(&job, &masters.target).await {
        note(&format!("warning: keys named russet-copy:* remain on the target until the next run: {error}"));
    }
    let verified = result.map_err(|error| {
        error.with_hint("The copy is incomplete. Keep the clients on the source, and repeat the command to continue.")
    })?;
    let text = match &verified {
        Some(scanned) => {
            job.progress.borrow_mut().complete()?;
            job.summary(scanned)
        }
        None => "The keys are copied, but not verified. Repeat the command without --no-switch to finish.".to_owned(),
    };
    let Scanned { keys, foreign_keys, .. } = verified.unwrap_or_default();
    Ok(Outcome::message(text)
        .with("copied_keys", job.copied_keys.get())
        .with("compared_keys", keys)
        .with("target_only_keys", foreign_keys)
        .with("evicted_keys", job.target_evictions.get()))
}

impl Job<'_> {
    fn summary(&self, scanned: &Scanned) -> String {
        let about = if scanned.is_approximate { "about " } else { "" };
        let target = self.target.seed;
        let mut text = format!("Copied and verified {about}{}", counted(scanned.keys, "key"));
        if let evicted @ 1.. = self.target_evictions.get() {
            text += &format!(", except for {} that the target has evicted", counted(evicted, "key"));
        }
        match scanned.foreign_keys {
            0 => format!("{text}. Point the clients at {target}."),
            count => format!(
                "{text}.\nwarning: the target also has {} that the source lacks, such as {}. They are NOT verified. \
                 If they remain from an earlier copy, deleted data would return: empty the target, and copy again. \
                 Otherwise, point the clients at {target}.",
                counted(count, "key"),
                scanned.foreign_key
            ),
        }
    }

    /// Runs the copy. Returns the result of the verification, or None with `--no-switch`.
    async fn copy(&self, masters: &mut Masters, feed: &Feed) -> Result<Option<Scanned>> {
        loop {
            match copier::run(self, masters, feed).await {
                Err(error) if is_unavailable(&error) && self.restarts.get() < RESTARTS_MAX => {
                    note(&format!("warning: {error}; reconnecting, and scanning again"));
                }
                result => return result,
            }
            tokio::time::sleep(TICK * (1 << self.restarts.replace(self.restarts.get() + 1))).await;
            *masters = masters.find_again(&self.source, &self.target).await?;
            MasterState::require_kept(&self.polled_sources.borrow(), &masters.source)?;
        }
    }
}

fn parse_rate(text: &str) -> std::result::Result<u64, &'static str> {
    let bytes = number::parse_memory(text.as_bytes());
    bytes.ok().filter(|bytes| *bytes >= 1000).ok_or("expected a size of at least 1k, such as 20mb")
}
