//! The causes for which a node refuses a request that can succeed later.
//!
//! The error codes are frozen, so many causes share a code that was chosen for how clients react to it. The message and
//! the metric label say what really happened. The Kafka gateway derives its code from the native one.
//!
//! Invariants:
//! - The code of a cause is retriable, and neither it nor the label changes after a release.
//! - No two causes share a label or a message, and a message fits into a [`FailureDetail::Reason`].

use floe_model::ErrorCode;
use floe_rpc::{Failure, FailureDetail};

/// Declares [`RetryCause`] from rows of the form `Cause: native code, metric label, message;`.
macro_rules! causes {
    ($($cause:ident: $code:ident, $label:literal, $message:literal;)*) => {
        /// Why a request was refused, although the same request can succeed later.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum RetryCause {
            $(#[doc = $message] $cause,)*
        }

        impl RetryCause {
            /// Every cause.
            pub const ALL: &[Self] = &[$(Self::$cause,)*];

            /// The error code that native clients receive.
            #[must_use]
            pub const fn code(self) -> ErrorCode {
                match self {
                    $(Self::$cause => ErrorCode::$code,)*
                }
            }

            /// The label `cause` of `floe_retriable_refusals_total`.
            #[must_use]
            pub const fn label(self) -> &'static str {
                match self {
                    $(Self::$cause => $label,)*
                }
            }

            /// The message for the client.
            #[must_use]
            pub const fn message(self) -> &'static str {
                match self {
                    $(Self::$cause => $message,)*
                }
            }
        }
    };
}

causes! {
    // A limit of the node is reached.
    AboveQuota: Busy, "above_quota",
        "this client is above its quota";
    WriteBacklog: Busy, "write_backlog",
        "the node's journal or the partition's queue of writes is full, because disks or followers cannot keep up";
    ProduceMemoryFull: Busy, "produce_memory_full",
        "other produce requests are using the node's produce memory";
    FetchMemoryFull: Busy, "fetch_memory_full",
        "other responses are using the node's fetch memory";
    TooManyProducers: Busy, "too_many_producers",
        "a replica of the partition has reached its limit on producer state, so new producers must wait";
    TooManyAbortedTransactions: Busy, "too_many_aborted_transactions",
        "a replica of the partition has reached its limit on aborted transactions, so new transactions must wait";
    TooManyWatches: Busy, "too_many_watches",
        "too many requests on this node are waiting for keys to change";
    TooManyShareSessions: Busy, "too_many_share_sessions",
        "the node has too many share sessions";
    TooManyOpenRecords: Busy, "too_many_open_records",
        "the queue has too many open records in this partition; let its consumers finish some";
    CoordinatorQueueFull: Busy, "coordinator_queue_full",
        "too many requests are waiting for the coordinator";
    GroupChangesPending: Busy, "group_changes_pending",
        "too many changes of consumer groups are waiting for the controller";
    StateBudgetReserved: Busy, "state_budget_reserved",
        "changes that are still being committed have reserved the rest of the budget for replicated state";
    TransactionBudgetFull: Busy, "transaction_budget_full",
        "open transactions are using the rest of the budget for replicated state";

    // The topic is changing.
    TopicClosing: Busy, "topic_closing",
        "the topic is closed to producers for its final backup, because it is being deleted or replaced";
    TopicNotReady: NotLeader, "topic_not_ready",
        "the topic is being restored, or was created while the request was waiting";
    SchemaUnconfirmed: Busy, "schema_unconfirmed",
        "the node does not know a record's schema id, and could not ask the controller whether it is new";
    MirrorChanging: Busy, "mirror_changing",
        "the partition has just begun or ceased to follow a mirror";
    MirrorPromoting: Busy, "mirror_promoting",
        "the topic's mirror is being promoted, and the topic accepts producers when that has finished";
    MirrorUnconfirmed: Busy, "mirror_unconfirmed",
        "the topic follows a mirror, and the node could not ask the controller whether it has been promoted";
    RestoreEnded: Busy, "restore_ended",
        "the restore of the topic is no longer running";
    FormerReplicaPresent: Busy, "former_replica_present",
        "the node has not removed its replicas of the deleted topic yet";

    // The partition's leader cannot accept the request yet.
    EarlierBatchMissing: NotLeader, "earlier_batch_missing",
        "the leader is waiting for an earlier batch of this producer";
    EarlierWriteFailed: NotLeader, "earlier_write_failed",
        "an earlier write to the partition has failed, and the leader is waiting for the outcome of the others";
    LeaderEpochChanged: NotLeader, "leader_epoch_changed",
        "the partition had an election while the request was waiting";
    LeadershipUnconfirmed: NotLeader, "leadership_unconfirmed",
        "a majority of the replicas did not confirm that this node still leads the partition";
    NoLeader: NotLeader, "no_leader",
        "the partition has no leader";
    ReplicaDamaged: NotLeader, "replica_damaged",
        "this node's replica is damaged, so another replica is taking over as leader";
    ReplicaClosed: Busy, "replica_closed",
        "this node's replica of the partition was closed while the request was waiting";
    BatchesInFlight: Busy, "batches_in_flight",
        "the end of the log is not settled, because batches are still being committed";
    RemoteRecordsLoading: Busy, "remote_records_loading",
        "the records are being loaded from the bucket";

    // The node's view of the cluster is in doubt.
    MetadataBehind: NotLeader, "metadata_behind",
        "this node's metadata was out of date when the request arrived";
    MetadataUnconfirmed: NotLeader, "metadata_unconfirmed",
        "the node does not know the topic or partition, and could not ask the controller whether it is new";
    AccessChanged: NotLeader, "access_changed",
        "the client's session or permissions changed while the request was waiting";
    TokenKeysNotStored: Busy, "token_keys_not_stored",
        "the node would refuse all tokens after a restart, because the identity provider is unreachable and its keys \
         are not stored; storing them requires feature level 10";

    // A consumer group or its coordinator is changing.
    GroupChanging: CoordinatorLoading, "group_changing",
        "the group's members or its protocol are changing";
    GroupUnsettled: Busy, "group_unsettled",
        "the group is in its first rebalance, or was just deleted as unused";
    MembersBeingRemoved: CoordinatorLoading, "members_being_removed",
        "the group's members are being removed for a reset or a restore";
    CoordinatorUnavailable: CoordinatorLoading, "coordinator_unavailable",
        "a coordinator that the request needs has no leader, or did not respond";
    PartitionUnchecked: CoordinatorLoading, "partition_unchecked",
        "the coordinator must check a partition for lost records, and its replicas did not respond";

    // A transaction is in the way.
    TransactionEnding: Busy, "transaction_ending",
        "the previous transaction is still being completed";
    TransactionUnverified: Busy, "transaction_unverified",
        "the transaction coordinator could not verify the write";
    MarkerPending: Busy, "marker_pending",
        "the partition is still writing the marker of the producer's previous transaction";
    OffsetsStaged: Busy, "offsets_staged",
        "an unfinished transaction has staged offsets of the topic";

    // A queue is changing.
    QueueStarting: Busy, "queue_starting",
        "the partition's leader has not started the queue yet, after an election, a subscription or a reset";
    QueueHandingOver: Busy, "queue_handing_over",
        "the partition's leader is handing the queue's running jobs over to its successor";
    QueueAwaitingClaims: Busy, "queue_awaiting_claims",
        "the partition's new leader is waiting for consumers to claim their running jobs";
    RedriveSettling: Busy, "redrive_settling",
        "another redrive, or the outcome of one of the records, is still being committed";
}

impl RetryCause {
    /// The cause of a failure in its wire form, which has no field for it. A later release may word a message
    /// differently, so use the result only for metrics.
    pub(crate) fn of_failure(failure: &Failure) -> Option<Self> {
        match failure.detail.as_deref()? {
            FailureDetail::ProduceInProgress { .. } => Some(Self::ProduceMemoryFull),
            FailureDetail::Reason(reason) => {
                let mut causes = Self::ALL.iter().copied();
                causes.find(|cause| cause.message() == reason.as_str())
            }
            _ => None,
        }
    }

    /// The label `reason` of `floe_backpressure_total`, if the cause is a limit of the node.
    pub(crate) fn backpressure_reason(self) -> Option<&'static str> {
        match self {
            Self::AboveQuota => Some("quota"),
            Self::ProduceMemoryFull => Some("produce_in_progress"),
            Self::WriteBacklog
            | Self::FetchMemoryFull
            | Self::TooManyProducers
            | Self::TooManyAbortedTransactions
            | Self::TooManyWatches
            | Self::TooManyShareSessions
            | Self::TooManyOpenRecords
            | Self::CoordinatorQueueFull
            | Self::GroupChangesPending
            | Self::StateBudgetReserved
            | Self::TransactionBudgetFull => Some("group_or_store"),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use floe_model::TransactionError;

    use super::*;
    use crate::error::Error;

    #[test]
    fn a_client_receives_each_cause_as_its_retriable_code_and_its_whole_message() {
        for &cause in RetryCause::ALL {
            let failure = Failure::from(Error::Retry(cause));

            assert!(failure.code.is_retriable(), "{cause:?}");
            assert_eq!(failure.code, cause.code());
            assert_eq!(failure.to_string(), cause.message());
        }
    }

    #[test]
    fn a_cause_is_recognized_after_a_peer_has_relayed_it() {
        for &cause in RetryCause::ALL {
            let relayed = Error::FromPeer(Error::Retry(cause).into());

            assert_eq!(relayed.retry_cause(), Some(cause));
        }
    }

    #[test]
    fn no_two_causes_share_a_label() {
        let labels: BTreeSet<_> = RetryCause::ALL.iter().map(|it| it.label()).collect();

        assert_eq!(labels.len(), RetryCause::ALL.len());
    }

    #[test]
    fn refusals_with_a_type_of_their_own_agree_with_their_row() {
        let refusals = [
            Error::Transaction(TransactionError::Concurrent),
            Error::Transaction(TransactionError::CoordinatorUnavailable),
            Error::ProduceBudgetExhausted {
                in_use_bytes: 2,
                limit_bytes: 1,
            },
        ];

        for refusal in refusals {
            let cause = refusal.retry_cause().unwrap();
            let failure = Failure::from(refusal);

            assert_eq!(failure.code, cause.code());
            assert_eq!(RetryCause::of_failure(&failure), Some(cause));
        }
    }
}
