//! One data connection of a link, with the appends that wait for it.
//!
//! Invariants:
//! - Appends leave in the order in which they were added, except that urgent ones overtake records.
//! - `load_bytes` counts an append from its addition until it is released.

use std::collections::VecDeque;
use std::sync::Arc;

use floe_model::RaftGroupId;
use tokio::sync::OwnedSemaphorePermit;

use crate::link::connection::LinkConnection;
use crate::{AppendEntries, AppendReply, LinkError, LinkLimits};

/// An append that waits to be sent.
pub(crate) struct QueuedAppend {
    pub(crate) request: AppendEntries,
    pub(crate) size_bytes: usize,
    pub(crate) waiter: Waiter,
}

impl QueuedAppend {
    /// Whether it belongs to the metadata or to committed offsets.
    pub(crate) fn is_urgent(&self) -> bool {
        self.request.route.group < RaftGroupId::PARTITIONS_FIRST
    }

    pub(crate) fn load(&self) -> AppendLoad {
        AppendLoad {
            group: self.request.route.group,
            size_bytes: self.size_bytes,
        }
    }
}

/// What an append adds to its connection until it has an outcome.
#[derive(Clone, Copy)]
pub(crate) struct AppendLoad {
    pub(crate) group: RaftGroupId,
    pub(crate) size_bytes: usize,
}

type OnReply = Box<dyn FnOnce(Result<AppendReply, LinkError>) + Send>;

/// The caller that waits for an append's reply. If this is dropped without an outcome, the outcome is unknown.
pub(crate) struct Waiter {
    on_reply: Option<OnReply>,
    /// The append's share of the link's memory budget.
    share: Option<OwnedSemaphorePermit>,
}

impl Waiter {
    pub(crate) fn new(on_reply: OnReply, share: OwnedSemaphorePermit) -> Self {
        Self {
            on_reply: Some(on_reply),
            share: Some(share),
        }
    }

    pub(crate) fn complete(mut self, outcome: Result<AppendReply, LinkError>) {
        // The caller may send its next append at once.
        drop(self.share.take());
        if let Some(on_reply) = self.on_reply.take() {
            on_reply(outcome);
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if let Some(on_reply) = self.on_reply.take() {
            on_reply(Err(LinkError::Closed));
        }
    }
}

struct Waiting {
    /// Orders the appends of all connections of the link.
    sequence: u64,
    append: QueuedAppend,
}

/// The sending end of a data connection.
pub(crate) struct DataConnection {
    pub(crate) connection: Arc<LinkConnection>,
    /// The size of the appends that are queued or in flight.
    pub(crate) load_bytes: usize,
    pub(crate) calls_in_flight: usize,
    /// Whether it was needed since the last check for idle connections.
    pub(crate) was_needed: bool,
    urgent: VecDeque<Waiting>,
    records: VecDeque<Waiting>,
    queued_bytes: usize,
}

impl DataConnection {
    pub(crate) fn new(connection: Arc<LinkConnection>) -> Self {
        Self {
            connection,
            load_bytes: 0,
            calls_in_flight: 0,
            was_needed: false,
            urgent: VecDeque::new(),
            records: VecDeque::new(),
            queued_bytes: 0,
        }
    }

    pub(crate) fn push(&mut self, sequence: u64, append: QueuedAppend) {
        self.was_needed = true;
        self.load_bytes += append.size_bytes;
        self.queued_bytes += append.size_bytes;

        let queue = if append.is_urgent() {
            &mut self.urgent
        } else {
            &mut self.records
        };
        queue.push_back(Waiting { sequence, append });
    }

    pub(crate) fn queued_count(&self) -> usize {
        self.urgent.len() + self.records.len()
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    pub(crate) fn has_urgent(&self) -> bool {
        !self.urgent.is_empty()
    }

    /// The sequence number of the append that has waited longest.
    pub(crate) fn oldest(&self) -> Option<u64> {
        let fronts = self.urgent.front().into_iter().chain(self.records.front());
        fronts.map(|waiting| waiting.sequence).min()
    }

    /// Whether the next call would reach one of its size limits.
    pub(crate) fn has_full_call(&self, limits: &LinkLimits) -> bool {
        self.queued_bytes >= limits.call_bytes || self.queued_count() >= limits.call_appends
    }

    /// Takes what fits one call.
    pub(crate) fn take_call(&mut self, limits: &LinkLimits) -> Vec<QueuedAppend> {
        let mut call = Vec::with_capacity(self.queued_count().min(limits.call_appends));
        let mut call_bytes = 0;

        for queue in [&mut self.urgent, &mut self.records] {
            while let Some(next) = queue.front() {
                let grown_bytes = call_bytes + next.append.size_bytes;
                let fits = grown_bytes <= limits.call_bytes && call.len() < limits.call_appends;
                if !fits && !call.is_empty() {
                    break;
                }

                call_bytes = grown_bytes;
                call.extend(queue.pop_front().map(|waiting| waiting.append));
            }
        }

        self.queued_bytes -= call_bytes;
        call
    }

    pub(crate) fn take_all(&mut self) -> Vec<QueuedAppend> {
        self.queued_bytes = 0;
        let all = self.urgent.drain(..).chain(self.records.drain(..));
        all.map(|waiting| waiting.append).collect()
    }
}
