//! The client of one source: its idle connections, and its brokers and topics.
//!
//! Invariant: callers that need a newer layout at the same time share one request.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use floe_env::Env;
use floe_kafka_codec::messages::{MetadataRequest, MetadataResponse, MetadataResponseTopic};
use floe_kafka_codec::{ApiKey, KafkaError, Request};
use floe_model::{LeaderEpoch, MirrorName, TopicId, TopicName};
use parking_lot::Mutex;

use crate::connection::Connection;
use crate::{Endpoint, Error, Leader, Sources};

/// Brokers and firewalls close connections that are idle for much longer.
const IDLE_MAX: Duration = Duration::from_secs(60);
const IDLE_PER_BROKER_MAX: usize = 4;
pub(crate) const NO_ID: TopicId = TopicId([0; 16]);

/// The brokers and topics of a source.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    /// The cluster's id.
    pub cluster_id: String,
    /// The addresses of its live brokers.
    pub brokers: Vec<Arc<str>>,
    /// The topics that the user may describe, except for the internal ones.
    pub topics: BTreeMap<TopicName, SourceTopic>,
}

/// A topic of a source.
#[derive(Clone, Debug)]
pub struct SourceTopic {
    /// Its id, which Kafka has had since version 2.8.
    pub id: Option<TopicId>,
    /// The leader of each partition.
    pub leaders: Vec<Option<Leader>>,
}

/// When it was requested, and the outcome.
type Known = (Duration, Result<Arc<Layout>, Error>);

/// A connection between two requests.
struct Idle {
    connection: Connection,
    /// See [`crate::Fetched::connection`].
    number: u64,
    used_at: Duration,
}

/// The client of one source.
pub struct Source {
    name: MirrorName,
    sources: Arc<dyn Sources>,
    env: Env,
    /// The connections by address and by whether they fetch. Fetches have their own, so that they rarely get a new one.
    idle: Mutex<BTreeMap<(String, bool), Vec<Idle>>>,
    opened: AtomicU64,
    /// The bootstrap broker that answered last, and what it said.
    layout: tokio::sync::Mutex<(usize, Option<Known>)>,
}

impl Source {
    /// Creates the client without connecting.
    #[must_use]
    pub fn new(name: MirrorName, sources: Arc<dyn Sources>, env: Env) -> Self {
        Self {
            name,
            sources,
            env,
            idle: Mutex::default(),
            opened: AtomicU64::new(0),
            layout: tokio::sync::Mutex::default(),
        }
    }

    /// Reads the source's configuration.
    ///
    /// # Errors
    /// It is missing or invalid.
    pub async fn endpoint(&self) -> Result<Endpoint, Error> {
        self.sources
            .read(&self.name)
            .await
            .map_err(Error::Configuration)
    }

    /// Returns a layout that was requested at most `age_max` before this call.
    ///
    /// # Errors
    /// No bootstrap broker has responded.
    pub async fn layout(&self, age_max: Duration) -> Result<Arc<Layout>, Error> {
        let oldest = self.env.clock.now().saturating_sub(age_max);
        let (working, known) = &mut *self.layout.lock().await;
        if let Some((_, outcome)) = known.as_ref().filter(|it| it.0 >= oldest) {
            return outcome.clone();
        }
        let began = self.env.clock.now();
        let outcome = Box::pin(self.ask_for_layout(working)).await;
        // A slow failure is shared with all who have waited for it.
        let at = if outcome.is_ok() {
            began
        } else {
            self.env.clock.now()
        };
        *known = Some((at, outcome.clone()));
        outcome
    }

    async fn ask_for_layout(&self, working: &mut usize) -> Result<Arc<Layout>, Error> {
        let (bootstrap, mut failure) = (self.endpoint().await?.bootstrap, None);
        let request = MetadataRequest {
            topics: None,
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        for _ in &bootstrap {
            match self
                .call(&bootstrap[*working % bootstrap.len()], 7..=12, &request)
                .await
            {
                Ok(response) => return Ok(Arc::new(Layout::of(response))),
                // A broker that has responded says more about the cause.
                Err(error) if matches!(failure, None | Some(Error::Unreachable { .. })) => {
                    failure = Some(error)
                }
                Err(_) => {}
            }
            *working = working.wrapping_add(1);
        }
        Err(failure.unwrap_or_else(|| Error::Configuration("bootstrap is empty".to_owned())))
    }

    pub(crate) async fn call<R: Request>(
        &self,
        addr: &str,
        versions: RangeInclusive<i16>,
        request: &R,
    ) -> Result<R::Response, Error> {
        Ok(self
            .call_reserving(addr, versions, request, |_| std::future::ready(()))
            .await?
            .0)
    }

    /// Like [`Self::call`], but waits for `reserve` before it reads a response of the given size. It also returns the
    /// number of the connection.
    pub(crate) async fn call_reserving<R: Request, F: Future>(
        &self,
        addr: &str,
        versions: RangeInclusive<i16>,
        request: &R,
        reserve: impl FnOnce(usize) -> F,
    ) -> Result<(R::Response, F::Output, u64), Error> {
        let pool = (addr.to_owned(), R::API == ApiKey::Fetch);
        let mut idle = self.take_idle(&pool);
        let (mut connection, number, version, size_bytes) = loop {
            let is_reused = idle.is_some();
            let (mut connection, number) = match idle.take() {
                Some(it) => (it.connection, it.number),
                None => {
                    let opening =
                        async { Connection::open(&self.env, &self.endpoint().await?, addr).await };
                    (
                        Box::pin(opening).await?,
                        self.opened.fetch_add(1, Ordering::Relaxed),
                    )
                }
            };
            let version = connection.version::<R>(versions.clone())?;
            match connection.send(version, request).await {
                Err(Error::Closed { .. }) if is_reused => {}
                sent => break (connection, number, version, sent?),
            }
        };
        let reserved = reserve(size_bytes).await;
        let response = connection.receive::<R>(version, size_bytes).await?;
        let (mut idle, used_at) = (self.idle.lock(), self.env.clock.now());
        let of_broker = idle.entry(pool).or_default();
        if of_broker.len() < IDLE_PER_BROKER_MAX {
            of_broker.push(Idle {
                connection,
                number,
                used_at,
            });
        }
        Ok((response, reserved, number))
    }

    fn take_idle(&self, pool: &(String, bool)) -> Option<Idle> {
        let (mut idle, now) = (self.idle.lock(), self.env.clock.now());
        idle.retain(|_, all| {
            all.retain(|it| now < it.connection.usable_until.min(it.used_at + IDLE_MAX));
            !all.is_empty()
        });
        idle.get_mut(pool)?.pop()
    }
}

impl Layout {
    fn of(response: MetadataResponse) -> Self {
        let addr = |host: &str, port| match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        };
        let brokers: BTreeMap<_, Arc<str>> = response
            .brokers
            .iter()
            .map(|it| (it.node_id, addr(&it.host, it.port).into()))
            .collect();
        let topic = |topic: MetadataResponseTopic| {
            let name = TopicName::new(topic.name?).ok()?;
            let mut leaders = vec![None; topic.partitions.len()];
            for partition in topic.partitions {
                let leader = brokers.get(&partition.leader_id).map(|addr| Leader {
                    addr: Arc::clone(addr),
                    epoch: LeaderEpoch(partition.leader_epoch),
                });
                *leaders.get_mut(usize::try_from(partition.partition_index).ok()?)? = leader;
            }
            let is_listed = topic.error_code == KafkaError::NONE
                && !topic.is_internal
                && !name.as_str().starts_with("__");
            is_listed.then_some((
                name,
                SourceTopic {
                    id: Some(topic.topic_id).filter(|it| *it != NO_ID),
                    leaders,
                },
            ))
        };
        Self {
            cluster_id: response.cluster_id.unwrap_or_default(),
            topics: response.topics.into_iter().filter_map(topic).collect(),
            brokers: brokers.into_values().collect(),
        }
    }
}
