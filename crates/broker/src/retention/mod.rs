//! Removes old records: by age, by size, by order of a client.
//!
//! What is removed is decided by the leader and replicated as a trim; each replica deletes segments
//! behind the committed log start on its own. Only partitions that are due are looked at: a queue
//! knows when their oldest records will be too old, and hears of what nobody can foresee.

mod contents;
mod delete_records;
mod limits;

use std::sync::Arc;

use floe_metadata::LayoutCursor;

use self::contents::{Contents, RetentionBounds};
use crate::core::{Core, Moment};
use crate::error::Error;
use crate::partition::{Control, Partition};

/// Looks at what is due, once in a while. Runs until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let (mut timer, mut layout) = (core.expiry_timer(), LayoutCursor::default());
    loop {
        let moment = timer.tick().await;
        limits::follow(&core, &mut layout);
        for group in core.due.take(moment.now_ms) {
            let Some(partition) = core.partitions.by_group(group) else {
                continue;
            };
            if let Some(at_ms) = enforce(&core, &partition, moment).await {
                core.due.postpone(group, at_ms);
            }
        }
    }
}

/// Trims as the leader; then drops, as any replica and whatever became of that, the segments that lie
/// wholly below the log start. Answers when to look again.
async fn enforce(core: &Core, partition: &Partition, moment: Moment) -> Option<i64> {
    let state = core.metadata.state();
    let config = &state.topic(&partition.key.topic_id)?.config;
    let age_ms = config.retention_ms();
    let keep = RetentionBounds {
        moment,
        age_ms: age_ms.map(|age_ms| i64::try_from(age_ms).unwrap_or(i64::MAX)),
        bytes: config.retention_bytes(),
    };
    let group = partition.group();
    if let Err(failure) = trim(partition, &keep).await {
        tracing::debug!(%group, %failure, "retention postponed");
    }
    if let Err(error) = partition.raft().trim(partition.log_start_offset()).await {
        tracing::debug!(%group, %error, "segments not dropped yet");
    }
    Contents::of(partition).next_check_ms(&keep)
}

/// Moves the log start behind what the topic's settings no longer keep, if this is the leader.
async fn trim(partition: &Partition, keep: &RetentionBounds) -> Result<(), Error> {
    if partition.serving_epoch().is_err() {
        return Ok(());
    }
    if let Some(start) = Contents::of(partition).next_start(keep) {
        partition.control(Control::TrimBefore(start)).await?;
    }
    // The segment that held the last records closes only at the next entry, and an idle partition gets none.
    // So append another trim.
    let start = partition.log_start_offset();
    let is_emptied = partition.state().lock().is_empty();
    if is_emptied && partition.log().growing_from() < start {
        partition.control(Control::TrimBefore(start)).await?;
    }
    Ok(())
}
