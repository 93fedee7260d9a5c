//! Protects against DNS rebinding and cross-site requests. Through either attack, any web page that the user visits
//! could reach a server on the user's machine.
//!
//! An attacker can point a host name at this server, so the `Host` header must be an IP address or a known
//! name. Requests under `/api` must also come from the same origin. Changes must have a JSON content type,
//! which forces browsers to send a CORS preflight first.

use std::net::IpAddr;

use hyper::header::{CONTENT_TYPE, HOST, HeaderMap, ORIGIN};
use hyper::http::uri::Authority;
use hyper::{Method, StatusCode};

use crate::{Document, Request};

/// The first path segment of all routes that read or change data.
const API: &str = "api";

/// Whom a server answers.
#[derive(Clone, Debug)]
pub struct Guards {
    /// The allowed host names, in addition to IP addresses and `localhost`.
    pub hosts: Vec<String>,
    /// The advice that is appended to the error for an unknown host name.
    pub hosts_advice: &'static str,
    /// Whether a path accepts any host name, as health checks must.
    pub takes_any_host: fn(&str) -> bool,
}

impl Guards {
    /// Refuses a request that a page from another origin may have sent.
    pub(crate) fn check(&self, request: &Request) -> Result<(), Document> {
        let headers = &request.head().headers;
        if !(self.takes_any_host)(request.path()) {
            self.check_host(headers)?;
        }
        if request.parts().first() == Some(&API) {
            check_origin(headers)?;
            if !request.is_read_only()
                && content_type(headers).as_deref() != Some("application/json")
            {
                let error = "a change must have the header Content-Type: application/json";
                let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
                return Err(Document::error(status, "not_json", error));
            }
        }
        Ok(())
    }

    /// Like `check`, for a port whose clients are applications. They reach it by the names of services, which no public
    /// DNS can serve. Over TLS, the certificate prevents rebinding.
    pub(crate) fn check_application(&self, request: &Request) -> Result<(), Document> {
        let headers = &request.head().headers;
        if !request.peer().is_encrypted && !request.header(HOST.as_str()).is_some_and(is_private) {
            self.check_host(headers)?;
        }
        check_origin(headers)?;
        let has_body = matches!(*request.method(), Method::POST | Method::PUT);
        match content_type(headers).filter(|_| has_body) {
            Some(sent) if !sent.ends_with("json") && sent != "application/octet-stream" => {
                let error = "a body must have the header Content-Type: application/json";
                Err(Document::error(
                    StatusCode::UNSUPPORTED_MEDIA_TYPE,
                    "not_json",
                    error,
                ))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Refuses a request whose `Host` header names an unknown host. A request without the header is accepted:
    /// browsers always send the header, so such a request does not come from a web page.
    fn check_host(&self, headers: &HeaderMap) -> Result<(), Document> {
        for host in headers.get_all(HOST) {
            let authority = Authority::try_from(host.as_bytes()).ok();
            let name = authority.as_ref().map_or("", Authority::host);
            if !self.is_known(name) {
                let advice = self.hosts_advice;
                let error =
                    format!("'{name}' is not an allowed host name for this server: {advice}");
                let status = StatusCode::MISDIRECTED_REQUEST;
                return Err(Document::error(status, "unknown_host", error));
            }
        }
        Ok(())
    }

    fn is_known(&self, name: &str) -> bool {
        let address = name.trim_start_matches('[').trim_end_matches(']');
        address.parse::<IpAddr>().is_ok()
            || name.eq_ignore_ascii_case("localhost")
            || self
                .hosts
                .iter()
                .any(|host| name.eq_ignore_ascii_case(host))
    }
}

/// Refuses cross-origin requests. The origin's host and port must match the `Host` header. The scheme is ignored,
/// because a proxy may terminate TLS.
fn check_origin(headers: &HeaderMap) -> Result<(), Document> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    let host = text(HOST.as_str()).unwrap_or_default();
    let is_own = |origin: &str| {
        let authority = origin.split_once("://").map(|(_, authority)| authority);
        authority.is_some_and(|authority| authority.eq_ignore_ascii_case(host))
    };
    let is_foreign = text(ORIGIN.as_str()).is_some_and(|origin| !is_own(origin))
        || text("sec-fetch-site").is_some_and(|site| !matches!(site, "same-origin" | "none"));
    if is_foreign {
        let error = match text("sec-fetch-site") {
            Some("same-origin") => {
                "the Origin and Host headers differ: a proxy must forward the browser's Host header"
            }
            _ => "cross-origin requests are not allowed",
        };
        return Err(Document::error(
            StatusCode::FORBIDDEN,
            "foreign_page",
            error,
        ));
    }
    Ok(())
}

/// Whether a `Host` header has a name that only a private network resolves.
fn is_private(host: &str) -> bool {
    let Ok(authority) = Authority::try_from(host) else {
        return false;
    };
    let name = authority.host().trim_end_matches('.').to_ascii_lowercase();
    name.rsplit_once('.')
        .is_none_or(|(_, top)| matches!(top, "svc" | "local" | "internal"))
}

/// The media type of the body, in lower case and without parameters.
fn content_type(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(CONTENT_TYPE)?.to_str().unwrap_or_default();
    Some(value.split(';').next()?.trim().to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(method: &str, path: &str, headers: &[(&str, &str)]) -> u16 {
        let guards = Guards {
            hosts: vec!["floe.example".to_owned()],
            hosts_advice: "name it",
            takes_any_host: |path| path == "/livez",
        };
        let mut request = hyper::Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let peer = crate::Peer {
            address: [127, 0, 0, 1].into(),
            is_encrypted: false,
            user: None,
        };
        let request = Request::new(request.body(()).unwrap().into_parts().0, peer).unwrap();
        let refusal = guards.check(&request).err();
        refusal.map_or(200, |document| document.into_response().status().as_u16())
    }

    #[test]
    fn pages_open_under_addresses_and_known_names_only() {
        let host = |host| outcome("GET", "/", &[("host", host)]);
        for known in [
            "127.0.0.1:9390",
            "[::1]:9390",
            "192.0.2.7",
            "localhost:1",
            "LOCALHOST",
            "Floe.example:443",
        ] {
            assert_eq!(host(known), 200, "{known}");
        }
        for foreign in [
            "rebound.example:9390",
            "127.0.0.1.example",
            "localhost.example",
            "",
        ] {
            assert_eq!(host(foreign), 421, "{foreign}");
        }
        assert_eq!(outcome("GET", "/livez", &[("host", "probe.example")]), 200);
        assert_eq!(outcome("GET", "/", &[]), 200, "no browser");
    }

    #[test]
    fn foreign_pages_neither_read_nor_change_anything() {
        let host = ("host", "127.0.0.1:9390");
        let json = ("content-type", "application/json; charset=utf-8");
        let ask = |header| outcome("GET", "/api/topics", &[host, header]);
        assert_eq!(ask(("origin", "http://127.0.0.1:9390")), 200);
        assert_eq!(ask(("origin", "https://127.0.0.1:9390")), 200);
        assert_eq!(ask(("sec-fetch-site", "same-origin")), 200);
        assert_eq!(ask(("sec-fetch-site", "none")), 200);
        for foreign in ["http://127.0.0.1:9391", "http://evil.example", "null"] {
            assert_eq!(ask(("origin", foreign)), 403, "{foreign}");
        }
        assert_eq!(ask(("sec-fetch-site", "same-site")), 403);
        assert_eq!(ask(("sec-fetch-site", "cross-site")), 403);
        // A link from elsewhere may lead to the page itself, and no spelling leads past the guard.
        let from_elsewhere = [host, ("sec-fetch-site", "cross-site")];
        assert_eq!(outcome("GET", "/", &from_elsewhere), 200);
        assert_eq!(outcome("GET", "/%61pi/topics", &from_elsewhere), 403);
        for method in ["POST", "PATCH", "DELETE"] {
            assert_eq!(outcome(method, "/api/topics/a", &[host, json]), 200);
            assert_eq!(outcome(method, "/api/topics/a", &[host]), 415);
            let form = ("content-type", "text/plain;application/json");
            assert_eq!(outcome(method, "/api/topics/a", &[host, form]), 415);
        }
    }
}
