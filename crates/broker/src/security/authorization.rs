//! Authorization of the requests that this node serves.
//!
//! An open cluster checks nothing. A prepared one allows everything and counts what it would refuse. A closed
//! one refuses, but not because its metadata is stale: it first has the controller confirm the metadata here,
//! once for all the rights that a request needs.

use std::sync::Arc;
use std::time::Duration;

use floe_access::{Access, Operation, Phase, Principal, RequiredPermission, Resource};

use crate::Broker;
use crate::core::LetThroughRequest;
use crate::error::Error;

/// How long a refusal waits for the controller.
pub(crate) const CONFIRM_LIMIT: Duration = Duration::from_millis(2_500);

/// Why somebody may not do something.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{principal} is not allowed: {operation} on {resource}")]
pub struct Denial {
    /// Who asked.
    pub principal: String,
    /// What he wanted to do.
    pub operation: Operation,
    /// With what.
    pub resource: String,
    /// Whether the controller confirmed the refusal. An unconfirmed one may rest on stale metadata.
    pub is_certain: bool,
}

impl From<Denial> for Error {
    fn from(denial: Denial) -> Self {
        if !denial.is_certain {
            return Error::NotController(None);
        }
        Self::Denied(denial.to_string())
    }
}

/// Which of several needs are met.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Authorization {
    /// All.
    All,
    /// Those that are true here, in the order of the needs.
    Some {
        /// By need.
        are_met: Vec<bool>,
        /// Whether the controller confirmed the refusal. An unconfirmed one may rest on stale metadata.
        is_certain: bool,
    },
}

impl Broker {
    /// Users, rules and quotas as this node knows them.
    #[must_use]
    pub fn access(&self) -> Arc<Access> {
        Arc::clone(self.core.metadata.state().access())
    }

    /// Whether the cluster is open, prepared or closed; `None` while this node waits for its metadata. A node
    /// without a cluster counts as open unless it is configured to start closed: it has nothing to protect,
    /// and can tell any client why it does not serve.
    #[must_use]
    pub fn access_phase(&self) -> Option<Phase> {
        let core = &self.core;
        let is_without_cluster =
            || !core.config.starts_closed && core.journal.identity().cluster_id.is_none();
        let known = core.metadata.access_phase();
        known.or_else(|| is_without_cluster().then_some(Phase::Open))
    }

    /// The same, as soon as it is known. Callers bound the time.
    pub async fn known_access_phase(&self) -> Phase {
        match self.access_phase() {
            Some(phase) => phase,
            None => self.core.metadata.known_access_phase().await,
        }
    }

    /// Users, rules and quotas with every change acknowledged before this call.
    ///
    /// # Errors
    /// The controller does not answer.
    pub async fn newest_access(&self) -> Result<Arc<Access>, Error> {
        let state = self.core.confirmer.confirm(CONFIRM_LIMIT).await?;
        Ok(Arc::clone(state.access()))
    }

    /// Whether the principal may do this. What an open or prepared cluster lets through is allowed.
    ///
    /// # Errors
    /// The principal lacks the right.
    pub async fn authorize(
        &self,
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Denial> {
        self.authorize_one(principal, &[RequiredPermission::On(operation, resource)])
            .await
    }

    /// Whether the principal has at least one of these rights.
    ///
    /// # Errors
    /// The principal has none of them; the denial names the first.
    pub async fn authorize_one(
        &self,
        principal: &Principal,
        needs: &[RequiredPermission<'_>],
    ) -> Result<(), Denial> {
        let allows = |access: &Access| needs.iter().any(|&need| meets(access, principal, need));
        let Some((access, is_closed)) = self.rules_in_force() else {
            return Ok(());
        };
        if needs
            .iter()
            .any(|&need| self.holds_for_now(&access, principal, need))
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
        let Some(&need) = needs.first() else {
            return Ok(());
        };
        self.note_denied(principal, need, is_closed);
        let denial = Denial {
            principal: principal.to_string(),
            operation: need.operation(),
            resource: need.resource(),
            is_certain,
        };
        if is_closed { Err(denial) } else { Ok(()) }
    }

    /// Which of these the principal may do, each by itself.
    pub async fn authorize_each(
        &self,
        principal: &Principal,
        needs: &[RequiredPermission<'_>],
    ) -> Authorization {
        let Some((access, is_closed)) = self.rules_in_force() else {
            return Authorization::All;
        };
        let known = needs.iter();
        let known = known.map(|&need| self.holds_for_now(&access, principal, need));
        let (mut are_met, mut is_certain) = (known.collect::<Vec<_>>(), true);
        if are_met.iter().all(|&is_met| is_met) {
            return Authorization::All;
        }
        if is_closed {
            match self.newest_access().await {
                Ok(newest) if newest.phase() != Phase::Closed => return Authorization::All,
                Ok(newest) => {
                    let needs = needs.iter();
                    are_met = needs.map(|&need| meets(&newest, principal, need)).collect();
                }
                Err(_) => is_certain = false,
            }
        }
        let denied = needs.iter().zip(&are_met).filter(|&(_, &is_met)| !is_met);
        for (&need, _) in denied {
            self.note_denied(principal, need, is_closed);
        }
        match is_closed {
            true => Authorization::Some {
                are_met,
                is_certain,
            },
            false => Authorization::All,
        }
    }

    /// Whether the principal may do this according to the local metadata, for callers that cannot wait. It counts
    /// what a prepared cluster would refuse. The caller must confirm a refusal with
    /// [`authorize`](Self::authorize).
    #[must_use]
    pub fn allows_for_now(&self, principal: &Principal, need: RequiredPermission<'_>) -> bool {
        match self.rules_in_force() {
            Some((access, is_closed)) if !self.holds_for_now(&access, principal, need) => {
                if !is_closed {
                    self.note_denied(principal, need, false);
                }
                !is_closed
            }
            Some(_) | None => true,
        }
    }

    /// Whether a listing shows this to the principal. It neither asks the controller nor counts a denial.
    #[must_use]
    pub fn sees(
        &self,
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
    ) -> bool {
        match self.rules_in_force() {
            Some((access, true)) => self.holds_for_now(
                &access,
                principal,
                RequiredPermission::On(operation, resource),
            ),
            Some((_, false)) | None => true,
        }
    }

    /// The rules, and whether they are enforced; `None` while there is nothing to check.
    fn rules_in_force(&self) -> Option<(Arc<Access>, bool)> {
        match self.access_phase() {
            Some(Phase::Open) => None,
            Some(Phase::Prepared) => Some((self.access(), false)),
            // A node that knows no cluster knows no user either, and lets nobody in.
            Some(Phase::Closed) | None => Some((self.access(), true)),
        }
    }

    /// Whether anybody may describe the cluster while this node does not know yet if it is closed. The last
    /// known phase decides, because operators need the status most when there is no controller.
    #[must_use]
    pub fn allows_anonymous_describe(&self) -> bool {
        self.access_phase().is_none() && !self.was_closed()
    }

    /// Whether the cluster is closed, or was when this node last knew.
    #[must_use]
    pub fn seems_closed(&self) -> bool {
        self.access_phase()
            .map_or_else(|| self.was_closed(), |phase| phase == Phase::Closed)
    }

    fn was_closed(&self) -> bool {
        self.core.config.starts_closed || self.access().phase() == Phase::Closed
    }

    /// Whether the local metadata allows this. Until the node hears from the controller, a user may have been
    /// deleted or a rule removed without its knowledge, so it allows only describe operations.
    fn holds_for_now(
        &self,
        access: &Access,
        principal: &Principal,
        need: RequiredPermission<'_>,
    ) -> bool {
        let only_looks = matches!(
            need.operation(),
            Operation::Describe | Operation::DescribeConfigs
        );
        match self.access_phase() {
            Some(_) => meets(access, principal, need),
            None => {
                only_looks && (meets(access, principal, need) || self.allows_anonymous_describe())
            }
        }
    }

    fn note_denied(&self, principal: &Principal, need: RequiredPermission<'_>, is_refused: bool) {
        let core = &self.core;
        core.metrics.not_allowed(need.operation(), is_refused);
        if is_refused {
            self.audit_denial(principal, need.operation().name(), &need.resource(), "");
        } else {
            let (now, wall_ms) = (core.env.clock.now(), core.env.clock.wall_ms());
            core.security
                .access_log
                .let_pass(principal, need, now, wall_ms);
        }
    }

    /// What a closed cluster would have refused on this node since it started, the first of it.
    #[must_use]
    pub fn let_through(&self) -> Vec<LetThroughRequest> {
        self.core.security.access_log.let_through()
    }
}

/// Whether the ACLs allow this. A connection whose user was deleted has no rights, whoever has the name now.
fn meets(access: &Access, principal: &Principal, need: RequiredPermission<'_>) -> bool {
    !principal.has_session_ended() && access.grants(principal, need)
}
