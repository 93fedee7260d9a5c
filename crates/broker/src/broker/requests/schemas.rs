//! The methods of [`Broker`] that `features/schemas/` implements.

use floe_access::Principal;
use floe_model::schema::{Schema, SchemaId, Subject};
use floe_rpc::{SchemaReply, SchemaRequest};

use crate::broker::Broker;
use crate::features::schemas::RegistryFailure;

impl Broker {
    /// Reads or changes the schema registry. This checks the principal's ACLs and audits a change, because the
    /// required permissions depend on the registry's content.
    ///
    /// # Errors
    /// The registry refused the request, an ACL denied it, or the controller did not respond.
    pub async fn schema_registry(
        &self,
        principal: &Principal,
        request: SchemaRequest,
    ) -> Result<SchemaReply, RegistryFailure> {
        let registry = &self.features.registry;
        match request {
            SchemaRequest::Query(query) => Box::pin(registry.query(principal, query)).await,
            SchemaRequest::Change(change) => {
                self.for_client(Box::pin(registry.change(principal, change)))
                    .await
            }
        }
    }

    /// The spelling that a client means with the parameter `normalize`: Protobuf's maps have no explicit entry messages.
    ///
    /// # Errors
    /// The references are invalid, an ACL denied the request, or the controller or the parsers did not respond.
    pub async fn normalized_schema(
        &self,
        principal: &Principal,
        subject: &Subject,
        schema: Schema,
    ) -> Result<Schema, RegistryFailure> {
        Box::pin(
            self.features
                .registry
                .normalized(principal, subject, schema),
        )
        .await
    }

    /// A subject and a version that have a schema and that the principal may read, if possible in `preferred`. This needs
    /// no controller.
    #[must_use]
    pub fn schema_place(
        &self,
        principal: &Principal,
        id: SchemaId,
        preferred: Option<Subject>,
    ) -> Option<(Subject, u32)> {
        self.features.registry.place(principal, id, preferred)
    }
}
