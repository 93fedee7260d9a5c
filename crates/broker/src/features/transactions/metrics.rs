//! Metrics of the transactions that this node coordinates, and of those that are open in its partitions.

use std::time::Duration;

use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use super::Transactions;
use crate::features::transactions::held_back;
use crate::report::gauges::{seconds, value};

pub(crate) fn add(transactions: &Transactions, to: &mut Registry) {
    let core = &transactions.core;
    let coordinated = transactions.transaction_stats();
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
    let oldest = held_back.iter().map(|held| held.open_for).max();
    let unstable_offsets: i64 = held_back.iter().map(|held| held.unstable_offsets).sum();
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
        ConstGauge::new(unstable_offsets),
    );

    let partitions = core.partitions.all();
    let aborted = partitions
        .iter()
        .filter(|partition| partition.has_transactions())
        .map(|partition| partition.transactions().aborted_count);
    to.register(
        "transactions_aborted_retained",
        "Aborted transactions that the replicas on this node keep in memory until their records are deleted",
        ConstGauge::new(value(aborted.sum())),
    );
}
