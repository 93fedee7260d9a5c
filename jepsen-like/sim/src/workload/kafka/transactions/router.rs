//! Sends each request to its leader or coordinator, and retries it as Kafka's clients do.

use std::collections::BTreeMap;

use floe_env::Env;
use floe_kafka_codec::messages::{FindCoordinatorRequest, MetadataRequest, MetadataRequestTopic};
use floe_kafka_codec::{ApiKey, KafkaError, Request};

use super::{Place, index_of};
use crate::book::Book;
use crate::workload::RETRY;
use crate::workload::Workload;
use crate::workload::kafka::wire::{Line, TIMEOUT, Wire};

/// The number of attempts before a request is given up.
const TRIES: u32 = 12;
const METADATA_VERSION: i16 = 12;
const COORDINATOR_VERSION: i16 = 6;

/// The node that must serve a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// The leader of a partition.
    Leader(Place),
    /// The coordinator of a group.
    Group(&'static str),
    /// The coordinator of a transactional id.
    Transaction(&'static str),
}

/// A client's connections, and its cache of leaders and coordinators.
pub struct Router<'a> {
    /// For requests that any node can serve.
    pub wire: Wire<'a>,
    /// The history.
    pub book: &'a Book,
    nodes: BTreeMap<Target, u32>,
    /// Whether a write was given up or repeated while it could still take effect.
    pub has_stray_write: bool,
    /// Whether this client was redirected to a node in its rack, and no fetch has failed since.
    pub is_redirected: bool,
    /// The rack that fetches name, or an empty string.
    pub rack: String,
    /// How long a fetch waits for records. Those in the bucket take a moment.
    pub wait_ms: i32,
}

impl<'a> Router<'a> {
    /// Creates a client without connections.
    pub fn new(env: &'a Env, workload: &'a Workload) -> Self {
        Self {
            wire: Wire::new(env, workload.nodes),
            book: &workload.book,
            nodes: BTreeMap::new(),
            has_stray_write: false,
            is_redirected: false,
            rack: String::new(),
            wait_ms: if workload.is_tiered { 60 } else { 0 },
        }
    }

    /// Sends the fetches of a partition to the replica on `node`, until one of them fails.
    pub fn prefer(&mut self, place: Place, node: u32) {
        self.nodes.insert(Target::Leader(place), node);
        self.is_redirected = crate::cluster::rack_of(node) == self.rack;
    }

    /// Returns the first response that is a success or a definite refusal, or `None` if there was none. `error_of`
    /// returns `None` for a response that lacks the requested item.
    pub async fn call<R: Request>(
        &mut self,
        target: Target,
        version: i16,
        request: &R,
        error_of: impl Fn(&R::Response) -> Option<KafkaError>,
    ) -> Option<R::Response> {
        let is_write = !matches!(R::API, ApiKey::Fetch | ApiKey::OffsetFetch);
        for attempt in 0..TRIES {
            if attempt > 0 {
                self.is_redirected = false;
                tokio::time::sleep(RETRY).await;
            }
            let Some(node) = self.find(target).await else {
                continue;
            };
            let Ok(response) = self.wire.call(node, version, request, TIMEOUT).await else {
                self.has_stray_write |= is_write;
                self.nodes.retain(|_, known| *known != node);
                self.wire.move_on();
                continue;
            };
            match error_of(&response) {
                None | Some(KafkaError::UNKNOWN_SERVER_ERROR) => {
                    let api = R::API;
                    self.book.trouble(format!(
                        "{api:?} for {target:?} failed with an unknown server error"
                    ));
                    return None;
                }
                Some(KafkaError::CONCURRENT_TRANSACTIONS) => {}
                Some(error) if is_retriable(error) => {
                    self.has_stray_write |= is_write && may_take_effect(error);
                    self.nodes.remove(&target);
                    self.wire.move_on();
                }
                Some(_) => return Some(response),
            }
        }
        None
    }

    /// Sends a request without waiting for its response. The node serves it while the returned connection is open.
    pub async fn post<R: Request>(
        &mut self,
        target: Target,
        version: i16,
        request: &R,
    ) -> Option<Line> {
        let node = self.find(target).await?;
        let mut line = self.wire.take(node).await.ok()?;
        self.has_stray_write = true;
        let sent = tokio::time::timeout(TIMEOUT, line.send(version, request)).await;
        matches!(sent, Ok(Ok(()))).then_some(line)
    }

    /// The node that serves a target, as far as the client knows.
    pub async fn find(&mut self, target: Target) -> Option<u32> {
        if let Some(node) = self.nodes.get(&target) {
            return Some(*node);
        }
        let found = match target {
            Target::Leader(place) => self.leader(place).await?,
            Target::Group(group) => self.coordinator(0, group).await?,
            Target::Transaction(id) => self.coordinator(1, id).await?,
        };
        let Ok(node @ 1..) = u32::try_from(found) else {
            self.wire.move_on();
            return None;
        };
        self.nodes.insert(target, node);
        Some(node)
    }

    /// Returns `None` if the request fails, and -1 if the node knows no leader.
    async fn leader(&mut self, place: Place) -> Option<i32> {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(place.0.to_owned()),
                ..MetadataRequestTopic::default()
            }]),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let response = self.wire.ask(METADATA_VERSION, &request).await?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let found = partitions.find(|partition| partition.partition_index == index_of(place));
        Some(found.map_or(-1, |partition| partition.leader_id))
    }

    async fn coordinator(&mut self, key_type: i8, key: &str) -> Option<i32> {
        let request = FindCoordinatorRequest {
            key_type,
            coordinator_keys: vec![key.to_owned()],
            ..FindCoordinatorRequest::default()
        };
        let response = self.wire.ask(COORDINATOR_VERSION, &request).await?;
        Some(
            response
                .coordinators
                .first()
                .map_or(-1, |found| found.node_id),
        )
    }
}

fn is_retriable(error: KafkaError) -> bool {
    may_take_effect(error)
        || matches!(
            error,
            KafkaError::UNKNOWN_TOPIC_OR_PARTITION
                | KafkaError::LEADER_NOT_AVAILABLE
                | KafkaError::NOT_LEADER_OR_FOLLOWER
                | KafkaError::COORDINATOR_LOAD_IN_PROGRESS
                | KafkaError::NOT_COORDINATOR
                | KafkaError::NOT_ENOUGH_REPLICAS
                | KafkaError::KAFKA_STORAGE_ERROR
                | KafkaError::OFFSET_NOT_AVAILABLE
        )
}

/// Whether the node may still be working on a request that it has answered with this error.
fn may_take_effect(error: KafkaError) -> bool {
    matches!(
        error,
        KafkaError::REQUEST_TIMED_OUT | KafkaError::COORDINATOR_NOT_AVAILABLE
    )
}
