//! Decides whether the groups of a restored topic continue at the offsets of its deletion or at those of the backup.
//!
//! A lagging backup has earlier offsets than records, which a cluster's restore needs (ADR 118). A topic's restore rewinds no
//! other topic, so it prefers the offsets that the coordinators have kept.
//!
//! Invariant: a restore reports every use of offsets or queue positions that are older than its records.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_metadata::State;
use floe_model::limits::OFFSETS_PARTITIONS;
use floe_model::{GroupName, RaftGroupId, TopicId};
use floe_raft::survivor::history_of;
use floe_remote::{Backup, GroupBackup};
use floe_rpc::{ClusterReply, ClusterRequest, RestoreTopicWith, TopicRestoreDetails};
use serde::{Deserialize, Serialize};

use super::choice::Source;
use crate::core::Core;
use crate::error::{Error, RetryCause};
use crate::metadata::terms::newest_term;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest wait for the coordinators' lists. It outlasts an election.
const LISTING_LIMIT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Where the positions of a restored topic's groups and queues come from. This is a stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// Whether the offsets that the coordinators have kept take precedence over those in the plan.
    pub(super) uses_kept_offsets: bool,
    pub(super) earlier_offsets_at_ms: Option<i64>,
    pub(super) earlier_queues_at_ms: Option<i64>,
}

impl Progress {
    pub(super) fn add_to(self, details: &mut TopicRestoreDetails) {
        details.has_final_offsets = self.uses_kept_offsets;
        details.earlier_offsets_at_ms = self.earlier_offsets_at_ms;
        details.earlier_queues_at_ms = self.earlier_queues_at_ms;
    }
}

/// The time of a backup's oldest offsets and queue positions, unless it is known to have read them with its records.
pub(super) fn lagging_since_ms(backup: &Backup) -> Option<i64> {
    if backup.details.as_ref().is_some_and(|it| it.is_current) {
        return None;
    }

    let saved = backup.offsets.values();
    saved.filter_map(GroupBackup::reported_at_ms).min()
}

/// The groups whose offsets the coordinators have kept, or `None` if the restore cannot use such offsets.
pub(super) async fn kept_groups(
    core: &Core,
    source: &Source,
    request: &RestoreTopicWith,
) -> Result<Option<BTreeSet<GroupName>>, Error> {
    if request.new_name.is_some() || !can_use_kept_offsets(&core.metadata.state(), source) {
        return Ok(None);
    }

    let listing = list_former_readers(core, source.topic.topic_id);
    let groups = tokio::time::timeout(LISTING_LIMIT, listing).await;
    groups
        .map(Some)
        .map_err(|_| Error::Retry(RetryCause::CoordinatorUnavailable))
}

fn can_use_kept_offsets(live: &State, source: &Source) -> bool {
    let topic_id = source.topic.topic_id;
    let is_own = live
        .formation()
        .is_some_and(|it| it.cluster_id == source.cluster);
    let is_kept = live
        .deletions()
        .deleted()
        .any(|it| it.topic_id == topic_id && it.was_covered);

    // Whoever chooses an earlier backup wants the offsets of that time.
    let is_newest = source
        .history
        .iter()
        .any(|it| it.topic_id == topic_id && it.backup_at_ms == source.stamp.at_ms);

    // A disaster recovery drops the kept offsets, and a repair may have lost them.
    let is_intact = (0..OFFSETS_PARTITIONS)
        .map(RaftGroupId::offsets)
        .all(|it| history_of(newest_term(live, it)) == history_of(newest_term(&source.state, it)));

    is_own && is_kept && is_newest && is_intact
}

/// Asks until every coordinator has responded.
async fn list_former_readers(core: &Core, topic_id: TopicId) -> BTreeSet<GroupName> {
    let mut groups = BTreeSet::new();

    for index in 0..OFFSETS_PARTITIONS {
        let mut after = None;
        loop {
            match ask_coordinator(core, index, topic_id, after.clone()).await {
                Some(page) if page.is_empty() => break,
                Some(page) => {
                    after = page.last().cloned();
                    groups.extend(page);
                }
                None => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }
    groups
}

async fn ask_coordinator(
    core: &Core,
    index: u32,
    topic_id: TopicId,
    after: Option<GroupName>,
) -> Option<Vec<GroupName>> {
    let (node, _) = core.leader_of(&core.metadata.state(), RaftGroupId::offsets(index))?;
    let request = ClusterRequest::ListFormerReaders {
        index,
        topic_id,
        after,
    };

    let reply = core
        .raft
        .cluster_call(node, request, RESPONSE_TIMEOUT)
        .await;
    let Ok(ClusterReply::FormerReaders(page)) = reply else {
        return None;
    };
    Some(page)
}
