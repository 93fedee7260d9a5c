//! Transactional producers and a reader of committed records, which speak the Kafka protocol.
//!
//! Each client host runs one transactional id. Its transactions append values to two topics, or copy records from the
//! first topic to the second and commit their offsets. The seed determines the version of the transaction protocol.

mod fetched;
mod idle;
mod nearest;
mod reader;
mod replay;
mod revisit;
mod router;
mod scratch;
mod session;
mod worker;

use std::time::Duration;

use floe_jepsen::Key;

pub use idle::IdleClients;
pub use nearest::run as read_from_followers;
pub use reader::run as read_transactions;
pub use revisit::run as revisit_transactions;
pub use scratch::TOPIC as SCRATCH_TOPIC;
pub use worker::run as transact;

const INPUT: &str = "txn-in";
const OUTPUT: &str = "txn-out";
/// The topics whose transactions are recorded in the history.
pub const TOPICS: [&str; 2] = [INPUT, OUTPUT];
/// The number of partitions of each topic.
pub const PARTITIONS: u32 = 2;
const PLACES: [Place; 4] = [(INPUT, 0), (INPUT, 1), (OUTPUT, 0), (OUTPUT, 1)];
/// The transactional id and the consumer group of each client host.
pub const PRODUCERS: [(&str, &str); 3] = [
    ("txn-1", "pipeline-1"),
    ("txn-2", "pipeline-2"),
    ("txn-3", "pipeline-3"),
];
/// The transaction timeout. It is short, so that faults outlast it.
pub const TIMEOUT: Duration = Duration::from_secs(4);

/// A topic and the index of one of its partitions.
type Place = (&'static str, u32);

/// The version of Kafka's transaction protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionVersion {
    /// The producer adds each participant, and keeps its epoch from one transaction to the next.
    One,
    /// A write adds its participant, and each transaction has a new epoch (KIP-890).
    Two,
}

fn key_of((topic, partition): Place) -> Key {
    Key(format!("{topic}/{partition}"))
}

fn index_of((_, partition): Place) -> i32 {
    i32::try_from(partition).unwrap_or(0)
}
