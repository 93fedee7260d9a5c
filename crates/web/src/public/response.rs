//! Encodes responses, and describes the faults for which the server itself refuses a request.
//!
//! Invariant: headers come only from Hyper's validated types, so no value can end a line.

use std::time::Duration;

use hyper::header::{
    ACCESS_CONTROL_ALLOW_ORIGIN, CONNECTION, HeaderValue, RETRY_AFTER, TRANSFER_ENCODING,
};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode, Version};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;

use super::Headers;
use super::ledger::Evicted;
use super::parser::HEAD_BYTES_MAX;
use crate::Document;
use crate::events::CACHE_POLICY;

/// The initial capacity of a response.
const RESPONSE_BYTES: usize = 512;

#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Fault {
    #[error("the request is not complete and valid HTTP/1.1")]
    Malformed,
    #[error("this port requires TLS: use https:// instead of http://")]
    Plaintext,
    #[error("the URL and the headers exceed the limit of {HEAD_BYTES_MAX} bytes or 100 headers")]
    LargeHead,
    #[error("the request body exceeds the limit of {bytes_max} bytes")]
    LargeBody { bytes_max: usize },
    #[error("the request did not arrive within {} s", .limit.as_secs())]
    Slow { limit: Duration },
    #[error("the server is full or stopping, and cannot wait for this request; try again")]
    Evicted,
}

impl From<Evicted> for Fault {
    fn from(_: Evicted) -> Self {
        Self::Evicted
    }
}

impl Fault {
    pub(super) fn code(self) -> &'static str {
        match self {
            Self::Malformed | Self::Plaintext => "bad_request",
            Self::LargeHead | Self::LargeBody { .. } => "too_large",
            Self::Slow { .. } => "timed_out",
            Self::Evicted => "busy",
        }
    }

    pub(super) fn document(self) -> Document {
        let error = |status| Document::error(status, self.code(), self);

        match self {
            Self::Malformed | Self::Plaintext => error(StatusCode::BAD_REQUEST),
            Self::LargeHead => error(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE),
            Self::LargeBody { .. } => error(StatusCode::PAYLOAD_TOO_LARGE),
            Self::Slow { .. } => error(StatusCode::REQUEST_TIMEOUT),
            Self::Evicted => error(StatusCode::SERVICE_UNAVAILABLE)
                .with(RETRY_AFTER, HeaderValue::from_static("1")),
        }
    }
}

/// What a request determines about its response.
pub(super) struct Envelope {
    headers: Headers,
    pub(super) keeps_alive: bool,
    omits_body: bool,
    /// HTTP/1.0, which proxies still use, has no chunks.
    has_chunks: bool,
}

impl Envelope {
    /// For a request whose origin is unknown. Its refusal reveals nothing, so any page may read it.
    pub(super) fn of_unreadable() -> Self {
        Self {
            headers: vec![(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"))],
            keeps_alive: false,
            omits_body: false,
            has_chunks: false,
        }
    }

    pub(super) fn of(head: &Parts, headers: Headers) -> Self {
        let is_modern = head.version == Version::HTTP_11;
        let asks_to_close = head
            .headers
            .get_all(CONNECTION)
            .iter()
            .flat_map(|value| value.as_bytes().split(|&byte| byte == b','))
            .any(|option| option.trim_ascii().eq_ignore_ascii_case(b"close"));

        // A proxy may disagree about where a chunked body ends, so nothing after one counts as a request.
        let is_chunked = head.headers.contains_key(TRANSFER_ENCODING);

        Self {
            headers,
            keeps_alive: is_modern && !asks_to_close && !is_chunked,
            omits_body: head.method == Method::HEAD,
            has_chunks: is_modern,
        }
    }

    pub(super) fn document(&self, document: Document, now_ms: i64) -> Vec<u8> {
        let mut bytes = self.begin(document.status, now_ms);
        for (name, value) in document.headers {
            put_header(&mut bytes, name.as_str(), value.as_bytes());
        }
        if document.status != StatusCode::NO_CONTENT {
            let length = document.body.len().to_string();
            put_header(&mut bytes, "content-length", length.as_bytes());
        }
        bytes.extend_from_slice(b"\r\n");

        if !self.omits_body {
            bytes.extend_from_slice(&document.body);
        }
        bytes
    }

    pub(super) fn stream_head(&self, now_ms: i64) -> Vec<u8> {
        let mut bytes = self.begin(StatusCode::OK, now_ms);
        put_header(&mut bytes, "content-type", b"text/event-stream");
        put_header(&mut bytes, "cache-control", CACHE_POLICY.as_bytes());
        // Without this header, nginx holds events back until its buffer is full.
        put_header(&mut bytes, "x-accel-buffering", b"no");
        if self.has_chunks {
            put_header(&mut bytes, "transfer-encoding", b"chunked");
        }

        bytes.extend_from_slice(b"\r\n");
        bytes
    }

    /// A part of a stream. An empty one ends it.
    pub(super) fn chunk(&self, data: Vec<u8>) -> Vec<u8> {
        if !self.has_chunks {
            return data;
        }

        let size = format!("{:x}\r\n", data.len());
        [size.as_bytes(), &data[..], &b"\r\n"[..]].concat()
    }

    /// Encodes the status line and the headers that every response has.
    fn begin(&self, status: StatusCode, now_ms: i64) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(RESPONSE_BYTES);
        let reason = status.canonical_reason().unwrap_or_default();
        for part in ["HTTP/1.1 ", status.as_str(), " ", reason, "\r\n"] {
            bytes.extend_from_slice(part.as_bytes());
        }

        if let Ok(now) = Timestamp::from_millisecond(now_ms)
            && let Ok(date) = DateTimePrinter::new().timestamp_to_rfc9110_string(&now)
        {
            put_header(&mut bytes, "date", date.as_bytes());
        }
        // `Date` has only whole seconds, and proxies replace it with their own.
        put_header(&mut bytes, "server-time-ms", now_ms.to_string().as_bytes());
        if !self.keeps_alive {
            put_header(&mut bytes, "connection", b"close");
        }
        put_header(&mut bytes, "x-content-type-options", b"nosniff");
        for (name, value) in &self.headers {
            put_header(&mut bytes, name.as_str(), value.as_bytes());
        }

        bytes
    }
}

fn put_header(bytes: &mut Vec<u8>, name: &str, value: &[u8]) {
    bytes.extend_from_slice(name.as_bytes());
    bytes.extend_from_slice(b": ");
    bytes.extend_from_slice(value);
    bytes.extend_from_slice(b"\r\n");
}
