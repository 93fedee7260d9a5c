//! The workload of the scenario `backup`: applications that derive records from other records.
//!
//! Each input has a unique id as its value, and its outputs repeat that id. Offsets cannot identify a record, because a
//! restored cluster reuses the lost ones. The topics are not part of the history, and [`ledger`] has their rules.

mod applications;
pub mod failover;
mod inventory;
mod ledger;

use std::time::Duration;

use floe_client::Client;
use floe_env::Rng;

pub use self::applications::Applications;
pub use self::inventory::{Inventory, await_processing};
pub use self::ledger::Ledger;
use super::queue::retrying;
use super::setup::keep_little_locally;

const ORDERS: &str = "orders";
const INVOICES: &str = "invoices";
/// The compacted topic.
const BALANCES: &str = "balances";
const TASKS: &str = "tasks";
const RESULTS: &str = "results";
const DEAD_LETTERS: &str = "tasks-dead";
const INBOX: &str = "inbox";
const ARCHIVE: &str = "archive";
/// The only topic that no backup covers, so all its records must be reported as lost.
pub const UNCOVERED: &str = "notes";
const TOPICS: [&str; 9] = [
    ORDERS,
    INVOICES,
    BALANCES,
    TASKS,
    RESULTS,
    DEAD_LETTERS,
    INBOX,
    ARCHIVE,
    UNCOVERED,
];

const GROUP: &str = "billing";
const QUEUE: &str = "workers";
const TIMEOUT: Duration = Duration::from_secs(3);
/// The value of the records whose transaction is never committed.
const ABORTED: &str = "aborted";

/// The value of an input and of its outputs.
type Id = u64;

/// A partition of one of the [`TOPICS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    topic: &'static str,
    partition: u32,
}

impl Place {
    fn first_of(topic: &'static str) -> Self {
        Self {
            topic,
            partition: 0,
        }
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.topic, self.partition)
    }
}

fn id_of(message: &floe_client::Message) -> Option<Id> {
    std::str::from_utf8(message.value.as_deref()?)
        .ok()?
        .parse()
        .ok()
}

/// Creates the topics and the queue, however long it takes.
pub async fn create(client: &Client, replication: u32, rng: &Rng) {
    keep_little_locally(client, rng).await;
    let admin = client.admin();

    for topic in TOPICS {
        let request = || {
            let request = admin
                .create_topic(topic)
                .partitions(1)
                .replication(replication)
                .if_not_exists();
            match topic {
                ORDERS | TASKS => request.partitions(2),
                BALANCES => request
                    .config("cleanup.policy", "compact")
                    .config("segment.ms", "1000")
                    .config("min.cleanable.dirty.ratio", "0.1"),
                DEAD_LETTERS => request.config("errors.deadletterqueue.group.enable", "true"),
                UNCOVERED => request.config("remote.storage.enable", "false"),
                _ => request,
            }
        };
        retrying(|| request().send()).await;
    }

    retrying(|| {
        admin
            .alter_queue(QUEUE)
            .create()
            .topic(TASKS)
            .config("share.record.lock.duration.ms", "1000")
            .config("share.heartbeat.interval.ms", "1000")
            .config("share.session.timeout.ms", "3000")
            .config("errors.deadletterqueue.topic.name", DEAD_LETTERS)
            .config("errors.deadletterqueue.copy.record.enable", "true")
            .send()
    })
    .await;
}
