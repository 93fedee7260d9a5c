//! The HTTP server behind the console, the schema registry and the demo, with limits, cross-origin protection, embedded assets and
//! server-sent events. The module [`client`] downloads documents from other servers, and [`public`] is the server for the internet.
//!
//! It is independent of the rest of Floe. A [`Handler`] answers each [`Request`] with a [`Document`], a page
//! from its [`Assets`], or a stream of [`Event`]s. Pages are plain ES modules without a build step, and share
//! the libraries in `assets/vendor`, `ui.js` and `base.css`.
//!
//! Invariants:
//! - The number of connections is bounded, and so is the size or duration of every request and response.
//! - No connection outlives the [`Server`].
//! - A page from another origin can neither read nor change anything under `/api`.

mod answer;
mod assets;
pub mod client;
mod events;
mod guards;
pub mod public;
mod request;
mod request_body;
mod server;
mod slots;
mod timed_writes;

pub use answer::{Answer, Document};
pub use assets::Assets;
pub use events::{Event, EventStream};
pub use guards::Guards;
pub use hyper::header;
pub use hyper::{Method, StatusCode, Uri};
pub use request::{Peer, Request};
pub use server::{Handler, Server};
