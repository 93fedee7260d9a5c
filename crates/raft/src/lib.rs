//! Raft groups of a node: replication, elections, liveness and membership.
//!
//! Openraft bound to the journal below and the peer links beside it, behind Floe's own words.
//! Invariants: this is the only crate that names openraft; what a replica promised (votes,
//! acknowledged entries, applied state) is on its disk before it says so; an idle group costs no
//! timer and no wake-up, because liveness is watched per node and told per group.
//!
//! A node has one [`RaftNode`]; each group on it is a [`RaftGroup`] that drives a
//! [`StateMachine`]. A leader serves only while [`Role::serving_epoch`] says so.
//!
//! What reaches openraft returns a boxed future: an `async fn` is compiled in each crate that awaits
//! it, and all of openraft with it.

mod binding;
mod config;
mod error;
mod group;
mod group_spec;
mod links;
mod liveness;
mod node;
mod proposal;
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
pub use liveness::NodeHealth;
pub use node::{ClusterHandler, RaftMetrics, RaftNode};
pub use proposal::{AppliedEntry, LocallyDurableEntry, ObservedProposal, Proposal};
pub use role::{Role, RoleState};
pub use state_machine::{CorruptState, StateMachine, UnreadableEntry};
