//! TLS ports, their certificates and their clients, over loopback.
#![allow(clippy::unwrap_used)]

mod chains;
mod pinning;
mod ports;
mod revocation;
