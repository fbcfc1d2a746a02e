//! The metrics and probes of `run`. They need no login, so they name no key and no address.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt::Write;
use std::rc::Rc;
use std::time::Duration;

use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use russet_invalidator::RuleCounters;
use russet_invalidator::source::Cause;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::driver::{Driver, Role, Task};
use crate::admin::Result;
use crate::admin::address::Address;
use crate::base::disk::reason;
use crate::daemon_log as log;

/// A further connection closes the oldest one, so idle connections cannot make a probe fail.
const CONNECTIONS_MAX: usize = 64;
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(10);
const HEAD_BYTES_MAX: usize = 32 << 10;
const ACCEPT_ERROR_PAUSE: Duration = Duration::from_millis(100);
/// A working instance with a longer lag is not ready.
const READY_LAG_MS_MAX: u64 = 30_000;

/// Empty until the cache has been reached.
type Published = Rc<OnceCell<Rc<Driver>>>;

pub(super) async fn listen(address: &Address) -> Result<TcpListener> {
    let listener = TcpListener::bind((address.host.as_str(), address.port)).await;
    listener.map_err(|error| format!("cannot listen on {address}: {}", reason(&error)).into())
}

pub(super) async fn serve(listener: TcpListener, published: Published) {
    let mut connections = VecDeque::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                connections.truncate(CONNECTIONS_MAX - 1);
                connections.push_front(Task::spawn(serve_connection(stream, published.clone())));
                tokio::task::yield_now().await;
            }
            Err(error) => {
                log::limited(&format!("Cannot accept an HTTP connection: {}", reason(&error)));
                sleep(ACCEPT_ERROR_PAUSE).await;
            }
        }
    }
}

async fn serve_connection(stream: TcpStream, published: Published) {
    let service = service_fn(|request| {
        let response = respond(request.uri().path(), published.get().map(Rc::as_ref));
        async { Ok::<_, Infallible>(response) }
    });
    let mut builder = http1::Builder::new();
    builder.keep_alive(false).half_close(true).max_buf_size(HEAD_BYTES_MAX);
    // A failure concerns only this client.
    let _ = timeout(CONNECTION_TIME_MAX, builder.serve_connection(TokioIo::new(stream), service)).await;
}

fn respond(path: &str, driver: Option<&Driver>) -> Response<String> {
    let (status, body) = match (path, unready_cause(driver)) {
        ("/metrics", _) => (StatusCode::OK, metrics(driver)),
        ("/healthz", _) | ("/readyz", None) => (StatusCode::OK, "ok\n".to_owned()),
        ("/readyz", Some(cause)) => (StatusCode::SERVICE_UNAVAILABLE, format!("{cause}\n")),
        _ => (StatusCode::NOT_FOUND, "not found\n".to_owned()),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8"));
    response
}

fn unready_cause(driver: Option<&Driver>) -> Option<&'static str> {
    let Some(driver) = driver else { return Some("the cache has not been reached") };
    let engine = driver.engine.borrow();
    match driver.role.get() {
        Role::Disconnected => Some("the database is not connected"),
        Role::Waiting => None,
        Role::Working if engine.obstacle().is_some() => engine.obstacle(),
        Role::Working if !engine.has_checkpoints() => Some("the masters have no checkpoints yet"),
        Role::Working if engine.lag_ms(driver.now()) > Some(READY_LAG_MS_MAX) => Some("the checkpoints are behind"),
        Role::Working => None,
    }
}

fn metrics(driver: Option<&Driver>) -> String {
    let mut text = String::new();
    let mut family = |name: &str, kind: &str, help: &str, samples: Vec<(String, f64)>| {
        let name = format!("russet_invalidator_{name}");
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for (labels, value) in samples {
            let _ = writeln!(text, "{name}{labels} {value}");
        }
    };
    let single = |value: Option<f64>| Vec::from_iter(value.map(|value| (String::new(), value)));
    let flag = |is_set: bool| single(Some(f64::from(u8::from(is_set))));
    let role = driver.map_or(Role::Disconnected, |driver| driver.role.get());
    family("ready", "gauge", "Whether /readyz succeeds.", flag(unready_cause(driver).is_none()));
    family("working", "gauge", "Whether this instance follows the log.", flag(role == Role::Working));
    let Some(driver) = driver else { return text };
    let engine = driver.engine.borrow();
    if role != Role::Waiting {
        let lag = engine.lag_ms(driver.now()).map(|ms| ms as f64 / 1000.0);
        family("lag_seconds", "gauge", "The age of the newest state that all checkpoints cover.", single(lag));
    }
    let retained = driver.retained_log_bytes.get().map(|bytes| bytes as f64);
    family("retained_log_bytes", "gauge", "The log that the database keeps for the slot.", single(retained));

    let mut rules: Vec<(String, &RuleCounters)> = Vec::new();
    for (index, (rule, counters)) in driver.setup.settings.rules.iter().zip(engine.counters()).enumerate() {
        let table = rule.table.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        rules.push((format!("rule=\"{}\",table=\"{table}\"", index + 1), counters));
    }
    let per_rule = |count: fn(&RuleCounters) -> u64| {
        rules.iter().map(|(labels, counters)| (format!("{{{labels}}}"), count(counters) as f64)).collect()
    };
    family("deletions_total", "counter", "Deletions that were acknowledged.", per_rule(|rule| rule.deletions));
    family("hits_total", "counter", "Deletions that found a key.", per_rule(|rule| rule.hits));
    family("skipped_total", "counter", "Keys outside the rule's prefixes.", per_rule(|rule| rule.skipped));
    let mut purges = Vec::new();
    for (labels, counters) in &rules {
        for cause in Cause::ALL {
            let count = counters.purges.get(&cause).copied().unwrap_or(0);
            purges.push((format!("{{{labels},cause=\"{}\"}}", cause.label()), count as f64));
        }
    }
    family("purges_total", "counter", "Purges that have finished.", purges);
    text
}
