//! Fetch sessions (KIP-227), with which requests and responses list only the partitions that
//! changed.
//!
//! Invariants:
//! - The number of sessions, and the total number of partitions in them, are bounded.
//! - A session contains every partition that its client added. If the added partitions exceed the bound, idle
//!   sessions are evicted. If eviction frees too little, the session ends and its client falls back to full
//!   fetches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_broker::{Broker, GatewayBudget, MemoryBound};
use floe_env::{Clock, Rng};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{FetchPartition, FetchRequest};
use floe_model::TopicId;
use parking_lot::Mutex;

/// The maximum number of fetch sessions per node, the same as Kafka's default.
const SESSIONS_MAX: usize = 1000;
/// The maximum number of partitions in all sessions together.
const PARTITIONS_MAX: usize = 200_000;
/// The memory of one partition of a session. A longer topic name counts as further partitions.
const PARTITION_BYTES: usize = 192;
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

/// The partition offsets that were last reported to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KnownBounds {
    pub(crate) high_watermark: i64,
    pub(crate) last_stable_offset: i64,
    pub(crate) log_start_offset: i64,
}

/// One partition to read, with the offsets that were last reported to the client.
/// If no offsets were reported, the response always includes the partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionFetch {
    pub(crate) partition: FetchedPartition,
    pub(crate) position: Position,
    pub(crate) reported: Option<KnownBounds>,
}

/// The full set of partitions to read, after applying a request to its session.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SessionFetch {
    /// 0 without a session.
    pub(crate) session_id: i32,
    /// The partitions, in the order in which they fill the response.
    pub(crate) wanted: Vec<PartitionFetch>,
}

/// The fetch result for one partition of a session.
pub(crate) struct Outcome {
    pub(crate) partition: FetchedPartition,
    /// The offsets that the response reports. `None` if reading the partition
    /// failed, so that the next response includes the partition again.
    pub(crate) reported: Option<KnownBounds>,
    pub(crate) had_records: bool,
}

#[derive(Clone, Copy)]
struct Entry {
    position: Position,
    reported: Option<KnownBounds>,
    /// The partition's position in the session's read order. The value increases whenever the partition returns
    /// records, so that the next fetch reads the other partitions first.
    turn: u64,
}

struct Session {
    /// The session epoch that the client's next Fetch request must carry.
    epoch: i32,
    has_ids: bool,
    used_at: Duration,
    turns: u64,
    partitions: BTreeMap<FetchedPartition, Entry>,
    /// How many partitions the session counts as.
    weight: usize,
}

struct Cache {
    sessions: BTreeMap<i32, Session>,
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
        let limit_bytes = memory.share_bytes(64, PARTITIONS_MAX * PARTITION_BYTES);
        let cache = Cache {
            sessions: BTreeMap::new(),
            partitions: 0,
            partitions_max: limit_bytes / PARTITION_BYTES,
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
        broker.report_budget(GatewayBudget::FetchSessions, move || {
            (read().0, SESSIONS_MAX)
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
        has_ids: bool,
        now: Duration,
        rng: &Rng,
    ) -> Result<SessionFetch, KafkaError> {
        let mut cache = self.cache.lock();
        if matches!(request.session_epoch, FINAL_EPOCH | INITIAL_EPOCH) {
            if request.session_id != 0 {
                cache.remove(request.session_id);
            }
            let wanted = all_of(request, has_ids);
            let session_id = if request.session_epoch == INITIAL_EPOCH {
                cache.make(&wanted, has_ids, now, rng).unwrap_or(0)
            } else {
                0
            };
            return Ok(SessionFetch { session_id, wanted });
        }
        cache.next(request, has_ids, now)
    }

    /// Stores in the fetch session what a response reports for each partition, so that later responses can omit
    /// unchanged partitions.
    pub(crate) fn record_response(&self, session_id: i32, outcomes: Vec<Outcome>) {
        let mut cache = self.cache.lock();
        let Some(session) = cache.sessions.get_mut(&session_id) else {
            return;
        };
        for outcome in outcomes {
            if let Some(entry) = session.partitions.get_mut(&outcome.partition) {
                entry.reported = outcome.reported;
                if outcome.had_records {
                    session.turns += 1;
                    entry.turn = session.turns;
                }
            }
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
        while self.sessions.len() >= SESSIONS_MAX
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
        wanted: &[PartitionFetch],
        has_ids: bool,
        now: Duration,
        rng: &Rng,
    ) -> Option<i32> {
        if wanted.is_empty() {
            return None;
        }
        let weight = weight_of(wanted.iter().map(|one| &one.partition));
        self.evict_for(weight, now)?;
        let partitions: BTreeMap<_, _> = wanted
            .iter()
            .zip(0..)
            .map(|(one, turn)| (one.partition.clone(), Entry::new(one.position, turn)))
            .collect();
        let id = loop {
            let random = (rng.next_u64() & 0x7fff_ffff) as i32;
            if random != 0 && !self.sessions.contains_key(&random) {
                break random;
            }
        };
        let session = Session {
            epoch: 1,
            has_ids,
            used_at: now,
            turns: wanted.len() as u64,
            partitions,
            weight,
        };
        self.insert(id, session);
        Some(id)
    }

    fn next(
        &mut self,
        request: &FetchRequest,
        has_ids: bool,
        now: Duration,
    ) -> Result<SessionFetch, KafkaError> {
        let session_id = request.session_id;
        let known = self.sessions.get(&session_id);
        let known = known.ok_or(KafkaError::FETCH_SESSION_ID_NOT_FOUND)?;
        if known.has_ids != has_ids {
            return Err(KafkaError::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        if known.epoch != request.session_epoch {
            return Err(KafkaError::INVALID_FETCH_SESSION_EPOCH);
        }
        let session = self.remove(session_id);
        let mut session = session.ok_or(KafkaError::FETCH_SESSION_ID_NOT_FOUND)?;
        session.change(request, has_ids);
        if session.partitions.is_empty() {
            let (session_id, wanted) = (0, Vec::new());
            return Ok(SessionFetch { session_id, wanted });
        }
        // If the cache has no room for the session's partitions, the session ends and the client falls back to
        // full fetches.
        session.weight = weight_of(session.partitions.keys());
        let evicted = self.evict_for(session.weight, now);
        evicted.ok_or(KafkaError::FETCH_SESSION_ID_NOT_FOUND)?;
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        session.used_at = now;
        let wanted = session.wanted();
        self.insert(session_id, session);
        Ok(SessionFetch { session_id, wanted })
    }
}

impl Session {
    fn change(&mut self, request: &FetchRequest, has_ids: bool) {
        for one in all_of(request, has_ids) {
            if let Some(entry) = self.partitions.get_mut(&one.partition) {
                entry.position = one.position;
            } else {
                self.turns += 1;
                let entry = Entry::new(one.position, self.turns);
                self.partitions.insert(one.partition, entry);
            }
        }
        for topic in &request.forgotten_topics_data {
            let name = fetched_topic(&topic.topic, topic.topic_id, has_ids);
            for &index in &topic.partitions {
                self.partitions.remove(&(name.clone(), index));
            }
        }
    }

    fn wanted(&self) -> Vec<PartitionFetch> {
        let mut in_turn: Vec<_> = self.partitions.iter().collect();
        in_turn.sort_by_key(|(_, entry)| entry.turn);
        let wanted = in_turn
            .into_iter()
            .map(|(partition, entry)| PartitionFetch {
                partition: partition.clone(),
                position: entry.position,
                reported: entry.reported,
            });
        wanted.collect()
    }
}

impl Entry {
    fn new(position: Position, turn: u64) -> Self {
        Self {
            position,
            reported: None,
            turn,
        }
    }
}

fn weight_of<'a>(partitions: impl Iterator<Item = &'a FetchedPartition>) -> usize {
    let weights = partitions.map(|(topic, _)| match topic {
        FetchedTopic::Named(name) => 1 + name.len() / PARTITION_BYTES,
        FetchedTopic::Identified(_) => 1,
    });
    weights.sum()
}

fn fetched_topic(name: &str, topic_id: TopicId, has_ids: bool) -> FetchedTopic {
    if has_ids {
        FetchedTopic::Identified(topic_id)
    } else {
        FetchedTopic::Named(name.into())
    }
}

fn all_of(request: &FetchRequest, has_ids: bool) -> Vec<PartitionFetch> {
    let mut wanted = Vec::new();
    for topic in &request.topics {
        let name = fetched_topic(&topic.topic, topic.topic_id, has_ids);
        wanted.extend(topic.partitions.iter().map(|partition| PartitionFetch {
            partition: (name.clone(), partition.partition),
            position: position(partition),
            reported: None,
        }));
    }
    wanted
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
