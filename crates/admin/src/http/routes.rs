//! Maps paths to handlers, and serves the probes and the metrics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::future::BoxFuture;
use hyper::header::{ALLOW, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Method, StatusCode};

use super::access::{Caller, check_origin, forbid};
use super::message::{Refusal, Request, Response, Result, TEXT, authorization, content};
use super::state::{Permission, State};
use super::{Shared, console, lock, prometheus};
use crate::acl::DEFAULT_USER;
use crate::base::log;
use crate::config::MetricsAuth;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the event loop may be blocked before each probe fails.
const LIVE_BLOCKED_MAX: Duration = Duration::from_secs(60);
const READY_BLOCKED_MAX: Duration = Duration::from_secs(3);

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(super) fn respond(shared: Arc<Shared>, caller: Caller, request: Request) -> BoxFuture<'static, Response> {
    Box::pin(async move {
        let caller = caller.for_request(request.headers());
        let challenge = if request.uri().path() == "/metrics" { "Basic realm=\"Russet\"" } else { "Bearer" };
        let methods = if is_probe(&request) { "GET, HEAD, OPTIONS" } else { "GET, HEAD" };
        let mut response = match tokio::time::timeout(REQUEST_TIMEOUT, route(&shared, caller, request)).await {
            Ok(result) => result.unwrap_or_else(Refusal::into_response),
            Err(_) => Refusal::new(StatusCode::GATEWAY_TIMEOUT, "The request timed out").into_response(),
        };
        let status = response.status();
        let headers = response.headers_mut();
        for (name, value) in HEADERS {
            headers.insert(name, HeaderValue::from_static(value));
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        } else if status == StatusCode::METHOD_NOT_ALLOWED {
            headers.insert(ALLOW, HeaderValue::from_static(methods));
        }
        response
    })
}

async fn route(shared: &Arc<Shared>, caller: Caller, request: Request) -> Result<Response> {
    let state = shared.state();
    let headers = request.headers();
    match request.uri().path() {
        path if path.starts_with("/api/") => {
            state.policy.admit_browser(caller, headers)?;
            check_origin(headers)?;
            console::api(shared, caller, request).await
        }
        _ if !allows_method(&request) => Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "Method not allowed")),
        "/healthz" => probe(&state, LIVE_BLOCKED_MAX, None),
        "/readyz" => probe(&state, READY_BLOCKED_MAX, state.unready_cause),
        "/metrics" => {
            state.policy.admit_scrape(caller, headers)?;
            if scraper_needs_credentials(&state, caller) {
                check_origin(headers)?;
                authenticate_scraper(shared, &state, caller, headers)?;
            }
            Ok(content(prometheus::MEDIA_TYPE, prometheus::render(&state).into()))
        }
        path => {
            state.policy.admit_browser(caller, headers)?;
            console::asset(path).ok_or_else(|| Refusal::new(StatusCode::NOT_FOUND, "Not found"))
        }
    }
}

fn is_probe(request: &Request) -> bool {
    matches!(request.uri().path(), "/healthz" | "/readyz")
}

/// Accepts GET and HEAD on every path. The probes also accept OPTIONS, which HAProxy's health checks use by default.
fn allows_method(request: &Request) -> bool {
    let method = request.method();
    method == Method::GET || method == Method::HEAD || method == Method::OPTIONS && is_probe(request)
}

fn probe(state: &State, blocked_max: Duration, failure: Option<&str>) -> Result<Response> {
    match (state.blocked_for() > blocked_max).then_some("the event loop is blocked").or(failure) {
        Some(cause) => Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, cause)),
        None => Ok(content(TEXT, "ok\n".into())),
    }
}

fn scraper_needs_credentials(state: &State, caller: Caller) -> bool {
    match state.policy.metrics_auth {
        MetricsAuth::No => false,
        MetricsAuth::Yes => true,
        MetricsAuth::Remote if caller.is_local() => false,
        MetricsAuth::Remote if state.policy.lacks_client_access(caller) => true,
        MetricsAuth::Remote => {
            let anonymous = state.authenticate(DEFAULT_USER, b"");
            !anonymous.is_some_and(|user| state.permits(user, Permission::Info))
        }
    }
}

fn authenticate_scraper(shared: &Shared, state: &State, caller: Caller, headers: &HeaderMap) -> Result<()> {
    let unauthorized = || Refusal::new(StatusCode::UNAUTHORIZED, "The name and password of an ACL user are required");
    let encoded = authorization(headers, "Basic");
    let credentials = encoded.and_then(|encoded| BASE64_STANDARD.decode(encoded).ok()).ok_or_else(unauthorized)?;
    let colon = memchr::memchr(b':', &credentials).ok_or_else(unauthorized)?;
    let mut throttle = lock(&shared.scrape_throttle);
    throttle.charge(caller.addr.ip(), Instant::now())?;
    let Some(user) = state.authenticate(&credentials[..colon], &credentials[colon + 1..]) else {
        log::limited_notice(&format!("Wrong user name or password for /metrics from {}", caller.addr));
        let has_succeeded = false;
        state.note_login("metrics", &credentials[..colon], caller, has_succeeded);
        return Err(unauthorized());
    };
    throttle.refund(caller.addr.ip());
    if user.no_password && !caller.is_local() && state.policy.lacks_client_access(caller) {
        return forbid("Clients need a certificate or the Unix socket, so a scraper needs a user with a password");
    }
    if state.permits(user, Permission::Info) { Ok(()) } else { forbid("This user may not run INFO") }
}
