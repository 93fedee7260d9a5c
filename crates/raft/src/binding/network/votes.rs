//! Asks a remote replica for its vote, and notes what a granted vote proves about its log.

use floe_model::{LogId, Term};
use floe_rpc::VoteReply;
use openraft::RPCTypes;
use openraft::anyerror::AnyError;
use openraft::network::RPCOption;
use openraft::raft::{VoteRequest, VoteResponse};

use super::replies::{failed, read_vote, stale_acknowledgement, unreachable};
use super::{CONTROL_TIMEOUT, ReplicaClient, RpcResult};
use crate::binding::group_tasks::disk_patience;
use crate::binding::layout;
use crate::binding::type_config::{Types, from_raft, to_raft};

impl ReplicaClient {
    pub(super) async fn ask(
        &self,
        request: VoteRequest<Types>,
        option: RPCOption,
        pre_vote: bool,
    ) -> RpcResult<VoteResponse<Types>> {
        let message = floe_rpc::VoteRequest {
            route: self.route,
            vote: layout::encode_vote(&request.vote).into(),
            last_log_id: request.last_log_id.as_ref().map(from_raft),
            leadership_transfer: request.leadership_transfer_from.is_some(),
        };

        // A restarted replica may request votes only after its peers have checked that its log has lost no data.
        // Openraft's election timer does not know this rule, so enforce it here.
        if !(self.may_request_votes)(self.location.node_id) {
            return Err(unreachable(&AnyError::error("log check pending")));
        }

        let timeout = option.hard_ttl().max(CONTROL_TIMEOUT) + disk_patience();
        let term = Term(request.vote.leader_id.term);
        let asked = self.acknowledged.ask(self.route.to);
        let link = self.link()?;

        let reply = if pre_vote {
            let call = link.control(timeout, |api, ctx| async move {
                api.pre_vote(ctx, message).await
            });
            call.await
        } else {
            let call = link.control(
                timeout,
                |api, ctx| async move { api.vote(ctx, message).await },
            );
            call.await
        };

        match reply.map_err(|error| failed(&error, RPCTypes::Vote, self.route, timeout))? {
            VoteReply::Voted {
                vote,
                granted,
                last_log_id,
            } => {
                let vote = read_vote(&vote)?;
                if granted && !pre_vote {
                    let shared = last_log_id.filter(|end| self.has_in_term(*end, term));
                    let to = self.route.to;
                    if !self.acknowledged.note_vote(to, asked, term, shared) {
                        return Err(stale_acknowledgement());
                    }
                }
                Ok(VoteResponse::new(vote, last_log_id.map(to_raft), granted))
            }
            reply @ (VoteReply::UnknownReplica | VoteReply::MayNotVote) => {
                Err(unreachable(&AnyError::error(format!("{reply:?}"))))
            }
        }
    }

    /// Whether the local log has the entry `id` and this replica is still in `term`. If so, any other log with that
    /// entry is identical to the local log up to that entry (Raft paper, section 5.3).
    fn has_in_term(&self, id: LogId, term: Term) -> bool {
        self.store.log().log_id_at(id.index) == Some(id) && self.is_still_in(term)
    }
}
