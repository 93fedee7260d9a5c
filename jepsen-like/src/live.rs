//! Clients of a running cluster that write down what they do.
//!
//! [`Workload`] is that of real clusters, for `floe chaos` and the real mode of jepsen-like; simulated
//! ones have more of their own and share what makes a [`Run`]. All use the native client as any user
//! would, and need nothing from the cluster but an address.
//!
//! Invariant: an operation stands in the history before it is begun and after it has ended.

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
