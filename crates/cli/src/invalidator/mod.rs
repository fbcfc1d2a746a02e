//! `russet invalidator`: deletes cached keys when their rows change in a database.
//!
//! The logic is in the crate `russet-invalidator`. This module has its I/O: `run` drives the engine, with `links` to
//! the cache, and a `source` that reads a `stream`. `check`, `status` and `remove` use ordinary requests. All of them
//! reach `postgres` or `mysql` through the traits in `database`. Called by `subcommands`.

mod cache;
mod check;
mod database;
mod driver;
mod http;
mod links;
mod login;
mod mysql;
mod postgres;
mod remove;
mod run;
mod scan;
mod socket;
mod source;
mod status;
mod stream;
mod tls;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use russet_invalidator::target::Protocol;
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
use database::Primary;
use login::Login;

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
    /// Remove the checkpoints, and PostgreSQL's replication slot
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
    let (Command::Check(arguments)
    | Command::Run { arguments, .. }
    | Command::Status(arguments)
    | Command::Drop(arguments)) = command;
    let setup = Setup::load(arguments, options)?;
    match setup.database.target.protocol {
        Protocol::Postgres => run_with::<postgres::Control>(command, setup, options).await,
        Protocol::Mysql => run_with::<mysql::Control>(command, setup, options).await,
    }
}

async fn run_with<P: Primary>(command: &Command, setup: Setup, options: &Options) -> Result<Outcome> {
    match command {
        Command::Check(_) => check::run::<P>(&setup).await,
        Command::Run { .. } if options.dry_run => bail!("use `russet invalidator check` instead of --dry-run"),
        Command::Run { http, .. } => run::run::<P>(setup, http.as_ref()).await,
        Command::Status(_) => status::run::<P>(&setup, options).await,
        Command::Drop(_) => remove::run::<P>(&setup, options).await,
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
        let database = login(&settings.database)?;
        let replica = |url: &Located| match login(url)? {
            login if login.target.protocol != database.target.protocol => {
                Err(at_line(url.error("a replica must be the same kind of database as the primary")))
            }
            login if login.target.hosts.len() == 1 => Ok(login),
            _ => Err(at_line(url.error("give each replica a URL of its own"))),
        };
        let endpoint = |url: &Located| url.text.parse::<Endpoint>().map_err(|cause| at_line(url.error(cause)));
        let endpoints = settings.cache.iter().map(endpoint).collect::<Result<_>>()?;
        Ok(Setup {
            replicas: settings.replicas.iter().map(replica).collect::<Result<_>>()?,
            database,
            cache: Cache::new(endpoints, settings.master_name.clone(), &options.connection, &arguments.sentinel_login)?,
            settings,
        })
    }
}
