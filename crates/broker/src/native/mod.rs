//! The server side of the native client protocol: listener, authentication, authorization and dispatch.

pub(crate) mod accept;
pub(crate) mod authentication;
pub(crate) mod authorization;
mod connection_limit;
mod frame_limit;
pub(crate) mod listener;
mod requests;
pub(crate) mod service;
pub mod testing;
pub(crate) mod throttle;
