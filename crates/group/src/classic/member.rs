//! The coordinator's state for one member of a classic group.

use floe_model::{MemberId, MemberRecord};

use super::profile::Profile;
use super::{MemberMetadata, Protocol, subscribed_topics};
use crate::{Client, Ticket, client};

/// Approximate upper bound on the bytes of the ids, timeouts and lengths in a member's record.
const FIXED_BYTES: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) client: Client,
    pub(super) protocols: Vec<Protocol>,
    pub(super) assignment: Vec<u8>,
    pub(super) last_seen_ms: u64,
    pub(super) joining: Option<Ticket>,
    pub(super) syncing: Option<Ticket>,
}

impl client::Member for Member {
    fn client(&self) -> &Client {
        &self.client
    }

    fn size_bytes(&self) -> usize {
        record_bytes(&self.client, &self.protocols)
    }
}

/// An approximate upper bound on the size of a member's record.
pub(super) fn record_bytes(client: &Client, protocols: &[Protocol]) -> usize {
    // The name and the metadata are each stored with a length, for which 8 bytes are counted.
    let bytes = |one: &Protocol| one.name.len() + one.metadata.len() + 16;
    client.size_bytes() + protocols.iter().map(bytes).sum::<usize>() + FIXED_BYTES
}

impl Member {
    pub(super) fn new(client: Client, protocols: Vec<Protocol>, now_ms: u64) -> Self {
        Self {
            client,
            protocols,
            assignment: Vec::new(),
            last_seen_ms: now_ms,
            joining: None,
            syncing: None,
        }
    }

    /// Restores a member from its record in the cluster metadata. Returns the member, its protocol type, and
    /// whether the member was the group leader. Returns `None` if the record cannot be decoded, in which case
    /// the member must rejoin.
    pub(super) fn restored(record: &MemberRecord, now_ms: u64) -> Option<(Self, String, bool)> {
        let profile = Profile::decode(&record.subscription).ok()?;
        let client = Client::restored(record, profile.client_id, profile.client_host);
        let member = Self::new(client, profile.protocols, now_ms);
        Some((member, profile.protocol_type, profile.is_leader))
    }

    pub(super) fn record(&self, protocol_type: &str, is_leader: bool) -> MemberRecord {
        let profile = Profile {
            is_leader,
            client_id: self.client.client_id.clone(),
            client_host: self.client.client_host.clone(),
            protocol_type: protocol_type.to_owned(),
            protocols: self.protocols.clone(),
        };
        self.client.record(profile.encode(), 0)
    }

    /// Updates the member from its latest join request.
    pub(super) fn update(&mut self, now: Self) {
        (self.client, self.protocols) = (now.client, now.protocols);
        self.last_seen_ms = now.last_seen_ms;
    }

    /// The time at which the member's session expires. Returns `None` while the member is waiting for a
    /// `JoinGroup` or `SyncGroup` response, because the session cannot expire during that wait.
    pub(super) fn deadline_ms(&self) -> Option<u64> {
        let is_waiting = self.joining.is_some() || self.syncing.is_some();
        let session_ms = u64::from(self.client.session_timeout_ms);
        (!is_waiting).then(|| self.last_seen_ms.saturating_add(session_ms))
    }

    pub(super) fn metadata(&self, protocol: &str) -> Vec<u8> {
        let found = self.protocols.iter().find(|one| one.name == protocol);
        found.map(|one| one.metadata.clone()).unwrap_or_default()
    }

    pub(super) fn as_seen_by_leader(&self, id: &MemberId, protocol: &str) -> MemberMetadata {
        MemberMetadata {
            member_id: id.clone(),
            instance_id: self.client.instance_id.clone(),
            metadata: self.metadata(protocol),
        }
    }

    /// Whether `protocols` contains the same subscription as this member's. For consumers only the
    /// topics are compared, because the subscription bytes also list the currently owned
    /// partitions.
    pub(super) fn wants_same(
        &self,
        protocols: &[Protocol],
        protocol: &str,
        is_consumer: bool,
    ) -> bool {
        let theirs = protocols.iter().find(|one| one.name == protocol);
        let theirs = theirs.map(|one| one.metadata.as_slice());
        let mine = self.metadata(protocol);
        let topics = subscribed_topics(&mine).filter(|_| is_consumer);
        theirs == Some(mine.as_slice())
            || (topics.is_some() && topics == theirs.and_then(subscribed_topics))
    }
}
