//! Finds each Raft group's entries by replaying the journal's frames, starting from the state that the
//! last checkpoint saved (the checkpoint image).
//!
//! Invariants:
//! - Frames are replayed in journal order. Those that the image has made obsolete are skipped, so their loss is harmless.
//! - An APPEND or REFERENCE frame only states that an entry exists at its index. A re-append repeats that
//!   statement from a newer journal position.
//! - Only `TRUNCATE_FROM`, `LOG_START`, DELETE and RENEW frames remove entries.
//! - Gaps are allowed during replay, because a re-appended entry appears after entries with higher
//!   indexes. Contiguity is checked afterwards.

use std::collections::BTreeMap;

use bytes::Bytes;
use floe_model::{LogId, LogIndex, RaftGroupId};
use floe_record::Entry;

use crate::background::checkpoint_image::{CheckpointImage, RaftGroupImage};
use crate::log::deleted::DeletedGroups;
use crate::log::position::LogPosition;
use crate::wal::frame::{
    FLAG_RESET, FrameHeader, FrameKind, Reference, SegmentPosition, header_crc, read_create,
    read_log_start,
};
use crate::wal::position::JournalPosition;
use crate::{Damage, LogKind};

/// The location of the most recent copy of a Raft entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Locator {
    pub(crate) slot: u32,
    /// The position of the frame's payload.
    pub(crate) frame_at: JournalPosition,
    /// The first index of the partition segment that holds the entry, if the journal only refers to it.
    pub(crate) segment: Option<LogIndex>,
    pub(crate) position: u64,
    pub(crate) len: u32,
    pub(crate) id: LogId,
    pub(crate) header_crc: u32,
}

impl Locator {
    /// The payload of the frame, if it only refers to the entry.
    pub(crate) fn reference(&self) -> Option<Reference> {
        let at = SegmentPosition {
            first_index: self.segment?,
            position: self.position,
        };
        Some(Reference {
            at,
            size_bytes: self.len,
            header_crc: self.header_crc,
        })
    }

    pub(crate) fn matches(&self, entry: &Entry) -> bool {
        self.id == entry.log_id() && self.header_crc == header_crc(&entry.header_bytes())
    }
}

/// The state of one Raft group according to the last checkpoint and the journal records replayed so far.
pub(crate) struct RaftGroupReplay {
    pub(crate) image: RaftGroupImage,
    pub(crate) entries: BTreeMap<LogIndex, Locator>,
    pub(crate) damage: Option<Damage>,
}

/// All groups.
#[derive(Default)]
pub(crate) struct Replay {
    /// Each Raft group as the last checkpoint saved it. Needed to replay a RENEW record, which replaces a group
    /// with an empty group that has the same id.
    images: BTreeMap<RaftGroupId, RaftGroupImage>,
    /// The end of the journal when the image was captured.
    pub(crate) covered: JournalPosition,
    pub(crate) groups: BTreeMap<RaftGroupId, RaftGroupReplay>,
    pub(crate) deleted: DeletedGroups,
    /// Raft groups that have records in the journal, but whose creation record (the CREATE frame) was lost.
    pub(crate) lost: BTreeMap<RaftGroupId, Damage>,
    /// Whether the replay has found any unreadable or missing journal records so far.
    pub(crate) has_damage: bool,
}

impl Replay {
    /// Starts from an image.
    pub(crate) fn new(image: CheckpointImage) -> Self {
        let mut images = BTreeMap::new();
        let mut groups = BTreeMap::new();
        for group in image.groups {
            groups.insert(group.id, RaftGroupReplay::new(group.clone()));
            images.insert(group.id, group);
        }

        Self {
            groups,
            images,
            deleted: image.deleted,
            covered: image.covered,
            lost: image
                .lost
                .into_iter()
                .map(|id| (id, Damage::Recorded))
                .collect(),
            has_damage: false,
        }
    }

    /// The position before which the frames of group `id` are obsolete.
    pub(crate) fn start_of(&self, id: RaftGroupId) -> JournalPosition {
        let image = self.images.get(&id);
        image.map_or(self.covered, |image| image.replay_from)
    }

    /// The position before which all frames are obsolete.
    pub(crate) fn start(&self) -> JournalPosition {
        let starts = self.images.values().map(|image| image.replay_from);
        starts.fold(self.covered, Ord::min)
    }

    /// Marks the groups as damaged that may need a frame from an unreadable range, which ends at `end`.
    pub(crate) fn damage_before(&mut self, end: JournalPosition, damage: Damage) {
        if end > self.covered {
            return self.damage_all(damage);
        }

        let ids = self.groups.keys().copied();
        let affected: Vec<_> = ids.filter(|id| self.start_of(*id) < end).collect();
        if affected.is_empty() {
            tracing::warn!(%damage, "ignoring damage in journal data that a checkpoint has made obsolete; check the disk");
        }
        for id in affected {
            self.damage(id, damage);
        }
    }

    /// Forgets which frames are obsolete from `end` on, because a repair uses the numbers of lost segments again.
    pub(crate) fn end_at(&mut self, end: JournalPosition) {
        self.covered = self.covered.min(end);
        for group in self.groups.values_mut() {
            group.image.replay_from = group.image.replay_from.min(end);
        }
    }

    /// Applies one frame.
    pub(crate) fn apply_frame(&mut self, frame: &FrameHeader, payload: &[u8], locator: Locator) {
        let id = frame.group;
        if self.deleted.contains(id) && self.predates_deletion(frame.kind) {
            return;
        }

        let malformed = Damage::Journal {
            seg_seq: locator.frame_at.seg_seq,
            position: locator.position,
        };
        match frame.kind {
            FrameKind::Create => match read_create(&Bytes::copy_from_slice(payload)) {
                Some((kind, meta)) => {
                    if !self.lost.contains_key(&id) {
                        let fresh = || RaftGroupReplay::new(fresh_image(id, kind, meta));
                        self.groups.entry(id).or_insert_with(fresh);
                    }
                }
                None => self.damage(id, malformed),
            },
            FrameKind::Renew => match read_create(&Bytes::copy_from_slice(payload)) {
                Some((kind, meta)) => self.renew(id, kind, meta),
                None => self.damage(id, malformed),
            },
            FrameKind::Delete => {
                self.groups.remove(&id);
                self.lost.remove(&id);
                self.deleted.insert(id);
            }
            FrameKind::Append
            | FrameKind::Reference
            | FrameKind::TruncateFrom
            | FrameKind::Vote
            | FrameKind::LogStart => {
                let is_applied = match self.groups.get_mut(&id) {
                    Some(group) => group.apply_frame(frame, payload, locator),
                    None => false,
                };
                if !is_applied {
                    self.deleted.remove(id);
                    self.damage(id, malformed);
                }
            }
        }
    }

    /// For a Raft group that is listed as deleted, returns whether a journal frame of this `kind` was
    /// written before the deletion and can be skipped.
    ///
    /// After journal damage, the record may instead belong to a new group with the same id whose RENEW record was
    /// lost. In that case the record is kept.
    fn predates_deletion(&self, kind: FrameKind) -> bool {
        match kind {
            FrameKind::Create => true,
            FrameKind::Renew | FrameKind::Delete => false,
            FrameKind::Append
            | FrameKind::Reference
            | FrameKind::TruncateFrom
            | FrameKind::Vote
            | FrameKind::LogStart => !self.has_damage,
        }
    }

    /// Replays a RENEW record, which replaces a Raft group (even a deleted one) with an empty group that has the
    /// same id.
    ///
    /// If the last checkpoint already contains the replacement group, the checkpoint is newer than this record. The
    /// group then starts from the checkpoint's state instead of from an empty log.
    fn renew(&mut self, id: RaftGroupId, kind: LogKind, meta: Bytes) {
        let image = match self.images.get(&id) {
            Some(image) if image.meta == meta => image.clone(),
            _ => fresh_image(id, kind, meta),
        };

        self.lost.remove(&id);
        self.deleted.remove(id);
        self.groups.insert(id, RaftGroupReplay::new(image));
    }

    /// Records that a frame of group `id` was lost.
    pub(crate) fn damage(&mut self, id: RaftGroupId, damage: Damage) {
        self.has_damage = true;
        match self.groups.get_mut(&id) {
            Some(group) => {
                group.damage.get_or_insert(damage);
            }
            None if self.deleted.contains(id) => {}
            None => {
                self.lost.entry(id).or_insert(damage);
            }
        }
    }

    /// Marks all Raft groups as damaged, because the unreadable part of the journal could have held records of any
    /// group.
    pub(crate) fn damage_all(&mut self, damage: Damage) {
        self.has_damage = true;
        for group in self.groups.values_mut() {
            group.damage.get_or_insert(damage);
        }
    }
}

fn fresh_image(id: RaftGroupId, kind: LogKind, meta: Bytes) -> RaftGroupImage {
    RaftGroupImage {
        id,
        kind,
        meta,
        vote: None,
        start: LogPosition::ORIGIN,
        synced: LogPosition::ORIGIN,
        applied: 0,
        growing: None,
        state: None,
        damaged: false,
        replay_from: JournalPosition::default(),
    }
}

impl RaftGroupReplay {
    fn new(image: RaftGroupImage) -> Self {
        Self {
            damage: image.damaged.then_some(Damage::Recorded),
            image,
            entries: BTreeMap::new(),
        }
    }

    /// Whether `entry`, which was found in a segment that may hold uncommitted entries, is known to be committed. The
    /// file may still have an entry that a truncation has replaced.
    pub(crate) fn is_committed(&self, entry: &Entry) -> bool {
        let locator = self.entries.get(&entry.index);
        // The checkpoint of a damaged group can have an applied index below the synced position.
        let end = LogIndex(self.image.applied).max(self.image.synced.next_index());
        entry.index < end && locator.is_none_or(|locator| locator.matches(entry))
    }

    /// The last entry that the journal only refers to. The group's files were synced up to its end.
    pub(crate) fn last_reference(&self) -> Option<&Locator> {
        self.entries
            .values()
            .rfind(|locator| locator.segment.is_some())
    }

    /// The entries before this index are known to be committed and synced in the group's segments.
    pub(crate) fn settled_end(&self) -> LogIndex {
        let referenced_end = self
            .last_reference()
            .map_or(LogIndex(0), |last| last.id.index.next());
        let committed_end = referenced_end.min(LogIndex(self.image.applied));
        committed_end.max(self.image.synced.next_index())
    }

    /// Records where an entry is, unless it has been purged or a checkpoint has synced it.
    fn add(&mut self, locator: Locator) {
        let index = locator.id.index;
        if index >= self.image.start.next_index() && index >= self.image.synced.next_index() {
            self.entries.insert(index, locator);
        }
    }

    /// Applies one frame to the group. Returns `false` if the payload is malformed.
    fn apply_frame(&mut self, frame: &FrameHeader, payload: &[u8], locator: Locator) -> bool {
        self.image.applied = self.image.applied.max(frame.applied);

        let index = frame.id.index;
        match frame.kind {
            FrameKind::Append => self.add(locator),
            FrameKind::Reference => {
                let Some(reference) = Reference::read(payload) else {
                    return false;
                };
                self.add(Locator {
                    segment: Some(reference.at.first_index),
                    position: reference.at.position,
                    len: reference.size_bytes,
                    header_crc: reference.header_crc,
                    ..locator
                });
            }
            FrameKind::TruncateFrom => {
                self.entries.split_off(&index);
            }
            FrameKind::Vote => self.image.vote = Some(Bytes::copy_from_slice(payload)),
            FrameKind::LogStart => {
                let Some(position) = read_log_start(frame.id, payload) else {
                    return false;
                };

                if frame.flags & FLAG_RESET != 0 {
                    self.entries.clear();
                }
                if position.next_index() > self.image.start.next_index() {
                    self.image.start = position;
                }
                self.entries = self.entries.split_off(&self.image.start.next_index());
            }
            FrameKind::Create | FrameKind::Delete | FrameKind::Renew => {}
        }
        true
    }
}
