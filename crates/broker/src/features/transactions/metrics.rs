//! Metrics of the transactions that this node coordinates, and of those that are open in its partitions.

use std::time::Duration;

use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use super::Transactions;
use crate::features::transactions::held_back;
use crate::features::transactions::inspection::stats;
use crate::report::gauges::{seconds, value};

pub(crate) fn add(transactions: &Transactions, to: &mut Registry) {
    let core = &transactions.core;
    let coordinated = stats(transactions);
    to.register(
        "transaction_ids",
        "Transactional ids that this node coordinates",
        ConstGauge::new(value(coordinated.ids)),
    );
    to.register(
        "transactions_open",
        "Transactions that this node coordinates and that are open or still being completed",
        ConstGauge::new(value(coordinated.unfinished.len())),
    );
    let held_back = held_back::of_local_leaders(core);
    let oldest = held_back.iter().map(|one| one.open_for).max();
    to.register_with_unit(
        "transaction_oldest_open",
        "Age of the oldest open transaction in the partitions that this node leads",
        Unit::Seconds,
        seconds(oldest.unwrap_or(Duration::ZERO)),
    );
    to.register(
        "transaction_unstable_offsets",
        "Offsets between the last stable offset and the high watermark, which read_committed consumers cannot \
         read yet, in the partitions that this node leads",
        ConstGauge::new(held_back.iter().map(|one| one.unstable_offsets).sum::<i64>()),
    );
    let partitions = core.partitions.all();
    let transactional = partitions.iter().filter(|one| one.has_transactions());
    let aborted = transactional.map(|one| one.transactions().aborted_count);
    to.register(
        "transactions_aborted_retained",
        "Aborted transactions that the replicas on this node keep in memory until their records are deleted",
        ConstGauge::new(value(aborted.sum())),
    );
}
