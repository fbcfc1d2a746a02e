//! `russet invalidator`: deletes cached keys when their rows change in a database.
//!
//! The logic is in the crate `russet-invalidator`. This module has its I/O: `run` drives the engine, with `links` to the
//! cache and the source in `postgres`. `check`, `status` and `remove` use ordinary requests. Called by `subcommands`.

mod cache;
mod check;
mod driver;
mod http;
mod links;
mod postgres;
mod remove;
mod run;
mod scan;
mod status;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use russet_invalidator::{FileError, Located, Settings};

use crate::admin::address::Address;
use crate::admin::{Error, Result, bail};
use crate::check::report::EXIT_CODES;
use crate::endpoint::Endpoint;
use crate::output::Outcome;
use crate::sentinel_login::SentinelLogin;
use crate::session::Options;
use crate::text_file;
use cache::Cache;
use postgres::Login;

#[derive(Subcommand)]
pub(super) enum Command {
    /// Test the database, the cache and the rules, and print the SQL that is still needed
    #[command(after_help = EXIT_CODES)]
    Check(Arguments),
    /// Follow the database's log, and delete the keys of changed rows
    Run {
        #[command(flatten)]
        arguments: Arguments,
        /// Serve /metrics, /healthz and /readyz at this address
        #[arg(long, value_name = "ADDR")]
        http: Option<Address>,
    },
    /// Show the lag; with --wait, wait until everything that has been committed is invalidated
    Status(Arguments),
    /// Remove the replication slot and the checkpoints
    Drop(Arguments),
}

#[derive(Args)]
pub(super) struct Arguments {
    /// The TOML file with the database, the cache and the rules
    file: PathBuf,
    #[command(flatten)]
    sentinel_login: SentinelLogin,
}

/// The file, with its URLs parsed.
struct Setup {
    settings: Settings,
    database: Login,
    replicas: Vec<Login>,
    cache: Cache,
}

pub(super) async fn run(command: &Command, options: &Options) -> Result<Outcome> {
    let load = |arguments| Setup::load(arguments, options);
    match command {
        Command::Check(arguments) => check::run(&load(arguments)?).await,
        Command::Run { .. } if options.dry_run => bail!("use `russet invalidator check` instead of --dry-run"),
        Command::Run { arguments, http } => run::run(load(arguments)?, http.as_ref()).await,
        Command::Status(arguments) => status::run(&load(arguments)?, options).await,
        Command::Drop(arguments) => remove::run(&load(arguments)?, options).await,
    }
}

impl Setup {
    fn load(arguments: &Arguments, options: &Options) -> Result<Setup> {
        let path = &arguments.file;
        let at_line = |error: FileError| Error::from(format!("{}: {error}", path.display()));
        let Ok(text) = String::from_utf8(text_file::read(path)?) else {
            bail!("{}: a TOML file must be UTF-8", path.display());
        };
        let settings = Settings::parse(&text).map_err(at_line)?;
        let directory = path.parent().unwrap_or(Path::new(""));
        let password_file = settings.database_password_file.as_ref().map(|file| directory.join(file));
        let login =
            |url: &Located| Login::new(&url.text, password_file.clone()).map_err(|cause| at_line(url.error(cause)));
        let replica = |url: &Located| match login(url)? {
            login if login.target.hosts.len() == 1 => Ok(login),
            _ => Err(at_line(url.error("give each replica a URL of its own"))),
        };
        let endpoint = |url: &Located| url.text.parse::<Endpoint>().map_err(|cause| at_line(url.error(cause)));
        let endpoints = settings.cache.iter().map(endpoint).collect::<Result<_>>()?;
        Ok(Setup {
            database: login(&settings.database)?,
            replicas: settings.replicas.iter().map(replica).collect::<Result<_>>()?,
            cache: Cache::new(endpoints, settings.master_name.clone(), &options.connection, &arguments.sentinel_login)?,
            settings,
        })
    }
}
