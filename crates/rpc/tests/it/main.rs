//! Connections over loopback: calls, links, and what hostile peers can do.
#![allow(clippy::unwrap_used)]

mod certificates;
mod clients;
mod data_connections;
mod hostile;
mod levels;
mod links;
mod logins;
mod streams;
mod support;
