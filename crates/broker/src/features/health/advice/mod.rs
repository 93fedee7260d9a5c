//! Reports what this node observes about producers and consumers, for the advice of `floe doctor` (ADR 71).
//!
//! Invariants:
//! - A produce request with `acks=all` does no work here, and no produce request waits.
//! - A report has only the groups and topics that its reader may describe.

mod weak_producers;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use floe_access::Resource;
use floe_model::ordering::CollectMap as _;
use floe_model::{Acks, GroupName, TopicId, TopicName, truncated};
use floe_rpc::{
    ClientReport, ObservedGroup, ObservedPosition, ObservedProducer, ObservedRebalances,
    PartitionKey, UnreadQuery, UnreadRecord,
};
use parking_lot::Mutex;

use self::weak_producers::{CLIENT_ID_BYTES_MAX, WeakProducers, WeakWrite};
use crate::core::Core;
use crate::error::Error;
use crate::features::groups::Groups;
use crate::features::groups::handle::Coordinator;
use crate::features::groups::rebalances::REBALANCES;
use crate::features::groups::request::CoordinatorRequest;
use crate::features::list_offsets::search::first_record;
use crate::features::produce::Produce;
use crate::features::retention::forecast::is_expiring;

/// The maximum number of positions in a report, so that it fits into one frame.
const POSITIONS_MAX: usize = 20_000;
/// How many client ids and topics are named for a group that rebalances.
const NAMES_MAX: usize = 5;

/// Observes clients, so that operators can be told of risky settings and stuck consumers.
pub(crate) struct Advice {
    core: Arc<Core>,
    groups: Arc<Groups>,
    weak_producers: Mutex<WeakProducers>,
}

impl Advice {
    pub(crate) fn new(core: &Arc<Core>, groups: &Arc<Groups>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            groups: Arc::clone(groups),
            weak_producers: Mutex::default(),
        })
    }
}

/// Whether the reader of a report may describe a resource.
pub(crate) type Sees<'a> = &'a (dyn Fn(Resource<'_>) -> bool + Sync);

/// The client ids of a group's members.
#[derive(Default)]
struct Members {
    client_ids: BTreeSet<String>,
    owners: BTreeMap<PartitionKey, String>,
}

impl Advice {
    /// Remembers the sender of a produce request that does not wait for a majority of the replicas.
    pub(crate) fn observe_producer(&self, client_id: &str, host: IpAddr, request: &Produce) {
        let acks = request.acks;
        if acks == Acks::Quorum || request.transaction.is_some() {
            return;
        }
        // If the table is busy, a later request records the producer.
        let Some(mut producers) = self.weak_producers.try_lock() else {
            return;
        };
        let at = self.core.env.clock.now();
        for parts in request
            .parts
            .chunk_by(|a, b| a.key.topic_id == b.key.topic_id)
        {
            producers.note(
                parts[0].key.topic_id,
                client_id,
                WeakWrite { acks, host, at },
            );
        }
    }

    pub(crate) async fn client_report(
        &self,
        only: Option<GroupName>,
        sees: Sees<'_>,
    ) -> Result<ClientReport, Error> {
        self.core.check_serving()?;
        let mut report = ClientReport::default();
        let mut groups: Vec<GroupName> = only.into_iter().collect();
        if groups.is_empty() {
            report.producers = self.observed_producers(sees);
            for coordinator in self.groups.coordinators.all() {
                if coordinator.replica.serving_epoch().is_ok() {
                    groups.extend(coordinator.state.lock().groups().cloned());
                }
            }
        }
        groups.retain(|group| sees(Resource::Group(group.as_str())));
        let mut room = POSITIONS_MAX;
        for group in groups {
            // Examining many groups at once would delay the node's heartbeats.
            tokio::task::consume_budget().await;
            let Ok(mut observed) = self.observed_group(group, sees).await else {
                report.is_partial = true;
                continue;
            };
            report.is_partial |= observed.positions.len() > room;
            observed.positions.truncate(room);
            room -= observed.positions.len();
            if observed.rebalancing.is_some() || !observed.positions.is_empty() {
                report.groups.push(observed);
            }
        }
        Ok(report)
    }

    fn seen_topic(&self, id: &TopicId, sees: Sees<'_>) -> Option<TopicName> {
        let name = self.core.metadata.state().topic(id)?.name.clone();
        sees(Resource::Topic(name.as_str())).then_some(name)
    }

    fn observed_producers(&self, sees: Sees<'_>) -> Vec<ObservedProducer> {
        let now = self.core.env.clock.now();
        let recent = self.weak_producers.lock().recent(now);
        let observed = recent.into_iter().filter_map(|(id, client_id, write)| {
            Some(ObservedProducer {
                client_id,
                host: write.host.to_string(),
                topic: self.seen_topic(&id, sees)?,
                acks: write.acks,
            })
        });
        observed.collect()
    }

    async fn observed_members(
        &self,
        coordinator: &Coordinator,
        group: GroupName,
    ) -> Result<Members, Error> {
        let mut members = Members::default();
        let state = self.core.metadata.state();
        // Describing an empty group would load it into memory.
        if state
            .group(&group)
            .is_none_or(|record| record.members.is_empty())
        {
            return Ok(members);
        }
        let described = coordinator.ask(|reply| CoordinatorRequest::Describe { group, reply });
        for member in described.await?.members {
            let client_id = Some(&member.client.client_id).filter(|id| !id.is_empty());
            let client_id = client_id.unwrap_or(&member.member_id);
            let client_id = truncated(client_id, CLIENT_ID_BYTES_MAX).to_owned();
            for key in self.groups.group_member(member).partitions {
                members.owners.insert(key, client_id.clone());
            }
            members.client_ids.insert(client_id);
        }
        Ok(members)
    }

    async fn observed_group(
        &self,
        group: GroupName,
        sees: Sees<'_>,
    ) -> Result<ObservedGroup, Error> {
        let core = &self.core;
        let (coordinator, _) = self.groups.coordinator_for(&group)?;
        let members = self.observed_members(&coordinator, group.clone()).await?;
        let now_ms = core.clock.wall_ms();
        let mut positions = Vec::new();
        let state = coordinator.state.lock();
        for (key, committed) in state.committed_by(&group) {
            let since_ms = state.unmoved_since_ms(&group, key).unwrap_or(now_ms);
            positions.push(ObservedPosition {
                key: *key,
                offset: committed.offset,
                unmoved_ms: age_ms(since_ms, now_ms),
                client_id: members.owners.get(key).cloned(),
            });
        }
        drop(state);
        let keys = positions
            .iter()
            .map(|one| &one.key)
            .chain(members.owners.keys());
        let ids: BTreeSet<_> = keys.map(|key| key.topic_id).collect();
        let named = |id| Some((id, self.seen_topic(&id, sees)?));
        let topics = ids.into_iter().filter_map(named).collect_map();
        positions.retain(|one| {
            let local = core.partitions.get(&one.key);
            let is_at_end = local.is_some_and(|it| it.log().high_watermark() == one.offset);
            !is_at_end && topics.contains_key(&one.key.topic_id)
        });
        let period = self
            .groups
            .rebalances
            .lock()
            .constant_for(&group, core.env.clock.now());
        let rebalancing = period.map(|period| ObservedRebalances {
            count: REBALANCES as u32,
            within_ms: u64::try_from(period.as_millis()).unwrap_or(u64::MAX),
            client_ids: members.client_ids.into_iter().take(NAMES_MAX).collect(),
            topics: topics.into_values().take(NAMES_MAX).collect(),
        });
        Ok(ObservedGroup {
            group,
            rebalancing,
            positions,
        })
    }

    pub(crate) async fn unread_records(
        &self,
        queries: Vec<UnreadQuery>,
    ) -> Result<Vec<Option<UnreadRecord>>, Error> {
        self.core.check_serving()?;
        check_query_count(queries.len())?;
        let mut found = Vec::with_capacity(queries.len());
        for query in queries {
            tokio::task::consume_budget().await;
            found.push(self.unread_record(query).await);
        }
        Ok(found)
    }

    /// Ignores a partition that is unavailable or unreadable, because the node's findings report it.
    async fn unread_record(&self, query: UnreadQuery) -> Option<UnreadRecord> {
        let (partition, _) = self.core.leader_replica(query.key).await.ok()?;
        if query.only_expiring && !is_expiring(&self.core, &partition, query.offset) {
            return None;
        }
        let (offset, timestamp_ms) = first_record(&self.core, &partition, query.offset)
            .await
            .ok()??;
        Some(UnreadRecord {
            offset,
            age_ms: age_ms(timestamp_ms, self.core.clock.wall_ms()),
            is_held_back: offset >= partition.stable_view().last_stable_offset,
            is_expiring: is_expiring(&self.core, &partition, offset),
        })
    }
}

fn age_ms(since_ms: i64, now_ms: i64) -> u64 {
    u64::try_from(now_ms.saturating_sub(since_ms)).unwrap_or(0)
}

fn check_query_count(count: usize) -> Result<(), Error> {
    let limit = UnreadQuery::PER_REQUEST_MAX;
    if count > limit {
        return Err(Error::invalid_request(format!(
            "the request has {count} queries; the limit is {limit}"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_with_too_many_queries_is_refused() {
        check_query_count(1000).unwrap();
        let refusal = check_query_count(1001).unwrap_err();
        assert!(refusal.to_string().contains("the limit is 1000"));
    }
}
