//! Calls over streams that deliver as little at a time as they like.

use std::future::pending;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use floe_env::{Connection, Env, Listener, Net, Port, Tls};
use floe_model::{Acks, LeaderEpoch, Offset, PartitionIndex, TopicId};
use floe_rpc::{
    ClientApiRequest, ClientApiResponse, ClientPort, Context, Fetch, FetchPartReply, PartitionKey,
    Payload, Produce, ProducePart, ProducePartReply, ProduceReceipt, ServerError, ServerLimits,
    WireBatch, connect_client, serve_client,
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::certificates::{Authority, Mode};
use crate::support::{PATIENCE, current_node, env};

/// Connects once, to the other end of a pipe; over TLS if a client's machine is given.
struct Pipe(Mutex<Option<DuplexStream>>, Option<Env>);

impl Net for Pipe {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async {
            let stream = self.0.lock().take();
            stream
                .map(connection)
                .ok_or(io::ErrorKind::ConnectionRefused.into())
        })
    }

    fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn tls(&self, port: Port) -> Option<Arc<dyn Tls>> {
        self.1.as_ref()?.net.tls(port)
    }
}

fn connection(stream: DuplexStream) -> Connection {
    Connection {
        stream: Box::new(stream),
        peer_addr: SocketAddr::from((Ipv4Addr::LOCALHOST, 1)),
    }
}

const KEY: PartitionKey = PartitionKey {
    topic_id: TopicId([5; 16]),
    partition: PartitionIndex(0),
};

/// Answers a produce with the sizes of its batches as offsets, and a fetch of n with n bytes.
async fn answer(_: Context, request: ClientApiRequest) -> Result<ClientApiResponse, ServerError> {
    match request {
        ClientApiRequest::Produce { request } => {
            let replies = request.parts.into_iter().map(|part| {
                let sizes = part.batches.iter().map(|batch| Offset(batch.len() as i64));
                ProducePartReply {
                    key: part.key,
                    outcome: Ok(ProduceReceipt {
                        base_offsets: sizes.collect(),
                        leader_epoch: LeaderEpoch(1),
                        append_time_ms: None,
                    }),
                }
            });
            Ok(ClientApiResponse::Produce(Ok(replies.collect())))
        }
        ClientApiRequest::Fetch { request } => {
            let body = vec![request.wait_ms_max as u8; request.bytes_max as usize];
            let reply = FetchPartReply {
                key: KEY,
                log_start_offset: Offset::ZERO,
                high_watermark: Offset::ZERO,
                leader_epoch: LeaderEpoch(1),
                outcome: Ok(vec![WireBatch {
                    prefix: Payload::default(),
                    body: Payload::from(body),
                }]),
            };
            Ok(ClientApiResponse::Fetch(Ok(vec![reply])))
        }
        request => panic!("{request:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_and_small_calls_cross_a_pipe_of_any_width() {
    calls_cross_pipes(None).await;
}

/// What is left in the buffers of TLS must leave, too, however slowly the other side takes it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_and_small_calls_cross_a_pipe_of_any_width_over_tls() {
    let authority = Authority::new();
    let (node, client) = (authority.node(1, Mode::Required), authority.client());
    calls_cross_pipes(Some((node, client))).await;
}

#[expect(clippy::too_many_lines, reason = "one case after another")]
async fn calls_cross_pipes(machines: Option<(Env, Env)>) {
    // While they shake hands, neither side of TLS reads before it has written: a pipe must hold a few bytes.
    let narrowest = if machines.is_some() { 64 } else { 1 };
    for (width_bytes, large_bytes) in [
        (narrowest, 3000),
        (narrowest.max(7), 20_000),
        (4096, 900_000),
        (1 << 20, 9 << 20),
    ] {
        let (client_end, server_end) = tokio::io::duplex(width_bytes);
        let env = Env {
            net: Arc::new(Pipe(
                Mutex::new(Some(client_end)),
                machines.as_ref().map(|(_, client)| client.clone()),
            )),
            ..env()
        };
        let stop = CancellationToken::new();
        let mut serving = JoinSet::new();
        let stopped = stop.clone();
        let node = machines.as_ref();
        let tls = node.and_then(|(node, _)| node.net.tls(Port::Client));
        serving.spawn(async move {
            let limits = ServerLimits::default();
            let port = ClientPort {
                me: &current_node(),
                tls: tls.as_ref(),
                gate: None,
                read_gate: None,
            };
            let accepted = connection(server_end);
            serve_client(accepted, port, limits, |_| answer, pending::<()>, stopped).await
        });
        let connection = connect_client(&env, "pipe:1", None).await.unwrap();

        let mut calls = JoinSet::new();
        for (n, size_bytes) in [large_bytes, 0, 100, large_bytes / 2, 1]
            .into_iter()
            .enumerate()
        {
            let connection = connection.clone();
            calls.spawn(async move {
                let produce = Produce {
                    acks: Acks::Quorum,
                    timeout_ms: 1,
                    parts: vec![ProducePart {
                        key: KEY,
                        batches: vec![Payload::from(vec![n as u8; size_bytes])],
                    }],
                };
                let produced = connection.call(PATIENCE, |api, context| async move {
                    api.produce(context, produce).await
                });
                let produced = produced.await.unwrap().unwrap();
                let offsets = &produced[0].outcome.as_ref().unwrap().base_offsets;
                assert_eq!(offsets[..], [Offset(size_bytes as i64)]);

                let fetch = Fetch {
                    wait_ms_max: n as u32,
                    min_bytes: 0,
                    bytes_max: size_bytes as u32,
                    parts: Vec::new(),
                };
                let fetched = connection.call(PATIENCE, |api, context| async move {
                    api.fetch(context, fetch).await
                });
                let fetched = fetched.await.unwrap().unwrap();
                let batches = fetched[0].outcome.as_ref().unwrap();
                assert!(batches[0].body.iter().all(|byte| *byte == n as u8));
                assert_eq!(batches[0].body.len(), size_bytes);
            });
        }
        tokio::time::timeout(PATIENCE, calls.join_all())
            .await
            .unwrap();
        stop.cancel();
        assert!(serving.join_next().await.unwrap().unwrap().is_ok());
        let closed = tokio::time::timeout(Duration::from_secs(5), connection.closed());
        closed.await.unwrap();
    }
}
