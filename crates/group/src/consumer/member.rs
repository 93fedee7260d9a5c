//! The coordinator's state for one member of a group with server-side assignment.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::{MemberRecord, TopicIdPartition, TopicName};

use super::census::Census;
use super::classic_members::ClassicState;
use super::profile::Profile;
use super::{Heartbeat, InvalidPattern, STATIC_LEAVE_EPOCH, TopicPattern};
use crate::{Assignor, Client, Topics, client};

/// Approximate upper bound on the bytes of the ids, epochs, timeouts and lengths in a member's record.
pub(super) const FIXED_BYTES: usize = 160;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) client: Client,
    /// `None` unless the member sends classic requests.
    pub(super) classic: Option<ClassicState>,
    pub(super) rack: Option<String>,
    pub(super) topics: BTreeSet<TopicName>,
    pub(super) pattern: Option<TopicPattern>,
    pub(super) assignor: Option<Assignor>,
    pub(super) epoch: i32,
    /// The member's epoch before the current one. A member that missed a heartbeat response still sends this
    /// epoch.
    pub(super) previous_epoch: i32,
    /// The partitions assigned to the member. If the member uses Floe's own (native) protocol, this set also
    /// includes the partitions that are being revoked.
    pub(super) assigned: BTreeSet<TopicIdPartition>,
    /// For each partition that the member holds, the epoch in which the member received that partition. After a
    /// coordinator failover, each entry is instead the epoch with which the member was restored.
    pub(super) since: BTreeMap<TopicIdPartition, i32>,
    /// The partitions that the member was told to release, and for which it can still commit.
    pub(super) revoking: BTreeSet<TopicIdPartition>,
    /// The member's target assignment.
    pub(super) target: BTreeSet<TopicIdPartition>,
    pub(super) last_seen_ms: u64,
    /// The time at which the member was told to release the partitions in `revoking`.
    pub(super) revoking_since_ms: u64,
    /// The assigned partitions that a KIP-848 member has yet to report as owned. This is not stored, because members send
    /// a full heartbeat to a new coordinator.
    pub(super) unreported: BTreeSet<TopicIdPartition>,
    /// The last time at which `unreported` was empty.
    pub(super) reported_at_ms: u64,
}

impl Member {
    /// Creates a member with no subscription and no partitions.
    pub(super) fn new(now_ms: u64) -> Self {
        Self {
            client: Client::default(),
            classic: None,
            rack: None,
            topics: BTreeSet::new(),
            pattern: None,
            assignor: None,
            epoch: 0,
            previous_epoch: 0,
            assigned: BTreeSet::new(),
            since: BTreeMap::new(),
            revoking: BTreeSet::new(),
            target: BTreeSet::new(),
            last_seen_ms: now_ms,
            revoking_since_ms: now_ms,
            unreported: BTreeSet::new(),
            reported_at_ms: now_ms,
        }
    }

    /// Restores a member from its record in the cluster metadata. Also returns the epoch in which the member's
    /// target assignment was computed. Returns `None` if the record cannot be decoded, in which case the member
    /// must rejoin.
    pub(super) fn restored(
        record: &MemberRecord,
        session_timeout_ms: u32,
        census: &Census,
        now_ms: u64,
    ) -> Option<(Self, i32)> {
        let profile = Profile::decode(&record.subscription).ok()?;
        let pattern = profile.pattern.as_deref().map(|text| census.pattern(text));

        let mut client = Client::restored(record, profile.client_id, profile.client_host);
        if profile.classic_protocols.is_none() {
            client.session_timeout_ms = session_timeout_ms;
        }

        let mut member = Self {
            client,
            classic: profile.classic_protocols.map(ClassicState::new),
            rack: profile.rack,
            topics: profile.topics,
            pattern: pattern.transpose().ok()?,
            assignor: profile.assignor,
            epoch: record.member_epoch,
            previous_epoch: profile.previous_epoch,
            assigned: profile.assigned.partitions(),
            revoking: profile.revoking.partitions(),
            target: profile.target.partitions(),
            ..Self::new(now_ms)
        };
        member.date_partitions();
        Some((member, profile.target_epoch))
    }

    /// The partitions that the member is assigned or has yet to release.
    pub(super) fn held(&self) -> impl Iterator<Item = TopicIdPartition> {
        self.assigned.union(&self.revoking).copied()
    }

    /// Updates the `since` map: records the member's current epoch for each newly assigned partition, and
    /// removes the entries of the partitions that the member has released.
    pub(super) fn date_partitions(&mut self) {
        let held: BTreeSet<_> = self.held().collect();
        self.since.retain(|id, _| held.contains(id));
        for id in held {
            self.since.entry(id).or_insert(self.epoch);
        }
    }

    /// Whether the member has held all of `partitions` since `epoch` or earlier.
    pub(super) fn has_had(&self, partitions: &[TopicIdPartition], epoch: i32) -> bool {
        let since = |id| self.since.get(id).copied();
        let mut since = partitions.iter().map(since);
        since.all(|since| since.is_some_and(|since| since <= epoch))
    }

    pub(super) fn record(&self, target_epoch: i32) -> MemberRecord {
        let profile = Profile {
            client_id: self.client.client_id.clone(),
            client_host: self.client.client_host.clone(),
            rack: self.rack.clone(),
            topics: self.topics.clone(),
            pattern: self.pattern.as_ref().map(|one| one.as_str().to_owned()),
            assignor: self.assignor,
            previous_epoch: self.previous_epoch,
            target_epoch,
            assigned: (&self.assigned).into(),
            revoking: (&self.revoking).into(),
            target: (&self.target).into(),
            classic_protocols: self.classic.as_ref().map(|it| it.protocols.clone()),
        };
        self.client.record(profile.encode(), self.epoch)
    }

    /// Whether [`Self::update`] would change the member.
    pub(super) fn is_changed_by(&self, beat: &Heartbeat) -> bool {
        fn differs<T: Copy + PartialEq>(given: Option<T>, own: Option<T>) -> bool {
            given.is_some() && given != own
        }

        let client = &self.client;
        let pattern = self.pattern.as_ref().map_or("", TopicPattern::as_str);
        differs(beat.pattern.as_deref(), Some(pattern))
            || differs(beat.topics.as_ref(), Some(&self.topics))
            || differs(beat.assignor, self.assignor)
            || differs(beat.rebalance_timeout_ms, Some(client.rebalance_timeout_ms))
            || differs(beat.instance_id.as_ref(), client.instance_id.as_ref())
            || differs(beat.rack.as_ref(), self.rack.as_ref())
            || beat.client_id != client.client_id
            || beat.client_host != client.client_host
    }

    /// Updates the stored details of the member from a heartbeat.
    pub(super) fn update(
        &mut self,
        beat: &Heartbeat,
        census: &Census,
    ) -> Result<(), InvalidPattern> {
        match beat.pattern.as_deref() {
            None => {}
            Some("") => self.pattern = None,
            Some(text) => self.pattern = Some(census.pattern(text)?),
        }
        if let Some(topics) = &beat.topics {
            self.topics.clone_from(topics);
        }
        self.assignor = beat.assignor.or(self.assignor);

        let client = &mut self.client;
        if let Some(rebalance_timeout_ms) = beat.rebalance_timeout_ms {
            client.rebalance_timeout_ms = rebalance_timeout_ms;
        }
        if beat.instance_id.is_some() {
            client.instance_id.clone_from(&beat.instance_id);
        }
        client.client_id.clone_from(&beat.client_id);
        client.client_host.clone_from(&beat.client_host);
        if beat.rack.is_some() {
            self.rack.clone_from(&beat.rack);
        }
        Ok(())
    }

    /// Prepares the member for a join, in which an omitted field means none instead of unchanged.
    pub(super) fn forget_subscription(&mut self) {
        self.topics.clear();
        self.pattern = None;
        self.assignor = None;
        self.rack = None;
        self.classic = None;
    }

    /// Ends the member's epoch, because it has joined again and holds nothing.
    pub(super) fn start_over(&mut self) {
        self.epoch = 0;
        self.previous_epoch = 0;
        self.since.clear();
        self.unreported.clear();
        self.revoking.clear();
    }

    /// Whether both have the same topics, pattern and preferred assignor.
    pub(super) fn subscribes_like(&self, other: &Self) -> bool {
        self.topics == other.topics
            && self.pattern == other.pattern
            && self.assignor == other.assignor
    }

    /// Refreshes the session of a member that has been waiting for the coordinator, unless this is a static member that has
    /// left temporarily. A classic member also has its full rebalance timeout for its next request.
    pub(super) fn live(&mut self, now_ms: u64) {
        if !self.is_away() {
            self.last_seen_ms = now_ms;
        }
        if let Some(classic) = &mut self.classic {
            classic.owing_since_ms = classic.owing_since_ms.map(|_| now_ms);
        }
    }

    /// Whether this is a static member that has left temporarily.
    pub(super) fn is_away(&self) -> bool {
        self.epoch == STATIC_LEAVE_EPOCH
    }

    /// Whether the member holds exactly its target assignment. Its epoch may be below the group's.
    pub(super) fn is_settled(&self) -> bool {
        self.epoch > 0 && self.revoking.is_empty() && self.assigned == self.target
    }

    /// The topics that the member subscribes to by name, plus the existing topics that match its
    /// pattern.
    pub(super) fn reads(&self, topics: &Topics) -> BTreeSet<TopicName> {
        // Only a pattern requires a scan of all topics.
        let matched = self.pattern.iter().flat_map(|pattern| {
            let names = topics.keys();
            names.filter(|name| pattern.matches(name.as_str())).cloned()
        });
        matched.chain(self.topics.iter().cloned()).collect()
    }

    /// The time at which the member is removed: when its session expires, or earlier if its rebalance timeout does. Within
    /// that, it must release revoked partitions, and a classic member must send the JoinGroup or SyncGroup that is due.
    pub(super) fn deadline_ms(&self) -> u64 {
        let session_ms = u64::from(self.client.session_timeout_ms);
        let session = self.last_seen_ms.saturating_add(session_ms);

        let revoking = (!self.revoking.is_empty()).then_some(self.revoking_since_ms);
        let owing = self.classic.as_ref().and_then(|it| it.owing_since_ms);
        let rebalance_ms = u64::from(self.client.rebalance_timeout_ms);
        let duties = revoking.into_iter().chain(owing);
        duties.fold(session, |earliest, since_ms| {
            earliest.min(since_ms.saturating_add(rebalance_ms))
        })
    }
}

impl client::Member for Member {
    fn client(&self) -> &Client {
        &self.client
    }

    fn size_bytes(&self) -> usize {
        let rack = self.rack.as_ref().map_or(0, String::len);
        let pattern = self.pattern.as_ref().map_or(0, |one| one.as_str().len());
        let protocols = self.classic.iter().flat_map(|it| &it.protocols);
        let protocols: usize = protocols.map(|name| name.len() + 8).sum();
        self.client.size_bytes()
            + rack
            + pattern
            + protocols
            + topics_bytes(&self.topics)
            + FIXED_BYTES
    }
}

/// The bytes that a list of topics takes in a member's record, with 8 for the length of each name.
pub(super) fn topics_bytes(topics: &BTreeSet<TopicName>) -> usize {
    topics.iter().map(|one| one.as_str().len() + 8).sum()
}
