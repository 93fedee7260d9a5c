//! Checks that a restarted replica still has the votes and entries that it acknowledged.
//!
//! Raft assumes that a replica never loses acknowledged data, but a node can restart on a damaged or outdated disk.
//! After a restart, each replica therefore sends the end position of its log to every other node (*peer*). The peer
//! compares that position with the acknowledgements that it received from the replica before the restart. If the
//! replica had acknowledged more, the peer replies that the replica is damaged. Nodes outside the replica's Raft group
//! are asked too, because an outdated disk may have an outdated list of the group's members.
//!
//! Invariants:
//! - The replica does not vote until every reachable peer has checked its log.
//! - The replica accepts entries, snapshots and vote requests from a peer only after that peer has checked its log.
//! - Each peer checks a log once per restart, even if the peer is removed and added again. A second check would compare
//!   the log end at startup with acknowledgements sent since then, and would wrongly report lost data.

use std::collections::BTreeSet;

use floe_model::{NodeId, RaftGroupId};
use floe_rpc::LogEnd;

use super::Liveness;

impl Liveness {
    /// Whether the local replica of `group` may vote. After a restart, every reachable peer must first check that the
    /// replica's log has lost no acknowledged data. A peer that sends messages but answers no requests is skipped, so
    /// that one wrong address does not block all elections.
    pub(crate) fn may_vote(&self, group: RaftGroupId) -> bool {
        let unchecked_by = |(node, groups): (&NodeId, &BTreeSet<RaftGroupId>)| {
            groups.contains(&group) && self.can_check(*node)
        };
        // A vote must be written to disk before it is sent, so a node cannot vote while its disk hangs.
        let can_persist = !self.is_disk_hanging;
        let is_trusted = !self.is_held() && self.is_start_checked();
        can_persist
            && is_trusted
            && self.groups.contains_key(&group)
            && !self.unchecked.iter().any(unchecked_by)
    }

    /// Whether a check by `node` is worth waiting for.
    ///
    /// A check needs this node's own connection. A peer whose name does not resolve yet cannot be asked, although its
    /// beats count as answers.
    pub(super) fn can_check(&self, node: NodeId) -> bool {
        !self.suspects(node)
            && !self.detector.is_answerless(node)
            && !self.cut_off_peers.contains(&node)
    }

    /// Whether this replica may vote for a candidate on `node`. After a restart, `node` must first check this replica's
    /// log for lost data, even if `node` would otherwise be skipped as unreachable. A check after the vote would
    /// wrongly report lost data.
    pub(crate) fn may_vote_for(&mut self, group: RaftGroupId, node: NodeId) -> bool {
        self.may_vote(group) && self.may_accept_from(group, node)
    }

    /// Whether this replica may accept entries, a snapshot or a vote request from `node`.
    ///
    /// After a restart, `node` must first check that this replica's log has lost no data, and only a known peer can do
    /// that. The metadata group is an exception: it also accepts messages from unknown nodes, without a check, because
    /// this node learns its peers from the metadata.
    pub(crate) fn may_accept_from(&mut self, group: RaftGroupId, node: NodeId) -> bool {
        if self.is_held() || self.must_check_start(node) {
            return false;
        }
        if self.met.contains(&node) {
            return !self.is_unchecked(group, node);
        }
        let view = self.groups.get(&group);
        if view.is_none_or(|view| view.restarted_with.is_none()) {
            return true;
        }
        let is_needed = group == RaftGroupId::METADATA;
        if is_needed {
            self.metadata_accepted_from.insert(node);
        }
        is_needed
    }

    /// Returns up to `max` log end positions to send to `node`. Each is the end, at startup, of a local log that `node`
    /// has not yet checked for lost data.
    ///
    /// While the whole disk may be restored, only the metadata log is checked. Any other log that fails its check is
    /// marked as damaged, and could then no longer serve as the last copy.
    pub(crate) fn logs_to_check(&self, node: NodeId, max: usize) -> Vec<LogEnd> {
        let groups = self.unchecked.get(&node).into_iter().flatten();
        let is_trusted = !self.is_held() && !self.must_check_start(node);
        // The metadata group has the lowest id.
        let groups = groups.take_while(|&&group| is_trusted || group == RaftGroupId::METADATA);
        let ends = groups.filter_map(|group| self.groups.get(group)?.restarted_with);
        ends.take(max).collect()
    }

    /// Whether `node` has yet to check that the local replica of `group` lost no acknowledged data in the restart.
    pub(super) fn is_unchecked(&self, group: RaftGroupId, node: NodeId) -> bool {
        let groups = self.unchecked.get(&node);
        groups.is_some_and(|groups| groups.contains(&group))
    }

    /// Returns the Raft groups for which a reply from `node` to a log check is still relevant. `asked` holds the log
    /// ends that were sent in the request.
    ///
    /// A group is omitted if the local replica no longer reports that log end, or if `node` has already checked it. A
    /// second reply can arrive because the request may be sent again when the connection is replaced.
    pub(crate) fn still_unchecked(&self, node: NodeId, asked: &[LogEnd]) -> Vec<RaftGroupId> {
        let is_open = |end: &&LogEnd| {
            let view = self.groups.get(&end.group);
            view.is_some_and(|view| view.restarted_with == Some(**end))
                && self.is_unchecked(end.group, node)
        };
        asked.iter().filter(is_open).map(|end| end.group).collect()
    }

    pub(crate) fn checked(&mut self, node: NodeId, groups: impl Iterator<Item = RaftGroupId>) {
        for group in groups {
            self.remove_unchecked(node, group);
        }
    }

    /// Requires a new peer to check every log that existed before this process started.
    pub(super) fn check_all_by(&mut self, node: NodeId) {
        let restarted = self.groups.iter();
        let restarted = restarted.filter(|(_, view)| view.restarted_with.is_some());
        let mut groups: BTreeSet<_> = restarted.map(|(group, _)| *group).collect();
        if self.metadata_accepted_from.contains(&node) {
            groups.remove(&RaftGroupId::METADATA);
        }
        if !groups.is_empty() {
            self.unchecked.insert(node, groups);
        }
    }

    /// Requires every peer to check a log that existed before this process started.
    pub(super) fn check_by_all(&mut self, group: RaftGroupId) {
        for node in &self.met {
            self.unchecked.entry(*node).or_default().insert(group);
        }
    }

    pub(super) fn remove_unchecked(&mut self, node: NodeId, group: RaftGroupId) {
        if let Some(groups) = self.unchecked.get_mut(&node) {
            groups.remove(&group);
            if groups.is_empty() {
                self.unchecked.remove(&node);
            }
        }
    }
}
