//! Pipelines a leader's appends to one replica over one link.
//!
//! Two kinds of message that openraft would send are avoided:
//! - Entries that the replica is known to have, because it reported the end of its log with its
//!   vote or has acknowledged them. Such entries are neither read from disk nor sent.
//! - Appends that only advance the commit position. At a low, steady rate they would double the
//!   number of messages. They are delayed until new entries can carry the position, or until they
//!   can be sent together with those of other groups. A follower that serves consumers gets them
//!   at once.
//!
//! Invariant: the request stream is dropped together with the reply stream. Otherwise it could keep
//! holding openraft's log reader and stall replication to the replica.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use floe_env::timer_deadline;
use floe_journal::{LogKind, ReadError};
use floe_model::{LogId, LogIndex, Term};
use floe_record::Entry;
use floe_rpc::{Pace, PeerLink};
use futures::future::{BoxFuture, FutureExt as _, OptionFuture};
use futures::stream::{Peekable, Stream, StreamExt as _};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::time::Sleep;

use super::commit_delay::CommitDelay;
use super::{ReplicaClient, RpcResult, unreachable};
use crate::binding::type_config::{LogEntry, RaftVote, Types, from_raft};
use crate::recovery::{Chunk, CommitStall, LaggingReplica, LogGrowth, size_bytes};

/// The maximum number of unacknowledged appends to one follower, for entries that are cached in memory. Appends whose
/// entries are read from disk have a limit in bytes per peer instead.
const WINDOW: usize = 8;
/// Replaces `WINDOW` for a distant follower. Each entry in flight can be followed by an append with a commit position.
const WINDOW_PIPELINING: usize = 2 * Pace::DEPTH_MAX;
/// While the recovery throttle delays entries for a lagging replica, the leader checks at this interval whether it now
/// needs that replica in order to commit. Commits may be waiting meanwhile, so the interval is short.
pub(super) const RECHECK_THROTTLE: Duration = Duration::from_millis(100);
/// A replica lags if it only now gets committed entries of this age. A replica that keeps up gets entries within a few
/// round trips of their commit.
const OVERDUE_MS: i64 = 2000;

type Reply = RpcResult<AppendResult<Types>>;

/// An append as it is sent.
pub(super) struct Append {
    pub(super) vote: RaftVote,
    pub(super) prev: Option<LogId>,
    pub(super) commit: Option<LogId>,
    pub(super) entries: Vec<Entry>,
}

/// An append whose entries are being read.
struct AppendRead {
    append: Append,
    last: LogId,
    chunk: BoxFuture<'static, Result<Chunk, ReadError>>,
    /// The timer for checking whether a throttled read should still be throttled.
    recheck: Option<Pin<Box<Sleep>>>,
}

impl AppendRead {
    /// Starts reading the next chunk of entries for a lagging replica, as soon as the recovery throttle permits. The
    /// chunk ends at `last` or earlier.
    fn new(client: &ReplicaClient, append: Append, last: LogId, is_throttled: bool) -> Self {
        let next = append.prev.map_or(LogIndex(0), |prev| prev.index.next());
        let (store, recovery) = (client.store.clone(), client.recovery.clone());
        let peer = client.location.node_id;
        let chunk = async move {
            let read = |bytes_max| store.read_unread(next..last.index.next(), bytes_max);
            recovery.next_chunk(peer, is_throttled, read).await
        };
        Self {
            append,
            last,
            chunk: chunk.boxed(),
            recheck: is_throttled.then(|| Box::pin(tokio::time::sleep(RECHECK_THROTTLE))),
        }
    }
}

/// One pipelined stream.
pub(super) struct Appends<S: Stream> {
    input: Peekable<S>,
    /// The awaited replies, oldest first. Only the first is polled, so the appends of the others must already be queued.
    in_flight: VecDeque<BoxFuture<'static, Reply>>,
    link: Option<PeerLink>,
    open: bool,
    /// A delayed append that has no entries and only advances the commit position. If new entries are sent first, they
    /// carry the commit position instead.
    commit: Option<Append>,
    /// Expires when `commit` is due. It is reused, because postponing a timer is much cheaper than creating one.
    commit_due: Pin<Box<Sleep>>,
    commit_delay: CommitDelay,
    reading: Option<AppendRead>,
    /// Set while the replica gets records that are overdue, or no longer in memory.
    lagging: Option<LaggingReplica>,
    growth: LogGrowth,
    stall: CommitStall,
}

impl<S> Appends<S>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Unpin,
{
    pub(super) fn new(input: S) -> Self {
        Self {
            input: input.peekable(),
            in_flight: VecDeque::new(),
            link: None,
            open: true,
            commit: None,
            commit_due: Box::pin(tokio::time::sleep(Duration::ZERO)),
            commit_delay: CommitDelay::default(),
            reading: None,
            lagging: None,
            growth: LogGrowth::default(),
            stall: CommitStall::default(),
        }
    }

    /// Sends requests as they come and returns the next reply, in request order.
    pub(super) async fn next_reply(&mut self, client: &ReplicaClient) -> Option<Reply> {
        let link = match &self.link {
            Some(link) => link.clone(),
            None => match client.link_for_stream().await {
                Ok(link) => self.link.insert(link).clone(),
                Err(error) => return Some(Err(error)),
            },
        };

        loop {
            let in_flight = self.in_flight.len();
            let has_room =
                in_flight < WINDOW || (in_flight < WINDOW_PIPELINING && link.is_pipelining());

            tokio::select! {
                biased;
                Some(reply) = OptionFuture::from(self.in_flight.front_mut()) => {
                    drop(self.in_flight.pop_front());
                    return Some(reply);
                }
                request = self.input.next(), if self.open && has_room && self.reading.is_none() => match request {
                    Some(request) => {
                        let is_alone = self.is_last().await;
                        self.take(client, &link, request, is_alone);
                    }
                    None => self.open = false,
                },
                chunk = chunk_of(&mut self.reading), if self.reading.is_some() => match chunk {
                    _ if client.is_obsolete() => return None,
                    Some(Ok(chunk)) => self.send_chunk(client, &link, chunk),
                    Some(Err(error)) => return Some(Err(unreachable(&error))),
                    None => self.recheck_throttle(client),
                },
                () = &mut self.commit_due, if self.commit.is_some() => {
                    if let Some(commit) = self.commit.take() {
                        self.send(client, &link, commit);
                    }
                }
                else => return None,
            }
        }
    }

    /// Handles one request. `is_alone` says that openraft's stream has no other, so the request is a heartbeat or a probe
    /// for the end of the follower's log.
    fn take(
        &mut self,
        client: &ReplicaClient,
        link: &PeerLink,
        request: AppendEntriesRequest<Types>,
        is_alone: bool,
    ) {
        // The new request carries the newest commit position, so discard any delayed append that only carries an older
        // commit position.
        self.commit = None;
        let mut append = Append {
            prev: request.prev_log_id.as_ref().map(from_raft),
            commit: request.leader_commit.as_ref().map(from_raft),
            entries: Vec::new(),
            vote: request.vote,
        };

        let Some(last) = request.entries.last().map(LogEntry::id) else {
            let group = client.route.group;
            let node = client.location.node_id;
            let now = client.clock.now();
            let may_wait = client.store.log().kind() == LogKind::Data && !is_alone;

            if may_wait && !client.readers.exist(group, node, now) {
                let left = self.commit_delay.left(now);
                self.commit_due.as_mut().reset(timer_deadline(left));
                self.commit = Some(append);
            } else if is_alone && self.in_flight.is_empty() {
                self.in_flight
                    .push_back(client.send_heartbeat(link, append));
            } else {
                self.send(client, link, append);
            }
            return;
        };

        // Leave out the entries that the follower is known to have.
        let known = client.known_end(Term(append.vote.leader_id.term));
        append.prev = append.prev.max(known.min(Some(last)));
        let missing = request.entries.into_iter();
        let missing = missing.filter(|entry| Some(entry.id()) > append.prev);
        let entries = missing.map(|entry| entry.into_entry().ok());
        let entries: Option<Vec<_>> = entries.collect();

        let cached = || {
            let entries = client.store.cached(append.prev, last);
            entries.filter(|_| client.is_still_in(Term(append.vote.leader_id.term)))
        };

        match entries.or_else(cached) {
            Some(entries) => {
                append.entries = entries;
                self.growth = LogGrowth::default();
                if is_overdue(client, &append) {
                    self.note_lagging(client, size_bytes(&append.entries));
                } else {
                    self.lagging = None;
                }
                self.commit_delay.note_entries(client.clock.now());
                self.send(client, link, append);
            }
            None => self.read_next(client, append, last),
        }
    }

    fn send_chunk(&mut self, client: &ReplicaClient, link: &PeerLink, chunk: Chunk) {
        let Some(AppendRead { append, last, .. }) = self.reading.take() else {
            return;
        };
        let Chunk {
            entries,
            is_throttled,
            share,
        } = chunk;

        self.note_lagging(client, size_bytes(&entries));
        if !is_throttled {
            self.growth.spend(size_bytes(&entries));
        }

        if !client.is_still_in(Term(append.vote.leader_id.term)) {
            // The term has changed, so the entries that were read may belong to a later leader's
            // log.
            self.open = false;
            return;
        }

        let read = entries.last().map(Entry::log_id);
        if read < Some(last) {
            let rest = Append {
                prev: read,
                entries: Vec::new(),
                ..append
            };
            self.read_next(client, rest, last);
        }

        let reply = client.send(link, Append { entries, ..append });
        let clock = client.clock.clone();
        let sent_at = client.clock.now();
        self.in_flight.push_back(Box::pin(async move {
            let reply = reply.await;
            if reply.is_ok() {
                share.answered(clock.now().saturating_sub(sent_at));
            }
            reply
        }));
    }

    fn read_next(&mut self, client: &ReplicaClient, append: Append, last: LogId) {
        self.note_lagging(client, 0);
        let is_throttled = self.is_throttled(client);
        self.reading = Some(AppendRead::new(client, append, last, is_throttled));
    }

    /// Counts the replica of a partition as lagging, and `sent_bytes` as recovered.
    fn note_lagging(&mut self, client: &ReplicaClient, sent_bytes: u64) {
        if client.store.log().kind() == LogKind::Data {
            let begin = || client.recovery.catch_up.lagging(client.route.group);
            self.lagging.get_or_insert_with(begin).recovered(sent_bytes);
        }
    }

    fn recheck_throttle(&mut self, client: &ReplicaClient) {
        let Some(mut reading) = self.reading.take() else {
            return;
        };
        self.reading = Some(if self.is_throttled(client) {
            reading.recheck = Some(Box::pin(tokio::time::sleep(RECHECK_THROTTLE)));
            reading
        } else {
            AppendRead::new(client, reading.append, reading.last, false)
        });
    }

    /// Whether the next chunk of entries for a lagging replica must wait for the recovery throttle. The logs of
    /// metadata and committed offsets are never throttled, because they are small and everything else depends on them.
    fn is_throttled(&mut self, client: &ReplicaClient) -> bool {
        let log = client.store.log();
        if log.kind() != LogKind::Data || self.growth.covers_chunk(log.size_bytes()) {
            return false;
        }
        client.is_throttled(&mut self.stall)
    }

    /// Whether the request stream has ended after the request that was just taken.
    ///
    /// This never waits. It polls with the task's own waker, so that the stream's channels keep their registrations.
    async fn is_last(&mut self) -> bool {
        poll_fn(|context| {
            let next = Pin::new(&mut self.input).poll_peek(context);
            Poll::Ready(matches!(next, Poll::Ready(None)))
        })
        .await
    }

    fn send(&mut self, client: &ReplicaClient, link: &PeerLink, append: Append) {
        self.in_flight
            .push_back(Box::pin(client.send(link, append)));
    }
}

fn is_overdue(client: &ReplicaClient, append: &Append) -> bool {
    append.entries.first().is_some_and(|first| {
        Some(first.log_id()) <= append.commit
            && first.appended_at_ms.saturating_add(OVERDUE_MS) < client.clock.wall_ms()
    })
}

/// Waits for the chunk of entries that is being read from disk. Returns `None` early when it is time to check whether
/// the read should still be throttled.
async fn chunk_of(reading: &mut Option<AppendRead>) -> Option<Result<Chunk, ReadError>> {
    let Some(AppendRead { chunk, recheck, .. }) = reading else {
        return std::future::pending().await;
    };
    match recheck {
        None => Some(chunk.await),
        Some(recheck) => tokio::select! {
            biased;
            chunk = chunk => Some(chunk),
            () = recheck => None,
        },
    }
}
