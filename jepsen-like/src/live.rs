//! Clients that work against a running cluster and record their operations in a history.
//!
//! `floe chaos` and the real-process tests use [`Workload`]. The simulator has additional clients, and shares
//! these through the [`Run`] trait. All of them use the public native client and need only the cluster's
//! address.
//!
//! Invariant: an invocation is recorded before the operation starts, and a completion after it has ended.

mod book;
mod chase;
mod drain;
mod member;
mod pulse;
mod reader;
mod recovery;
mod run;
mod workload;

pub use book::{Book, OpenOperation};
pub use chase::Follower;
pub use drain::{drain, drain_once};
pub use member::consume;
pub use pulse::{Glance, Pulse};
pub use reader::read;
pub use recovery::{all_acknowledge, come_back, coverage_min};
pub use run::{Run, send, values_of};
pub use workload::{FOLLOWERS, Target, Workload};
