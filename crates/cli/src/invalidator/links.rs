//! The engine's connections to the cache. Each has a task that copies bytes; the engine parses them and times them out.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use bytes::Buf;
use futures_util::future::try_join;
use russet_invalidator::LinkId;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::driver::{Driver, Task};
use crate::admin::address::Address;
use crate::admin::{Connection, Connector, Result};

#[derive(Default)]
pub(super) struct Links {
    open: RefCell<BTreeMap<LinkId, Link>>,
    /// Has a login or a certificate been rejected? Its file may have been replaced.
    pub(super) needs_reload: Cell<bool>,
}

struct Link {
    /// The engine bounds the bytes that await a reply.
    output: UnboundedSender<Vec<u8>>,
    _task: Task<()>,
}

impl Links {
    pub(super) fn connect(&self, driver: &Rc<Driver>, link: LinkId, address: Address, hostname: Option<String>) {
        let (output, queue) = unbounded_channel();
        let driver = driver.clone();
        let task = Task::spawn(async move {
            let Err(error) = copy(&driver, link, &address, hostname.as_deref(), queue).await;
            if !error.is_transient() {
                driver.links.needs_reload.set(true);
            }
            driver.handle(|engine, now| engine.handle_link_failure(now, link, &error.message));
        });
        self.open.borrow_mut().insert(link, Link { output, _task: task });
    }

    pub(super) fn send(&self, link: LinkId, bytes: Vec<u8>) {
        if let Some(link) = self.open.borrow().get(&link) {
            // The task reports its own failure.
            let _ = link.output.send(bytes);
        }
    }

    pub(super) fn close(&self, link: LinkId) {
        self.open.borrow_mut().remove(&link);
    }
}

async fn copy(
    driver: &Rc<Driver>,
    link: LinkId,
    address: &Address,
    hostname: Option<&str>,
    queue: UnboundedReceiver<Vec<u8>>,
) -> Result<Infallible> {
    let login = driver.setup.cache.login();
    if let Some(hostname) = hostname {
        login.note_hostname(address, hostname);
    }
    let mut connection = login.connect(address).await?;
    connection.timeout = Duration::MAX;
    let (reader, writer) = connection.split();
    try_join(read(driver, link, reader), write(writer, queue)).await.map(|(never, ())| never)
}

async fn read(driver: &Rc<Driver>, link: LinkId, mut connection: Connection) -> Result<Infallible> {
    loop {
        connection.fill().await?;
        let consumed = driver.handle(|engine, now| engine.handle_input(now, link, &connection.input));
        connection.input.advance(consumed);
    }
}

async fn write(mut connection: Connection, mut queue: UnboundedReceiver<Vec<u8>>) -> Result<()> {
    while let Some(bytes) = queue.recv().await {
        connection.send(&bytes).await?;
    }
    Ok(())
}
