//! Runs the controller's tasks for each mirror, for as long as this node is the controller.
//!
//! Invariant: the tasks keep nothing that a new controller needs.

mod barrier;
mod deletions;
mod handover;
mod holdback;
mod offsets;
mod promotion;
pub(super) mod queue_settings;
pub(super) mod queues;
pub(super) mod remark;
mod rounds;
mod schemas;
pub(super) mod topics;
mod view;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_model::MirrorName;
use floe_rpc::MirrorNotes;
use futures::FutureExt as _;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Mirroring;

const ROLE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Runs until the future is dropped.
pub(super) async fn run(mirroring: Arc<Mirroring>) {
    let core = &mirroring.core;
    let mut running = BTreeMap::new();

    loop {
        let state = core.metadata.state();
        let is_wanted =
            |name: &MirrorName| core.controller.is_local() && state.mirrors().get(name).is_some();

        // Dropping a mirror's guard cancels its tasks.
        running.retain(|name, _| is_wanted(name));
        mirroring
            .notes
            .lock()
            .retain(|name, _| running.contains_key(name));
        mirroring
            .standby_problems
            .lock()
            .retain(|name, _| running.contains_key(name));

        for name in state.mirrors().names().filter(|name| is_wanted(name)) {
            running
                .entry(name.clone())
                .or_insert_with(|| start(&mirroring, name));
        }
        drop(state);

        if running.is_empty() {
            mirroring.await_any_mirror().await;
        }
        tokio::time::sleep(ROLE_CHECK_INTERVAL).await;
    }
}

/// Starts the tasks of one mirror. They run until the guard is dropped.
fn start(mirroring: &Arc<Mirroring>, name: &MirrorName) -> DropGuard {
    mirroring
        .notes
        .lock()
        .insert(name.clone(), MirrorNotes::default());

    let token = CancellationToken::new();
    let tasks = control(Arc::clone(mirroring), name.clone());
    mirroring
        .core
        .spawn_until_stop(token.clone().run_until_cancelled_owned(tasks).map(drop));
    token.drop_guard()
}

async fn control(mirroring: Arc<Mirroring>, name: MirrorName) {
    let mirroring = &*mirroring;
    let name = &name;
    let schemas = schemas::SchemaCopier::default();
    let copied = parking_lot::Mutex::default();

    tokio::join!(
        Box::pin(topics::follow(mirroring, name)),
        Box::pin(rounds::run(mirroring, name, &copied)),
        Box::pin(holdback::run(mirroring, name, &copied)),
        Box::pin(queues::run(mirroring, name)),
        Box::pin(schemas.run(mirroring, name)),
        Box::pin(promotion::run(mirroring, name, &schemas)),
        Box::pin(promotion::record_cutovers(mirroring, name)),
    );
}

impl Mirroring {
    fn note(&self, name: &MirrorName, change: impl FnOnce(&mut MirrorNotes)) {
        if let Some(notes) = self.notes.lock().get_mut(name) {
            change(notes);
        }
    }
}
