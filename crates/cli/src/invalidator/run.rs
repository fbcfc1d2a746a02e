//! `russet invalidator run`: starts the tasks, and stops them at a signal.
//!
//! Until both sides have been reached once, a failure that needs an operator ends the program. Later, none does.

use std::cell::OnceCell;
use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{Either, select};
use russet_invalidator::{Deployment, Engine, TICK_US};
use tokio::task::LocalSet;
use tokio::time::sleep;

use super::database::Primary;
use super::driver::{Driver, Task};
use super::{Setup, http, source};
use crate::admin::Result;
use crate::admin::address::Address;
use crate::base::MonoTime;
use crate::output::Outcome;
use crate::{daemon_log as log, signals};

const TICK: Duration = Duration::from_micros(TICK_US);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const SENTINEL_INTERVAL: Duration = Duration::from_millis(250);
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn run<P: Primary>(setup: Setup, http_address: Option<&Address>) -> Result<Outcome> {
    let is_stopping = signals::flag(&[libc::SIGTERM, libc::SIGINT]);
    // Like a server, the invalidator ignores SIGHUP.
    signals::flag(&[libc::SIGHUP]);
    let stop = async {
        while !is_stopping.load(Ordering::Relaxed) {
            sleep(TICK).await;
            log::due_summaries();
        }
    };
    // Nothing needs saving: the next start replays from the checkpoints.
    let tasks = LocalSet::new();
    let result = match tasks.run_until(select(pin!(work::<P>(setup, http_address)), pin!(stop))).await {
        Either::Left((Err(error), _)) => Err(error),
        Either::Right(_) => Ok(Outcome::message("The invalidator has stopped.".to_owned())),
    };
    log::final_summaries();
    result
}

async fn work<P: Primary>(setup: Setup, http_address: Option<&Address>) -> Result<Infallible> {
    let published = Rc::new(OnceCell::new());
    let _endpoint = match http_address {
        Some(address) => Some(Task::spawn(http::serve(http::listen(address).await?, published.clone()))),
        None => None,
    };
    let deployment = find_cache(&setup).await?;
    let timeout_us = setup.cache.login().dialer.timeout.as_micros() as u64;
    let engine = Engine::new(MonoTime(0), &setup.settings, deployment, timeout_us);
    let driver = published.get_or_init(|| Rc::new(Driver::new(setup, engine)));
    let _sentinels = Task::spawn(watch_sentinels(driver.clone()));
    let _logins = Task::spawn(reload_logins(driver.clone()));
    match select(pin!(source::follow::<P>(driver)), pin!(tick(driver))).await {
        Either::Left((result, _)) => result,
    }
}

async fn find_cache(setup: &Setup) -> Result<Deployment> {
    loop {
        match setup.cache.deployment(&setup.cache.client()).await {
            Err(error) if error.is_transient() => log::limited(&format!("Waiting for the cache: {error}")),
            result => return result,
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn tick(driver: &Rc<Driver>) -> Infallible {
    loop {
        driver.handle(Engine::handle_tick);
        sleep(TICK).await;
    }
}

async fn watch_sentinels(driver: Rc<Driver>) {
    let cache = &driver.setup.cache;
    // A client has the logins of its creation, so each failure gets a new one.
    while let Some(client) = cache.sentinel_client() {
        let error = loop {
            sleep(SENTINEL_INTERVAL).await;
            match cache.ask_sentinels(&client).await {
                Ok(master) => driver.handle(|engine, now| engine.handle_master(now, master)),
                Err(error) => break error,
            }
        };
        if !error.is_transient() {
            driver.links.needs_reload.set(true);
        }
        log::limited(&format!("Cannot ask the sentinels for the master: {error}"));
    }
}

async fn reload_logins(driver: Rc<Driver>) {
    loop {
        sleep(RELOAD_INTERVAL).await;
        if driver.links.needs_reload.take() {
            driver.setup.cache.reload_logins().await;
        }
    }
}
