//! Sample messages of the peer protocol.

use super::*;

pub(crate) fn peer_requests() -> Vec<PeerApiRequest> {
    vec![
        PeerApiRequest::Append {
            requests: vec![append(Vec::new()), append(entries())],
        },
        PeerApiRequest::Beat {
            beat: Beat {
                incarnation: Incarnation(4),
                seq: 0,
                claims: vec![Claim {
                    group: RaftGroupId(1000),
                    epoch: LeaderEpoch(3),
                }],
                withdrawn: vec![RaftGroupId(1001)],
            },
        },
        PeerApiRequest::Cluster {
            request: ClusterRequest::ProposeMetadata {
                command: Payload::from(vec![1; 300]),
            },
        },
        PeerApiRequest::Cluster {
            request: ClusterRequest::Transactions {
                calls: transaction_calls(),
                is_relayed: false,
            },
        },
    ]
}

pub(crate) fn peer_responses() -> Vec<PeerApiResponse> {
    vec![
        PeerApiResponse::Append(vec![AppendReply {
            group: RaftGroupId(1000),
            outcome: AppendOutcome::HigherVote(Payload::from(vec![9])),
        }]),
        PeerApiResponse::Beat(BeatReply::Heard),
        PeerApiResponse::Cluster(Ok(ClusterReply::Transactions(vec![
            TransactionReply::Verified(TransactionNumber(9)),
            TransactionReply::Refused(TransactionError::Fenced),
            TransactionReply::Written,
            TransactionReply::Unavailable,
        ]))),
        PeerApiResponse::Beat(BeatReply::Succeeded(vec![Claim {
            group: RaftGroupId(1000),
            epoch: LeaderEpoch(3),
        }])),
    ]
}
