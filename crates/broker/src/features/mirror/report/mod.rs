//! The metrics and findings of mirrors. A leader reports on its partitions, and the controller on the rest.

mod findings;
mod metrics;

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_metadata::{MirroredTopic, State};
use floe_model::MirrorName;
use floe_rpc::{MirrorNotes, MirrorProgress};

pub(super) use self::findings::findings;
pub(super) use self::metrics::add_metrics;
use super::Mirroring;
use super::leader::Mirrored;

/// Reads the configuration of each source, so that a node which lacks it is found before it has to copy. Runs until the
/// future is dropped.
pub(super) async fn check_configuration(mirroring: Arc<Mirroring>) {
    let core = &mirroring.core;
    loop {
        let (names, mut found) = (
            Vec::from_iter(core.metadata.state().mirrors().names().cloned()),
            BTreeMap::new(),
        );
        for name in names {
            let read = async { mirroring.link(&name)?.source.endpoint().await }.await;
            found.extend(read.err().map(|it| (name, it.to_string())));
        }
        *mirroring.misconfigured.lock() = found;
        core.metadata
            .wait_for(|it| it.state.mirrors().names().next().is_some())
            .await;
        tokio::time::sleep(2 * core.config.mirror.interval).await;
    }
}

/// The partitions that this node leads and that belong to a mirror.
fn led<'a>(
    mirroring: &Mirroring,
    state: &'a State,
) -> Vec<(
    Arc<Mirrored>,
    &'a MirrorName,
    &'a MirroredTopic,
    MirrorProgress,
)> {
    let all: Vec<_> = mirroring
        .jobs
        .lock()
        .values()
        .map(|it| Arc::clone(&it.mirrored))
        .collect();
    let with_record = |mirrored: Arc<Mirrored>| {
        let (record, progress) = (
            state.mirrors().topic(&mirrored.partition.key.topic_id)?,
            mirrored.progress(),
        );
        Some((mirrored, record.mirror.as_ref()?, record, progress))
    };
    all.into_iter().filter_map(with_record).collect()
}

fn behind_ms(mirroring: &Mirroring, mirrored: &Mirrored, progress: &MirrorProgress) -> i64 {
    mirroring
        .core
        .clock
        .wall_ms()
        .saturating_sub(progress.complete_at_ms.unwrap_or(mirrored.since_ms))
        .max(0)
}

/// The age of the copied group offsets, or the time for which none could be copied.
fn offsets_age_ms(notes: &MirrorNotes, now_ms: i64) -> Option<i64> {
    Some(now_ms - notes.offsets_read_at_ms.or(notes.offsets_tried_since_ms)?)
}
