//! Expires idle transactional ids, and the producers that offsets partitions remember as participants.
//!
//! Invariant: the state machines decide what has expired when they apply the command, by the clock of their log. This
//! task only proposes the commands, and proposes nothing in a cluster that has never had a transactional id.

use std::sync::Arc;

use floe_group::offsets;
use floe_transaction::Command;

use super::Transactions;
use crate::core::Core;
use crate::features::groups::handle::Coordinator;
use crate::features::transactions::handle::TransactionCoordinator;

/// Periodically expires state in the offsets partitions that this node leads. Runs until it is dropped.
pub(crate) async fn run(transactions: Arc<Transactions>) {
    let core = &transactions.core;
    let mut timer = core.expiry_timer();
    loop {
        let _moment = timer.tick().await;

        for coordinator in transactions.coordinators.all() {
            expire_ids(core, &coordinator).await;
        }
        for coordinator in transactions.groups.coordinators.all() {
            expire_producers(core, &coordinator).await;
        }
    }
}

async fn expire_ids(core: &Core, coordinator: &TransactionCoordinator) {
    let Ok(epoch) = coordinator.replica.serving_epoch() else {
        return;
    };

    let idle_ms =
        u64::try_from(core.config.transactional_id_expiry.as_millis()).unwrap_or(u64::MAX);
    let now_ms = core.clock.wall_ms();
    let is_due = coordinator
        .state
        .transactions
        .lock()
        .is_expiry_due(now_ms, idle_ms);
    if !is_due {
        return;
    }

    let commands = [Command::Expire { idle_ms }];
    if let Err(failure) = coordinator.propose(epoch, &commands).await {
        tracing::debug!(index = coordinator.replica.index, %failure, "failed to expire transactional ids");
    }
}

async fn expire_producers(core: &Core, coordinator: &Coordinator) {
    let Ok(epoch) = coordinator.replica.serving_epoch() else {
        return;
    };

    let now_ms = core.clock.wall_ms();
    let is_due = coordinator.state.lock().is_producer_expiry_due(now_ms);
    if !is_due {
        return;
    }

    let command = offsets::Command::ExpireProducers;
    if let Err(failure) = coordinator.command(epoch, &command).await {
        tracing::debug!(index = coordinator.replica.index, %failure, "failed to expire transactional producers");
    }
}
