//! The requests with which a replica reads from another replica's files, and the interface through which they travel.
//!
//! A request names an object and a byte position in it, and the reply holds the next part of that object. The server
//! keeps nothing between two requests, so an object can change between its parts. Every object has checksums.
//!
//! Request, little-endian: kind u8 | three fields u64 | position u64. Reply: status u8 | the part.

use bytes::{Buf as _, BufMut as _, Bytes};
use floe_model::{LogIndex, NodeId, Offset, RaftGroupId, Term};
use floe_record::Entry;
use futures::future::BoxFuture;

/// The size of one part, which fits into a frame of the connections between nodes.
pub(crate) const PART_BYTES: usize = 512 << 10;

const STATUS_LACKING: u8 = 0;
const STATUS_PURGED: u8 = 1;
const STATUS_PART: u8 = 2;
const STATUS_LAST_PART: u8 = 3;

/// What healing needs from the rest of the node.
pub trait Peers: Send + Sync {
    /// The other nodes that may hold a replica of `group`, or `None` if they are not known yet.
    fn holders(&self, group: RaftGroupId) -> Option<Vec<NodeId>>;

    /// Passes `request` to [`RaftGroupLog::serve_peer`](crate::RaftGroupLog::serve_peer) on `node`. Returns `None` if
    /// no reply arrives in time.
    fn ask(&self, node: NodeId, group: RaftGroupId, request: Bytes)
    -> BoxFuture<'_, Option<Bytes>>;

    /// Creates a separate state machine of `group` from a saved state, or an empty one. Returns `None` if that fails.
    fn replay(&self, group: RaftGroupId, state: Option<&Bytes>) -> Option<Box<dyn Replay>>;

    /// Asks the running replica of `group` to purge its log as far as its saved state allows.
    fn purge(&self, group: RaftGroupId) -> BoxFuture<'_, ()>;
}

/// A state machine that only serves to rebuild a saved state.
pub trait Replay: Send {
    /// Applies the entry after one of the term `previous`. Returns `false` if the entry cannot be decoded.
    fn apply(&mut self, previous: Term, entry: &Entry) -> bool;

    /// The state after the last entry, as it is saved.
    fn state(&mut self) -> Bytes;
}

/// An object that a replica asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Want {
    /// Committed entries from `from` on. If the first has the term `term`, the sender knows that it is committed.
    Entries {
        from: LogIndex,
        before: LogIndex,
        term: Option<Term>,
    },
    /// Like `Entries`, but the gaps of a repair are served too.
    EntriesOrGaps {
        from: LogIndex,
        before: LogIndex,
    },
    /// The first entry of a range that the server has intact.
    FirstIntact {
        from: LogIndex,
        before: LogIndex,
    },
    /// The bytes of an entry that fails its checksums on the server too.
    DamagedEntry(LogIndex),
    /// The indexes of the usable state files, ascending.
    States,
    StateFile(LogIndex),
    /// The offset at which the Raft log starts, and the manifest if there are compacted segments.
    Manifest,
    CompactedFile(u64),
    /// The bytes of the compacted block with this end and checksum, even if they fail it on the server too.
    Block {
        next_offset: Offset,
        crc: u32,
    },
    /// The next compacted batches of a range of offsets.
    Batches {
        from: Offset,
        before: Offset,
    },
}

impl Want {
    pub(crate) fn encode(self, position: u64) -> Bytes {
        let (kind, fields) = match self {
            Self::Entries { from, before, term } => {
                (1, [from.0, before.0, term.map_or(u64::MAX, |term| term.0)])
            }
            Self::EntriesOrGaps { from, before } => (8, [from.0, before.0, 0]),
            Self::FirstIntact { from, before } => (9, [from.0, before.0, 0]),
            Self::Block { next_offset, crc } => {
                (10, [next_offset.0.cast_unsigned(), crc.into(), 0])
            }
            Self::DamagedEntry(index) => (2, [index.0, 0, 0]),
            Self::States => (3, [0; 3]),
            Self::StateFile(index) => (4, [index.0, 0, 0]),
            Self::Manifest => (5, [0; 3]),
            Self::CompactedFile(id) => (6, [id, 0, 0]),
            Self::Batches { from, before } => {
                (7, [from.0.cast_unsigned(), before.0.cast_unsigned(), 0])
            }
        };

        let mut out = vec![kind];
        for field in fields.into_iter().chain([position]) {
            out.put_u64_le(field);
        }
        out.into()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<(Self, u64)> {
        let kind = bytes.try_get_u8().ok()?;
        let first = bytes.try_get_u64_le().ok()?;
        let second = bytes.try_get_u64_le().ok()?;
        let third = bytes.try_get_u64_le().ok()?;
        let position = bytes.try_get_u64_le().ok()?;

        let want = match kind {
            1 => Self::Entries {
                from: LogIndex(first),
                before: LogIndex(second),
                term: (third != u64::MAX).then_some(Term(third)),
            },
            2 => Self::DamagedEntry(LogIndex(first)),
            3 => Self::States,
            4 => Self::StateFile(LogIndex(first)),
            5 => Self::Manifest,
            6 => Self::CompactedFile(first),
            7 => Self::Batches {
                from: Offset(first.cast_signed()),
                before: Offset(second.cast_signed()),
            },
            8 => Self::EntriesOrGaps {
                from: LogIndex(first),
                before: LogIndex(second),
            },
            9 => Self::FirstIntact {
                from: LogIndex(first),
                before: LogIndex(second),
            },
            10 => Self::Block {
                next_offset: Offset(first.cast_signed()),
                crc: second.try_into().ok()?,
            },
            _ => return None,
        };
        Some((want, position))
    }
}

/// The reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// The server does not have the object intact.
    Lacking,
    /// The server's log starts after the wanted entry.
    Purged,
    Part {
        data: Bytes,
        is_last: bool,
    },
}

impl Reply {
    /// The part of `object` that starts at `position`.
    pub(crate) fn part_of(object: &Bytes, position: u64) -> Self {
        let start = usize::try_from(position).map_or(object.len(), |at| at.min(object.len()));
        let end = object.len().min(start + PART_BYTES);
        Self::Part {
            data: object.slice(start..end),
            is_last: end == object.len(),
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        match self {
            Self::Lacking => vec![STATUS_LACKING].into(),
            Self::Purged => vec![STATUS_PURGED].into(),
            Self::Part { data, is_last } => {
                let status = if *is_last {
                    STATUS_LAST_PART
                } else {
                    STATUS_PART
                };
                [&[status], &data[..]].concat().into()
            }
        }
    }

    pub(crate) fn decode(bytes: &Bytes) -> Self {
        match bytes.first().copied() {
            Some(STATUS_PURGED) => Self::Purged,
            // An empty part that is not the last would be requested forever.
            Some(STATUS_PART) if bytes.len() > 1 => Self::Part {
                data: bytes.slice(1..),
                is_last: false,
            },
            Some(STATUS_LAST_PART) => Self::Part {
                data: bytes.slice(1..),
                is_last: true,
            },
            _ => Self::Lacking,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_replies_keep_their_bytes() {
        let (from, before, term) = (LogIndex(2), LogIndex(3), Some(Term(4)));
        let wants = [
            (Want::Entries { from, before, term }, [2, 3, 4]),
            (Want::DamagedEntry(from), [2, 0, 0]),
            (Want::States, [0; 3]),
            (Want::StateFile(from), [2, 0, 0]),
            (Want::Manifest, [0; 3]),
            (Want::CompactedFile(2), [2, 0, 0]),
            (
                Want::Batches {
                    from: Offset(2),
                    before: Offset(3),
                },
                [2, 3, 0],
            ),
            (Want::EntriesOrGaps { from, before }, [2, 3, 0]),
            (Want::FirstIntact { from, before }, [2, 3, 0]),
            (
                Want::Block {
                    next_offset: Offset(2),
                    crc: 3,
                },
                [2, 3, 0],
            ),
        ];
        for (kind, (want, [first, second, third])) in (1..).zip(wants) {
            let mut bytes = [0; 33];
            (bytes[0], bytes[1], bytes[9], bytes[17], bytes[25]) = (kind, first, second, third, 9);
            assert_eq!(want.encode(9), bytes[..]);
            assert_eq!(Want::decode(&bytes), Some((want, 9)));
            assert_eq!(Want::decode(&bytes[..32]), None);
        }
        let part = |is_last| Reply::Part {
            data: Bytes::from_static(b"x"),
            is_last,
        };
        let replies: [(Reply, &[u8]); 4] = [
            (Reply::Lacking, b"\0"),
            (Reply::Purged, b"\x01"),
            (part(false), b"\x02x"),
            (part(true), b"\x03x"),
        ];
        for (reply, bytes) in replies {
            assert_eq!(reply.encode(), bytes);
            assert_eq!(Reply::decode(&Bytes::from_static(bytes)), reply);
        }
    }
}
