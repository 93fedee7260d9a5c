//! Fetch sessions (KIP-227), with which requests and responses list only the partitions that
//! changed.
//!
//! Invariants:
//! - The number of sessions, and the total number of partitions in them, are bounded.
//! - A session contains every partition that its client added. If the added partitions exceed the bound, idle
//!   sessions are evicted. If eviction frees too little, the session ends and its client falls back to full
//!   fetches.
//! - A fetch takes the partitions out of its session. If it is cancelled, the client must create a new session.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use floe_access::Principal;
use floe_broker::api::{
    ConnectionSessions, FetchSession, SESSION_PARTITION_BYTES, Wanted, session_partitions_max,
};
use floe_broker::{Broker, GatewayBudget, MemoryBound};
use floe_env::{Clock, Rng};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{FetchPartition, FetchRequest};
use floe_model::TopicId;
use parking_lot::Mutex;

/// The idle time after which a session may be evicted, the same as Kafka's default.
const DISUSE: Duration = Duration::from_secs(120);
/// The special epochs that create a session and close a session.
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

/// A topic by name or by id, depending on the request version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FetchedTopic {
    Named(Arc<str>),
    Identified(TopicId),
}

/// A partition as requests name it.
pub(crate) type FetchedPartition = (FetchedTopic, i32);

/// The fetch parameters for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) offset: i64,
    pub(crate) bytes_max: i32,
    pub(crate) current_leader_epoch: i32,
    /// The epoch of the last record that the client has fetched, or -1 if it is unknown.
    pub(crate) last_fetched_epoch: i32,
}

/// One partition of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionFetch {
    pub(crate) partition: FetchedPartition,
    pub(crate) position: Position,
}

impl Wanted for PartitionFetch {
    type Name = FetchedPartition;

    fn name(&self) -> &FetchedPartition {
        &self.partition
    }

    fn bytes_max(&self) -> u32 {
        super::unsigned(self.position.bytes_max)
    }

    fn weight(&self) -> usize {
        match &self.partition.0 {
            FetchedTopic::Named(name) => 1 + name.len() / SESSION_PARTITION_BYTES,
            FetchedTopic::Identified(_) => 1,
        }
    }
}

/// The partitions to fetch, after applying a request to its session.
pub(crate) struct SessionFetch {
    /// 0 if the client has no session.
    pub(crate) session_id: i32,
    pub(crate) partitions: FetchSession<PartitionFetch>,
}

/// The sender of a request.
pub(crate) struct Requester<'a> {
    pub(crate) principal: &'a Arc<Principal>,
    /// Where the partitions of its connection are kept while it has no session.
    pub(crate) connection: &'a ConnectionSessions<PartitionFetch>,
    /// Whether it identifies topics by id.
    pub(crate) has_ids: bool,
}

struct Session {
    /// The session epoch that the client's next Fetch request must carry.
    epoch: i32,
    has_ids: bool,
    used_at: Duration,
    /// Who sent the last request. Any connection can continue a session.
    principal: Weak<Principal>,
    /// `None` during a fetch.
    partitions: Option<FetchSession<PartitionFetch>>,
    /// How many partitions the session counts as.
    weight: usize,
}

struct Cache {
    sessions: BTreeMap<i32, Session>,
    sessions_max: usize,
    /// The weight of all sessions.
    partitions: usize,
    partitions_max: usize,
}

/// All sessions of a gateway.
pub(crate) struct FetchSessions {
    /// Locked only for one read or change.
    cache: Mutex<Cache>,
}

impl FetchSessions {
    pub(crate) fn new(memory: MemoryBound) -> Self {
        let cache = Cache {
            sessions: BTreeMap::new(),
            sessions_max: memory.fetch_sessions_max(),
            partitions: 0,
            partitions_max: session_partitions_max(memory),
        };
        Self {
            cache: Mutex::new(cache),
        }
    }

    /// Includes the sessions in the node's metrics and findings.
    pub(crate) fn report_to(self: &Arc<Self>, broker: &Broker, clock: &Arc<dyn Clock>) {
        let (sessions, clock) = (Arc::clone(self), Arc::clone(clock));
        let in_use = move || sessions.in_use(clock.now());
        let (read, partitions_max) = (in_use.clone(), self.cache.lock().partitions_max);
        let sessions_max = self.cache.lock().sessions_max;
        broker.report_budget(GatewayBudget::FetchSessions, move || {
            (read().0, sessions_max)
        });
        broker.report_budget(GatewayBudget::FetchSessionPartitions, move || {
            (in_use().1, partitions_max)
        });
    }

    /// The number of sessions that cannot be evicted, and their weight. Abandoned sessions keep no client out.
    fn in_use(&self, now: Duration) -> (usize, usize) {
        let cache = self.cache.lock();
        let sessions = cache.sessions.values();
        let used = sessions.filter(|session| now.saturating_sub(session.used_at) < DISUSE);
        used.fold((0, 0), |(count, weight), session| {
            (count + 1, weight + session.weight)
        })
    }

    /// Finds, creates or closes the session of a request.
    pub(crate) fn open(
        &self,
        request: &FetchRequest,
        requester: &Requester<'_>,
        now: Duration,
        rng: &Rng,
    ) -> Result<SessionFetch, KafkaError> {
        if !matches!(request.session_epoch, FINAL_EPOCH | INITIAL_EPOCH) {
            return self.cache.lock().next(request, requester, now);
        }

        if request.session_id != 0 {
            self.cache.lock().remove(request.session_id);
        }

        let partitions = requester
            .connection
            .take_for(all_of(request, requester.has_ids));
        let session_id = if request.session_epoch == INITIAL_EPOCH && !partitions.is_empty() {
            let mut cache = self.cache.lock();
            cache
                .make(partitions.weight(), requester, now, rng)
                .unwrap_or(0)
        } else {
            0
        };
        Ok(SessionFetch {
            session_id,
            partitions,
        })
    }

    /// Returns the partitions to their session after a fetch, unless the session has ended.
    pub(crate) fn put_back(&self, fetch: SessionFetch) {
        if let Some(session) = self.cache.lock().sessions.get_mut(&fetch.session_id) {
            session.partitions = Some(fetch.partitions);
        }
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.cache.lock().sessions.len()
    }
}

impl Cache {
    fn remove(&mut self, session_id: i32) -> Option<Session> {
        let session = self.sessions.remove(&session_id)?;
        self.partitions -= session.weight;
        Some(session)
    }

    fn insert(&mut self, session_id: i32, session: Session) {
        self.partitions += session.weight;
        self.sessions.insert(session_id, session);
    }

    /// Evicts idle sessions until the cache has room for a new session with this many partitions. Returns
    /// `None` if evicting idle sessions cannot make enough room.
    fn evict_for(&mut self, partitions: usize, now: Duration) -> Option<()> {
        while self.sessions.len() >= self.sessions_max
            || self.partitions + partitions > self.partitions_max
        {
            let sessions = self.sessions.iter();
            let (&id, oldest) = sessions.min_by_key(|(_, session)| session.used_at)?;
            if now.saturating_sub(oldest.used_at) < DISUSE {
                return None;
            }
            self.remove(id);
        }
        Some(())
    }

    fn make(
        &mut self,
        weight: usize,
        requester: &Requester<'_>,
        now: Duration,
        rng: &Rng,
    ) -> Option<i32> {
        self.evict_for(weight, now)?;

        let id = loop {
            let random = (rng.next_u64() & 0x7fff_ffff) as i32;
            if random != 0 && !self.sessions.contains_key(&random) {
                break random;
            }
        };
        let session = Session {
            epoch: 1,
            has_ids: requester.has_ids,
            used_at: now,
            principal: Arc::downgrade(requester.principal),
            partitions: None,
            weight,
        };
        self.insert(id, session);
        Some(id)
    }

    fn next(
        &mut self,
        request: &FetchRequest,
        requester: &Requester<'_>,
        now: Duration,
    ) -> Result<SessionFetch, KafkaError> {
        const NOT_FOUND: KafkaError = KafkaError::FETCH_SESSION_ID_NOT_FOUND;

        let session_id = request.session_id;
        let known = self.sessions.get(&session_id).ok_or(NOT_FOUND)?;
        if known.has_ids != requester.has_ids {
            return Err(KafkaError::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        if known.epoch != request.session_epoch {
            return Err(KafkaError::INVALID_FETCH_SESSION_EPOCH);
        }

        let mut session = self.remove(session_id).ok_or(NOT_FOUND)?;
        let mut partitions = session.partitions.take().ok_or(NOT_FOUND)?;
        change(&mut partitions, request, requester.has_ids);
        if partitions.is_empty() {
            return Ok(SessionFetch {
                session_id: 0,
                partitions,
            });
        }

        let principal = Arc::downgrade(requester.principal);
        if !principal.ptr_eq(&session.principal) {
            session.principal = principal;
            partitions.invalidate();
        }

        // If the cache has no room for the session's partitions, the session ends and the client falls back to
        // full fetches.
        session.weight = partitions.weight();
        self.evict_for(session.weight, now).ok_or(NOT_FOUND)?;

        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        session.used_at = now;
        self.insert(session_id, session);
        Ok(SessionFetch {
            session_id,
            partitions,
        })
    }
}

/// Applies an incremental request.
fn change(partitions: &mut FetchSession<PartitionFetch>, request: &FetchRequest, has_ids: bool) {
    for one in all_of(request, has_ids) {
        partitions.set(one);
    }

    for topic in &request.forgotten_topics_data {
        let name = fetched_topic(&topic.topic, topic.topic_id, has_ids);
        for &index in &topic.partitions {
            partitions.forget(&(name.clone(), index));
        }
    }
    partitions.release_memory();
}

fn fetched_topic(name: &str, topic_id: TopicId, has_ids: bool) -> FetchedTopic {
    if has_ids {
        FetchedTopic::Identified(topic_id)
    } else {
        FetchedTopic::Named(name.into())
    }
}

fn all_of(request: &FetchRequest, has_ids: bool) -> impl Iterator<Item = PartitionFetch> {
    request.topics.iter().flat_map(move |topic| {
        let name = fetched_topic(&topic.topic, topic.topic_id, has_ids);
        topic
            .partitions
            .iter()
            .map(move |partition| PartitionFetch {
                partition: (name.clone(), partition.partition),
                position: position(partition),
            })
    })
}

fn position(partition: &FetchPartition) -> Position {
    Position {
        offset: partition.fetch_offset,
        bytes_max: partition.partition_max_bytes,
        current_leader_epoch: partition.current_leader_epoch,
        last_fetched_epoch: partition.last_fetched_epoch,
    }
}

#[cfg(test)]
mod tests;
