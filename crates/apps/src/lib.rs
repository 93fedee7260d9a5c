//! The app server, through which phones and browsers write, get and watch the keys that their tokens name.
//!
//! It is an ordinary client of the cluster, and keeps nothing that a client needs in order to continue on another server.
//! A request passes through `routes`, which authorizes it with `tokens` and `users`, to `writing`, `get` or `stream`. The
//! console shares the module [`watches`].
//!
//! Invariants:
//! - A client reaches only the keys that its token names, until the token expires.
//! - A record is reported as written only after a majority has it on disk.
//! - No response names a node, and no log line has a token or a URL.

mod budget;
mod check;
mod config;
mod cors;
mod documents;
mod get;
mod monitoring;
mod recent;
mod refusal;
mod routes;
mod samples;
mod schemas;
mod server;
mod service;
mod stream;
mod tokens;
mod users;
pub mod watches;
mod writing;

pub use check::{TopicCheck, check_topic};
pub use config::{ANY, Config, Limits, OauthConfig, TlsConfig, TopicConfig};
pub use floe_token::{SigningError, SigningKey};
pub use monitoring::probe_readiness;
pub use schemas::{EncodedValues, Schemas, ValueEncoder};
pub use server::{AppServer, ServerParts, StartError};
pub use tokens::grants::{Grant, Permission};
pub use tokens::sign_token;

#[cfg(test)]
mod tests;
