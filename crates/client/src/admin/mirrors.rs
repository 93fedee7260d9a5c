//! Mirrors, which copy topics from another cluster with identical offsets.

use floe_access::AclEdit;
use floe_model::{MirrorName, timeouts};
use floe_rpc::{
    AccessComparison, MirrorAction, MirrorOutcome, MirrorStatus, SourceProblem, SourceReport,
};

use super::Admin;
use crate::Error;
use crate::routing::Call;

/// The node waits for its peers and for the source.
const ATTEMPT_TIMEOUT: std::time::Duration = timeouts::CLIENT_MIRROR_ATTEMPT;

impl Admin {
    /// Describes all mirrors.
    ///
    /// # Errors
    /// `Incompatible` if no node's release supports mirrors; `Unavailable`, `TimedOut`.
    pub async fn mirrors(&self) -> Result<Vec<MirrorStatus>, Error> {
        let ask = |call: Call| async move { call.api.mirrors(call.context).await };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT / 10, ask)
            .await
    }

    /// Says in sentences what a mirror is not set up to copy. A cluster of an earlier release names nothing.
    ///
    /// # Errors
    /// `Unavailable`, `TimedOut`.
    pub async fn mirror_omissions(&self, name: &MirrorName) -> Result<Vec<String>, Error> {
        let ask = |call: Call| {
            let name = name.clone();
            async move { call.api.mirror_omissions(call.context, name).await }
        };

        match self.client.ask_any(self.timeout, ask).await {
            Err(error) if error.is_unsupported() => Ok(Vec::new()),
            outcome => outcome,
        }
    }

    /// Reports what mirroring the topics and groups with these patterns would break, and changes nothing. This requires a
    /// superuser.
    ///
    /// # Errors
    /// `InvalidInput` if the source is not configured or cannot be read.
    pub async fn check_source(
        &self,
        name: &MirrorName,
        topics: &[String],
        groups: &[String],
    ) -> Result<SourceReport, Error> {
        let ask = |call: Call| {
            let (name, topics, groups) = (name.clone(), topics.to_vec(), groups.to_vec());
            async move {
                call.api
                    .check_source(call.context, name, topics, groups)
                    .await
            }
        };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
    }

    /// Creates, changes or deletes a mirror. This requires a superuser.
    ///
    /// # Errors
    /// `InvalidInput` if the action is not possible, with the reason.
    pub async fn change_mirror(
        &self,
        name: &MirrorName,
        action: MirrorAction,
    ) -> Result<MirrorOutcome, Error> {
        let ask = |call: Call| {
            let (name, action) = (name.clone(), action.clone());
            async move { call.api.change_mirror(call.context, name, action).await }
        };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
    }

    /// Compares the ACLs, users and quotas of a source with those of this cluster. This requires a superuser.
    ///
    /// A cluster of an earlier release reports only the missing ACLs.
    ///
    /// # Errors
    /// `InvalidInput` if the source is not configured, or its ACLs cannot be read.
    pub async fn compare_source_access(
        &self,
        name: &MirrorName,
    ) -> Result<AccessComparison, Error> {
        self.mirror_access(name, false).await
    }

    /// Like [`Self::compare_source_access`], but then adds the missing ACLs and removes the revoked ones.
    ///
    /// # Errors
    /// The same. After a failure, some of the changes may have been made, and the call can be repeated.
    pub async fn copy_source_acls(&self, name: &MirrorName) -> Result<AccessComparison, Error> {
        self.mirror_access(name, true).await
    }

    /// Like [`Self::copy_source_acls`], but the allow ACLs that only this cluster has count as revoked too. A failback
    /// needs this, because the source may have revoked them while it was the active cluster.
    ///
    /// # Errors
    /// The same, and `Incompatible` if the node's release lacks this request.
    pub async fn reconcile_source_acls(
        &self,
        name: &MirrorName,
    ) -> Result<AccessComparison, Error> {
        let ask = |call: Call| {
            let name = name.clone();
            async move { call.api.reconcile_acls(call.context, name).await }
        };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
    }

    async fn mirror_access(
        &self,
        name: &MirrorName,
        copies_acls: bool,
    ) -> Result<AccessComparison, Error> {
        let ask = |call: Call| {
            let name = name.clone();
            async move {
                call.api
                    .mirror_access(call.context, name, copies_acls)
                    .await
            }
        };
        match self
            .client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
        {
            Err(error) if error.is_unsupported() => {}
            outcome => return outcome,
        }

        let mut report = self.check_source(name, &[], &[]).await?;
        report.problems.retain(|it| it.kind == "acl");
        for (kind, text) in [
            ("acl", "the nodes' release does not find revoked ACLs"),
            (
                "unchecked",
                "the nodes' release does not compare users and quotas",
            ),
        ] {
            report.problems.push(SourceProblem {
                kind: kind.to_owned(),
                text: text.to_owned(),
                is_blocking: false,
            });
        }

        let mut comparison = AccessComparison {
            problems: report.problems,
            ..AccessComparison::default()
        };

        // Such a node does not say which ACLs an unusable deny ACL restricts.
        if report.refuses_deny_acl {
            comparison.withheld_acls = report.missing_acls;
        } else {
            comparison.missing_acls = report.missing_acls;
        }

        if copies_acls && !comparison.missing_acls.is_empty() {
            let edits = comparison
                .missing_acls
                .iter()
                .cloned()
                .map(AclEdit::Add)
                .collect();
            self.alter_acls(edits).await?;
        }
        Ok(comparison)
    }
}
