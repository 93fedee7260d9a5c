//! Checks requests against the ACLs.
//!
//! An open cluster checks nothing. A prepared cluster allows every request, but counts those that the ACLs would
//! deny. A closed cluster enforces the ACLs.
//!
//! Invariant: a request is never reported as denied because of stale metadata. Before denying it, the node confirms
//! its metadata with the controller, once per request. If that fails, the client gets a retriable error.

use std::sync::Arc;
use std::time::Duration;

use floe_access::{Access, Operation, Phase, Principal, RequiredPermission, Resource};

use super::Security;
use crate::error::Error;
use crate::features::security::access_log::LetThroughRequest;

/// Before denying a request, the node confirms with the controller that its ACLs are current. This is the timeout of
/// that confirmation.
pub(crate) const CONFIRM_LIMIT: Duration = Duration::from_millis(2_500);

/// A permission that a principal lacks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{principal} is not allowed: {operation} on {resource}")]
pub struct Denial {
    /// The principal.
    pub principal: String,
    /// The denied operation.
    pub operation: Operation,
    /// The resource.
    pub resource: String,
    /// Whether the controller confirmed the metadata. An unconfirmed denial may be based on stale ACLs.
    pub is_certain: bool,
}

/// What a client can recover of a [`Denial`], which the native protocol carries only as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReceivedDenial<'a> {
    /// The name of the user.
    pub user: &'a str,
    /// The missing permission, unless the text is truncated or a single ACL would not be enough.
    pub permission: Option<RequiredPermission<'a>>,
}

impl<'a> ReceivedDenial<'a> {
    /// Decodes the text of a denial. Returns `None` if it names no user.
    #[must_use]
    pub fn from_wire(text: &'a str) -> Option<Self> {
        let (_, rest) = text.split_once("User:")?;
        let (user, permission) = rest.split_once(" is not allowed: ")?;

        Some(Self {
            user,
            permission: RequiredPermission::from_wire(permission),
        })
    }
}

impl From<Denial> for Error {
    fn from(denial: Denial) -> Self {
        if !denial.is_certain {
            return Error::NotController(None);
        }
        Self::Denied(denial.to_string())
    }
}

/// Which of several required permissions a principal has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Authorization {
    /// The principal has all of them.
    All,
    /// The principal may lack some of them.
    Some {
        /// Whether each permission is granted, in the order of the request.
        are_met: Vec<bool>,
        /// Whether the controller confirmed the metadata. An unconfirmed denial may be based on stale ACLs.
        is_certain: bool,
    },
}

impl Security {
    /// The users, ACLs and quotas in the local metadata.
    pub(crate) fn access(&self) -> Arc<Access> {
        Arc::clone(self.core.metadata.state().access())
    }

    /// The cluster's access control mode: open (ACLs are not checked), prepared (ACLs are checked but not enforced) or
    /// closed (authentication and ACLs are enforced). `None` while this node waits for current metadata.
    ///
    /// A node that has not joined a cluster counts as open, unless it is configured to start closed. Such a node has no
    /// data to protect, and being open lets it tell any client why it is not ready.
    pub(crate) fn access_phase(&self) -> Option<Phase> {
        let core = &self.core;
        let is_without_cluster =
            || !core.config.starts_closed && core.journal.identity().cluster_id.is_none();
        let known = core.metadata.access_phase();
        known.or_else(|| is_without_cluster().then_some(Phase::Open))
    }

    /// Waits until this node knows whether the cluster requires authentication and enforces ACLs, and returns that
    /// mode. Callers must apply a timeout.
    pub(crate) async fn known_access_phase(&self) -> Phase {
        match self.access_phase() {
            Some(phase) => phase,
            None => self.core.metadata.known_access_phase().await,
        }
    }

    /// The users, ACLs and quotas, including every change acknowledged before this call.
    ///
    /// # Errors
    /// The controller did not respond.
    pub(crate) async fn newest_access(&self) -> Result<Arc<Access>, Error> {
        let state = self.core.confirmer.confirm(CONFIRM_LIMIT).await?;
        Ok(Arc::clone(state.access()))
    }

    /// Checks that the principal may perform an operation on a resource. A cluster that does not enforce ACLs allows
    /// everything.
    ///
    /// # Errors
    /// The principal lacks the permission.
    pub(crate) async fn authorize(
        &self,
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Denial> {
        self.authorize_one(principal, &[RequiredPermission::On(operation, resource)])
            .await
    }

    /// Checks that the principal has at least one of these permissions.
    ///
    /// # Errors
    /// The principal has none of them; the denial names the first.
    pub(crate) async fn authorize_one(
        &self,
        principal: &Principal,
        permissions: &[RequiredPermission<'_>],
    ) -> Result<(), Denial> {
        let allows = |access: &Access| {
            permissions
                .iter()
                .any(|&required| is_granted(access, principal, required))
        };
        let Some((access, is_closed)) = self.acls_in_force() else {
            return Ok(());
        };
        if permissions
            .iter()
            .any(|&required| self.is_granted_locally(&access, principal, required))
        {
            return Ok(());
        }
        let mut is_certain = true;
        if is_closed {
            match self.newest_access().await {
                Ok(newest) if newest.phase() != Phase::Closed || allows(&newest) => return Ok(()),
                Ok(_) => {}
                Err(_) => is_certain = false,
            }
        }
        let Some(&required) = permissions.first() else {
            return Ok(());
        };
        self.note_denied(principal, required, is_closed, is_certain);
        let denial = Denial {
            principal: principal.to_string(),
            operation: required.operation(),
            resource: required.resource(),
            is_certain,
        };
        if is_closed { Err(denial) } else { Ok(()) }
    }

    /// Checks each of these permissions separately.
    pub(crate) async fn authorize_each(
        &self,
        principal: &Principal,
        permissions: &[RequiredPermission<'_>],
    ) -> Authorization {
        let Some((access, is_closed)) = self.acls_in_force() else {
            return Authorization::All;
        };
        let known = permissions.iter();
        let known = known.map(|&required| self.is_granted_locally(&access, principal, required));
        let (mut are_met, mut is_certain) = (known.collect::<Vec<_>>(), true);
        if are_met.iter().all(|&is_met| is_met) {
            return Authorization::All;
        }
        if is_closed {
            match self.newest_access().await {
                Ok(newest) if newest.phase() != Phase::Closed => return Authorization::All,
                Ok(newest) => {
                    let permissions = permissions.iter();
                    are_met = permissions
                        .map(|&required| is_granted(&newest, principal, required))
                        .collect();
                }
                Err(_) => is_certain = false,
            }
        }
        let denied = permissions
            .iter()
            .zip(&are_met)
            .filter(|&(_, &is_met)| !is_met);
        for (&required, _) in denied {
            self.note_denied(principal, required, is_closed, is_certain);
        }
        match is_closed {
            true => Authorization::Some {
                are_met,
                is_certain,
            },
            false => Authorization::All,
        }
    }

    /// Checks a permission against the local metadata only, for callers that cannot wait. If the result is false, the
    /// caller must confirm the denial with [`authorize`](Self::authorize).
    ///
    /// If the cluster checks ACLs but does not enforce them yet (`Phase::Prepared`), a missing permission is counted
    /// and the result is true.
    pub(crate) fn allows_for_now(
        &self,
        principal: &Principal,
        required: RequiredPermission<'_>,
    ) -> bool {
        match self.acls_in_force() {
            Some((access, is_closed)) if !self.is_granted_locally(&access, principal, required) => {
                if !is_closed {
                    self.note_denied(principal, required, false, true);
                }
                !is_closed
            }
            Some(_) | None => true,
        }
    }

    /// Whether a resource should appear in a listing for this principal. The check uses the local metadata, and a
    /// hidden resource is not recorded as a denied request.
    pub(crate) fn sees(
        &self,
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        match self.acls_in_force() {
            Some((access, true)) => self.is_granted_locally(
                &access,
                principal,
                RequiredPermission::On(operation, resource),
            ),
            Some((_, false)) | None => true,
        }
    }

    /// The ACLs and whether they are enforced, or `None` if the cluster does not check ACLs at all.
    fn acls_in_force(&self) -> Option<(Arc<Access>, bool)> {
        match self.access_phase() {
            Some(Phase::Open) => None,
            Some(Phase::Prepared) => Some((self.access(), false)),
            // While this node does not know whether the cluster enforces ACLs, assume that the cluster does.
            Some(Phase::Closed) | None => Some((self.access(), true)),
        }
    }

    /// Whether anonymous clients may describe the cluster while this node cannot tell if authentication is currently
    /// required. The last known setting decides, because operators need the cluster status most when there is no
    /// controller.
    pub(crate) fn allows_anonymous_describe(&self) -> bool {
        self.access_phase().is_none() && !self.core.metadata.is_replaying() && !self.was_closed()
    }

    /// Whether the cluster requires authentication and enforces ACLs, according to the latest information that this
    /// node has.
    pub(crate) fn seems_closed(&self) -> bool {
        self.access_phase()
            .map_or_else(|| self.was_closed(), |phase| phase == Phase::Closed)
    }

    fn was_closed(&self) -> bool {
        self.core.config.starts_closed
            || self.access().phase() == Phase::Closed
            || self.is_access_outdated()
    }

    /// Whether another node enforces newer users and ACLs than this one has.
    pub(crate) fn is_access_outdated(&self) -> bool {
        self.core.cluster.peer_facts.enforced_access_version() > self.access().version()
    }

    /// Whether the local metadata grants a permission. After a restart, users and ACLs may be stale until the node
    /// has reached the controller, so only describe operations are allowed until then, and none if a peer has newer ones.
    fn is_granted_locally(
        &self,
        access: &Access,
        principal: &Principal,
        required: RequiredPermission<'_>,
    ) -> bool {
        let is_describe = matches!(
            required.operation(),
            Operation::Describe | Operation::DescribeConfigs
        );
        match self.access_phase() {
            Some(_) => is_granted(access, principal, required),
            None => {
                let is_outdated = self.core.metadata.is_replaying() || self.is_access_outdated();
                is_describe
                    && (principal.is_local_administrator || !is_outdated)
                    && (is_granted(access, principal, required) || self.allows_anonymous_describe())
            }
        }
    }

    fn note_denied(
        &self,
        principal: &Principal,
        required: RequiredPermission<'_>,
        is_refused: bool,
        is_certain: bool,
    ) {
        let core = &self.core;
        self.metrics.not_allowed(required.operation(), is_refused);
        if is_refused {
            let reason = match is_certain {
                true => "",
                false => "the node cannot confirm the current ACLs, so the client may retry",
            };
            self.audit_denial(
                principal,
                required.operation().name(),
                &required.resource(),
                reason,
            );
        } else {
            let (now, wall_ms) = (core.env.clock.now(), core.env.clock.wall_ms());
            self.access_log.let_pass(principal, required, now, wall_ms);
        }
    }

    /// The requests since this node started that the ACLs would have denied. The list has a size limit.
    pub(crate) fn let_through(&self) -> Vec<LetThroughRequest> {
        self.access_log.let_through()
    }
}

/// Whether the ACLs grant a permission to a principal. A connection whose user was deleted has no permissions, even if
/// a new user with the same name has been created.
fn is_granted(access: &Access, principal: &Principal, required: RequiredPermission<'_>) -> bool {
    !principal.has_session_ended() && access.grants(principal, required)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use floe_access::ResourceKind;

    use super::*;

    #[test]
    fn a_denial_is_recovered_from_its_text_unless_that_is_truncated() {
        let principal = Principal::anonymous(Ipv4Addr::LOCALHOST.into());

        for required in [
            RequiredPermission::On(Operation::Write, Resource::Topic("orders")),
            RequiredPermission::On(Operation::Read, Resource::Group("it's on time")),
            RequiredPermission::On(Operation::Write, Resource::TransactionalId("p")),
            RequiredPermission::On(Operation::AlterConfigs, Resource::Cluster),
            RequiredPermission::OnAny(Operation::Write, ResourceKind::Topic),
        ] {
            let denial = Denial {
                principal: principal.to_string(),
                operation: required.operation(),
                resource: required.resource(),
                is_certain: true,
            };
            let text = denial.to_string();

            let whole = ReceivedDenial::from_wire(&text).unwrap();
            assert_eq!(format!("User:{}", whole.user), denial.principal);
            assert_eq!(whole.permission, Some(required));

            let truncated = ReceivedDenial::from_wire(&text[..text.len() - 1]).unwrap();
            assert_eq!(truncated.permission, None);
        }
    }
}
