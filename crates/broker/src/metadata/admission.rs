//! Refuses, on the controller, the commands that would grow topics, replicas, users, ACLs or quotas beyond their budgets.
//!
//! The growth is measured by applying the command to a copy of the metadata, which shares all unchanged parts.
//!
//! Invariant: no other command is ever refused, so full budgets keep no node from registering or draining, no replica
//! from being replaced and no topic from being deleted. Consumer groups have their budget in their coordinators.

use std::sync::Arc;

use floe_access::{AccessChange, Permission};
use floe_env::Clock;
use floe_metadata::{Command, State};
use floe_model::RequestId;
use parking_lot::Mutex;

use super::budget::{Budget, Grower, Reservation};
use super::view::MetadataWatch;
use crate::config::limits::StateLimits;
use crate::error::{Error, StateKind};

/// A change of a topic's settings that adds at most this much may use the reserve, so that retention can be shortened.
const SMALL_CHANGE_BYTES: u64 = 1 << 10;

/// The budgets of the metadata.
pub(crate) struct Admission {
    replicas: Budget,
    topics: Budget,
    access: Budget,
    /// Held while a command is measured, and while reservations end. Otherwise an earlier command could be missing from
    /// both the measured state and the reservations.
    turn: Arc<Mutex<()>>,
}

/// The reservations of one command. They must be kept until the command has been applied.
#[must_use]
pub(crate) struct Admitted {
    reservations: Vec<Reservation>,
    turn: Arc<Mutex<()>>,
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let _turn = self.turn.lock();
        self.reservations.clear();
    }
}

impl Admission {
    pub(crate) fn new(limits: &StateLimits, clock: &Arc<dyn Clock>) -> Self {
        let budget = |kind| Budget::new(kind, limits, Arc::clone(clock));
        Self {
            replicas: budget(StateKind::Replicas),
            topics: budget(StateKind::Topics),
            access: budget(StateKind::Access),
            turn: Arc::default(),
        }
    }

    /// Reserves what `command` would add to the current metadata. Returns `None` if no budget applies to it.
    pub(crate) fn admit(
        &self,
        metadata: &MetadataWatch,
        request: Option<RequestId>,
        command: Command,
    ) -> Result<Option<Admitted>, Error> {
        if !can_grow(&command) {
            return Ok(None);
        }

        let _turn = self.turn.lock();
        let reservations = self.reserve_for(&metadata.state(), request, command)?;
        Ok(Some(Admitted {
            reservations,
            turn: Arc::clone(&self.turn),
        }))
    }

    fn reserve_for(
        &self,
        state: &State,
        request: Option<RequestId>,
        command: Command,
    ) -> Result<Vec<Reservation>, Error> {
        let of_access = match only_denies(&command) {
            true => Grower::Existing,
            false => Grower::New,
        };
        let is_move = matches!(command, Command::MoveReplicas { .. });
        let mut next = state.clone();
        // A refused command changes nothing here. The state machine reports the refusal.
        drop(match request {
            Some(id) => floe_metadata::apply_request(&mut next, id, command),
            None => floe_metadata::apply(&mut next, command),
        });
        if is_move {
            // A reassignment may use the reserve, so that full nodes can exchange replicas.
            let (before, after) = fullest_grown(state, &next).unwrap_or_default();
            let reserved = self
                .replicas
                .reserve(before, after - before, Grower::Existing)?;
            return Ok(vec![reserved]);
        }
        self.reserve(state, &next, of_access)
    }

    /// Checks that the nodes have room for the replicas that `next` has more than `state`.
    pub(crate) fn check_replicas(&self, state: &State, next: &State) -> Result<(), Error> {
        let (before, after) = fullest_grown(state, next).unwrap_or_default();
        self.replicas.check(before, 0, after - before, Grower::New)
    }

    /// Reserves what `next` has more than `state`.
    pub(crate) fn admit_change(
        &self,
        state: &State,
        next: &State,
    ) -> Result<Vec<Reservation>, Error> {
        self.reserve(state, next, Grower::New)
    }

    fn reserve(
        &self,
        state: &State,
        next: &State,
        of_access: Grower,
    ) -> Result<Vec<Reservation>, Error> {
        let fullest = fullest_grown(state, next);
        let sizes = |of: fn(&State) -> usize| (of(state) as u64, of(next) as u64);
        let topics = sizes(State::topics_bytes);
        let access = sizes(|state| state.access().size_bytes());
        let of_topics = match fullest.is_none() && topics.1 <= topics.0 + SMALL_CHANGE_BYTES {
            true => Grower::Existing,
            false => Grower::New,
        };
        let changes = [
            (&self.replicas, fullest.unwrap_or_default(), Grower::New),
            (&self.topics, topics, of_topics),
            (&self.access, access, of_access),
        ];
        let reserved = changes
            .into_iter()
            .map(|(budget, (before, after), grower)| {
                budget.reserve(before, after.saturating_sub(before), grower)
            });
        reserved.collect()
    }
}

/// The replicas in `state` and in `next` of the fullest node that gains any.
fn fullest_grown(state: &State, next: &State) -> Option<(u64, u64)> {
    let nodes = state.nodes().map(|node| node.registration.node_id);
    let replicas = nodes.map(|node| (state.load_of(node).replicas, next.load_of(node).replicas));
    let grown = replicas.filter(|(before, after)| after > before);
    grown.max_by_key(|&(_, after)| after)
}

/// Whether the command only adds deny ACLs. It may use the reserve, so that a user can be locked out in a full budget.
fn only_denies(command: &Command) -> bool {
    let denies = |change: &AccessChange| {
        let added = change.added_acl();
        added.is_some_and(|acl| acl.permission == Permission::Deny)
    };
    match command {
        Command::AlterAccess { edits, .. } => edits.iter().all(|edit| denies(&edit.clone().into())),
        Command::AlterAccessWithRanges { changes, .. } => changes.iter().all(denies),
        _ => false,
    }
}

fn can_grow(command: &Command) -> bool {
    // A failover must not wait for a budget.
    if let Command::EditMirror { edits, .. } = command {
        use floe_metadata::MirrorEdit as E;
        return edits.iter().any(|it| {
            matches!(
                it,
                E::Define(_) | E::CreateTopic { .. } | E::Resume { .. } | E::Follow { .. }
            )
        });
    }
    matches!(
        command,
        Command::CreateTopic(_)
            | Command::CreateTopicAt { .. }
            | Command::AlterTopic { .. }
            | Command::AlterTopicAt { .. }
            | Command::AddPartitionsAt { .. }
            | Command::MoveReplicas { nodes: Some(_), .. }
            | Command::EditTopicConfig { .. }
            | Command::EditShareGroup { .. }
            | Command::AlterAccess { .. }
            | Command::CopyAcls { .. }
            | Command::AlterAccessWithRanges { .. }
            | Command::ChangeOwnPassword { .. }
    )
}
