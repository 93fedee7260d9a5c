//! Converts the replies of a remote replica, and the failures of its link, to openraft's results and errors.

use std::time::Duration;

use floe_rpc::{AppendOutcome, AppendReply, LinkError, Route};
use openraft::RPCTypes;
use openraft::anyerror::AnyError;
use openraft::errors::{RPCError, StreamingError, Timeout, Unreachable};
use openraft::raft::{AppendError, AppendResult};

use super::RpcResult;
use crate::binding::layout;
use crate::binding::type_config::{RaftLogId, RaftVote, Types, to_raft};

pub(super) fn append_result(
    reply: Result<AppendReply, LinkError>,
    prev: Option<RaftLogId>,
    last: Option<RaftLogId>,
) -> RpcResult<AppendResult<Types>> {
    let refused = |outcome: &AppendOutcome| unreachable(&AnyError::error(format!("{outcome:?}")));
    match reply.map_err(|error| unreachable(&error))?.outcome {
        AppendOutcome::Appended => Ok(Ok(last)),
        AppendOutcome::AppendedUpto(upto) => Ok(Ok(upto.map(to_raft))),
        AppendOutcome::Conflict => match prev {
            Some(log_id) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            None => Err(refused(&AppendOutcome::Conflict)),
        },
        AppendOutcome::HigherVote(vote) => Ok(Err(AppendError::HigherVote(read_vote(&vote)?))),
        outcome @ (AppendOutcome::UnknownReplica
        | AppendOutcome::Damaged
        | AppendOutcome::Busy
        | AppendOutcome::Stopped) => Err(refused(&outcome)),
    }
}

pub(super) fn read_vote(bytes: &[u8]) -> RpcResult<RaftVote> {
    layout::decode_vote(bytes).map_err(|error| unreachable(&error))
}

pub(super) fn unreachable(error: &(impl std::error::Error + 'static)) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(error))
}

/// The error for an acknowledgement that the replica sent before it restarted. The acknowledged
/// data may have been lost.
pub(super) fn stale_acknowledgement() -> RPCError<Types> {
    unreachable(&AnyError::error(
        "stale acknowledgement from before a restart",
    ))
}

pub(super) fn failed(
    error: &LinkError,
    action: RPCTypes,
    route: Route,
    timeout: Duration,
) -> RPCError<Types> {
    match error {
        LinkError::Timeout => RPCError::Timeout(Timeout {
            action,
            id: route.from.0,
            target: route.to.0,
            timeout,
        }),
        error => unreachable(error),
    }
}

pub(super) fn streaming(error: RPCError<Types>) -> StreamingError<Types> {
    match error {
        RPCError::Timeout(timeout) => StreamingError::Timeout(timeout),
        RPCError::Unreachable(unreachable) => StreamingError::Unreachable(unreachable),
        RPCError::Network(network) => StreamingError::Network(network),
        RPCError::RemoteError(error) => {
            StreamingError::Unreachable(Unreachable::new(&AnyError::error(error)))
        }
    }
}
