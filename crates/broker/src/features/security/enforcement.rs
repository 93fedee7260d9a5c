//! Turns on mandatory authentication and ACL enforcement ("closes" the cluster), either at its founding or at a
//! superuser's request. Also describes users, ACLs and quotas to native clients.
//!
//! Invariants:
//! - Until a restarted node has current metadata, anonymous clients can at most describe the cluster, and only if
//!   it was not closed before and no peer reports that it is now.
//! - A node that closes a new cluster accepts no other change of users, ACLs or quotas before that.
//! - In a closed cluster every peer port is protected, because peers have full access. Closing is refused while a
//!   node's peer port is unprotected, and such a node stops if it joins later.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use floe_access::{Access, AccessEdit, Acl, Phase, Principal, UserName};
use floe_env::Port;
use floe_model::{Level, NodeId};
use floe_rpc::{
    AccessQuestion, AccessReport, AclListing, LetThroughInfo, PeerGuard, QuotaInfo, UserInfo,
};

use super::Security;
use crate::core::Core;
use crate::error::{Error, NodeFailure};
use crate::features::security::audit::AuditedChange;
use crate::metadata::METADATA_TIMEOUT;

/// How long a starting node waits for the controller to confirm its metadata, if that metadata has no users. After this
/// time the node trusts its local metadata.
const PATIENCE: Duration = Duration::from_secs(5);
/// The interval between attempts.
const RETRY: Duration = Duration::from_millis(200);
/// A node that restarts within this time after the cluster was created still completes the initial setup of
/// authentication, even if there are topics already.
const FOUNDING_MS: i64 = 600_000;
const LEVEL_TOO_LOW: &str = "no user can be created below feature level 4; upgrade all nodes, and run floe cluster upgrade --local DATA_DIR";
/// An `AccessReport` cannot represent an address range. Omitting such an ACL, or showing only its network address,
/// would misstate who has access, so the request fails instead.
const RANGES_NOT_LISTED: &str = "the cluster has ACLs for address ranges, which this request cannot list: \
                                 upgrade floe, or use Admin::acls and Admin::quotas in floe-client";

/// At startup, determines whether the cluster requires authentication, and creates the first user of a new cluster.
/// Afterwards, stops the node if the cluster requires authentication while this node's peer port is unprotected. Runs
/// until the future is dropped.
pub(crate) async fn run(security: Arc<Security>) {
    let core = &security.core;
    core.metadata.founded().await;
    catch_up(&security).await;

    if is_founding(core) {
        set_up(&security, true).await;
        core.metadata.trust_access(true);
    } else {
        core.metadata.trust_access(true);
        if !core.config.first_user.is_empty() {
            set_up(&security, false).await;
        }
    }
    if core.config.peer_guard == PeerGuard::Nothing {
        security.until_closed(true).await;
        core.fail(NodeFailure::Unguarded);
    }
}

/// Waits until the controller has confirmed the local metadata. After `PATIENCE`, the node serves as an open one
/// meanwhile, for as long as nothing suggests that the cluster has users.
async fn catch_up(security: &Security) {
    let core = &security.core;
    let begun = core.env.clock.now();
    while core.confirmer.confirm(PATIENCE).await.is_err() {
        let waited = core.env.clock.now().saturating_sub(begun);
        let may_have_users = core.metadata.is_replaying()
            || security.access().had_users()
            || security.is_access_outdated()
            || core.config.starts_closed;
        core.metadata
            .trust_access(waited >= PATIENCE && !may_have_users);
        tokio::time::sleep(RETRY).await;
    }
}

fn is_founding(core: &Core) -> bool {
    let state = core.metadata.state();
    let formed_at_ms = state.formation().map_or(0, |formed| formed.formed_at_ms);
    let is_new = core.env.clock.wall_ms().saturating_sub(formed_at_ms) < FOUNDING_MS;
    // The setup waits for every node, so an outage can interrupt it for any length of time.
    core.config.starts_closed && (is_new || !state.had_topics()) && state.access().version() == 0
}

/// Creates the first superuser. If `closes` is set, also turns on mandatory authentication and ACL enforcement.
async fn set_up(security: &Security, closes: bool) {
    let core = &security.core;
    let can_be_written = |level: Level| level >= Level::ACCESS;
    if !can_be_written(core.feature_level()) {
        tracing::warn!("{LEVEL_TOO_LOW}");
    }

    core.metadata
        .wait_for(|view| can_be_written(view.state.level()))
        .await;
    let mut edits = vec![AccessEdit::OnlyFirst];
    edits.extend(core.config.first_user.iter().cloned());
    if closes {
        edits.push(AccessEdit::SetClosed { is_closed: true });
    }
    while !security.access().had_users() {
        match security.alter_access(&owner(), edits.clone()).await {
            Ok(()) if closes => {
                tracing::info!("the new cluster requires authentication and enforces ACLs");
                return;
            }
            Ok(()) => {
                tracing::info!("created the first superuser");
                return;
            }
            Err(failure) => {
                tracing::debug!(%failure, "could not create the first superuser; retrying")
            }
        }
        tokio::time::sleep(RETRY).await;
    }
    if !core.config.first_user.is_empty() {
        tracing::info!(
            "ignoring access.first_user_file, because the cluster already has or once had users; use floe user passwd to change a password"
        );
    }
}

/// The local administrator, on whose behalf the node applies its own configuration.
fn owner() -> Principal {
    Principal {
        is_local_administrator: true,
        ..Principal::anonymous(Ipv4Addr::LOCALHOST.into())
    }
}

/// Why the peer ports prevent closing the cluster.
#[derive(Debug, thiserror::Error)]
enum PeerPortError {
    #[error(
        "the peer port of node {0} accepts any client as a node: set tls.cert, tls.key and tls.ca on that node, or set tls.peer = 'off' if only nodes can reach the port"
    )]
    Unprotected(NodeId),
    #[error(
        "node {with} would require TLS from its peers, but node {without} has it disabled: give all nodes certificates, or set tls.peer = 'off' on all of them"
    )]
    MixedTls { with: NodeId, without: NodeId },
}

impl Security {
    /// Waits until a new cluster is closed, if this node is to close it. An earlier change would make the cluster look
    /// as if it had been set up, and it would stay open.
    ///
    /// # Errors
    /// The cluster was not closed in time.
    pub(super) async fn await_founding(&self) -> Result<(), Error> {
        if !is_founding(&self.core) {
            return Ok(());
        }

        let metadata = &self.core.metadata;
        let set_up = metadata.wait_for(|view| view.state.access().version() > 0);
        if tokio::time::timeout(METADATA_TIMEOUT, set_up).await.is_ok() {
            return Ok(());
        }

        if self.core.feature_level() < Level::ACCESS {
            return Err(refused(LEVEL_TOO_LOW));
        }
        Err(Error::NotController(None))
    }

    /// Waits until the cluster's access control matches `is_closed`. A closed cluster requires authentication and
    /// enforces ACLs, so `true` waits until enforcement is on and `false` waits until it is off.
    pub(crate) async fn until_closed(&self, is_closed: bool) {
        let metadata = &self.core.metadata;
        let holds = |phase: Phase| (phase == Phase::Closed) == is_closed;
        metadata
            .wait_for(|view| holds(view.state.access().phase()))
            .await;
    }

    /// Describes the users and whether the cluster enforces authentication and ACLs. Optionally also lists the ACLs and
    /// quotas.
    ///
    /// # Errors
    /// The node is stopping.
    pub(crate) async fn describe_access(
        &self,
        question: AccessQuestion,
    ) -> Result<AccessReport, Error> {
        self.access_report(question, None).await
    }

    /// Like [`Self::describe_access`], but omits ACLs and quotas and lists only this user, if it exists.
    ///
    /// # Errors
    /// The node is stopping.
    pub(crate) async fn describe_user(&self, name: &UserName) -> Result<AccessReport, Error> {
        self.access_report(AccessQuestion::default(), Some(name))
            .await
    }

    /// All ACLs, including those for address ranges, and all quotas.
    ///
    /// # Errors
    /// The node is stopping.
    pub(crate) async fn list_acls(&self) -> Result<AclListing, Error> {
        self.core.check_serving()?;
        // A stale listing is better than none.
        let access = self.newest_access().await.unwrap_or_else(|_| self.access());
        Ok(AclListing {
            acls: access.acls().collect(),
            quotas: quotas(&access),
        })
    }

    async fn access_report(
        &self,
        question: AccessQuestion,
        only: Option<&UserName>,
    ) -> Result<AccessReport, Error> {
        self.core.check_serving()?;
        // A stale response is better than none.
        let access = self.newest_access().await.unwrap_or_else(|_| self.access());
        let users: Vec<_> = match only {
            Some(name) => only.zip(access.user(name)).into_iter().collect(),
            None => access.users().collect(),
        };
        let users = users.into_iter().map(|(name, user)| UserInfo {
            name: name.clone(),
            is_superuser: user.is_superuser,
            mechanisms: user.records.keys().copied().collect(),
        });

        let let_through = self.let_through().into_iter().map(|one| LetThroughInfo {
            asker: one.principal,
            operation: one.operation,
            resource: one.resource,
            count: one.count,
            last_ms: one.last_ms,
        });
        let (rules, quotas) = match question.wants_rules {
            true => {
                let rules: Option<_> = access.acls().map(Acl::into_rule).collect();
                (
                    rules.ok_or_else(|| refused(RANGES_NOT_LISTED))?,
                    quotas(&access),
                )
            }
            false => (Vec::new(), Vec::new()),
        };
        Ok(AccessReport {
            answered_by: self.core.config.node_id,
            phase: access.phase(),
            allows_without_rules: access.allows_without_rules(),
            users: users.collect(),
            rules,
            quotas,
            let_through: let_through.collect(),
            unguarded: self.unguarded(),
        })
    }

    /// Changes users, ACLs and quotas for a client of Floe's own protocol. Only an authenticated user can turn on
    /// mandatory authentication ("close" the cluster), so that the operator is not locked out.
    ///
    /// # Errors
    /// The errors of `alter_access`, or an unprotected peer port.
    pub(crate) async fn alter_or_close(
        &self,
        principal: &Principal,
        edits: Vec<AccessEdit>,
    ) -> Result<(), Error> {
        if edits.contains(&AccessEdit::SetClosed { is_closed: true }) {
            if principal.user.is_none() {
                let reason = "authenticate as a superuser to close the cluster, so that you are not locked out";
                self.audit_denial(principal, "close_cluster", "the cluster", reason);
                return Err(refused(reason));
            }
            let guarded = self.check_guards().map_err(|error| error.to_string());
            if let Err(reason) = &guarded {
                if self.access().is_superuser(principal) {
                    AuditedChange::begin(principal, "close_cluster", "the cluster").failed(reason);
                } else {
                    self.audit_denial(principal, "close_cluster", "the cluster", reason);
                }
            }
            guarded.map_err(refused)?;
        }
        self.alter_access(principal, edits).await
    }
}

fn quotas(access: &Access) -> Vec<QuotaInfo> {
    let quotas = access.quotas().flat_map(|(entity, limits)| {
        limits.iter().map(|(&key, &rate)| QuotaInfo {
            entity: entity.clone(),
            key,
            rate,
        })
    });
    quotas.collect()
}

pub(crate) fn refused(reason: impl Into<String>) -> Error {
    Error::invalid_request(reason)
}

impl Security {
    /// How this node's peer port is protected from clients that are not cluster nodes. A certificate that other nodes
    /// would reject does not count as protection, because this node then communicates without TLS.
    pub(crate) fn peer_guard(&self) -> PeerGuard {
        let tls = self.core.env.net.tls(Port::Peer);
        let has_tls = tls.is_some_and(|tls| tls.is_offered());
        match self.core.config.peer_guard {
            PeerGuard::Certificates if !has_tls => PeerGuard::Nothing,
            guard => guard,
        }
    }

    /// The live nodes, each with the protection of its peer port.
    fn guards(&self) -> Vec<(NodeId, PeerGuard)> {
        let state = self.core.metadata.state();
        let nodes = state.nodes().map(|node| node.registration.node_id);
        let guard = |node: NodeId| match node == self.core.config.node_id {
            true => self.peer_guard(),
            false => {
                let heard = self.core.cluster.peer_facts.get(node);
                heard.map_or(PeerGuard::Nothing, |heard| heard.facts.peer_guard)
            }
        };
        let alive = nodes.filter(|&node| self.core.is_alive(node));
        alive.map(|node| (node, guard(node))).collect()
    }

    /// The live nodes whose peer port is unprotected, so that they treat anyone who connects to that port as a cluster
    /// node.
    fn unguarded(&self) -> Vec<NodeId> {
        let guards = self.guards().into_iter();
        let open = guards.filter(|(_, guard)| *guard == PeerGuard::Nothing);
        open.map(|(node, _)| node).collect()
    }

    /// Checks that every peer port is protected, and that all nodes can still connect to each other once TLS is
    /// required.
    fn check_guards(&self) -> Result<(), PeerPortError> {
        let guards = self.guards();
        let find = |wanted| guards.iter().find(|(_, guard)| *guard == wanted);
        if let Some((node, _)) = find(PeerGuard::Nothing) {
            return Err(PeerPortError::Unprotected(*node));
        }
        match (find(PeerGuard::Certificates), find(PeerGuard::Network)) {
            (Some((with, _)), Some((without, _))) => Err(PeerPortError::MixedTls {
                with: *with,
                without: *without,
            }),
            _ => Ok(()),
        }
    }
}
