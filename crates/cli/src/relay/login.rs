//! The relay's login to the sentinels. A relay outlives passwords and certificates, so it reads their files again.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::Arguments;
use crate::admin::Result;
use crate::daemon_log as log;
use crate::dialer::{ConnectionOptions, Dialer};
use crate::endpoint::Endpoint;
use crate::sentinel_login::SentinelLogin;

/// The shortest time between two reloads.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Login {
    sources: Arc<Sources>,
    dialer: RefCell<Dialer>,
    reload_request: Notify,
}

struct Sources {
    connection: ConnectionOptions,
    sentinel_login: SentinelLogin,
    sentinels: Vec<Endpoint>,
}

impl Login {
    pub(super) fn load(arguments: &Arguments, connection: &ConnectionOptions) -> Result<Login> {
        let sources = Sources {
            connection: connection.clone(),
            sentinel_login: arguments.login.clone(),
            sentinels: arguments.sentinels.clone(),
        };
        let dialer = RefCell::new(sources.load()?);
        Ok(Login { sources: Arc::new(sources), dialer, reload_request: Notify::new() })
    }

    pub(super) fn dialer(&self) -> Dialer {
        self.dialer.borrow().clone()
    }

    pub(super) fn request_reload(&self) {
        self.reload_request.notify_one();
    }

    /// Reads the files on another thread, because a read can hang. If one fails, the loaded login remains.
    pub(super) async fn keep_reloading(&self) {
        loop {
            self.reload_request.notified().await;
            let sources = self.sources.clone();
            match spawn_blocking(move || sources.load()).await {
                Ok(Ok(dialer)) => *self.dialer.borrow_mut() = dialer,
                Ok(Err(error)) => log::limited(&format!("Cannot read the sentinels' login again: {error}")),
                Err(_) => return,
            }
            sleep(RELOAD_INTERVAL).await;
        }
    }
}

impl Sources {
    /// The operator has named every sentinel, so they may get the general login if they have none of their own.
    fn load(&self) -> Result<Dialer> {
        let endpoints: Vec<&Endpoint> = self.sentinels.iter().collect();
        let dialer = self.connection.dialer(&self.connection.server_config()?, &endpoints)?;
        Ok(self.sentinel_login.dialer(&dialer)?.unwrap_or(dialer))
    }
}
