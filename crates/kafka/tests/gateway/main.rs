//! The gateway of a whole node in this process, driven by raw frames: rules of versions, hostile
//! bytes, records in and out.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests")]

mod access;
#[path = "../admin/mod.rs"]
mod admin;
mod audit;
mod cluster;
mod hostile;
mod listeners;
mod login;
mod metadata;
mod offsets_topic;
mod pipeline;
mod producers;
mod quotas;
mod reading;
mod rules;
mod server;
mod sessions;
mod slow_readers;
mod tls;
mod tokens;
mod transactions;
mod versions;
mod writing;
