//! Timeouts and limits of a node's Raft groups.
//!
//! Tests may shorten the defaults. No peer relies on these values, so nodes with different values
//! can run in one cluster.

use std::time::Duration;

use floe_model::{NodeId, NodeUuid};
use floe_rpc::LinkLimits;

use crate::disk;

/// The Raft settings of one node.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    /// This node.
    pub node_id: NodeId,
    /// The interval between the beats that tell each peer that this node is alive.
    pub beat_interval: Duration,
    /// A peer that has sent nothing for this long is suspected of having failed. Time in which this process got no CPU
    /// does not count.
    ///
    /// The metadata group, which uses Raft's election timers, has an election timeout of one to two times this value.
    pub suspect_after: Duration,
    /// A leader that has not reached a majority of its voters for this long stops serving.
    pub fence_after: Duration,
    /// If a write to the node's journal hangs for this long, the node stops leading every Raft group
    /// that can elect another leader. The default leaves the broker time to transfer those leaderships gracefully
    /// first, which interrupts clients less.
    pub disk_hangs_after: Duration,
    /// How long followers wait for a new leader to announce its leadership before they start an
    /// election.
    pub claim_grace: Duration,
    /// A failed election is retried after a random delay of one to two times this value.
    pub election_retry: Duration,
    /// An idle leader sends a heartbeat within this time, to renew its 24-hour lease.
    pub idle_heartbeat: Duration,
    /// The maximum bytes of unanswered proposals in one group.
    pub group_proposal_bytes: usize,
    /// The maximum bytes of unanswered proposals in all partitions of the node together.
    pub node_proposal_bytes: usize,
    /// The maximum unacknowledged bytes of replica recovery per peer. This value divided by the
    /// round-trip time is the highest rate at which a distant replica can catch up.
    pub recovery_window_bytes: usize,
    /// The maximum bytes of appends that are queued for one peer or in flight to it.
    pub link_append_bytes: usize,
    /// A data connection that has this many bytes queued or in flight is filled, and further groups use another.
    pub connection_fill_bytes: usize,
    /// How many connections to the peer port may be in their handshake, if the limit on open files restricts that.
    pub handshakes_max: Option<usize>,
    /// How many entries a partition's leader commits directly before it reports them to openraft. Zero turns direct
    /// commits off.
    pub direct_commit_entries: u64,
    /// A `State` group (metadata or offsets) saves a snapshot after this many entries.
    pub state_entries: u64,
    /// It also saves one after this many bytes of entries, or after the size of its last snapshot if that is more.
    pub state_bytes: u64,
    /// Whether the owner of this node handles restored disks. The node then starts [held](crate::RaftNode::set_held),
    /// waits for the peers' checks of this start, and reports a metadata log that has lost entries instead of marking it
    /// as damaged.
    pub checks_start: bool,
}

// One late beat must neither start an election nor fence a leader.
const _: () = {
    let two_beats_ms = 2 * RaftConfig::BEAT_INTERVAL.as_millis();
    assert!(two_beats_ms <= RaftConfig::SUSPECT_AFTER.as_millis());
    assert!(two_beats_ms <= RaftConfig::FENCE_AFTER.as_millis());
    assert!(two_beats_ms <= RaftConfig::CLAIM_GRACE.as_millis());
};
// A leader that stopped serving before its followers may elect another one would only lengthen the outage.
const _: () = assert!(RaftConfig::SUSPECT_AFTER.as_millis() <= RaftConfig::FENCE_AFTER.as_millis());

impl RaftConfig {
    /// The default of `beat_interval`. Beats cost an idle node CPU time, and three of them still fit into
    /// `SUSPECT_AFTER`.
    pub const BEAT_INTERVAL: Duration = Duration::from_millis(150);
    /// The default of `suspect_after`. A failover from a node that falls silent takes at least this long, but one late
    /// beat must not start an election.
    pub const SUSPECT_AFTER: Duration = Duration::from_millis(500);
    /// The default of `fence_after`. It is a little above `SUSPECT_AFTER`, so a leader serves until its followers may
    /// replace it.
    pub const FENCE_AFTER: Duration = Duration::from_millis(600);
    /// The default of `direct_commit_entries`. A report costs about as much as an ordinary entry, and an election waits
    /// for it.
    pub const DIRECT_COMMIT_ENTRIES: u64 = 1024;
    /// Two beat intervals, because a new leader announces itself in a beat, and one beat may be late.
    const CLAIM_GRACE: Duration = Duration::from_millis(300);
    /// A quarter of the lease, so that the lease survives a lost heartbeat while idle groups stay almost silent.
    pub(crate) const IDLE_HEARTBEAT: Duration = Duration::from_secs(6 * 3600);

    /// The defaults for `node_id`.
    #[must_use]
    pub fn new(node_id: NodeId) -> Self {
        Self {
            node_id,
            beat_interval: Self::BEAT_INTERVAL,
            suspect_after: Self::SUSPECT_AFTER,
            fence_after: Self::FENCE_AFTER,
            disk_hangs_after: disk::HANGING_WRITE,
            claim_grace: Self::CLAIM_GRACE,
            // As long as `CLAIM_GRACE`, so that the winner of the last election can announce itself first.
            election_retry: Duration::from_millis(300),
            idle_heartbeat: Self::IDLE_HEARTBEAT,
            // One partition may take a sixteenth of the node's budget, so a stuck partition does not block the others.
            group_proposal_bytes: 8 << 20,
            node_proposal_bytes: 128 << 20,
            // At a round trip of 100 ms, this allows 160 MiB/s.
            recovery_window_bytes: 16 << 20,
            link_append_bytes: LinkLimits::default().append_bytes,
            connection_fill_bytes: LinkLimits::default().connection_fill_bytes,
            handshakes_max: None,
            direct_commit_entries: Self::DIRECT_COMMIT_ENTRIES,
            // This and `state_bytes` bound the log that a restart replays.
            state_entries: 1000,
            checks_start: false,
            state_bytes: 64 << 20,
        }
    }

    /// How many extra data connections the node opens to all its peers together, and how many it accepts.
    pub(crate) fn extra_connections_max(&self) -> usize {
        // A node with more peers has enough flows to fill its network and its cores anyway.
        const CONNECTIONS_MAX: usize = 16;
        // A connection's read buffer takes up to half of this, so all take at most half as much as one link's appends.
        const BUDGET_BYTES_PER_CONNECTION: usize = 4 << 20;
        // Both directions together then take half as many descriptors as handshakes may.
        const HANDSHAKES_PER_CONNECTION: usize = 4;

        let by_memory = self.link_append_bytes / BUDGET_BYTES_PER_CONNECTION;
        let by_descriptors = self.handshakes_max.unwrap_or(usize::MAX) / HANDSHAKES_PER_CONNECTION;
        CONNECTIONS_MAX.min(by_memory).min(by_descriptors)
    }

    /// The heartbeat interval of a Raft group that uses election timers. After a message from the leader, a follower
    /// grants no vote for the maximum election timeout. More than two heartbeats fit into that time.
    pub(crate) fn heartbeat_interval(&self) -> Duration {
        self.suspect_after * 3 / 5
    }
}

/// The address of a peer, and the id of the disk that the peer must present in the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerAddr {
    /// `host:port` of the peer listener.
    pub addr: String,
    /// An alternative address to try in case the peer has moved, and the id of the disk that the peer must have at that
    /// address.
    pub other_addr: Option<(String, NodeUuid)>,
    /// The id of the peer's disk according to the metadata, or `None` until the cluster is formed. A peer that presents
    /// a different disk id is refused.
    pub node_uuid: Option<NodeUuid>,
}
