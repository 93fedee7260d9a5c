//! Tracks leadership claims: the groups that this node and each of its peers say they lead.
//!
//! Claims travel in beats, which are numbered per peer. Beat 0 carries all claims and
//! later beats carry only the changes, so thousands of idle groups add no traffic.
//!
//! A claim ends when its node withdraws it or restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{Incarnation, LeaderEpoch, RaftGroupId};
use floe_rpc::{Beat, BeatReply, Claim};

/// How many more changes than claims are kept. Without a limit, every deleted group would leave its withdrawal behind.
const EXTRA_CHANGES_MAX: usize = 1024;

/// The groups that this node claims to lead, with a log of the changes.
#[derive(Debug, Default)]
pub(crate) struct OwnClaims {
    version: u64,
    leading: BTreeMap<RaftGroupId, LeaderEpoch>,
    /// For each value of `version`, the Raft group whose leadership claim changed in that version. Only the newest
    /// change of each group is kept. `changed_at` is the reverse index.
    changes: BTreeMap<u64, RaftGroupId>,
    changed_at: BTreeMap<RaftGroupId, u64>,
    /// The newest version that was dropped from `changes`. A peer that lacks it starts again with beat 0.
    forgotten_version: u64,
}

/// What one peer has been told.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerKnowledge {
    seq: u64,
    version: u64,
}

impl OwnClaims {
    /// Records that this node claims to lead `group` in `epoch`, or withdraws the claim if `epoch` is `None`. Returns
    /// whether anything changed.
    pub(crate) fn set(&mut self, group: RaftGroupId, epoch: Option<LeaderEpoch>) -> bool {
        let before = match epoch {
            Some(epoch) => self.leading.insert(group, epoch),
            None => self.leading.remove(&group),
        };
        if before == epoch {
            return false;
        }
        self.version += 1;
        if let Some(old) = self.changed_at.insert(group, self.version) {
            self.changes.remove(&old);
        }
        self.changes.insert(self.version, group);

        while self.changes.len() > self.leading.len() + EXTRA_CHANGES_MAX
            && let Some((version, oldest)) = self.changes.pop_first()
        {
            self.changed_at.remove(&oldest);
            self.forgotten_version = version;
        }
        true
    }

    /// The leader epoch in which this node claims to lead `group`, if it claims the group.
    pub(crate) fn epoch(&self, group: RaftGroupId) -> Option<LeaderEpoch> {
        self.leading.get(&group).copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.leading.len()
    }

    /// Whether a peer knows all of this node's current leadership claims. `told` describes what the peer has received
    /// so far.
    pub(crate) fn is_known(&self, told: PeerKnowledge) -> bool {
        told.seq > 0 && told.version == self.version
    }

    /// Builds the next beat for a peer. Returns the beat, and what the peer will know of this
    /// node's leadership claims after receiving it.
    pub(crate) fn frame(
        &self,
        mut told: PeerKnowledge,
        incarnation: Incarnation,
    ) -> (Beat, PeerKnowledge) {
        if told.version < self.forgotten_version {
            told = PeerKnowledge::default();
        }

        let (mut claims, mut withdrawn) = (Vec::new(), Vec::new());
        if told.seq == 0 {
            let all = self.leading.iter();
            claims.extend(all.map(|(&group, &epoch)| Claim { group, epoch }));
        } else {
            for &group in self
                .changes
                .range(told.version + 1..)
                .map(|(_, group)| group)
            {
                match self.leading.get(&group) {
                    Some(&epoch) => claims.push(Claim { group, epoch }),
                    None => withdrawn.push(group),
                }
            }
        }
        let beat = Beat {
            incarnation,
            seq: told.seq,
            claims,
            withdrawn,
        };
        let told = PeerKnowledge {
            seq: told.seq + 1,
            version: self.version,
        };
        (beat, told)
    }
}

/// What one peer claims.
#[derive(Debug, Default)]
pub(crate) struct PeerClaims {
    next_seq: u64,
    leading: BTreeMap<RaftGroupId, LeaderEpoch>,
    /// When the peer's last beat was answered.
    answered_at: Option<Duration>,
    /// When a beat from the peer last proved that the peer had received this node's previous reply.
    confirmed_at: Option<Duration>,
}

impl PeerClaims {
    /// Records that this node replies to the peer's liveness message `beat` at `now`. Returns the send time of this
    /// node's previous reply if that reply is now known to have arrived. A peer sends its next beat only after it has
    /// received the previous reply.
    pub(crate) fn answered(
        &mut self,
        beat: &Beat,
        reply: &BeatReply,
        now: Duration,
    ) -> Option<Duration> {
        let before = self.answered_at.replace(now);
        if *reply != BeatReply::Heard || beat.seq == 0 {
            return None;
        }
        self.confirmed_at = Some(now);
        before
    }

    /// When the peer last proved that it receives this node's replies.
    pub(crate) fn confirmed_at(&self) -> Option<Duration> {
        self.confirmed_at
    }

    /// Updates the Raft groups that the peer claims to lead from the liveness message `beat`. Groups that the peer no
    /// longer claims are added to `withdrawn`. The peer withdraws a claim either explicitly or by omitting it from beat
    /// 0, which lists all claims.
    pub(crate) fn take(&mut self, beat: &Beat, withdrawn: &mut Vec<RaftGroupId>) -> BeatReply {
        if beat.seq == 0 {
            let all = beat.claims.iter().map(|claim| (claim.group, claim.epoch));
            let before = std::mem::replace(&mut self.leading, all.collect());
            let lost = before
                .into_keys()
                .filter(|group| !self.leading.contains_key(group));
            withdrawn.extend(lost);
        } else if beat.seq == self.next_seq {
            for claim in &beat.claims {
                self.leading.insert(claim.group, claim.epoch);
            }
            for group in &beat.withdrawn {
                self.leading.remove(group);
                withdrawn.push(*group);
            }
        } else {
            return BeatReply::Restart;
        }
        self.next_seq = beat.seq + 1;
        BeatReply::Heard
    }

    /// The leader epoch in which the peer claims to lead `group`, if it claims the group.
    pub(crate) fn epoch(&self, group: RaftGroupId) -> Option<LeaderEpoch> {
        self.leading.get(&group).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: Incarnation = Incarnation(1);

    fn group(id: u64) -> RaftGroupId {
        RaftGroupId(id)
    }

    #[test]
    fn frame_zero_carries_all_and_later_frames_only_changes() {
        let mut own = OwnClaims::default();
        assert!(own.set(group(1), Some(LeaderEpoch(1))));
        assert!(own.set(group(2), Some(LeaderEpoch(1))));
        assert!(!own.set(group(2), Some(LeaderEpoch(1))));
        let (all, told) = own.frame(PeerKnowledge::default(), ME);
        assert_eq!((all.seq, all.claims.len()), (0, 2));
        let (idle, told) = own.frame(told, ME);
        assert_eq!(
            (idle.seq, idle.claims.len(), idle.withdrawn.len()),
            (1, 0, 0)
        );
        own.set(group(1), None);
        own.set(group(2), Some(LeaderEpoch(3)));
        let (changes, _) = own.frame(told, ME);
        assert_eq!(changes.withdrawn, [group(1)]);
        assert_eq!(changes.claims.len(), 1);
    }

    #[test]
    fn deleted_groups_are_forgotten_and_a_peer_that_missed_them_gets_all_claims() {
        let mut own = OwnClaims::default();
        own.set(group(1), Some(LeaderEpoch(1)));
        own.set(group(2), Some(LeaderEpoch(1)));
        let mut peer = PeerClaims::default();
        let mut lost = Vec::new();
        let (first, outdated) = own.frame(PeerKnowledge::default(), ME);
        peer.take(&first, &mut lost);

        let mut current = outdated;
        for id in 2..3 * EXTRA_CHANGES_MAX as u64 {
            own.set(group(id), Some(LeaderEpoch(1)));
            own.set(group(id), None);

            let (beat, told) = own.frame(current, ME);
            assert_eq!(beat.withdrawn, [group(id)]);
            current = told;
        }
        assert_eq!(own.changed_at.len(), 1 + EXTRA_CHANGES_MAX);

        let (beat, _) = own.frame(outdated, ME);
        assert_eq!(peer.take(&beat, &mut lost), BeatReply::Heard);
        assert_eq!(lost, [group(2)]);
        assert_eq!(peer.epoch(group(1)), Some(LeaderEpoch(1)));
    }

    #[test]
    fn a_missing_frame_asks_for_all_claims_again() {
        let mut own = OwnClaims::default();
        own.set(group(1), Some(LeaderEpoch(1)));
        let mut peer = PeerClaims::default();
        let mut lost = Vec::new();
        let (first, told) = own.frame(PeerKnowledge::default(), ME);
        assert_eq!(peer.take(&first, &mut lost), BeatReply::Heard);
        let (_, told) = own.frame(told, ME);
        let (third, _) = own.frame(told, ME);
        assert_eq!(peer.take(&third, &mut lost), BeatReply::Restart);
        assert_eq!(peer.epoch(group(1)), Some(LeaderEpoch(1)));
        own.set(group(1), None);
        let (again, _) = own.frame(PeerKnowledge::default(), ME);
        assert_eq!(peer.take(&again, &mut lost), BeatReply::Heard);
        assert_eq!(lost, [group(1)]);
    }
}
