//! The response types of a handler, and the security headers that every response gets.

use std::convert::Infallible;
use std::fmt::Display;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::header::{
    ALLOW, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, HeaderValue,
    REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{Response, StatusCode};
use serde::Serialize;
use serde_json::json;
use tokio::sync::mpsc;

use crate::{Event, EventStream};

const JSON_TYPE: &str = "application/json";
/// The content security policy: pages run only their own scripts, cannot inject HTML, and cannot be framed.
pub(crate) const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'";

pub(crate) type Body = UnsyncBoxBody<Bytes, Infallible>;

/// The answer to one request.
#[derive(Debug)]
pub enum Answer {
    /// A document in full.
    Document(Document),
    /// An HTML page from the server's assets. It is never cached, because it links to the other assets by
    /// their content hash.
    Asset(&'static str),
    /// A stream of server-sent events, which ends when the channel's sender is dropped. The HTTP status is always
    /// 200, because a browser's `EventSource` does not reconnect after any other status. Handlers must therefore
    /// report errors as events.
    Events(mpsc::Receiver<Event>),
    /// Like `Events`, for cheap streams of which there may be thousands. Both kinds share a connection limit of their own,
    /// so that they cannot keep other requests out. Above that limit, the client receives only an `end` event.
    Watch(EventStream),
}

impl From<Document> for Answer {
    fn from(document: Document) -> Self {
        Self::Document(document)
    }
}

/// A complete response with a status, headers and a body. It is marked as not cacheable.
#[derive(Clone, Debug)]
pub struct Document {
    pub(crate) status: StatusCode,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) body: Bytes,
}

impl Document {
    /// A document of any type.
    #[must_use]
    pub fn new(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Self {
        let headers = vec![
            (CONTENT_TYPE, HeaderValue::from_static(content_type)),
            (CACHE_CONTROL, HeaderValue::from_static("no-store")),
        ];
        Self {
            status,
            headers,
            body: body.into(),
        }
    }

    /// `value` as JSON.
    #[must_use]
    pub fn json(status: StatusCode, value: &impl Serialize) -> Self {
        match serde_json::to_vec(value) {
            Ok(body) => Self::new(status, JSON_TYPE, body),
            Err(error) => Self::error(StatusCode::INTERNAL_SERVER_ERROR, "internal", error),
        }
    }

    /// An error response, `{"code": CODE, "error": TEXT}`, with a stable code and a readable message.
    #[must_use]
    pub fn error(status: StatusCode, code: &str, error: impl Display) -> Self {
        let body = json!({ "code": code, "error": error.to_string() });
        Self::new(status, JSON_TYPE, body.to_string())
    }

    /// A 405 response that lists the allowed `methods`, such as `GET, HEAD`.
    #[must_use]
    pub fn not_allowed(methods: &'static str) -> Self {
        let status = StatusCode::METHOD_NOT_ALLOWED;
        Self::error(
            status,
            "not_allowed",
            format_args!("method not allowed; use {methods}"),
        )
        .with(ALLOW, HeaderValue::from_static(methods))
    }

    /// Sets a header, replacing any previous value.
    #[must_use]
    pub fn with(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.retain(|(known, _)| *known != name);
        self.headers.push((name, value));
        self
    }

    /// Gives a [`Document::error`] another body. `restate` receives its status and its message.
    #[must_use]
    pub fn restated(self, restate: impl FnOnce(StatusCode, &str) -> Self) -> Self {
        let body: serde_json::Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let restated = restate(self.status, body["error"].as_str().unwrap_or_default());
        let kept = self
            .headers
            .into_iter()
            .filter(|(name, _)| name != CONTENT_TYPE);
        kept.fold(restated, |document, (name, value)| {
            document.with(name, value)
        })
    }

    pub(crate) fn into_response(self) -> Response<Body> {
        let mut response = Response::new(Full::new(self.body).boxed_unsync());
        *response.status_mut() = self.status;
        response.headers_mut().extend(self.headers);
        response
    }
}

/// Adds the security headers that every response must have.
pub(crate) fn protect(response: &mut Response<Body>) {
    let headers = response.headers_mut();
    headers
        .entry(CONTENT_SECURITY_POLICY)
        .or_insert(HeaderValue::from_static(POLICY));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
}
