//! A producer, a member of the group `billing` and a worker of the queue `mailer`, all on the topic `orders`, and their ledger.
//!
//! Invariants:
//! - The producer and the group's member are never restarted, and the worker only where the manual says so.
//! - Every value is unique, so the ledger needs no offsets.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use floe_client::Record;
use floe_testkit::eventually_blocking;
use tokio::runtime::Runtime;

use super::consumers::{Member, Worker};
use super::site::Site;
use crate::ledger::connect;
use crate::process::{self, refused};

/// The worker starts a process for each record, and must keep up on a busy machine.
const PRODUCE_INTERVAL: Duration = Duration::from_millis(50);
/// More records than the pending fetches of a paused consumer return.
const BACKLOG: usize = 12;

/// The oldest record of `orders`, and the only one that a retention of one day removes.
pub(super) const OLD_VALUE: &str = "old";

pub(super) type Values = BTreeSet<String>;

pub(super) struct Application {
    pub(super) member: Member,
    pub(super) worker: Worker,
    acknowledged: Arc<Mutex<Values>>,
    /// What the copies that `--as` has created contain.
    pub(super) copied: Values,
    /// Dropping it ends the producer.
    _runtime: Runtime,
}

impl Application {
    pub(super) fn start(site: &Site) -> Self {
        site.run("topic create orders --partitions 2");
        site.run("group reset billing --topic orders --to start");
        site.run("queue create mailer --topic orders");
        // The jobs of a paused worker return soon, and never become dead letters.
        site.run("queue alter mailer --set share.record.lock.duration.ms=3s --set share.delivery.count.limit=1000");

        let servers = site.cluster.servers();
        let old_ms = (UNIX_EPOCH.elapsed().unwrap() - Duration::from_secs(2 * 86_400)).as_millis();
        let old = format!(r#"{{"value":"{OLD_VALUE}","timestamp_ms":{old_ms}}}"#);
        let arguments = ["produce", "orders", "--input", "json"];
        refused(&process::floe(&servers, &arguments, old.as_bytes()), 0, &[]);
        // Retention deletes whole objects, so this record gets its own.
        site.back_up();

        let acknowledged = Arc::new(Mutex::new(Values::from([OLD_VALUE.to_owned()])));
        let runtime = Runtime::new().unwrap();
        runtime.spawn(produce(servers, Arc::clone(&acknowledged)));

        Self {
            member: Member::start(site),
            worker: Worker::start(site),
            acknowledged,
            copied: Values::new(),
            _runtime: runtime,
        }
    }

    pub(super) fn acknowledged(&self) -> Values {
        self.acknowledged.lock().unwrap().clone()
    }

    /// Waits until further records are acknowledged, and returns them.
    pub(super) fn await_records(&self) -> Values {
        let earlier = self.acknowledged();
        eventually_blocking("the producer to continue", || {
            self.acknowledged.lock().unwrap().len() >= earlier.len() + BACKLOG
        });
        &self.acknowledged() - &earlier
    }

    /// Checks that all clients continue, that every acknowledged record exists, and that no consumer has skipped one.
    pub(super) fn verify(&mut self, site: &Site) {
        self.await_records();
        let acknowledged = self.acknowledged();
        let stored = site.values("orders");

        let lost = &(&acknowledged - &stored) - &self.copied;
        assert!(lost.is_empty(), "acknowledged records are lost: {lost:?}");

        self.member.await_all(&stored);
        self.worker.await_all(&stored);
    }
}

/// Sends one record after the other. Like an application, it continues after an error.
async fn produce(servers: String, acknowledged: Arc<Mutex<Values>>) {
    let client = connect(&servers).await;
    let producer = client.producer("orders").build().await.unwrap();

    for number in 0..u64::MAX {
        let value = format!("order-{number}");
        let record = Record::new(value.clone()).key(value.clone());
        if producer.send(record).await.is_ok() {
            acknowledged.lock().unwrap().insert(value);
        }
        tokio::time::sleep(PRODUCE_INTERVAL).await;
    }
}
