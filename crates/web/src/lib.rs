//! The HTTP server under every page that Floe shows: limits, guards against foreign web pages,
//! embedded assets and event streams.
//!
//! It knows nothing of Floe: a [`Handler`] answers each [`Request`] with a [`Document`], a page of its
//! [`Assets`], or a stream of [`Event`]s for a browser's `EventSource`. Invariants: connections are
//! bounded in number, and heads, bodies and answers in size or time; none outlives the [`Server`]; a
//! web page of another origin reads and changes nothing under `/api`.
//!
//! Pages are plain ES modules without a build step. The server adds what they share: the libraries of
//! `assets/vendor`, `ui.js` and `base.css`.

mod answer;
mod assets;
mod events;
mod guards;
mod request;
mod server;
mod timed_writes;

pub use answer::{Answer, Document};
pub use assets::Assets;
pub use events::Event;
pub use guards::Guards;
pub use hyper::header;
pub use hyper::{Method, StatusCode};
pub use request::{Peer, Request};
pub use server::{Handler, Server};
