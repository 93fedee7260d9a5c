//! Maps subjects to ACLs.
//!
//! `TOPIC-key` and `TOPIC-value` use the ACLs of their topic. Every other subject is *shared*: it counts as a topic of
//! its own name, but every authenticated user may read it unless an ACL denies that, because the schemas of many topics
//! import it.

use floe_access::{Operation, Principal, Resource};
use floe_metadata::Schemas;
use floe_model::schema::{SchemaId, Subject};

use super::{Registry, RegistryFailure};
use crate::error::Error;

fn topic_of(subject: &Subject) -> Option<&str> {
    let name = subject.as_str();
    name.strip_suffix("-value").or(name.strip_suffix("-key"))
}

pub(super) fn is_shared(subject: &Subject) -> bool {
    topic_of(subject).is_none()
}

fn resource_of(subject: &Subject) -> Resource<'_> {
    Resource::Topic(topic_of(subject).unwrap_or(subject.as_str()))
}

impl Registry {
    fn is_free_to_read(&self, principal: &Principal, subject: &Subject) -> bool {
        is_shared(subject)
            && principal.user.is_some()
            && !principal.has_session_ended()
            && !self
                .security
                .access()
                .denies(principal, Operation::Describe, resource_of(subject))
    }

    /// Checks an operation on a subject, or on the global settings for `None`.
    pub(super) async fn authorize(
        &self,
        principal: &Principal,
        operation: Operation,
        subject: Option<&Subject>,
    ) -> Result<(), RegistryFailure> {
        let is_free = subject.is_some_and(|subject| self.is_free_to_read(principal, subject));
        if operation == Operation::Describe && is_free {
            return Ok(());
        }
        let resource = subject.map_or(Resource::Cluster, resource_of);
        Ok(self
            .security
            .authorize(principal, operation, resource)
            .await?)
    }

    /// Checks that the principal may read settings, which whoever may change them may too.
    pub(super) async fn authorize_settings(
        &self,
        principal: &Principal,
        subject: Option<&Subject>,
    ) -> Result<(), RegistryFailure> {
        let resource = subject.map_or(Resource::Cluster, resource_of);
        match self
            .security
            .sees(principal, Operation::DescribeConfigs, resource)
        {
            true => Ok(()),
            false => {
                self.authorize(principal, Operation::Describe, subject)
                    .await
            }
        }
    }

    /// Whether a subject appears in the principal's lists.
    pub(super) fn sees(&self, principal: &Principal, subject: &Subject) -> bool {
        self.is_free_to_read(principal, subject)
            || self
                .security
                .sees(principal, Operation::Describe, resource_of(subject))
    }

    /// Whether the principal may read one of the subjects that have a schema.
    pub(super) fn sees_id(&self, principal: &Principal, schemas: &Schemas, id: SchemaId) -> bool {
        schemas
            .uses(id)
            .any(|(subject, _)| self.sees(principal, subject))
    }

    /// The denial of a schema. It names no subject, because that would reveal a topic.
    pub(super) fn deny_id(&self, principal: &Principal, id: SchemaId) -> RegistryFailure {
        let resource = format!("schema {id}");
        self.security
            .audit_denial(principal, Operation::Describe.name(), &resource, "");
        let why = format!("{principal} is not allowed: describe on a topic that uses {resource}");
        Error::Denied(why).into()
    }
}
