//! The server side of the web console: logins, and a relay that runs the page's commands on a node as the logged-in user.
//! Deliberately absent: the views, which are in `console/app`. Called by `routes`, after its access checks.

mod assets;
mod budget;
mod dialer;
mod encode;
mod findings;
mod help;
mod permissions;
mod redact;
mod relay;
mod sessions;
mod words;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hyper::StatusCode;
use serde::Deserialize;
use serde_json::json;

use super::access::{Caller, forbid};
use super::message::{Refusal, Request, Response, Result, authorization, header, json, read_json};
use super::state::{Permission, State};
use super::{Shared, lock};
use crate::acl::{DEFAULT_USER, User};
use crate::base::log;
use crate::base::quote::quoted;
use crate::client::Connector;
use crate::status::Status;
use crate::survey::Survey;
use crate::{Error, ErrorKind};
pub(super) use assets::asset;
use dialer::Dialer;
pub(super) use dialer::links_max;
use sessions::{Session, Sessions};

const LOGIN_BYTES_MAX: usize = 4 << 10;
const BATCH_BYTES_MAX: usize = 1 << 20;
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Console {
    sessions: Mutex<Sessions>,
    /// Counts the connections to nodes: each connection holds a clone of this `Arc`, so its reference count is the
    /// number of connections plus one.
    links: Arc<()>,
}

/// Also forgets old failed logins, which would otherwise stay until the next login.
pub(super) async fn expire_sessions(shared: Arc<Shared>) {
    loop {
        tokio::time::sleep(EXPIRY_INTERVAL).await;
        let now = Instant::now();
        lock(&shared.console.sessions).expire(now);
        lock(&shared.login_throttle).expire(now);
        lock(&shared.scrape_throttle).expire(now);
    }
}

pub(super) async fn api(shared: &Arc<Shared>, caller: Caller, request: Request) -> Result<Response> {
    let state = shared.state();
    let route = format!("{} {}", request.method(), request.uri().path());
    match route.as_str() {
        "GET /api/session" => {
            let needs_login = state.policy.requires_password || state.authenticate(DEFAULT_USER, b"").is_none();
            return json(&json!({ "needs_login": needs_login }));
        }
        "POST /api/session" => return log_in(shared, caller, read_json(request, LOGIN_BYTES_MAX).await?).await,
        _ => {}
    }
    // The page sends its token in a custom header, so that a reverse proxy can use the Authorization header for its own
    // login.
    let headers = request.headers();
    let token = header(headers, "x-russet-token").or_else(|| authorization(headers, "Bearer")).unwrap_or_default();
    let (session, user) = lock(&shared.console.sessions)
        .resume(token, caller, &state)
        .ok_or_else(|| Refusal::new(StatusCode::UNAUTHORIZED, "The session has ended; log in again"))?;
    match route.as_str() {
        "DELETE /api/session" => {
            lock(&shared.console.sessions).close(token);
            json(&json!({}))
        }
        "GET /api/state" => describe(&state, &session, user),
        "GET /api/help" => json(&help::commands(state.mode)),
        "GET /api/cluster" => json(&status(survey(&state, &session).await?).await?),
        "GET /api/findings" => json(&findings::findings(&state, &session, user).await?),
        "POST /api/permissions" => {
            let _permit = session.budget.running_batches.acquire().await;
            json(&permissions::commands(&state.commands, user, &read_json(request, BATCH_BYTES_MAX).await?))
        }
        "POST /api/commands" => {
            let _permit = session.budget.running_batches.acquire().await;
            relay::run(&session, user, read_json(request, BATCH_BYTES_MAX).await?).await
        }
        _ => Err(Refusal::new(StatusCode::NOT_FOUND, "Not found")),
    }
}

#[derive(Deserialize)]
struct Login {
    user: String,
    password: String,
}

async fn log_in(shared: &Arc<Shared>, caller: Caller, login: Login) -> Result<Response> {
    let user = login.user.clone();
    let result = open_session(shared, caller, login).await;
    shared.state().note_login("console", user.as_bytes(), caller, result.is_ok());
    result
}

async fn open_session(shared: &Arc<Shared>, caller: Caller, Login { user, password }: Login) -> Result<Response> {
    let denied = || Refusal::new(StatusCode::UNAUTHORIZED, "Wrong user name or password, or the user is disabled");
    lock(&shared.login_throttle).charge(caller.addr.ip(), Instant::now())?;
    let mut dialer = Dialer { shared: shared.clone(), caller, user, password };
    // Also send a real AUTH, which records a failure in ACL LOG and makes the event loop publish the current users. If
    // the node is blocked or has reached `maxclients`, the login is decided by the last published users alone.
    if let Err(Error { kind: ErrorKind::Denied, .. }) = dialer.connect(&shared.state().members[0].address).await {
        return Err(denied());
    }
    let state = shared.state();
    let user = state.authenticate(dialer.user.as_bytes(), dialer.password.as_bytes()).ok_or_else(denied)?;
    lock(&shared.login_throttle).refund(caller.addr.ip());
    if user.no_password {
        if state.policy.requires_password {
            return forbid("This server has no TCP client port: the console requires a user with a password");
        }
        // Discard the password, which was not verified. Otherwise it would be tried on other nodes without any rate
        // limit.
        dialer.password.clear();
    }
    log::verbose(&format!("Console login as {} from {}", quoted(&user.name), caller.addr));
    json(&json!({ "token": lock(&shared.console.sessions).open(dialer)? }))
}

/// The state that the page always needs. Serving it does not involve the event loop.
fn describe(state: &State, session: &Session, user: &User) -> Result<Response> {
    let sees_topology =
        state.permits(user, if state.mode == "cluster" { Permission::ClusterNodes } else { Permission::Info });
    // Slot owners are always listed, because redirections reveal them to any user anyway.
    let members =
        state.members.iter().enumerate().filter(|(index, member)| sees_topology || member.owns_keys || *index == 0);
    json(&json!({
        "version": env!("CARGO_PKG_VERSION"),
        "mode": state.mode,
        "databases": state.databases,
        "user": session.dialer.user,
        "may_run_info": state.permits(user, Permission::Info),
        "may_see_topology": sees_topology,
        "may_contact_peers": session.dialer.may_contact_peers(state),
        "blocked_seconds": state.blocked_for().as_secs(),
        "unready_cause": state.unready_cause,
        "members": members.map(|(_, member)| member).collect::<Vec<_>>(),
        "events": sees_topology.then_some(&state.timeline.events),
    }))
}

async fn survey(state: &State, session: &Session) -> Result<Survey> {
    let myself = &state.members[0];
    let peer = state.members[1..].iter().find(|member| member.is_linked && session.dialer.may_contact_peers(state));
    match (Survey::take(&session.client, &myself.address).await, peer) {
        (Err(error), Some(peer)) if error.is_transient() => Ok(Survey::take(&session.client, &peer.address).await?),
        (result, _) => Ok(result?),
    }
}

/// The remedy for an exposed cluster takes a search that grows with the cube of its size. That runs on a blocking
/// thread, because on the HTTP thread it would delay the health probes.
async fn status(survey: Survey) -> Result<Status> {
    let status = tokio::task::spawn_blocking(move || Status::of(&survey)).await;
    status.map_err(|error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()))
}
