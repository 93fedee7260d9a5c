//! The messages of `floe cluster recover`, which continues the Raft groups that have lost their majority.

use floe_model::{NodeId, Offset};

use crate::CopyOf;
use crate::tagged::declaration::{tagged_enum, tagged_message};

tagged_message! {
    /// A request to list, or to recover, the partitions and coordinators that have lost their majority.
    #[non_exhaustive]
    pub struct RecoverCluster {
        /// Whether to act. Otherwise nothing changes.
        1 critical accepts_loss: bool,
        /// Unreachable nodes that are off, and whose disks are gone for good.
        2 critical lost_nodes: Vec<NodeId>,
        /// Whether to ignore the backups, because the bucket is lost too.
        3 critical without_bucket: bool,
    }
}

tagged_message! {
    /// What a recovery does, or would do.
    #[non_exhaustive]
    pub struct RecoveryPlan {
        /// The nodes whose disks it gives up: the named ones, and those whose replacement waits for consent.
        1 optional lost_nodes: Vec<NodeId>,
        /// The partitions and coordinators without a majority. A long list is truncated, and begins with the worst cases.
        2 optional groups: Vec<GroupRecovery>,
        /// How many there are in all.
        3 optional groups_total: u64,
        /// How many of them cannot be recovered yet.
        4 optional blocked_total: u64,
        /// How many of them an earlier request has begun to recover.
        5 optional running_total: u64,
    }
}

tagged_message! {
    /// How one partition or coordinator continues.
    #[non_exhaustive]
    pub struct GroupRecovery {
        /// The partition or coordinator.
        1 optional of: Option<CopyOf>,
        /// Where its log comes from.
        2 optional origin: RecoveryOrigin,
        /// The node on which it continues, unless it is blocked.
        3 optional node: Option<NodeId>,
        /// Whether an earlier request has begun its recovery. Only the kind of its origin is known then.
        4 optional is_running: bool,
    }
}

tagged_enum! {
    /// Where the log of a recovered partition or coordinator comes from.
    #[non_exhaustive]
    pub enum RecoveryOrigin {
        /// The best surviving replica.
        1 Replica(RecoveredLog),
        /// The newest backup, which has more than any replica.
        2 Backup(RecoveredLog),
        /// Nothing has survived.
        3 Empty,
        /// It cannot be decided yet, because some replicas are neither usable nor lost.
        4 Blocked(RecoveryBlockers),
    }
}

tagged_message! {
    /// What a replica or a backup has. Coordinators have no offsets.
    #[non_exhaustive]
    pub struct RecoveredLog {
        /// The end of the log. Later records are lost.
        1 optional end: Option<Offset>,
        /// Below this offset, no acknowledged record is lost.
        2 optional confirmed_end: Option<Offset>,
        /// When it was last written, in milliseconds since the Unix epoch. Later writes are lost.
        3 optional at_ms: Option<i64>,
    }
}

tagged_message! {
    /// The replicas that may have the best log, but cannot be used.
    #[non_exhaustive]
    pub struct RecoveryBlockers {
        /// These nodes must be started, or named as lost.
        1 optional unreachable: Vec<NodeId>,
        /// These nodes have a replica that is damaged, outdated or not open yet.
        2 optional unusable: Vec<NodeId>,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use floe_model::to_hex;

    use super::*;
    use crate::tagged::Tagged;
    use crate::wire;

    #[test]
    fn golden_bytes() {
        let request = RecoverCluster {
            accepts_loss: true,
            lost_nodes: vec![NodeId(2)],
            without_bucket: true,
        };
        let log = RecoveredLog {
            end: Some(Offset(9)),
            confirmed_end: Some(Offset(8)),
            at_ms: Some(7),
        };
        let blockers = RecoveryBlockers {
            unreachable: vec![NodeId(5)],
            unusable: vec![NodeId(6)],
        };
        let origins = [
            RecoveryOrigin::Replica(log),
            RecoveryOrigin::Backup(RecoveredLog::default()),
            RecoveryOrigin::Empty,
            RecoveryOrigin::Blocked(blockers),
        ];
        let groups = origins.map(|origin| GroupRecovery {
            of: Some(CopyOf::Coordinator(3)),
            origin,
            node: Some(NodeId(4)),
            is_running: true,
        });
        let plan = RecoveryPlan {
            lost_nodes: vec![NodeId(2)],
            groups: groups.into(),
            groups_total: 4,
            blocked_total: 1,
            running_total: 3,
        };

        let encoded = [
            wire::encode(&Tagged::new(&request)),
            wire::encode(&Tagged::new(&plan)),
        ];
        let encoded = encoded.map(|bytes| to_hex(&bytes.unwrap()));
        assert_eq!(
            encoded,
            [
                "010a03010105020102070101",
                "01630202010204541b0203010103040d0102020112040201100602010e060201040801010f020301010304010206020104080101\
                 0f0203010103040103060201040801011702030101030409040202010504020106060201040801010601040801010a0103"
            ]
        );
        assert_eq!(Tagged::new(&plan).read().unwrap(), plan);
    }
}
