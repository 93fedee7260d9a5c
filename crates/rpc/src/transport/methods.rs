//! Which methods of `ClientApi` a node has.
//!
//! A node closes the connection on a request that it cannot decode, so a client must not send one. Methods are only
//! appended, and a node announces their number in the handshake. An older node announces only its newest feature level,
//! which settles all methods except for those that were added during that level. Those are probed by calling them.
//!
//! Invariants:
//! - A request for a method that the node is known to lack is never sent.
//! - The result of a probe applies to one process of one node. A negative result expires, because a network fault can
//!   close connections too.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Clock;
use floe_model::{Incarnation, Level, NodeId, NodeUuid};
use parking_lot::Mutex;
use serde::de::{self, Deserialize as _, Visitor};
use tarpc::RequestName as _;
use tarpc::client::RpcError;
use tarpc::client::stub::Stub;

use crate::{CallStub, ClientApiRequest, ClientApiResponse, Context, OffsetAt, PeerIdentity};

/// The number of closed connections after which a node is taken to lack a probed method.
pub const PROBE_CLOSURES: usize = 2;
/// How long a closed connection counts.
const CLOSURE_LIFETIME: Duration = Duration::from_secs(30);
/// The first method that was appended after [`OffsetAt::HighWatermark`].
const METHOD_AFTER_HIGH_WATERMARKS: usize = 47;
/// The methods whose requests can be large, but list only partitions, offsets and payloads.
const WITHOUT_NAME_LISTS: [&str; 16] = [
    "Produce",
    "ProduceInTransaction",
    "Fetch",
    "FetchInSession",
    "ListOffsets",
    "RecordTimes",
    "GroupHeartbeat",
    "CommitOffsets",
    "FetchOffsets",
    "StageOffsets",
    "Latest",
    "LatestInHistory",
    "LocateKeys",
    "QueueFetch",
    "QueueAcknowledge",
    "QueueClaim",
];

/// The methods that only some builds with this newest level have. All of them have the earlier methods, and none has
/// later ones. The table is final, because newer builds announce their methods.
fn added_during(level: Level) -> Range<usize> {
    match level.0 {
        ..=1 => 23..23,
        2 => 24..30,
        3 => 30..30,
        4 => 32..32,
        5 => 32..33,
        6 => 35..36,
        7 => 36..37,
        8 => 47..49,
        9 => 49..53,
        10 => 53..55,
        11 => 55..64,
        12 => 64..64,
        13 => 64..66,
        14 => 73..73,
        15 => 76..76,
        16 => 77..77,
        17.. => 77..88,
    }
}

/// The names of this build's methods in camel case, in the order of their numbers.
pub(crate) fn names() -> &'static [&'static str] {
    let mut reader = VariantNames(&[]);
    drop(ClientApiRequest::deserialize(&mut reader));
    reader.0
}

/// Whether a request of the method with this number can list names.
pub(crate) fn can_list_names(number: usize) -> bool {
    names()
        .get(number)
        .is_none_or(|name| !WITHOUT_NAME_LISTS.contains(name))
}

/// Receives the names that an enum passes to its deserializer.
struct VariantNames(&'static [&'static str]);

impl<'de> de::Deserializer<'de> for &mut VariantNames {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("there is no value"))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        self.0 = variants;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

fn number_of(request: &ClientApiRequest) -> usize {
    let name = request
        .name()
        .trim_start_matches("ClientApi.")
        .replace('_', "");
    let number = names().iter().position(|it| it.eq_ignore_ascii_case(&name));
    debug_assert!(number.is_some(), "{name} is a variant");
    number.unwrap_or_default()
}

/// The number of a method whose presence proves that a node can decode the request.
fn required_by(request: &ClientApiRequest) -> usize {
    if let ClientApiRequest::ListOffsets { request } = request
        && request
            .parts
            .iter()
            .any(|it| it.at == OffsetAt::HighWatermark)
    {
        return METHOD_AFTER_HIGH_WATERMARKS;
    }
    number_of(request)
}

/// A request was not sent, because the node lacks its method.
#[derive(Debug, thiserror::Error)]
#[error("the node does not have this method")]
pub struct UnsupportedMethod;

impl UnsupportedMethod {
    /// Whether a call has failed for this reason.
    #[must_use]
    pub fn is_cause_of(error: &RpcError) -> bool {
        matches!(error, RpcError::Send(cause) if cause.is::<Self>())
    }
}

/// The results of the probes of one client. It has at most one entry for each node and probed method.
#[derive(Debug, Default)]
pub struct MethodProbes(Mutex<BTreeMap<(NodeId, usize), Probe>>);

#[derive(Debug)]
struct Probe {
    process: Process,
    is_answered: bool,
    /// When the last connections were closed during a call of the method.
    closures: Vec<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Process {
    node: NodeId,
    disk: NodeUuid,
    incarnation: Incarnation,
}

/// The methods of a node that may lack some of this build's.
#[derive(Clone)]
pub(crate) struct OlderNode {
    clock: Arc<dyn Clock>,
    process: Process,
    /// The node has all methods before this range, and none after it.
    uncertain: Range<usize>,
    pub(crate) probes: Arc<MethodProbes>,
}

impl OlderNode {
    /// Returns `None` if the node has all methods of this build.
    pub(crate) fn new(
        clock: Arc<dyn Clock>,
        server: &PeerIdentity,
        announced: Option<usize>,
    ) -> Option<Self> {
        let uncertain = match announced {
            Some(count) => count..count,
            None => added_during(server.levels.newest),
        };
        if uncertain.start >= names().len() {
            return None;
        }

        let process = Process {
            node: server.node_id,
            disk: server.node_uuid,
            incarnation: server.incarnation,
        };
        Some(Self {
            clock,
            process,
            uncertain,
            probes: Arc::default(),
        })
    }

    /// Makes the call with `send`, unless the node lacks the method.
    async fn call<T, F>(
        &self,
        request: ClientApiRequest,
        send: impl FnOnce(ClientApiRequest) -> F,
    ) -> Result<T, RpcError>
    where
        F: Future<Output = Result<T, RpcError>>,
    {
        let required = required_by(&request);
        if required < self.uncertain.start {
            return send(request).await;
        }

        let method = number_of(&request);
        if required >= self.uncertain.end || self.with_probe(method, |it| it.has_failed()) {
            return Err(RpcError::Send(Box::new(UnsupportedMethod)));
        }

        let sent_at = self.clock.now();
        let outcome = send(request).await;
        self.with_probe(method, |probe| match &outcome {
            Ok(_) => probe.is_answered = true,
            Err(RpcError::Shutdown | RpcError::Channel(_)) => {
                probe.note_closure(sent_at, self.clock.now())
            }
            Err(_) => {}
        });
        outcome
    }

    fn with_probe<T>(&self, method: usize, visit: impl FnOnce(&mut Probe) -> T) -> T {
        let fresh = || Probe {
            process: self.process,
            is_answered: false,
            closures: Vec::new(),
        };

        let mut probes = self.probes.0.lock();
        let probe = probes
            .entry((self.process.node, method))
            .or_insert_with(fresh);
        if probe.process != self.process {
            *probe = fresh();
        }

        let now = self.clock.now();
        probe.closures.retain(|at| now < *at + CLOSURE_LIFETIME);
        visit(probe)
    }
}

impl fmt::Debug for OlderNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "OlderNode({:?})", self.uncertain)
    }
}

impl Probe {
    /// The caller has a new connection to the same process, so no crash explains the closures.
    fn has_failed(&self) -> bool {
        !self.is_answered && self.closures.len() >= PROBE_CLOSURES
    }

    fn note_closure(&mut self, sent_at: Duration, now: Duration) {
        // Concurrent calls fail together, and count once.
        let is_new = self.closures.last().is_none_or(|last| *last <= sent_at);
        if is_new && self.closures.len() < PROBE_CLOSURES {
            self.closures.push(now);
        }
    }
}

/// Makes the calls of one client connection, except for those that the node cannot decode.
#[derive(Clone, Debug)]
pub struct ClientStub {
    pub(crate) calls: CallStub<ClientApiRequest, ClientApiResponse>,
    pub(crate) older: Option<Arc<OlderNode>>,
}

impl Stub for ClientStub {
    type Req = ClientApiRequest;
    type Resp = ClientApiResponse;

    async fn call(
        &self,
        context: Context,
        request: ClientApiRequest,
    ) -> Result<ClientApiResponse, RpcError> {
        let send = |request| self.calls.call(context, request);
        match &self.older {
            None => send(request).await,
            Some(older) => Box::pin(older.call(request, send)).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;
    use crate::Levels;

    fn node(newest: Level, announced: Option<usize>) -> Option<OlderNode> {
        let server = PeerIdentity {
            cluster_id: None,
            cluster_name: String::new(),
            node_id: NodeId(1),
            node_uuid: NodeUuid([1; 16]),
            incarnation: Incarnation(1),
            levels: Levels {
                sealed: Level::FIRST,
                newest,
            },
            peer_addr: String::new(),
        };
        OlderNode::new(Arc::new(floe_env::SimClock::new(0)), &server, announced)
    }

    /// Calls the method with the number 50 on a connection that closes.
    async fn is_sent(node: &OlderNode) -> bool {
        let close = |_| async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            Err::<(), _>(RpcError::Shutdown)
        };
        let outcome = node.call(ClientApiRequest::Readiness {}, close).await;
        !UnsupportedMethod::is_cause_of(&outcome.unwrap_err())
    }

    #[test]
    fn the_methods_without_name_lists_exist() {
        let found = (0..names().len()).filter(|&number| !can_list_names(number));
        assert_eq!(found.count(), WITHOUT_NAME_LISTS.len());
    }

    #[test]
    fn released_methods_keep_their_numbers() {
        for (level, last) in [
            (Level::FIRST, "CurrentTopic"),
            (Level::ACCESS, "AlterAccess"),
            (Level::LISTENERS, "NodeTraffic"),
            (Level::SCHEMAS, "SchemaRegistry"),
            (Level::CONSISTENT_BACKUPS, "MarkRedrive"),
        ] {
            assert_eq!(names()[added_during(level).end - 1], last);
        }
        assert_eq!(names()[METHOD_AFTER_HIGH_WATERMARKS], "ReplicaSizes");
        assert_eq!(number_of(&ClientApiRequest::TakeOverBucket {}), 65);
    }

    #[tokio::test(start_paused = true)]
    async fn the_announcement_or_else_the_level_decides_without_a_probe() {
        assert!(node(Level::FIRST, Some(names().len())).is_none());

        for (level, announced, has_method) in [
            (Level::NEWEST, Some(50), false),
            (Level::LISTENERS, Some(51), true),
            (Level::TRANSACTIONS, None, false),
            (Level::BUDGETS_AND_REPAIR, None, true),
        ] {
            let node = node(level, announced).unwrap();
            for _ in 0..=PROBE_CLOSURES {
                assert_eq!(is_sent(&node).await, has_method, "{node:?}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_probe_counts_for_a_while_and_for_one_process() {
        let mut node = node(Level::LISTENERS, None).unwrap();
        let fails_probe = async |node: &OlderNode| {
            assert_eq!(tokio::join!(is_sent(node), is_sent(node)), (true, true));
            assert!(is_sent(node).await);
            !is_sent(node).await
        };
        assert!(fails_probe(&node).await);

        tokio::time::sleep(CLOSURE_LIFETIME).await;
        assert!(fails_probe(&node).await);

        node.process.incarnation = Incarnation(2);
        let answered = node.call(ClientApiRequest::Readiness {}, |_| ready(Ok(())));
        answered.await.unwrap();
        assert!(!fails_probe(&node).await);
    }
}
