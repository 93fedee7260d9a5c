//! What a group with server-side assignment knows about all its members together, so that a heartbeat need not visit them.
//!
//! The group takes a new census whenever it visits all members anyway: for a new target assignment, after it has replicated
//! a change, and when a session may have expired.
//!
//! Invariants between two censuses:
//! - `footprint` is exact, because members are added, resized and removed only here.
//! - No member's deadline is before `deadline_ms`.
//! - `held` contains every partition that a KIP-848 member holds, and those that were released since the census.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::{MemberId, TopicIdPartition};

use super::group::ConsumerGroup;
use super::member::Member;
use super::{InvalidPattern, TopicPattern};
use crate::client::Footprint;

#[derive(Clone, Debug, Default)]
pub(super) struct Census {
    pub(super) footprint: Footprint,
    pub(super) longest_id_bytes: usize,
    pub(super) deadline_ms: Option<u64>,
    /// Empty in a native group.
    pub(super) held: BTreeSet<TopicIdPartition>,
    /// The size of `held`, where a partition that two cooperative members claimed before an upgrade counts twice.
    pub(super) held_count: usize,
    /// Whether any member does not use the classic protocol.
    pub(super) has_non_classic: bool,
    /// Whether any member had to release a partition.
    pub(super) has_revocations: bool,
    /// The distinct patterns by their text. Members share the compiled form.
    pub(super) patterns: BTreeMap<String, TopicPattern>,
}

impl Census {
    fn add(&mut self, id: &MemberId, member: &Member) {
        self.footprint.add(id, member);
        self.longest_id_bytes = self.longest_id_bytes.max(id.as_str().len());
        self.has_revocations |= !member.revoking.is_empty();
        self.has_non_classic |= member.classic.is_none();
        self.note_deadline(member.deadline_ms());

        if let Some(pattern) = &member.pattern
            && !self.patterns.contains_key(pattern.as_str())
        {
            let text = pattern.as_str().to_owned();
            self.patterns.insert(text, pattern.clone());
        }
    }

    pub(super) fn note_deadline(&mut self, at_ms: u64) {
        self.deadline_ms = Some(self.deadline_ms.map_or(at_ms, |known| known.min(at_ms)));
    }

    /// Compiles a pattern, unless a member has it already.
    pub(super) fn pattern(&self, text: &str) -> Result<TopicPattern, InvalidPattern> {
        match self.patterns.get(text) {
            Some(known) => Ok(known.clone()),
            None => TopicPattern::new(text),
        }
    }
}

impl ConsumerGroup {
    pub(super) fn take_census(&mut self) {
        let mut census = Census::default();
        for (id, member) in &self.members {
            census.add(id, member);
            if !self.is_native() {
                census.held.extend(member.held());
                census.held_count += member.assigned.len() + member.revoking.len();
            }
        }
        for &until_ms in self.promised.values() {
            census.note_deadline(until_ms);
        }
        self.census = census;
    }

    /// Adds or replaces a member.
    pub(super) fn put_member(&mut self, id: MemberId, member: Member) {
        self.remove_member(&id);
        self.census.add(&id, &member);
        self.members.insert(id, member);
    }

    pub(super) fn remove_member(&mut self, id: &MemberId) -> Option<Member> {
        let member = self.members.remove(id)?;
        self.census.footprint.remove(id, &member);
        Some(member)
    }
}
