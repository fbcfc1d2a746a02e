//! Connects to servers whose passwords change during the migration: a target accepts its own credentials until the
//! source's users are copied, and an interrupted run may or may not have copied them.

use futures_util::future::BoxFuture;

use super::Arguments;
use crate::admin::address::Address;
use crate::admin::{Client, Connection, Connector, ErrorKind, Result, bail};
use crate::dialer::{Credentials, Dialer};
use crate::session::{Options, Session};

/// Tries each of the credentials that the command line gives, the source's first.
struct Login {
    dialer: Dialer,
    fallbacks: Vec<Credentials>,
}

pub(super) fn session<'a>(arguments: &Arguments, options: &'a Options) -> Result<Session<'a>> {
    arguments.targets.iter().chain([&arguments.source]).try_for_each(|endpoint| endpoint.require_no_db())?;
    let dialer = options.connection.dialer(&options.connection.server_config()?, &[&arguments.source])?;
    if !dialer.uses_tls() && arguments.targets.iter().any(|target| target.tls) {
        bail!("the source and the targets replicate each other, so all of them must use TLS, or none");
    }
    let mut fallbacks = credentials(arguments, options)?;
    fallbacks.retain(|credentials| *credentials != dialer.credentials);
    Ok(Session { options, client: Client::new(Box::new(Login { dialer: dialer.clone(), fallbacks })), dialer })
}

/// The distinct credentials to try, in order: those of the source's URL, of the options and of the targets' URLs, and
/// finally no credentials.
pub(super) fn credentials(arguments: &Arguments, options: &Options) -> Result<Vec<Credentials>> {
    let config = options.connection.server_config()?;
    let mut all = Vec::new();
    for endpoint in [Some(&arguments.source), None].into_iter().chain(arguments.targets.iter().map(Some)) {
        let credentials = options.connection.dialer(&config, endpoint.as_slice())?.credentials;
        if credentials.is_some() && !all.contains(&credentials) {
            all.push(credentials);
        }
    }
    all.push(None);
    Ok(all)
}

impl Connector for Login {
    fn note_hostname(&self, address: &Address, hostname: &str) {
        self.dialer.note_hostname(address, hostname);
    }

    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, Result<Connection>> {
        Box::pin(async move {
            let denial = match open(&self.dialer, address).await {
                Err(error) if error.kind == ErrorKind::Denied => error,
                result => return result,
            };
            for credentials in &self.fallbacks {
                match open(&self.dialer.with_credentials(credentials.clone()), address).await {
                    Err(error) if error.kind == ErrorKind::Denied => {}
                    result => return result,
                }
            }
            Err(denial)
        })
    }
}

async fn open(dialer: &Dialer, address: &Address) -> Result<Connection> {
    let mut connection = dialer.connect(address).await?;
    connection.call(&["ACL", "USERS"]).await?;
    Ok(connection)
}
