//! The requests that a queue consumer sends to the leaders of its partitions.
//!
//! Invariant: a claim uses the connection that holds the locks only after the node has answered one on another connection,
//! because a node of an older release would close it.

use std::sync::Arc;
use std::time::Duration;

use floe_rpc::{
    ClaimedJob, Failure, PeerIdentity, QueueAcknowledge, QueueClaim, QueueFetch, QueueMember,
    QueueRecords,
};

use super::fetches::PlannedFetch;
use super::listing::Listing;
use super::locks::{Grant, LockOperation};
use crate::connection::Connections;
use crate::error::Cause;
use crate::routing::{ATTEMPT_TIMEOUT, Call};
use crate::{Client, Error};

pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout of a request to a node that has just failed to accept a connection.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_millis(100);
const FETCH_BYTES_MAX: u32 = 4 << 20;

/// A node's answers to operations, in their order.
pub(super) struct Answers(Result<Vec<Result<(), Failure>>, Error>);

impl Answers {
    pub(super) fn get(&self, index: usize) -> Result<(), Error> {
        let results = self.0.as_ref().map_err(Error::clone)?;
        match results.get(index) {
            Some(Ok(())) => Ok(()),
            Some(Err(failure)) => Err(Error::refused(failure, None)),
            None => Err(Cause::Answer.into()),
        }
    }
}

pub(super) struct Claimed {
    pub(super) grant: Grant,
    pub(super) answers: Answers,
    pub(super) supports_claims: bool,
}

pub(super) struct Fetched {
    pub(super) grant: Grant,
    pub(super) records: Result<QueueRecords, Error>,
}

impl Fetched {
    pub(super) fn has_retries(&self) -> bool {
        let Ok(records) = &self.records else {
            return false;
        };

        records
            .parts
            .iter()
            .filter_map(|(_, part)| part.as_ref().ok())
            .flat_map(|part| &part.locked)
            .any(|(_, delivery)| *delivery > 1)
    }
}

/// One consumer's connections to the leaders.
pub(super) struct Leaders {
    client: Client,
    connections: Connections,
    pub(super) member: QueueMember,
}

impl Leaders {
    pub(super) fn new(client: Client, member: QueueMember) -> Self {
        Self {
            connections: Connections::new(Arc::clone(&client.core.dialler)),
            client,
            member,
        }
    }

    async fn connect(&self, addr: &str) -> Grant {
        let connection = self.connections.get_within(addr, ATTEMPT_TIMEOUT).await;
        Grant {
            addr: addr.into(),
            connection: connection.ok().map(Arc::new),
        }
    }

    pub(super) async fn fetch(
        &self,
        planned: PlannedFetch,
        listing: &mut Listing<PeerIdentity>,
    ) -> Fetched {
        let mut request = QueueFetch {
            member: self.member.clone(),
            partitions: Vec::new(),
            records_max: planned.records_max as u32,
            bytes_max: FETCH_BYTES_MAX,
            wait_ms_max: planned.wait.as_millis() as u32,
        };
        let PlannedFetch {
            addr, partitions, ..
        } = planned;
        let send = |request, timeout| {
            let ask = |call: Call| async move { call.api.queue_fetch(call.context, request).await };
            self.connections.ask(&addr, timeout, false, ask)
        };

        let grant = self.connect(&addr).await;
        let records = if let Some(connection) = &grant.connection {
            let process = connection.server().clone();
            listing
                .fetch(process, request, partitions, |request| {
                    send(request, CALL_TIMEOUT)
                })
                .await
        } else {
            *listing = Listing::default();
            request.partitions = partitions.to_vec();
            send(request, UNREACHABLE_TIMEOUT).await
        };
        Fetched { grant, records }
    }

    pub(super) async fn acknowledge(&self, addr: &str, operations: &[LockOperation]) -> Answers {
        let outcome = |operation: &LockOperation| {
            (
                operation.record_id.key,
                operation.record_id.offset,
                operation.outcome.clone(),
            )
        };
        let request = QueueAcknowledge {
            member: self.member.clone(),
            outcomes: operations.iter().map(outcome).collect(),
        };

        let ask =
            |call: Call| async move { call.api.queue_acknowledge(call.context, request).await };
        let answers = Answers(self.connections.ask(addr, CALL_TIMEOUT, false, ask).await);
        self.learn_leaders(operations, &answers);
        answers
    }

    /// Asks for the queue's delivery limit, with a claim of no records.
    pub(super) async fn deliveries_max(&self, addr: &str, timeout: Duration) -> Result<u16, Error> {
        let ask = |call: Call| {
            let request = QueueClaim {
                member: self.member.clone(),
                jobs: Vec::new(),
            };
            async move { call.api.queue_claim(call.context, request).await }
        };

        let claimed = self.client.ask_once(addr, timeout, ask).await?;
        Ok(claimed.deliveries_max)
    }

    pub(super) async fn claim(&self, addr: &str, operations: &[LockOperation]) -> Claimed {
        let probed = self.deliveries_max(addr, ATTEMPT_TIMEOUT).await;
        let supports_claims = probed.is_ok();
        let grant = self.connect(addr).await;

        let answers = match probed {
            Ok(_) => self.send_claim(addr, operations).await,
            // A renewal shows whether the lock has survived.
            Err(error) if error.is_unsupported() => self.acknowledge(addr, operations).await,
            Err(error) => Answers(Err(error)),
        };
        Claimed {
            grant,
            answers,
            supports_claims,
        }
    }

    async fn send_claim(&self, addr: &str, operations: &[LockOperation]) -> Answers {
        let job = |operation: &LockOperation| ClaimedJob {
            key: operation.record_id.key,
            offset: operation.record_id.offset,
            delivery: operation.delivery,
        };
        let request = QueueClaim {
            member: self.member.clone(),
            jobs: operations.iter().map(job).collect(),
        };

        let ask = |call: Call| async move { call.api.queue_claim(call.context, request).await };
        let claimed = self.connections.ask(addr, CALL_TIMEOUT, false, ask).await;
        let answers = Answers(claimed.map(|reply| reply.results));
        self.learn_leaders(operations, &answers);
        answers
    }

    /// Updates the cached metadata with the leaders that refusals name.
    fn learn_leaders(&self, operations: &[LockOperation], answers: &Answers) {
        let Answers(Ok(results)) = answers else {
            return;
        };

        for (operation, answer) in operations.iter().zip(results) {
            if let Err(failure) = answer
                && let Some(hint) = &failure.leader
            {
                self.client
                    .core
                    .layouts
                    .learn(operation.record_id.key, hint);
            }
        }
    }
}
