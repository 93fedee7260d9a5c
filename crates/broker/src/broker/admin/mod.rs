//! The entry point through which the listeners of all protocols make administrative changes.
//!
//! A protocol handler decodes a request, checks its ACLs, calls one method of [`Admin`] and maps the error. That method
//! writes the audit record around the [`Broker`] method that validates and applies the change. Changes of users, ACLs
//! and quotas are in `security/`, because the broker also authorizes those.
//!
//! Invariants:
//! - The audit record is started before the change, so a cancelled request is logged too.
//! - A dry run is not logged.

mod cluster;
mod groups;
mod lifecycle;
mod logging;
mod mirrors;
pub(crate) mod offset_deletion;
mod queues;
mod replaced_offsets;
mod topics;
mod transactions;

use std::fmt::Display;

use floe_access::{Principal, Resource};
use floe_model::TopicId;

use crate::broker::Broker;
use crate::features::security::audit::AuditedChange;

/// Makes and audits changes on behalf of a principal. Each method fails like the [`Broker`] method that it calls.
#[derive(Clone, Copy)]
pub struct Admin<'a> {
    broker: &'a Broker,
    principal: &'a Principal,
}

impl<'a> Admin<'a> {
    /// Acts for `principal`. The caller must check the principal's ACLs before each change.
    #[must_use]
    pub fn new(broker: &'a Broker, principal: &'a Principal) -> Self {
        Self { broker, principal }
    }

    fn audit(self, action: &'static str, resource: impl Display) -> AuditedChange {
        AuditedChange::begin(self.principal, action, resource)
    }

    /// The name under which a topic appears in the audit log.
    fn topic_resource(self, id: TopicId) -> String {
        match self.broker.core().metadata.state().topic(&id) {
            Some(topic) => Resource::Topic(topic.name.as_str()).to_string(),
            None => format!("topic id {id}"),
        }
    }
}
