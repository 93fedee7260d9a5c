//! Clients that speak the Kafka protocol and use the same topic as the native clients.
//!
//! Their operations are recorded in the same history, so both protocols are checked against one log. The seed
//! determines which group protocol the consumers use.

mod classic;
mod consumer;
mod fetch;
mod fetch_session;
mod member;
mod produce;
mod tally;
pub mod transactions;
pub(super) mod wire;

pub use member::GROUP as KAFKA_GROUP;
pub use member::run as consume;
pub use produce::run as produce;

/// The protocol by which group members receive their assignments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupProtocol {
    /// The members join a generation, and the group leader computes the assignment.
    Classic,
    /// The coordinator says it in heartbeats (KIP-848).
    Consumer,
}
