//! Authorizes and serves native fetch requests, which list either all partitions or the changes to a session.
//!
//! Invariant: each partition is authorized separately, so a denial does not fail the others.

use std::pin::pin;

use floe_access::Operation;
use floe_model::{LeaderEpoch, Offset};
use floe_rpc::{self as wire, Failure, FetchPartReply, PartitionKey, SessionFetch, SessionRecords};

use crate::error::Error;
use crate::features::fetch::{
    Admission, Fetch, FetchOptions, FetchPart, FetchProtocol, FetchSession, Source,
};
use crate::native::authorization::ClientService;

impl FetchProtocol for ClientService {
    type Wanted = FetchPart;
    type Fault = Error;

    async fn admit(&self, parts: Vec<FetchPart>) -> Vec<Admission<Error>> {
        if self.is_free() {
            return parts.into_iter().map(Admission::Granted).collect();
        }

        let ids = parts.iter().map(|part| part.key.topic_id).collect();
        let refused = self.refused_topics(Operation::Read, ids).await;
        let decide = |part: FetchPart| match refused.get(&part.key.topic_id) {
            Some(error) => Admission::Refused(error.clone()),
            None => Admission::Granted(part),
        };
        parts.into_iter().map(decide).collect()
    }
}

impl ClientService {
    pub(super) async fn read_batches(
        &self,
        request: wire::Fetch,
    ) -> Result<Vec<FetchPartReply>, Failure> {
        let request = Fetch::from(request);
        let options = request.options(Source::Leader);
        let listed = request.parts.iter().map(|part| part.key).collect();

        let mut session = self.fetch_sessions.take_for(request.parts);
        let parts = self.read_session(&mut session, options, listed).await?;

        self.for_all()
            .keep_fetch_session(&self.fetch_sessions, None, session);
        Ok(parts)
    }

    pub(super) async fn read_changes(
        &self,
        request: SessionFetch,
    ) -> Result<SessionRecords, Failure> {
        // Every client that knows this request accepts large frames.
        self.frame_limit.raise();

        let mut session = match self.fetch_sessions.take(request.session_id) {
            _ if request.is_new => FetchSession::default(),
            Some(session) => session,
            None => return Ok(SessionRecords::default()),
        };

        let changes = Fetch::from(request.changes);
        let options = changes.options(Source::Leader);
        let listed: Vec<_> = changes.parts.iter().map(|part| part.key).collect();
        // A listed partition starts afresh, so that the response has its bounds.
        for key in request.forgotten.iter().chain(&listed) {
            session.forget(key);
        }
        for part in changes.parts {
            session.set(part);
        }

        let parts = self.read_session(&mut session, options, listed).await?;

        let id = Some(request.session_id);
        let is_kept = self
            .for_all()
            .keep_fetch_session(&self.fetch_sessions, id, session);
        Ok(SessionRecords { is_kept, parts })
    }

    /// `listed` are the partitions of the request, which are refused if the user is deleted during the wait.
    async fn read_session(
        &self,
        session: &mut FetchSession<FetchPart>,
        options: FetchOptions,
        listed: Vec<PartitionKey>,
    ) -> Result<Vec<FetchPartReply>, Failure> {
        // The broker has each partition authorized by `admit` before it reads it.
        let broker = self.for_all();
        if let Err(error) = broker.core().check_serving() {
            broker.core().metrics.failed("fetch", &error);
            return Err(error.into());
        }

        let mut replies = Vec::with_capacity(listed.len());
        let fetching = pin!(async move {
            let reads = broker.fetch_in_session(self, session, options).await;
            session.respond(reads, |part, result| {
                replies.push(match result {
                    Ok(read) => read.into(),
                    Err(error) => refuse(part.key, error.into()),
                });
            });
            Ok(replies)
        });
        self.while_readable(listed, fetching, refuse).await
    }
}

fn refuse(key: PartitionKey, failure: Failure) -> FetchPartReply {
    FetchPartReply {
        key,
        log_start_offset: Offset(0),
        high_watermark: Offset(0),
        leader_epoch: LeaderEpoch(-1),
        outcome: Err(failure),
    }
}
