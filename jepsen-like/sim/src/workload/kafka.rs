//! Clients that speak the Kafka protocol and use the same topic as the native clients.
//!
//! Their operations are recorded in the same history, so both protocols are checked against one log. The consumers
//! keep switching between the two group protocols.

mod assignor;
mod classic;
mod consumer;
mod fetch;
mod fetch_session;
mod member;
mod produce;
mod rollout;
mod tally;
pub mod transactions;
pub(super) mod wire;

pub use member::GROUP as KAFKA_GROUP;
pub use member::run as consume;
pub use produce::run as produce;
pub use rollout::Rollout;

/// The protocol by which group members receive their assignments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GroupProtocol {
    /// The members join a generation, and the group leader computes the assignment.
    Classic,
    /// The coordinator says it in heartbeats (KIP-848).
    Consumer,
}

impl GroupProtocol {
    fn other(self) -> Self {
        match self {
            Self::Classic => Self::Consumer,
            Self::Consumer => Self::Classic,
        }
    }
}
