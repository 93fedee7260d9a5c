//! Authentication (SASL), authorization (ACLs) and quota entities in the Kafka protocol.

pub(crate) mod authentication;
pub(crate) mod authorized_operations;
pub(crate) mod pattern_subscription;
pub(crate) mod permissions;
pub(crate) mod quota_entity;
