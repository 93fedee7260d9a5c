//! Finds the brokers, topics and leaders of a source. Any bootstrap address or known broker can report them.
//!
//! Invariants:
//! - Callers that need a newer layout at the same time share one request.
//! - The known brokers are forgotten when the bootstrap addresses change, which may then be those of another cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{MetadataRequest, MetadataResponse, MetadataResponseTopic};
use floe_model::{LeaderEpoch, TopicId, TopicName};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use crate::{Endpoint, Error, Leader, Source};

pub(crate) const NO_ID: TopicId = TopicId([0; 16]);
/// If a broker has not responded after this time, the next one is asked as well.
const HEAD_START: Duration = Duration::from_secs(1);

/// The brokers and topics of a source.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    /// The cluster's id.
    pub cluster_id: String,
    /// The addresses of its live brokers.
    pub brokers: Vec<Arc<str>>,
    /// The topics that the user may describe, except for those of the next two fields.
    pub topics: BTreeMap<TopicName, SourceTopic>,
    /// The topics in which the source keeps its own state, such as `__consumer_offsets`.
    pub internal: BTreeSet<TopicName>,
    /// The topics that cannot be read, with the reason, which may be temporary.
    pub unusable: BTreeMap<String, String>,
}

/// A topic of a source.
#[derive(Clone, Debug)]
pub struct SourceTopic {
    /// Its id, which Kafka has had since version 2.8.
    pub id: Option<TopicId>,
    /// The leader of each partition.
    pub leaders: Vec<Option<Leader>>,
    /// The number of replicas of its least replicated partition.
    pub replicas_min: usize,
}

/// What a client remembers between its requests for the layout.
#[derive(Default)]
pub(crate) struct Discovery {
    known: tokio::sync::Mutex<Known>,
    is_doubted: AtomicBool,
}

#[derive(Default)]
struct Known {
    outcome: Option<Result<Arc<Layout>, Error>>,
    /// By the monotonic clock.
    requested_at: Duration,
    last: Option<Success>,
}

struct Success {
    bootstrap: Vec<String>,
    responder: String,
    layout: Arc<Layout>,
}

impl Source {
    /// Returns a layout that was requested at most `age_max` before this call.
    ///
    /// # Errors
    /// No broker has responded.
    pub async fn layout(&self, age_max: Duration) -> Result<Arc<Layout>, Error> {
        let oldest = self.env.clock.now().saturating_sub(age_max);
        let mut known = self.discovery.known.lock().await;
        if let Some(outcome) = &known.outcome
            && known.requested_at >= oldest
        {
            return outcome.clone();
        }

        let began = self.env.clock.now();
        let outcome = Box::pin(self.discover(&mut known.last)).await;

        // A slow failure is shared with all who have waited for it.
        known.requested_at = if outcome.is_ok() {
            began
        } else {
            self.env.clock.now()
        };
        known.outcome = Some(outcome.clone());
        outcome
    }

    /// Lets another broker report the next layout. One that is cut off from its controller keeps naming former leaders.
    pub fn doubt_layout(&self) {
        self.discovery.is_doubted.store(true, Ordering::Relaxed);
    }

    async fn discover(&self, last: &mut Option<Success>) -> Result<Arc<Layout>, Error> {
        let endpoint = self.endpoint().await?;
        last.take_if(|last| last.bootstrap != endpoint.bootstrap);

        let is_doubted = self.discovery.is_doubted.swap(false, Ordering::Relaxed);
        let addrs = candidates(&endpoint, last.as_ref(), is_doubted);
        let (responder, layout) = self.first_layout(addrs, last.as_ref()).await?;

        *last = Some(Success {
            bootstrap: endpoint.bootstrap,
            responder,
            layout: Arc::clone(&layout),
        });
        Ok(layout)
    }

    async fn first_layout(
        &self,
        addrs: Vec<String>,
        last: Option<&Success>,
    ) -> Result<(String, Arc<Layout>), Error> {
        let mut addrs = addrs.into_iter();
        let mut asked = FuturesUnordered::new();
        let mut failure = None;

        loop {
            if let Some(addr) = addrs.next() {
                asked.push(self.layout_at(addr, last));
            }

            match tokio::time::timeout(HEAD_START, asked.next()).await {
                Ok(Some(Ok(found))) => return Ok(found),
                // A broker that has responded says more about the cause.
                Ok(Some(Err(error)))
                    if matches!(failure, None | Some(Error::Unreachable { .. })) =>
                {
                    failure = Some(error)
                }
                Ok(Some(Err(_))) | Err(_) => {}
                Ok(None) => break,
            }
        }
        Err(failure.unwrap_or_else(|| Error::Configuration("bootstrap is empty".to_owned())))
    }

    async fn layout_at(
        &self,
        addr: String,
        last: Option<&Success>,
    ) -> Result<(String, Arc<Layout>), Error> {
        let request = MetadataRequest {
            topics: None,
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let layout = Layout::of(self.call(&addr, 7..=12, &request).await?);

        // A starting broker lists no topics either, which must not look like their deletion.
        if layout.brokers.is_empty() {
            let cause = "it has not joined its cluster yet".to_owned();
            return Err(Error::Unreachable { addr, cause });
        }
        if last.is_some_and(|last| {
            last.layout.cluster_id != layout.cluster_id && !last.bootstrap.contains(&addr)
        }) {
            let cause = "this address now belongs to another cluster".to_owned();
            return Err(Error::Unreachable { addr, cause });
        }
        Ok((addr, Arc::new(layout)))
    }
}

/// The addresses to ask. They begin with the one that has responded last, or end with it if that is doubted.
fn candidates(endpoint: &Endpoint, last: Option<&Success>, is_doubted: bool) -> Vec<String> {
    let mut addrs = endpoint.bootstrap.clone();
    let Some(last) = last else {
        return addrs;
    };

    for broker in &last.layout.brokers {
        let addr = broker.to_string();
        if endpoint.allows(&addr) && !addrs.contains(&addr) {
            addrs.push(addr);
        }
    }

    if let Some(place) = addrs.iter().position(|addr| *addr == last.responder) {
        addrs.rotate_left(place + usize::from(is_doubted));
    }
    addrs
}

pub(crate) fn address(host: &str, port: i32) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

impl Layout {
    fn of(response: MetadataResponse) -> Self {
        let mut brokers = BTreeMap::<i32, Arc<str>>::new();
        for broker in response.brokers {
            let addr = address(&broker.host, broker.port);
            brokers.insert(broker.node_id, addr.into());
        }

        let mut layout = Self {
            cluster_id: response.cluster_id.unwrap_or_default(),
            brokers: brokers.values().cloned().collect(),
            ..Self::default()
        };
        for topic in &response.topics {
            if let Some(name) = &topic.name
                && let Err(reason) = layout.add(name, topic, &brokers)
            {
                layout.unusable.insert(name.clone(), reason);
            }
        }
        layout
    }

    fn add(
        &mut self,
        name: &str,
        topic: &MetadataResponseTopic,
        brokers: &BTreeMap<i32, Arc<str>>,
    ) -> Result<(), String> {
        let name = TopicName::new(name).map_err(|_| "Floe does not accept its name")?;
        if topic.is_internal {
            self.internal.insert(name);
            return Ok(());
        }
        if topic.error_code != KafkaError::NONE {
            return Err(format!("the source describes it with {}", topic.error_code));
        }

        let mut leaders = vec![None; topic.partitions.len()];
        for partition in &topic.partitions {
            let index = usize::try_from(partition.partition_index).unwrap_or(usize::MAX);
            let leader = leaders
                .get_mut(index)
                .ok_or("the source describes only some of its partitions")?;
            *leader = brokers.get(&partition.leader_id).map(|addr| Leader {
                addr: Arc::clone(addr),
                epoch: LeaderEpoch(partition.leader_epoch),
            });
        }

        let id = (topic.topic_id != NO_ID).then_some(topic.topic_id);
        let replicas = topic.partitions.iter().map(|it| it.replica_nodes.len());
        let found = SourceTopic {
            id,
            leaders,
            replicas_min: replicas.min().unwrap_or(0),
        };
        self.topics.insert(name, found);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_allowed_brokers_are_asked_and_a_doubted_one_comes_last() {
        let endpoint = Endpoint {
            bootstrap: vec!["k:1".to_owned()],
            ..Endpoint::default()
        };
        let layout = Layout {
            brokers: vec!["k:1".into(), "k:2".into(), "other:1".into(), "k:3".into()],
            ..Layout::default()
        };
        let last = Success {
            bootstrap: endpoint.bootstrap.clone(),
            responder: "k:2".to_owned(),
            layout: Arc::new(layout),
        };

        assert_eq!(candidates(&endpoint, None, true), ["k:1"]);
        assert_eq!(
            candidates(&endpoint, Some(&last), false),
            ["k:2", "k:3", "k:1"]
        );
        assert_eq!(
            candidates(&endpoint, Some(&last), true),
            ["k:3", "k:1", "k:2"]
        );
    }
}
