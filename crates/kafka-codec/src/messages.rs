//! The Kafka messages, grouped by subject. Each is defined once for all its versions.
//!
//! Fields have the names from Kafka's published schema, and Kafka's protocol guide explains their
//! meaning. Each field's documentation lists the versions that have it.

mod acls;
mod api_versions;
mod cluster;
mod committed_offsets;
mod configs;
mod consumer_group;
mod delegation_tokens;
mod fetch;
mod groups;
mod leader_hint;
mod login;
mod maintenance;
mod membership;
mod offsets;
mod placement;
mod produce;
mod producers;
mod quotas;
mod share_groups;
mod topics;
mod transactions;
mod users;

pub use acls::*;
pub use api_versions::*;
pub use cluster::*;
pub use committed_offsets::*;
pub use configs::*;
pub use consumer_group::*;
pub use delegation_tokens::*;
pub use fetch::*;
pub use groups::*;
pub use leader_hint::*;
pub use login::*;
pub use maintenance::*;
pub use membership::*;
pub use offsets::*;
pub use placement::*;
pub use produce::*;
pub use producers::*;
pub use quotas::*;
pub use share_groups::*;
pub use topics::*;
pub use transactions::*;
pub use users::*;
