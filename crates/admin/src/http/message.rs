//! Reads requests and builds responses.

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::StatusCode;
use hyper::body::{Body, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::ErrorKind;

pub(super) type Request = hyper::Request<Incoming>;
pub(super) type Response = hyper::Response<Full<Bytes>>;
pub(super) type Result<T> = std::result::Result<T, Refusal>;

pub(super) const TEXT: &str = "text/plain; charset=utf-8";
pub(super) const JSON: &str = "application/json";

/// An error response, sent as plain text.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    pub(super) message: String,
}

impl Refusal {
    pub(super) fn new(status: StatusCode, message: &str) -> Refusal {
        Refusal { status, message: message.to_owned() }
    }

    pub(super) fn into_response(self) -> Response {
        let mut response = content(TEXT, (self.message + "\n").into());
        *response.status_mut() = self.status;
        response
    }
}

impl From<crate::Error> for Refusal {
    fn from(error: crate::Error) -> Refusal {
        let status = if error.kind == ErrorKind::Denied { StatusCode::FORBIDDEN } else { StatusCode::BAD_GATEWAY };
        Refusal { status, message: error.message }
    }
}

pub(super) fn content(media_type: &'static str, body: Bytes) -> Response {
    let mut response = Response::new(Full::new(body));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

pub(super) fn json(value: &impl Serialize) -> Result<Response> {
    let body = serde_json::to_vec(value)
        .map_err(|error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()))?;
    Ok(content(JSON, body.into()))
}

/// The value of a header. A value that is not ASCII is returned as an empty string.
pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// The credentials in the Authorization header, if they are of this scheme. Schemes are case-insensitive (RFC 9110).
pub(super) fn authorization<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a str> {
    let (name, credentials) = header(headers, "authorization")?.split_once(' ')?;
    name.eq_ignore_ascii_case(scheme).then(|| credentials.trim_start())
}

pub(super) async fn read_json<T: DeserializeOwned>(request: Request, bytes_max: usize) -> Result<T> {
    // Require the JSON media type: a page from another origin cannot send it without a CORS preflight, which is never
    // granted.
    let media_type = header(request.headers(), "content-type").and_then(|value| value.split(';').next());
    if !media_type.is_some_and(|name| name.trim_end().eq_ignore_ascii_case(JSON)) {
        return Err(Refusal::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "Expected Content-Type: application/json"));
    }
    let too_large = || Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, &format!("The request exceeds {bytes_max} bytes"));
    if request.body().size_hint().lower() > bytes_max as u64 {
        return Err(too_large());
    }
    // Each chunk is copied immediately, because a retained chunk would keep a whole read buffer allocated.
    let mut body = Limited::new(request.into_body(), bytes_max);
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        match frame {
            Ok(frame) => bytes.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Err(error) if error.is::<LengthLimitError>() => return Err(too_large()),
            Err(_) => return Err(Refusal::new(StatusCode::BAD_REQUEST, "Incomplete request body")),
        }
    }
    serde_json::from_slice(&bytes)
        .map_err(|error| Refusal::new(StatusCode::BAD_REQUEST, &format!("Invalid request: {error}")))
}
