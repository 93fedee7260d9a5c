//! Two model brokers that serve the source over Kafka's protocol. The leadership of a partition alternates between them.
//!
//! Like Kafka, they throttle fetches, end responses inside a batch, and return no records although there are some.

use std::convert::Infallible;
use std::error::Error;

use bytes::Bytes;
use floe_broker::api::{Endpoint, Sources};
use floe_env::{Env, Stream};
use floe_kafka_codec::messages::*;
use floe_kafka_codec::{APIS, ApiKey, Frame, KafkaError, Request, RequestHeader};
use floe_model::{LeaderEpoch, MirrorName, Offset};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::log::{Log, PRODUCER};
use super::{GROUPS, MirrorRun, QUEUE, RETRY, TOPIC};

const HOST: &str = "others";
const PORTS: [i32; 2] = [9092, 9093];

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Tells the nodes where the model brokers are.
#[derive(Debug)]
pub struct ModelSources;

impl Sources for ModelSources {
    fn read(&self, _: &MirrorName) -> BoxFuture<'_, Result<Endpoint, String>> {
        let bootstrap = PORTS.map(|port| format!("{HOST}:{port}")).into();
        Box::pin(std::future::ready(Ok(Endpoint {
            bootstrap,
            ..Endpoint::default()
        })))
    }
}

fn respond<R: Request>(
    header: &RequestHeader,
    body: &Bytes,
    serve: impl FnOnce(R) -> R::Response,
) -> Outcome<Frame> {
    let response = serve(R::decode(body, header.api_version)?);
    Ok(R::response_frame(
        &response,
        header.api_version,
        header.correlation_id,
    )?)
}

fn api_versions(_: ApiVersionsRequest) -> ApiVersionsResponse {
    let api_keys = APIS.iter().map(|it| ApiVersion {
        api_key: it.key.number(),
        min_version: it.min,
        max_version: it.max,
    });
    ApiVersionsResponse {
        api_keys: api_keys.collect(),
        ..ApiVersionsResponse::default()
    }
}

impl MirrorRun<'_> {
    pub(super) async fn serve(&self, env: &Env, broker: i32) -> Infallible {
        let addr = format!("0.0.0.0:{}", PORTS[broker as usize]);
        let (mut listener, mut connections) = (
            env.net.listen(&addr).await.expect("the port is free"),
            FuturesUnordered::new(),
        );
        loop {
            tokio::select! {
                biased;
                Some(Err(error)) = connections.next() => tracing::debug!(%error, "a connection to the source has ended"),
                accepted = listener.accept() => connections.extend(accepted.map(|it| self.converse(broker, it.stream))),
            }
        }
    }

    async fn converse(&self, broker: i32, mut stream: Stream) -> Outcome<Infallible> {
        loop {
            let mut frame = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut frame).await?;
            if self.is_source_lost.get() {
                return Err("the source is lost".into());
            }

            let (header, body) = &RequestHeader::decode(&frame.into())?;
            let response = match header.api() {
                Some(ApiKey::ApiVersions) => respond(header, body, api_versions),
                Some(ApiKey::Metadata) => {
                    respond(header, body, |_: MetadataRequest| self.metadata())
                }
                Some(ApiKey::Fetch) => {
                    tokio::time::sleep(self.rng.jitter(RETRY / 4, RETRY)).await;
                    respond(header, body, |it| self.fetch(broker, &it))
                }
                Some(ApiKey::ListOffsets) => {
                    respond(header, body, |it| self.list_offsets(broker, &it))
                }
                Some(ApiKey::OffsetForLeaderEpoch) => {
                    respond(header, body, |it| self.epoch_ends(broker, &it))
                }
                Some(ApiKey::DescribeConfigs) => {
                    respond(header, body, |_: DescribeConfigsRequest| self.settings())
                }
                Some(ApiKey::DescribeAcls) => respond(header, body, |_: DescribeAclsRequest| {
                    DescribeAclsResponse::default()
                }),
                Some(ApiKey::ListGroups) => {
                    respond(header, body, |_: ListGroupsRequest| groups(broker))
                }
                Some(ApiKey::FindCoordinator) => respond(header, body, |it| coordinator(&it)),
                Some(ApiKey::OffsetFetch) => respond(header, body, |_: OffsetFetchRequest| {
                    self.committed_offsets()
                }),
                Some(ApiKey::DescribeShareGroupOffsets) => {
                    respond(header, body, |_: DescribeShareGroupOffsetsRequest| {
                        self.queue_offsets()
                    })
                }
                other => {
                    self.trouble(format!("source-misused: the source has received {other:?}"));
                    Err("an unexpected request".into())
                }
            };
            stream.write_all(&response?.to_bytes()).await?;
        }
    }

    /// Reads a partition, if the broker leads it in the epoch that the request names.
    fn led<T>(
        &self,
        broker: i32,
        (index, epoch): (i32, i32),
        read: impl FnOnce(&Log) -> T,
    ) -> Result<T, KafkaError> {
        let log = &self.source.borrow().logs[index as usize];
        match epoch.cmp(&log.epoch().0) {
            std::cmp::Ordering::Less => Err(KafkaError::FENCED_LEADER_EPOCH),
            std::cmp::Ordering::Greater => Err(KafkaError::UNKNOWN_LEADER_EPOCH),
            std::cmp::Ordering::Equal if epoch % 2 != broker => {
                Err(KafkaError::NOT_LEADER_OR_FOLLOWER)
            }
            std::cmp::Ordering::Equal => Ok(read(log)),
        }
    }

    fn metadata(&self) -> MetadataResponse {
        let source = self.source.borrow();
        let partitions =
            (0..)
                .zip(&source.logs)
                .map(|(partition_index, log)| MetadataResponsePartition {
                    partition_index,
                    leader_id: log.epoch().0 % 2,
                    leader_epoch: log.epoch().0,
                    ..MetadataResponsePartition::default()
                });
        let topic = MetadataResponseTopic {
            name: Some(TOPIC.to_owned()),
            topic_id: source.topic_id,
            partitions: partitions.collect(),
            ..MetadataResponseTopic::default()
        };
        let brokers = (0..)
            .zip(PORTS)
            .map(|(node_id, port)| MetadataResponseBroker {
                node_id,
                host: HOST.to_owned(),
                port,
                rack: None,
            });
        MetadataResponse {
            brokers: brokers.collect(),
            cluster_id: Some("model".to_owned()),
            topics: vec![topic],
            ..MetadataResponse::default()
        }
    }

    fn fetch(&self, broker: i32, request: &FetchRequest) -> FetchResponse {
        if self.rng.chance(0.05) {
            return FetchResponse {
                throttle_time_ms: 20,
                ..FetchResponse::default()
            };
        }

        let topic = |topic: &FetchTopic| {
            let partition = |it: &FetchPartition| {
                let read = match topic.topic_id == self.source.borrow().topic_id {
                    true => self.led(broker, (it.partition, it.current_leader_epoch), |log| {
                        self.records(log, Offset(it.fetch_offset))
                    }),
                    false => Err(KafkaError::UNKNOWN_TOPIC_ID),
                };
                let refused = |error_code| FetchPartitionResponse {
                    error_code,
                    ..FetchPartitionResponse::default()
                };
                FetchPartitionResponse {
                    partition_index: it.partition,
                    ..read.flatten().unwrap_or_else(refused)
                }
            };
            FetchTopicResponse {
                topic: topic.topic.clone(),
                topic_id: topic.topic_id,
                partitions: topic.partitions.iter().map(partition).collect(),
            }
        };
        FetchResponse {
            responses: request.topics.iter().map(topic).collect(),
            ..FetchResponse::default()
        }
    }

    fn records(&self, log: &Log, from: Offset) -> Result<FetchPartitionResponse, KafkaError> {
        if !(log.start..=log.end).contains(&from) {
            return Err(KafkaError::OFFSET_OUT_OF_RANGE);
        }
        if log.withheld_from.is_some_and(|offset| offset <= from) {
            return Err(KafkaError::NOT_LEADER_OR_FOLLOWER);
        }
        let mut records = log.read(
            from,
            if log.is_stalled {
                0
            } else {
                self.rng.below(12) as usize
            },
        );
        if self.rng.chance(0.3) {
            records.truncate(records.len().saturating_sub(self.rng.below(70) as usize));
        }
        let aborted = log.aborted.iter().filter(|it| it.1 >= from);
        let aborted = aborted.map(|it| AbortedTransaction {
            producer_id: PRODUCER.0,
            first_offset: it.0.0,
        });
        Ok(FetchPartitionResponse {
            high_watermark: log.end.0,
            last_stable_offset: log.stable().0,
            log_start_offset: log.start.0,
            aborted_transactions: Some(aborted.collect()),
            records: Some(Bytes::from(records).into()),
            ..FetchPartitionResponse::default()
        })
    }

    fn list_offsets(&self, broker: i32, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let partition = |it: &ListOffsetsPartition| {
            let bound = |log: &Log| {
                if it.timestamp == -2 {
                    log.start
                } else {
                    log.end
                }
            };
            let found = self.led(broker, (it.partition_index, it.current_leader_epoch), bound);
            ListOffsetsPartitionResponse {
                partition_index: it.partition_index,
                error_code: found.err().unwrap_or_default(),
                offset: found.map_or(-1, |it| it.0),
                ..ListOffsetsPartitionResponse::default()
            }
        };
        let topics = request.topics.iter().map(|it| ListOffsetsTopicResponse {
            name: it.name.clone(),
            partitions: it.partitions.iter().map(partition).collect(),
        });
        ListOffsetsResponse {
            topics: topics.collect(),
            ..ListOffsetsResponse::default()
        }
    }

    fn epoch_ends(
        &self,
        broker: i32,
        request: &OffsetForLeaderEpochRequest,
    ) -> OffsetForLeaderEpochResponse {
        let partition = |it: &OffsetForLeaderPartition| {
            let found = self.led(broker, (it.partition, it.current_leader_epoch), |log| {
                log.end_of(LeaderEpoch(it.leader_epoch))
            });
            EpochEndOffset {
                error_code: found.err().unwrap_or_default(),
                partition: it.partition,
                leader_epoch: it.leader_epoch,
                end_offset: found.map_or(-1, |it| it.0),
            }
        };
        let topics = request.topics.iter().map(|it| OffsetForLeaderTopicResult {
            topic: it.topic.clone(),
            partitions: it.partitions.iter().map(partition).collect(),
        });
        OffsetForLeaderEpochResponse {
            topics: topics.collect(),
            ..OffsetForLeaderEpochResponse::default()
        }
    }

    fn settings(&self) -> DescribeConfigsResponse {
        let policy = if self.is_compacted {
            "compact"
        } else {
            "delete"
        };
        let configs = [
            ("cleanup.policy", policy),
            ("segment.ms", "1000"),
            ("retention.ms", "-1"),
        ]
        .map(|(name, value)| DescribeConfigsResourceResult {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            ..DescribeConfigsResourceResult::default()
        });
        let result = DescribeConfigsResult {
            resource_name: TOPIC.to_owned(),
            configs: configs.into(),
            ..DescribeConfigsResult::default()
        };
        DescribeConfigsResponse {
            results: vec![result],
            ..DescribeConfigsResponse::default()
        }
    }

    fn committed_offsets(&self) -> OffsetFetchResponse {
        let partition = OffsetFetchResponsePartition {
            committed_offset: self
                .source
                .borrow()
                .commits
                .last_key_value()
                .map_or(-1, |it| it.0.0),
            ..OffsetFetchResponsePartition::default()
        };
        let topic = OffsetFetchResponseTopic {
            name: TOPIC.to_owned(),
            partitions: vec![partition],
        };
        OffsetFetchResponse {
            topics: vec![topic],
            ..OffsetFetchResponse::default()
        }
    }
}

/// Names the broker that lists the group, or the first one for any other group.
fn coordinator(request: &FindCoordinatorRequest) -> FindCoordinatorResponse {
    let node_id = i32::from(request.key == GROUPS[1]);

    FindCoordinatorResponse {
        node_id,
        host: HOST.to_owned(),
        port: PORTS[node_id as usize],
        ..FindCoordinatorResponse::default()
    }
}

fn groups(broker: i32) -> ListGroupsResponse {
    let group = ListedGroup {
        group_id: GROUPS[broker as usize].to_owned(),
        ..ListedGroup::default()
    };
    let mut groups = vec![group];
    if broker == 0 {
        groups.push(ListedGroup {
            group_id: QUEUE.to_owned(),
            group_type: "share".to_owned(),
            ..ListedGroup::default()
        });
    }

    ListGroupsResponse {
        groups,
        ..ListGroupsResponse::default()
    }
}
