//! The Raft groups of a node: replication, elections, liveness and membership.
//!
//! This crate binds openraft to the journal and the peer links. A node has one [`RaftNode`], and
//! each of its replicas is a [`RaftGroup`] that drives a [`StateMachine`].
//!
//! Invariants:
//! - No other crate uses openraft.
//! - A replica acknowledges a vote, entries or a snapshot only after they are on its disk.
//! - An idle group needs no timer and no wake-up, because liveness is monitored per node.
//! - A leader serves requests only while [`Role::serving_epoch`] returns an epoch.
//!
//! Functions that call openraft return boxed futures. An `async fn` would be compiled again, with
//! all of openraft, in every crate that awaits it.

mod binding;
mod config;
pub mod disk;
mod error;
mod group;
mod group_spec;
mod links;
mod liveness;
mod node;
mod patience;
mod proposal;
mod readers;
mod recovery;
mod replica;
mod role;
mod state_machine;
pub mod survivor;

pub use config::{PeerAddr, RaftConfig};
pub use error::{
    CallError, ChangeError, OpenRaftGroupError, ProposeError, ReadIndexError, StartError,
};
pub use floe_journal::{LogKind, LogProgress, RaftGroupLog};
pub use group::{Ballot, Member, RaftGroup};
pub use group_spec::{RaftGroupSpec, Voter};
pub use liveness::{NodeHealth, SlowDisks};
pub use node::healing::replay_on;
pub use node::lost_membership::ReportedVoters;
pub use node::{ClusterHandler, RaftMetrics, RaftNode};
pub use patience::patient_timeout;
pub use proposal::{AppliedEntry, LocallyDurableEntry, ObservedProposal, OnFullDisk, Proposal};
pub use recovery::LagProgress;
pub use role::{Role, RoleState};
pub use state_machine::{CorruptState, StateMachine, UnreadableEntry};
