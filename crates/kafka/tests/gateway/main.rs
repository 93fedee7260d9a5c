//! Sends raw Kafka frames to nodes in this process. The tests share one binary, which shortens the build.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests")]

mod access;
mod admin;
mod audit;
mod cluster;
mod compatibility_page;
mod heavy_batches;
mod hostile;
mod incremental_fetch;
mod listeners;
mod login;
mod metadata;
mod mirrors;
mod offsets_topic;
mod pipeline;
mod producers;
mod quotas;
mod reading;
mod rules;
mod server;
mod sessions;
mod share_groups;
mod share_members;
mod share_sessions;
mod slow_readers;
mod tls;
mod tokens;
mod transactions;
mod versions;
mod writing;
