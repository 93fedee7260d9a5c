//! Authorizes the native requests about users and ACLs. The broker itself authorizes each change in a request.

use floe_access::{AclEdit, Operation, Resource, UserName};
use floe_rpc::{AccessEdits, AccessQuestion, AccessReport, AclListing, CallerAccess, Failure};

use crate::native::authorization::ClientService;

impl ClientService {
    pub(super) async fn access_report(
        &self,
        question: AccessQuestion,
    ) -> Result<AccessReport, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        Ok(broker.describe_access(question).await?)
    }

    pub(super) async fn user_report(&self, name: UserName) -> Result<AccessReport, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        Ok(broker.describe_user(&name).await?)
    }

    pub(super) async fn own_access(&self) -> Result<CallerAccess, Failure> {
        let mut caller = CallerAccess::default();
        caller.bypasses_acls = self.bypasses_acls();
        Ok(caller)
    }

    pub(super) async fn acl_listing(&self) -> Result<AclListing, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        Ok(broker.list_acls().await?)
    }

    pub(super) async fn change_acls(&self, edits: Vec<AclEdit>) -> Result<(), Failure> {
        let (broker, principal) = self.for_edits();
        Ok(broker.alter_acls(principal, edits).await?)
    }

    pub(super) async fn change_access(&self, request: AccessEdits) -> Result<(), Failure> {
        let (broker, principal) = self.for_edits();
        Ok(broker.alter_or_close(principal, request.edits).await?)
    }
}
