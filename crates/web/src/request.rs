//! A request as a handler receives it: fully read, within the size limits, and with a decoded path.

use std::net::IpAddr;

use bytes::Bytes;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

use crate::Document;

/// Where a request comes from.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The address of the connection's remote end, which may be a proxy.
    pub address: IpAddr,
    /// Whether it came over TLS.
    pub is_encrypted: bool,
    /// The user that the client's certificate identifies, if it presented one.
    pub user: Option<String>,
}

/// A request with its whole body.
#[derive(Debug)]
pub struct Request {
    head: Parts,
    peer: Peer,
    parts: Vec<String>,
    body: Bytes,
}

impl Request {
    /// Decodes the path, and refuses one that is not UTF-8.
    pub(crate) fn new(head: Parts, peer: Peer) -> Result<Self, Document> {
        let path = head.uri.path();
        let parts = path.strip_prefix('/').unwrap_or(path).split('/');
        let decoded = parts.map(|part| Ok(percent_decode_str(part).decode_utf8()?.into_owned()));
        let decoded: Result<_, std::str::Utf8Error> = decoded.collect();
        let parts = decoded.map_err(|_| {
            Document::error(
                StatusCode::BAD_REQUEST,
                "bad_path",
                "the path is not valid UTF-8",
            )
        })?;
        Ok(Self {
            head,
            peer,
            parts,
            body: Bytes::new(),
        })
    }

    pub(crate) fn with_body(mut self, body: Bytes) -> Self {
        self.body = body;
        self
    }

    /// The method.
    #[must_use]
    pub fn method(&self) -> &Method {
        &self.head.method
    }

    /// Whether the method is read-only: `GET` or `HEAD`.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        matches!(self.head.method, Method::GET | Method::HEAD)
    }

    /// The path as it was sent, still encoded.
    #[must_use]
    pub fn path(&self) -> &str {
        self.head.uri.path()
    }

    /// The decoded path segments, for matching as a slice: `["api", "v1", "topics", topic]`. The root path
    /// has one empty segment.
    #[must_use]
    pub fn parts(&self) -> Vec<&str> {
        self.parts.iter().map(String::as_str).collect()
    }

    /// The first decoded value of the query parameter `name`. A bare `?name` has an empty value.
    #[must_use]
    pub fn parameter(&self, name: &str) -> Option<String> {
        let query = self.head.uri.query()?.as_bytes();
        let mut pairs = form_urlencoded::parse(query);
        let (_, value) = pairs.find(|(key, _)| key == name)?;
        Some(value.into_owned())
    }

    /// All decoded values of the query parameter `name`, in order.
    #[must_use]
    pub fn parameters(&self, name: &str) -> Vec<String> {
        let query = self.head.uri.query().unwrap_or_default().as_bytes();
        let named = form_urlencoded::parse(query).filter(|(key, _)| key == name);
        named.map(|(_, value)| value.into_owned()).collect()
    }

    /// Like [`parameters`](Self::parameters), but keeps bytes that are not UTF-8.
    pub fn parameter_bytes(&self, name: &str) -> impl Iterator<Item = Vec<u8>> {
        let pairs = self.head.uri.query().unwrap_or_default().split('&');

        pairs.filter_map(move |pair| {
            let value = pair
                .strip_prefix(name)?
                .strip_prefix('=')?
                .replace('+', " ");
            Some(percent_decode_str(&value).collect())
        })
    }

    /// A header, if it is text.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.headers.get(name)?.to_str().ok()
    }

    /// Whether an `EventSource` asks.
    #[must_use]
    pub fn wants_events(&self) -> bool {
        let accept = self.header("accept");
        accept.is_some_and(|accept| accept.contains("text/event-stream"))
    }

    /// Where it comes from.
    #[must_use]
    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    /// The body.
    #[must_use]
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// The body read as JSON.
    ///
    /// # Errors
    /// A 400 response that gives the position of the syntax error.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Document> {
        serde_json::from_slice(&self.body)
            .map_err(|error| Document::error(StatusCode::BAD_REQUEST, "bad_json", error))
    }

    pub(crate) fn head(&self) -> &Parts {
        &self.head
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: Peer = Peer {
        address: IpAddr::V4(std::net::Ipv4Addr::LOCALHOST),
        is_encrypted: false,
        user: None,
    };

    fn request(uri: &str) -> Result<Request, Document> {
        let request = hyper::Request::builder().uri(uri).body(()).unwrap();
        Request::new(request.into_parts().0, PEER)
    }

    #[test]
    fn names_are_decoded_after_the_path_is_split() {
        let request = request("/api/topics/a%2Fb%20c?search=x+%26y&search=z&live").unwrap();
        assert_eq!(request.parts(), ["api", "topics", "a/b c"]);
        assert_eq!(request.parameter("search").as_deref(), Some("x &y"));
        assert_eq!(request.parameter("live").as_deref(), Some(""));
        assert_eq!(request.parameter("sort"), None);
        assert_eq!(super::tests::request("/").unwrap().parts(), [""]);
        assert!(super::tests::request("/a%ff").is_err());
    }
}
