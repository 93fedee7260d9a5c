//! The server side of the native client protocol: listener, authentication, authorization and dispatch.

pub(crate) mod authentication;
pub(crate) mod authorization;
pub(crate) mod listener;
pub(crate) mod service;
pub(crate) mod throttle;
