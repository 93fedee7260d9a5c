//! The kinds of operations in a history, with one variant for each value of the field `f`.
//!
//! A completion repeats the action of its invocation with the results filled in. Variants are never removed, so
//! that old histories stay readable.

use std::collections::BTreeMap;

use floe_model::{LeaderEpoch, NodeId, Offset, ProducerEpoch, ProducerId, Sequence};
use serde::{Deserialize, Serialize};

use super::{Key, Loss, Value, behind, unique};

/// One value sent to one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SentValue {
    /// Where to.
    #[serde(rename = "k")]
    pub key: Key,
    /// What.
    #[serde(rename = "v")]
    pub value: Value,
    /// The value's offset, if the response reported one.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<Offset>,
}

/// The offsets and values of each key, in the order in which they were returned.
pub type PolledValues = BTreeMap<Key, Vec<(Offset, Value)>>;

/// The next offset to read, per key.
pub type Positions = BTreeMap<Key, Offset>;

/// One step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum Step {
    /// Sends one value.
    Send(SentValue),
    /// Reads what follows the process's position.
    Poll(#[serde(deserialize_with = "unique::map")] PolledValues),
    /// Commits offsets for a group. The transaction consumes the records that it polled below these offsets.
    Commit {
        /// The group.
        group: String,
        /// The positions.
        #[serde(deserialize_with = "unique::map")]
        offsets: Positions,
    },
}

/// A batch's producer id, epoch and first sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// The producer id.
    #[serde(rename = "id")]
    pub producer_id: ProducerId,
    /// Its epoch.
    #[serde(rename = "e")]
    pub epoch: ProducerEpoch,
    /// The sequence of the first record.
    #[serde(rename = "s")]
    pub sequence: Sequence,
}

/// One batch from an idempotent producer. A retry is a separate operation with the same content, and is the
/// only case in which a value may be sent twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Produce {
    /// Where to.
    pub key: Key,
    /// Whose, and which.
    pub producer: Identity,
    /// The values, in this order.
    pub values: Vec<Value>,
    /// The offset of the first value, if the response reported one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<Offset>,
}

/// How the members of a group coordinate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// Kafka's JoinGroup and SyncGroup: all members are in one generation, and commit in no other.
    Classic,
    /// KIP-848: members take a new epoch one by one.
    Consumer,
    /// Floe's own.
    Native,
}

/// A member's view of one generation of its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Join {
    /// The group.
    pub group: String,
    /// The member.
    pub member: String,
    /// The generation that assigned the keys.
    pub generation: i64,
    /// All keys that are assigned to the member in this generation.
    pub keys: Vec<Key>,
    /// The group's protocol, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Protocol>,
}

/// A record batch as it is stored in a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Batch {
    /// Offset of the first record.
    #[serde(rename = "o")]
    pub base_offset: Offset,
    /// Offsets that it takes.
    #[serde(rename = "n")]
    pub count: u32,
    /// Checksum of its bytes.
    #[serde(rename = "c")]
    pub crc: u32,
    /// When its leader appended it, ms since 1970.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub appended_at_ms: Option<i64>,
    /// The batch's producer, if that was idempotent.
    #[serde(rename = "p", default, skip_serializing_if = "Option::is_none")]
    pub producer: Option<Identity>,
}

/// The bounds of a log, as its leader reports them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Watermarks {
    /// The first offset that is still there.
    pub start: Offset,
    /// The last stable offset, where the leader names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stable: Option<Offset>,
    /// The high watermark.
    pub high: Offset,
    /// In which epoch it leads.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<LeaderEpoch>,
}

/// What a key's replica holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Replica {
    /// The log.
    pub key: Key,
    /// Whose copy.
    pub node: NodeId,
    /// The first offset it holds.
    pub start: Offset,
    /// The replica's high watermark.
    pub committed: Offset,
    /// All batches in `start..committed`, in order. Later batches may still be truncated.
    pub batches: Vec<Batch>,
}

/// What becomes of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TopicChange {
    /// It is made.
    Create,
    /// It is deleted.
    Delete,
}

/// What becomes of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeChange {
    /// It joins, or may hold replicas again.
    Add,
    /// The node's replicas are reassigned. The operation completes when none is left.
    Drain,
    /// It leaves for good.
    Remove,
}

/// Where a partition lives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Place {
    /// Who leads, if anybody does.
    pub leader: Option<NodeId>,
    /// In which epoch.
    pub epoch: LeaderEpoch,
    /// Who holds a replica.
    pub replicas: Vec<NodeId>,
}

/// One access to an item of metadata. An absent item has the state `null`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
pub enum Access {
    /// Returns the state.
    Read {
        /// The state that was read. It is meaningful only in the completion.
        value: Option<Value>,
    },
    /// Replaces the state whatever it was.
    Write {
        /// By this.
        value: Option<Value>,
    },
    /// A compare-and-set. Creating an item that must not exist yet is a compare-and-set from `null`.
    Cas {
        /// The state it must find.
        from: Option<Value>,
        /// The state it leaves.
        to: Option<Value>,
        /// In an `ok` completion: `true` if the state was replaced, and `false` if it differed from `from`.
        applied: bool,
    },
}

/// What an operation does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    tag = "f",
    content = "v",
    rename_all = "lowercase",
    deny_unknown_fields
)]
pub enum Action {
    /// Sends values in order from one producer. This is not atomic: if the operation ends as `info`, the values
    /// that have an offset were still acknowledged.
    Send(Vec<SentValue>),
    /// Sends one batch with its sequence.
    Produce(Produce),
    /// Reads what follows the process's position.
    Poll(#[serde(deserialize_with = "unique::map")] PolledValues),
    /// A transaction: all of its sends and offset commits happen, or none. It is invoked when its commit is first
    /// requested, so its steps precede the invocation. A transaction that is aborted or abandoned ends as `fail`.
    Txn(Vec<Step>),
    /// Makes the process the newest instance of this transactional id, which fences all earlier instances.
    Init(String),
    /// The last stable offsets that the leaders reported with the previous poll of the process.
    Stable(#[serde(deserialize_with = "unique::map")] Positions),
    /// Manually assigns these keys to the process. Keys that it already had keep their positions. To seek, a
    /// client starts a new process.
    Assign(Vec<Key>),
    /// Reads these topics as a group member from now on.
    Subscribe(Vec<String>),
    /// Is given keys by the group's coordinator.
    Join(Join),
    /// Commits offsets for a group. Only a reset moves backwards, so no commit may be lower than an earlier
    /// one.
    Commit {
        /// The group.
        group: String,
        /// The generation in which the member committed.
        generation: i64,
        /// The positions.
        #[serde(deserialize_with = "unique::map")]
        offsets: Positions,
    },
    /// Reads all that a group has committed.
    Committed {
        /// The group.
        group: String,
        /// Offsets, of the keys that have one.
        #[serde(deserialize_with = "unique::map")]
        offsets: Positions,
    },
    /// Resets a group's offsets, possibly backwards.
    Reset {
        /// The group.
        group: String,
        /// The positions.
        #[serde(deserialize_with = "unique::map")]
        offsets: Positions,
    },
    /// The final read, in which each key is polled from its start to this end offset. A separate process
    /// invokes it before those polls and completes it after them.
    Drain(#[serde(deserialize_with = "unique::map")] Positions),
    /// Asks the leaders for the bounds of their logs.
    Watermarks(#[serde(deserialize_with = "unique::map")] BTreeMap<Key, Watermarks>),
    /// Looks up the first offset at or after a time (ms since 1970); none if there is none.
    Times(#[serde(deserialize_with = "unique::map")] BTreeMap<Key, Vec<(i64, Option<Offset>)>>),
    /// Reads whole batches of one key, a contiguous run.
    Batches {
        /// The log.
        key: Key,
        /// The batches.
        batches: Vec<Batch>,
    },
    /// Looks at one replica of one key.
    Replica(Replica),
    /// Creates or deletes a topic. The keys of an incarnation are named `topic#incarnation/partition`.
    Topic {
        /// What.
        change: TopicChange,
        /// The name.
        topic: String,
        /// The incarnation of the topic, counted from 1.
        incarnation: u64,
    },
    /// Changes the cluster.
    Membership {
        /// What.
        change: NodeChange,
        /// Whom.
        node: NodeId,
    },
    /// Asks where partitions live.
    Placement(#[serde(deserialize_with = "unique::map")] BTreeMap<Key, Place>),
    /// Accesses a piece of metadata.
    Register {
        /// Which.
        name: String,
        /// How.
        access: Access,
    },
    /// A fault, which lasts from the invocation to the completion. `ok` means that it took effect.
    Fault {
        /// The kind of fault.
        kind: String,
        /// What it hit.
        target: String,
    },
    /// A recovery reports what it has discarded. Record it while the nodes are stopped, and look up the offsets of
    /// every group before its members start again.
    Loss(Loss),
    /// The run enters a phase. `heal` means that no fault is active from now on.
    Phase(String),
    /// Counts a rare event that the run is required to provoke.
    Seen {
        /// What.
        what: String,
        /// How often since it was last told.
        count: u64,
    },
    /// Describes a violation that no other operation can express.
    Trouble(String),
}

impl Action {
    /// The name in field `f`.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Send(_) => "send",
            Self::Produce(_) => "produce",
            Self::Poll(_) => "poll",
            Self::Txn(_) => "txn",
            Self::Init(_) => "init",
            Self::Stable(_) => "stable",
            Self::Assign(_) => "assign",
            Self::Subscribe(_) => "subscribe",
            Self::Join(_) => "join",
            Self::Commit { .. } => "commit",
            Self::Committed { .. } => "committed",
            Self::Reset { .. } => "reset",
            Self::Drain(_) => "drain",
            Self::Watermarks(_) => "watermarks",
            Self::Times(_) => "times",
            Self::Batches { .. } => "batches",
            Self::Replica(_) => "replica",
            Self::Topic { .. } => "topic",
            Self::Membership { .. } => "membership",
            Self::Placement(_) => "placement",
            Self::Register { .. } => "register",
            Self::Fault { .. } => "fault",
            Self::Loss(_) => "loss",
            Self::Phase(_) => "phase",
            Self::Seen { .. } => "seen",
            Self::Trouble(_) => "trouble",
        }
    }

    /// Whether a client performs this action, as opposed to the harness.
    #[must_use]
    pub fn is_of_client(&self) -> bool {
        !matches!(
            self,
            Self::Fault { .. }
                | Self::Loss(_)
                | Self::Phase(_)
                | Self::Seen { .. }
                | Self::Replica(_)
                | Self::Trouble(_)
        )
    }

    /// Visits every value it sends, with its offset if known.
    pub fn each_sent<'a>(&'a self, mut visit: impl FnMut(&'a Key, Value, Option<Offset>)) {
        match self {
            Self::Send(sends) => {
                for sent in sends {
                    visit(&sent.key, sent.value, sent.offset);
                }
            }
            Self::Produce(batch) => {
                for (place, value) in (0..).zip(&batch.values) {
                    visit(
                        &batch.key,
                        *value,
                        batch.offset.map(|base| behind(base, place)),
                    );
                }
            }
            Self::Txn(steps) => {
                for step in steps {
                    if let Step::Send(sent) = step {
                        visit(&sent.key, sent.value, sent.offset);
                    }
                }
            }
            _ => {}
        }
    }

    /// The offsets that it commits as part of a transaction, with their group.
    pub(crate) fn transactional_offsets(&self) -> impl Iterator<Item = (&str, &Positions)> {
        let steps: &[Step] = match self {
            Self::Txn(steps) => steps,
            _ => &[],
        };
        steps.iter().filter_map(|step| match step {
            Step::Commit { group, offsets } => Some((group.as_str(), offsets)),
            Step::Send(_) | Step::Poll(_) => None,
        })
    }

    /// Visits every run of values it read from a key.
    pub fn each_polled<'a>(&'a self, mut visit: impl FnMut(&'a Key, &'a [(Offset, Value)])) {
        let mut all = |polled: &'a PolledValues| {
            for (key, values) in polled {
                visit(key, values);
            }
        };
        match self {
            Self::Poll(polled) => all(polled),
            Self::Txn(steps) => {
                for step in steps {
                    if let Step::Poll(polled) = step {
                        all(polled);
                    }
                }
            }
            _ => {}
        }
    }
}
