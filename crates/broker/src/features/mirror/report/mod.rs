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
use super::leader::MirroredPartition;

/// Reads the configuration of each source, so that a node which lacks it is found before it has to copy. Runs until the
/// future is dropped.
pub(super) async fn check_configuration(mirroring: Arc<Mirroring>) {
    let core = &mirroring.core;

    loop {
        let names = Vec::from_iter(core.metadata.state().mirrors().names().cloned());
        let mut misconfigured = BTreeMap::new();
        for name in names {
            let endpoint = match mirroring.link(&name) {
                Ok(link) => link.source.endpoint().await,
                Err(error) => Err(error),
            };
            if let Err(error) = endpoint {
                misconfigured.insert(name, error.to_string());
            }
        }
        *mirroring.misconfigured.lock() = misconfigured;

        mirroring.await_any_mirror().await;
        tokio::time::sleep(2 * core.config.mirror.interval).await;
    }
}

/// A partition that this node leads and that belongs to a mirror.
struct LeaderStatus<'a> {
    mirrored: Arc<MirroredPartition>,
    mirror: &'a MirrorName,
    record: &'a MirroredTopic,
    progress: MirrorProgress,
}

impl LeaderStatus<'_> {
    /// The age of the newest state of the source that the partition has completely.
    fn behind_ms(&self, now_ms: i64) -> i64 {
        let complete_at_ms = self
            .progress
            .complete_at_ms
            .unwrap_or(self.mirrored.since_ms);
        now_ms.saturating_sub(complete_at_ms).max(0)
    }
}

fn local_leaders<'a>(mirroring: &Mirroring, state: &'a State) -> Vec<LeaderStatus<'a>> {
    let partitions: Vec<_> = mirroring
        .jobs
        .lock()
        .values()
        .map(|job| Arc::clone(&job.mirrored))
        .collect();

    let mut leaders = Vec::new();
    for mirrored in partitions {
        if let Some(record) = state.mirrors().topic(&mirrored.partition.key.topic_id)
            && let Some(mirror) = &record.mirror
        {
            let progress = mirrored.progress();
            leaders.push(LeaderStatus {
                mirrored,
                mirror,
                record,
                progress,
            });
        }
    }
    leaders
}

/// The age of the copied group offsets, or the time for which none could be copied.
fn offsets_age_ms(notes: &MirrorNotes, now_ms: i64) -> Option<i64> {
    let since_ms = notes.offsets_read_at_ms.or(notes.offsets_tried_since_ms)?;
    Some(now_ms - since_ms)
}
