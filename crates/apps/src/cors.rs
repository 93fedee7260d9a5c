//! Lets the pages of listed origins use the server.
//!
//! The server ignores cookies, so a foreign page could do nothing without a token anyway. It is refused so that it cannot
//! write either, although its browser would hide the response.

use floe_web::header::{self, HeaderValue};
use floe_web::public::Headers;
use floe_web::{Document, Request, StatusCode};

use crate::config::ANY;
use crate::refusal::Refusal;

/// Chromium caches a preflight for at most this long.
const PREFLIGHT_LIFETIME_S: u32 = 7200;

fn is_listed(origins: &[String], origin: &str) -> bool {
    origins
        .iter()
        .any(|listed| listed == ANY || listed.eq_ignore_ascii_case(origin))
}

pub(crate) fn check_origin(origins: &[String], request: &Request) -> Result<(), Refusal> {
    let Some(origin) = request.header("origin") else {
        return Ok(());
    };

    // Browsers also name the origin of a post to the page's own server, which a proxy may have forwarded.
    let is_own = request.header("sec-fetch-site") == Some("same-origin")
        || origin
            .split_once("://")
            .is_some_and(|(_, host)| request.header("host") == Some(host));
    if is_own || is_listed(origins, origin) {
        return Ok(());
    }

    let reason = format!("the origin {origin} is not among this server's origins");
    Err(Refusal::new(StatusCode::FORBIDDEN, "origin_denied", reason))
}

pub(crate) fn response_headers(origins: &[String], request: &Request) -> Headers {
    let mut headers = vec![(header::VARY, HeaderValue::from_static("Origin"))];

    if let Some(origin) = request.header("origin")
        && is_listed(origins, origin)
        && let Ok(origin) = HeaderValue::from_str(origin)
    {
        headers.push((header::ACCESS_CONTROL_ALLOW_ORIGIN, origin));
        headers.push((
            header::ACCESS_CONTROL_EXPOSE_HEADERS,
            HeaderValue::from_static("Retry-After, Server-Time-Ms"),
        ));
    }
    headers
}

pub(crate) fn public_headers() -> Headers {
    vec![(
        header::ACCESS_CONTROL_ALLOW_ORIGIN,
        HeaderValue::from_static(ANY),
    )]
}

pub(crate) fn preflight() -> Document {
    // The wildcard admits the headers that tracing libraries add, but not `Authorization`.
    let allowed = "Authorization, Content-Type, Last-Event-ID, Deadline-Ms, Cache-Control, *";

    Document::new(StatusCode::NO_CONTENT, "text/plain", "")
        .with(
            header::ACCESS_CONTROL_ALLOW_METHODS,
            HeaderValue::from_static("GET, POST"),
        )
        .with(
            header::ACCESS_CONTROL_ALLOW_HEADERS,
            HeaderValue::from_static(allowed),
        )
        .with(header::ACCESS_CONTROL_MAX_AGE, PREFLIGHT_LIFETIME_S.into())
}
