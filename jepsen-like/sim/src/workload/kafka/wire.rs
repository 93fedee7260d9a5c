//! The connections of a Kafka client, one per node, and its cache of partition leaders.
//!
//! Invariant: a connection is discarded after a timeout, so a response always belongs to the expected request.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use floe_env::{Env, Stream};
use floe_kafka_codec::Request;
use floe_kafka_codec::messages::{
    FindCoordinatorRequest, LeaderIdAndEpoch, MetadataRequest, MetadataRequestTopic,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::cluster::kafka_addr;

/// The timeout for a request that the broker can answer without waiting.
pub const TIMEOUT: Duration = Duration::from_secs(2);
/// The largest answer that is believed.
const FRAME_BYTES_MAX: usize = 32 << 20;
const METADATA_VERSION: i16 = 12;
const COORDINATOR_VERSION: i16 = 6;

/// One connection.
pub struct Line {
    stream: Stream,
    sent: i32,
    answered: i32,
}

impl Line {
    /// Sends a request. Responses arrive in the order of the requests.
    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> io::Result<()> {
        self.sent += 1;
        let frame = request.to_frame(version, self.sent, Some("sim"));
        let frame = frame.map_err(io::Error::other)?;
        self.stream.write_all(&frame.to_bytes()).await?;
        self.stream.flush().await
    }

    /// The next answer.
    pub async fn answer<R: Request>(&mut self, version: i16) -> io::Result<R::Response> {
        let frame = self.frame().await?;
        let answer = R::decode_response(&frame, version);
        let (header, response) = answer.map_err(io::Error::other)?;
        self.answered += 1;
        if header.correlation_id == self.answered {
            Ok(response)
        } else {
            Err(io::Error::other("the answer to another request"))
        }
    }

    async fn frame(&mut self) -> io::Result<Bytes> {
        let size = usize::try_from(self.stream.read_i32().await?).unwrap_or(usize::MAX);
        if size > FRAME_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut frame = BytesMut::zeroed(size);
        self.stream.read_exact(&mut frame).await?;
        Ok(frame.freeze())
    }
}

/// A client's connections to the nodes.
pub struct Wire<'a> {
    env: &'a Env,
    /// The number of nodes in the cluster.
    pub nodes: u32,
    /// The node that receives the requests which any node can answer.
    any: u32,
    lines: BTreeMap<u32, Line>,
    /// The known leader of each partition.
    leaders: BTreeMap<u32, u32>,
}

impl<'a> Wire<'a> {
    /// Not connected yet.
    pub fn new(env: &'a Env, nodes: u32) -> Self {
        Self {
            env,
            nodes,
            any: 1,
            lines: BTreeMap::new(),
            leaders: BTreeMap::new(),
        }
    }

    /// Takes the connection to a node out of the pool. The caller puts it back after a successful use.
    pub async fn take(&mut self, node: u32) -> io::Result<Line> {
        if let Some(line) = self.lines.remove(&node) {
            return Ok(line);
        }
        let addr = kafka_addr(node);
        let connection = tokio::time::timeout(TIMEOUT, self.env.net.connect(&addr)).await??;
        Ok(Line {
            stream: connection.stream,
            sent: 0,
            answered: 0,
        })
    }

    /// Keeps a connection for the next request.
    pub fn put_back(&mut self, node: u32, line: Line) {
        self.lines.insert(node, line);
    }

    /// A request and its answer.
    pub async fn call<R: Request>(
        &mut self,
        node: u32,
        version: i16,
        request: &R,
        limit: Duration,
    ) -> io::Result<R::Response> {
        let mut line = self.take(node).await?;
        let exchange = async {
            line.send(version, request).await?;
            line.answer::<R>(version).await
        };
        let response = tokio::time::timeout(limit, exchange).await??;
        self.put_back(node, line);
        Ok(response)
    }

    /// Sends a request that any node can answer. If the node does not answer, the next call goes to another.
    pub async fn ask<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        let answer = self.call(self.any, version, request, TIMEOUT).await;
        if answer.is_err() {
            self.move_on();
        }
        answer.ok()
    }

    /// Asks another node from now on.
    pub fn move_on(&mut self) {
        self.any = 1 + self.any % self.nodes;
    }

    /// Who leads a partition.
    pub async fn leader(&mut self, topic: &str, partition: u32) -> Option<u32> {
        if let Some(leader) = self.leaders.get(&partition) {
            return Some(*leader);
        }
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(topic.to_owned()),
                ..MetadataRequestTopic::default()
            }]),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let response = self.ask(METADATA_VERSION, &request).await?;
        for found in response.topics.iter().flat_map(|topic| &topic.partitions) {
            let index = u32::try_from(found.partition_index);
            if let (Ok(index), Ok(leader @ 1..)) = (index, u32::try_from(found.leader_id)) {
                self.leaders.insert(index, leader);
            }
        }
        let leader = self.leaders.get(&partition).copied();
        if leader.is_none() {
            self.move_on();
        }
        leader
    }

    /// Notes that the node asked does not lead the partition or did not answer. `told` is its leader hint, if any.
    pub fn is_not_leader(&mut self, partition: u32, told: Option<&LeaderIdAndEpoch>) {
        match told.and_then(|told| u32::try_from(told.leader_id).ok()) {
            Some(leader @ 1..) => drop(self.leaders.insert(partition, leader)),
            _ => {
                self.leaders.remove(&partition);
                self.move_on();
            }
        }
    }

    /// The node that coordinates a group.
    pub async fn coordinator(&mut self, group: &str) -> Option<u32> {
        let request = FindCoordinatorRequest {
            coordinator_keys: vec![group.to_owned()],
            ..FindCoordinatorRequest::default()
        };
        let response = self.ask(COORDINATOR_VERSION, &request).await?;
        let found = response.coordinators.first();
        let node = found.and_then(|found| u32::try_from(found.node_id).ok());
        let node = node.filter(|node| *node > 0);
        if node.is_none() {
            self.move_on();
        }
        node
    }
}
