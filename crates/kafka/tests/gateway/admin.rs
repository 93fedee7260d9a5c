//! The administrative APIs and groups, by raw frames against nodes in this process.

mod acls;
mod consumer_groups;
mod follower_fetch;
mod groups;
mod layout;
mod nodes;
mod offset_deletion;
mod partitions;
mod returning_topics;
mod settings;
mod topics;
mod users;
