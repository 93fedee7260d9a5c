//! Properties of the parts that handle a client's bytes, and a server in front of an in-process cluster.

mod fixture;
mod http;
mod properties;
mod samples;
mod server;
