//! Reads records from the leader's log, stores them as one object, and commits that object to the manifest.
//!
//! Invariants:
//! - An object ends at or before the last stable offset, so every transaction in it is decided.
//! - A partition has at most one upload at a time, and partitions take turns.
//! - Uploads read the disk one at a time, and no record is read while the bucket is known to be unreachable.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{Bucket, BucketError};
use floe_model::{ClusterId, Offset, RaftGroupId};
use floe_remote::{ObjectOrigin, ObjectWriter, RemoteObject};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::Notify;

use super::outage::Outage;
use super::plan::Plan;
use super::{Remote, marker};
use crate::config::remote::RemoteConfig;
use crate::core::byte_budget::ByteBudget;
use crate::core::remote::request_timeout;
use crate::core::remote::store::BackupStore;
use crate::core::{Core, Moment};
use crate::error::Error;
use crate::partition::{Control, Partition, read_failure};

pub(super) const CONCURRENT_UPLOADS: usize = 4;
const READ_BYTES: usize = 1 << 20;

/// The size at which an object is full.
pub(crate) fn object_bytes(config: &RemoteConfig) -> usize {
    config
        .object_bytes
        .min(config.upload_bytes_max / CONCURRENT_UPLOADS)
}

/// Why an upload did not complete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UploadError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("it lacks the object {0}, so it is not the bucket that this cluster has used")]
    WithoutMarker(String),
    /// This is no fault of the bucket, and the next visit of the partition tries again.
    #[error(transparent)]
    Cluster(#[from] Error),
}

/// A partition that waits for an upload task.
struct Job {
    group: RaftGroupId,
    moment: Moment,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Job>,
    /// The partitions that wait or upload.
    requested: BTreeSet<RaftGroupId>,
    /// The offsets up to which a backup needs the records of some of those partitions.
    demanded: BTreeMap<RaftGroupId, Offset>,
}

/// What the upload tasks share.
pub(crate) struct Uploads {
    queue: Mutex<Queue>,
    queued: Notify,
    pub(crate) memory: ByteBudget,
    disk: tokio::sync::Mutex<()>,
    pub(super) outage: Outage,
    pub(crate) uploaded_bytes: Counter,
    pub(super) failed_uploads: Counter,
}

impl Uploads {
    pub(super) fn new(config: &RemoteConfig) -> Self {
        Self {
            queue: Mutex::default(),
            queued: Notify::new(),
            memory: ByteBudget::new(config.upload_bytes_max),
            disk: tokio::sync::Mutex::default(),
            outage: Outage::default(),
            uploaded_bytes: Counter::default(),
            failed_uploads: Counter::default(),
        }
    }

    pub(super) fn request(&self, group: RaftGroupId, moment: Moment) {
        let mut queue = self.queue.lock();
        if queue.requested.insert(group) {
            queue.waiting.push_back(Job { group, moment });
            self.queued.notify_one();
        }
    }

    /// Uploads the partition's records before `end`, even if no object is due. An urgent partition is the next in turn.
    pub(crate) fn demand(&self, group: RaftGroupId, end: Offset, is_urgent: bool, moment: Moment) {
        let mut queue = self.queue.lock();
        queue.demanded.insert(group, end);
        if !queue.requested.insert(group) {
            return;
        }

        let job = Job { group, moment };
        if is_urgent {
            queue.waiting.push_front(job);
        } else {
            queue.waiting.push_back(job);
        }
        self.queued.notify_one();
    }

    fn demanded_end(&self, partition: &Partition) -> Option<Offset> {
        let end = *self.queue.lock().demanded.get(&partition.group())?;

        (end > partition.stable_view().uploaded_offset()).then_some(end)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.queue.lock().requested.is_empty()
    }

    async fn next(&self) -> Job {
        loop {
            let mut notified = std::pin::pin!(self.queued.notified());
            notified.as_mut().enable();

            if let Some(next) = self.queue.lock().waiting.pop_front() {
                return next;
            }
            notified.await;
        }
    }
}

/// Uploads the objects that are due, one at a time. Runs until the future is dropped.
pub(super) async fn run(remote: Arc<Remote>, bucket: Arc<dyn Bucket>) {
    let core = &*remote.core;
    let uploads = &remote.uploads;

    loop {
        let Job { group, moment } = uploads.next().await;

        let probe = uploads.outage.wait_for_turn(core).await;
        let outcome = upload(&remote, &*bucket, group, moment, probe.is_some()).await;
        match &outcome {
            Ok(true) => uploads.outage.end(),
            Ok(false) => {}
            Err(UploadError::Cluster(error)) => {
                tracing::debug!(%group, %error, "failed to upload records")
            }
            Err(error) => {
                uploads.failed_uploads.inc();
                uploads.outage.note_failure(core, error);
            }
        }
        drop(probe);

        // After a stored object or a failure of the bucket, the partition goes to the end of the queue.
        uploads.queue.lock().requested.remove(&group);
        let is_finished = matches!(outcome, Ok(false) | Err(UploadError::Cluster(_)));
        if is_finished {
            uploads.queue.lock().demanded.remove(&group);
        } else {
            uploads.request(group, moment.later_at(core.clock.wall_ms()));
        }
    }
}

/// Uploads the partition's next object, and returns whether one was due. `is_probe` means that the bucket is not known to work.
async fn upload(
    remote: &Remote,
    bucket: &dyn Bucket,
    group: RaftGroupId,
    moment: Moment,
    is_probe: bool,
) -> Result<bool, UploadError> {
    let core = &*remote.core;
    let uploads = &remote.uploads;
    let state = core.metadata.state();

    let Some(partition) = &core.partitions.by_group(group) else {
        return Ok(false);
    };
    if partition.serving_epoch().is_err() {
        return Ok(false);
    }
    let Some(topic) = state.topic(&partition.key.topic_id) else {
        return Ok(false);
    };
    let Some(formation) = state.formation() else {
        return Ok(false);
    };

    if topic.config.is_tiered() && remote.manifest_syncs.is_due(partition) {
        let store = BackupStore {
            bucket,
            cluster: formation.cluster_id,
        };
        let _memory = uploads.memory.wait(object_bytes(&core.config.remote)).await;
        Box::pin(remote.manifest_syncs.sync(core, store, partition)).await?;
        return Ok(false);
    }

    let mut end = Plan::of(core, partition, &topic.config, moment).upload_before;
    if topic.config.uploads() {
        end = end.max(uploads.demanded_end(partition));
    }
    let Some(end) = end else {
        return Ok(false);
    };

    if is_probe {
        marker::check(core, bucket, formation.cluster_id).await?;
    }

    let batch_bytes_max = partition.produce_policy(&state).limits.batch_bytes_max;
    let memory_bytes = object_bytes(&core.config.remote).max(batch_bytes_max);
    let _memory = uploads.memory.wait(memory_bytes).await;

    let reading = uploads.disk.lock().await;
    let Some((object, parts)) = assemble(core, partition, formation.cluster_id, end).await? else {
        return Ok(false);
    };
    drop(reading);

    let size_bytes = object.footer_range().end;
    let name = object.name(group);
    let stored = tokio::time::timeout(request_timeout(size_bytes), bucket.put(&name, parts)).await;
    stored.unwrap_or(Err(BucketError::TimedOut))?;
    uploads.uploaded_bytes.inc_by(size_bytes);

    if !is_still_tiered(core, partition) {
        return Ok(false);
    }
    commit(core, partition, object).await?;
    Ok(true)
}

/// Adds a stored object to the replicated manifest.
async fn commit(core: &Core, partition: &Partition, object: RemoteObject) -> Result<(), Error> {
    let unfolded = partition
        .manifest()
        .map_or(0, |manifest| manifest.unfolded_count());
    let ends_fold = unfolded + 1 >= core.config.remote.fold_objects;

    partition
        .control(Control::Uploaded { object, ends_fold })
        .await
}

/// An upload must not be committed after tiering was turned off, because the sweeper then deletes all unlisted objects.
fn is_still_tiered(core: &Core, partition: &Partition) -> bool {
    let state = core.metadata.state();
    let topic = state.topic(&partition.key.topic_id);
    topic.is_some_and(|topic| topic.config.is_tiered())
}

/// Builds the next object from the records before `end`. Returns `None` if there are none.
async fn assemble(
    core: &Core,
    partition: &Partition,
    cluster: ClusterId,
    end: Offset,
) -> Result<Option<(RemoteObject, Vec<Bytes>)>, Error> {
    // The view is taken before the records are read, so a concurrent trim cannot remove an aborted transaction from it.
    let view = partition.stable_view();
    let end = end.min(view.last_stable_offset);

    let config = &core.config.remote;
    let bytes_max = object_bytes(config);
    let mut writer = ObjectWriter::new(view.uploaded_offset(), config.block_bytes.min(bytes_max));

    'full: while writer.offsets().end < end {
        let batches = partition.read(writer.offsets().end, READ_BYTES, end).await;
        let batches = batches.map_err(|error| read_failure(partition, &error))?;
        if batches.is_empty() {
            break;
        }
        for batch in &batches {
            if writer.size_bytes() > 0 && writer.size_bytes() + batch.size_bytes() > bytes_max {
                break 'full;
            }
            writer.push(batch);
        }

        // Records in memory are read without a wait, and copying them must not hold up producers.
        tokio::task::yield_now().await;
    }

    let origin = ObjectOrigin {
        cluster,
        group: partition.group(),
        random: core.env.rng.next_u64(),
        at_ms: core.clock.wall_ms(),
    };
    let aborted = view.aborted.for_object(writer.offsets());
    let manifest = Arc::unwrap_or_clone(view.remote.unwrap_or_default());
    Ok(writer.finish(origin, aborted, manifest))
}
