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

use super::fetches::Planned;
use super::listing::Listing;
use super::locks::{Errand, Grant};
use crate::connection::Connections;
use crate::error::Cause;
use crate::routing::{ATTEMPT_TIMEOUT, Call};
use crate::{Client, Error};

pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout of a request to a node that has just failed to accept a connection.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_millis(100);
const FETCH_BYTES_MAX: u32 = 4 << 20;

/// A node's answers to errands, in their order.
pub(super) struct Answers(Result<Vec<Result<(), Failure>>, Error>);

impl Answers {
    pub(super) fn get(&self, index: usize) -> Result<(), Error> {
        match self.0.as_ref().map_err(Error::clone)?.get(index) {
            Some(Ok(())) => Ok(()),
            Some(Err(failure)) => Err(Error::refused(failure, None)),
            None => Err(Cause::Answer.into()),
        }
    }
}

pub(super) struct Claimed {
    pub(super) grant: Grant,
    pub(super) answers: Answers,
    pub(super) has_claims: bool,
}

pub(super) struct Fetched {
    pub(super) grant: Grant,
    pub(super) records: Result<QueueRecords, Error>,
}

impl Fetched {
    pub(super) fn has_retries(&self) -> bool {
        let parts = self.records.iter().flat_map(|it| &it.parts);
        parts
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
        planned: Planned,
        listing: &mut Listing<PeerIdentity>,
    ) -> Fetched {
        let mut request = QueueFetch {
            member: self.member.clone(),
            partitions: Vec::new(),
            records_max: planned.records_max as u32,
            bytes_max: FETCH_BYTES_MAX,
            wait_ms_max: planned.wait.as_millis() as u32,
        };
        let Planned {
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
                .fetch(process, request, partitions, |it| send(it, CALL_TIMEOUT))
                .await
        } else {
            *listing = Listing::default();
            request.partitions = partitions.to_vec();
            send(request, UNREACHABLE_TIMEOUT).await
        };
        Fetched { grant, records }
    }

    pub(super) async fn acknowledge(&self, addr: &str, errands: &[Errand]) -> Answers {
        let outcome = |it: &Errand| (it.place.key, it.place.offset, it.outcome.clone());
        let request = QueueAcknowledge {
            member: self.member.clone(),
            outcomes: errands.iter().map(outcome).collect(),
        };

        let ask =
            |call: Call| async move { call.api.queue_acknowledge(call.context, request).await };
        let answers = Answers(self.connections.ask(addr, CALL_TIMEOUT, false, ask).await);
        self.learn_leaders(errands, &answers);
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

    pub(super) async fn claim(&self, addr: &str, errands: &[Errand]) -> Claimed {
        let probed = self.deliveries_max(addr, ATTEMPT_TIMEOUT).await;
        let has_claims = probed.is_ok();
        let grant = self.connect(addr).await;

        let answers = match probed {
            Ok(_) => self.send_claim(addr, errands).await,
            // A renewal shows whether the lock has survived.
            Err(error) if error.is_unsupported() => self.acknowledge(addr, errands).await,
            Err(error) => Answers(Err(error)),
        };
        Claimed {
            grant,
            answers,
            has_claims,
        }
    }

    async fn send_claim(&self, addr: &str, errands: &[Errand]) -> Answers {
        let job = |it: &Errand| ClaimedJob {
            key: it.place.key,
            offset: it.place.offset,
            delivery: it.delivery,
        };
        let request = QueueClaim {
            member: self.member.clone(),
            jobs: errands.iter().map(job).collect(),
        };

        let ask = |call: Call| async move { call.api.queue_claim(call.context, request).await };
        let claimed = self.connections.ask(addr, CALL_TIMEOUT, false, ask).await;
        let answers = Answers(claimed.map(|it| it.results));
        self.learn_leaders(errands, &answers);
        answers
    }

    fn learn_leaders(&self, errands: &[Errand], answers: &Answers) {
        for (errand, answer) in errands.iter().zip(answers.0.iter().flatten()) {
            if let Err(failure) = answer
                && let Some(hint) = &failure.leader
            {
                self.client.core.layouts.learn(errand.place.key, hint);
            }
        }
    }
}
