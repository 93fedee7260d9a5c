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
    fn is_readable_without_acl(&self, principal: &Principal, subject: &Subject) -> bool {
        if !is_shared(subject) || principal.user.is_none() || principal.has_session_ended() {
            return false;
        }

        let access = self.security.access();
        !access.denies(principal, Operation::Describe, resource_of(subject))
    }

    /// Checks an operation on a subject, or on the global settings for `None`.
    pub(super) async fn authorize(
        &self,
        principal: &Principal,
        operation: Operation,
        subject: Option<&Subject>,
    ) -> Result<(), RegistryFailure> {
        let needs_no_acl =
            subject.is_some_and(|subject| self.is_readable_without_acl(principal, subject));
        if operation == Operation::Describe && needs_no_acl {
            return Ok(());
        }

        let resource = subject.map_or(Resource::Cluster, resource_of);
        self.security
            .authorize(principal, operation, resource)
            .await?;
        Ok(())
    }

    /// Checks that the principal may read settings. That requires DescribeConfigs or Describe.
    pub(super) async fn authorize_settings(
        &self,
        principal: &Principal,
        subject: Option<&Subject>,
    ) -> Result<(), RegistryFailure> {
        let resource = subject.map_or(Resource::Cluster, resource_of);
        if self
            .security
            .sees(principal, Operation::DescribeConfigs, resource)
        {
            return Ok(());
        }

        self.authorize(principal, Operation::Describe, subject)
            .await
    }

    /// Whether a subject appears in the principal's lists.
    pub(super) fn may_read(&self, principal: &Principal, subject: &Subject) -> bool {
        self.is_readable_without_acl(principal, subject)
            || self
                .security
                .sees(principal, Operation::Describe, resource_of(subject))
    }

    /// Whether the principal may read one of the subjects that have a schema.
    pub(super) fn may_read_id(
        &self,
        principal: &Principal,
        schemas: &Schemas,
        id: SchemaId,
    ) -> bool {
        schemas
            .uses(id)
            .any(|(subject, _)| self.may_read(principal, subject))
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
