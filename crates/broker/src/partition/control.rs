//! The control entries of a partition's log, which carry a command instead of records.
//!
//! Layout, little-endian: version u8 = 1, kind u8, then the fields of that kind. Kind 1 (trim) has an offset
//! i64. Kind 2 (compaction, from feature level 7 on) has the offsets `before` i64 and `tombstones_before` i64.
//! Kind 3 (eviction of producers, from feature level 10 on) has `log_time_ms` i64 and `next_offset` i64.
//! From feature level 13 on, kind 4 (upload) has `ends_fold` u8 and an object, and kind 5 (local deletion) an offset i64.
//! Kind 6 (replacing the manifest) has the log start offset i64 and a manifest.
//! From feature level 14 on, kind 7 has the steps of share groups, and from level 15 on, kind 8 a step of a mirror.
//! From feature level 18 on, kind 9 (closing) has a version u64 of the metadata.
//! From feature level 19 on, kind 10 (alignment) has a part of the leader's state.

use std::sync::Arc;

use bytes::Bytes;
use floe_model::{Offset, SubscriptionId, versioned};
use floe_queue::{Step, decode_steps, encode_steps};
use floe_raft::OnFullDisk;
use floe_record::{Entry, EntryBody};
use floe_remote::{Manifest, RemoteObject};

use super::MirrorStep;
use super::state::StatePart;

const VERSION: u8 = 1;
const TRIM_BEFORE: u8 = 1;
const CLEAN_BEFORE: u8 = 2;
const FORGET_PRODUCERS: u8 = 3;
const UPLOADED: u8 = 4;
const DROP_LOCAL_BEFORE: u8 = 5;
const REPLACE_MANIFEST: u8 = 6;
const SHARE: u8 = 7;
const MIRROR: u8 = 8;
const CLOSE: u8 = 9;
const ALIGN: u8 = 10;

/// A point in the history of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogPoint {
    pub(super) log_time_ms: i64,
    /// The partition's next offset at that point, or -1 if it is not known.
    pub(super) next_offset: Offset,
}

/// How far the replicas of a partition may compact it. Both offsets only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CompactionMarks {
    /// Below this offset, only the newest record of each key has to be kept.
    pub(crate) before: Offset,
    /// Tombstones below this offset may have been removed. It is at most `before`.
    pub(crate) tombstones_before: Offset,
}

impl CompactionMarks {
    pub(super) fn encode(self) -> Vec<u8> {
        [self.before, self.tombstones_before]
            .map(|offset| offset.0.to_le_bytes())
            .concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (before, tombstones_before) = bytes.split_first_chunk()?;
        Some(Self {
            before: Offset(i64::from_le_bytes(*before)),
            tombstones_before: Offset(i64::from_le_bytes(tombstones_before.try_into().ok()?)),
        })
    }
}

/// A command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Control {
    /// Moves the log start offset forward to this offset, or to the high watermark if that is lower.
    TrimBefore(Offset),
    /// Raises the partition's compaction marks, but not beyond the high watermark.
    CleanBefore(CompactionMarks),
    /// Forgets the producers that have written nothing since this point and have no open transaction.
    ForgetProducers(LogPoint),
    /// Adds an object to the remote manifest, if it continues the manifest. It may complete a fold.
    Uploaded {
        object: RemoteObject,
        ends_fold: bool,
    },
    /// Moves the local start offset forward to this offset, or to the uploaded offset if that is lower.
    DropLocalBefore(Offset),
    /// Replaces the rows of the remote manifest, and moves the log start offset forward.
    ReplaceManifest {
        log_start: Offset,
        manifest: Arc<Manifest>,
    },
    /// Changes the state of share groups.
    Share(Arc<[(SubscriptionId, Step)]>),
    /// Changes the state of a generation of mirroring.
    Mirror(u64, MirrorStep),
    /// Refuses producers until the leader has this version of the metadata, and then for as long as the topic is closed.
    Close(u64),
    /// Adds a part of the leader's state. After the last part, that state replaces the replica's own.
    Align(StatePart),
}

impl Control {
    /// Forgets every producer without an open transaction, in a log that ends at `next_offset`.
    pub(crate) fn forget_all_producers(next_offset: Offset, log_time_ms: i64) -> Self {
        Self::ForgetProducers(LogPoint {
            log_time_ms,
            next_offset,
        })
    }

    /// The command in an entry, if it has a readable one.
    pub(crate) fn of(entry: &Entry) -> Option<Self> {
        match &entry.body {
            EntryBody::Control(bytes) => Self::decode(bytes),
            _ => None,
        }
    }

    /// Only a command that frees disk space or memory, or lets retention resume, may use the journal's last space.
    pub(super) fn on_full_disk(&self) -> OnFullDisk {
        match self {
            Self::TrimBefore(_)
            | Self::CleanBefore(_)
            | Self::ForgetProducers(_)
            | Self::Uploaded { .. }
            | Self::ReplaceManifest { .. }
            | Self::Mirror(_, MirrorStep::End)
            | Self::Close(_)
            | Self::DropLocalBefore(_) => OnFullDisk::Accept,
            Self::Share(_) | Self::Mirror(..) | Self::Align(_) => OnFullDisk::Refuse,
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        match *self {
            Self::Align(ref part) => {
                let mut bytes = vec![VERSION, ALIGN];
                part.encode_into(&mut bytes);
                bytes.into()
            }
            Self::Close(version) => [&[VERSION, CLOSE][..], &version.to_le_bytes()]
                .concat()
                .into(),
            Self::Mirror(generation, ref step) => [
                vec![VERSION, MIRROR],
                versioned::encode(&(generation, step)),
            ]
            .concat()
            .into(),
            Self::Share(ref steps) => [&[VERSION, SHARE][..], &encode_steps(steps)]
                .concat()
                .into(),
            Self::ReplaceManifest {
                log_start,
                ref manifest,
            } => [
                &[VERSION, REPLACE_MANIFEST][..],
                &log_start.0.to_le_bytes(),
                &manifest.encode(),
            ]
            .concat()
            .into(),
            Self::TrimBefore(offset) => {
                let mut bytes = vec![VERSION, TRIM_BEFORE];
                bytes.extend_from_slice(&offset.0.to_le_bytes());
                bytes.into()
            }
            Self::CleanBefore(marks) => [vec![VERSION, CLEAN_BEFORE], marks.encode()]
                .concat()
                .into(),
            Self::Uploaded { object, ends_fold } => {
                let mut bytes = vec![VERSION, UPLOADED, ends_fold.into()];
                object.encode(&mut bytes);
                bytes.into()
            }
            Self::DropLocalBefore(offset) => {
                [&[VERSION, DROP_LOCAL_BEFORE][..], &offset.0.to_le_bytes()]
                    .concat()
                    .into()
            }
            Self::ForgetProducers(point) => {
                let mut bytes = vec![VERSION, FORGET_PRODUCERS];
                bytes.extend_from_slice(&point.log_time_ms.to_le_bytes());
                bytes.extend_from_slice(&point.next_offset.0.to_le_bytes());
                bytes.into()
            }
        }
    }

    /// Returns `None` if this build does not know the command.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [VERSION, ALIGN, part @ ..] => StatePart::decode(part).map(Self::Align),
            [VERSION, CLOSE, version @ ..] => {
                Some(Self::Close(u64::from_le_bytes(version.try_into().ok()?)))
            }
            [VERSION, MIRROR, step @ ..] => versioned::decode::<_, 64>(step)
                .ok()
                .map(|(generation, step)| Self::Mirror(generation, step)),
            [VERSION, SHARE, steps @ ..] => Some(Self::Share(decode_steps(steps)?.into())),
            [VERSION, TRIM_BEFORE, offset @ ..] => {
                let offset = i64::from_le_bytes(offset.try_into().ok()?);
                Some(Self::TrimBefore(Offset(offset)))
            }
            [VERSION, CLEAN_BEFORE, marks @ ..] => {
                CompactionMarks::decode(marks).map(Self::CleanBefore)
            }
            [VERSION, UPLOADED, ends_fold @ (0 | 1), object @ ..] => {
                let mut rest = object;
                let object = RemoteObject::decode(&mut rest).filter(|_| rest.is_empty())?;
                Some(Self::Uploaded {
                    object,
                    ends_fold: *ends_fold == 1,
                })
            }
            [VERSION, DROP_LOCAL_BEFORE, offset @ ..] => {
                let offset = i64::from_le_bytes(offset.try_into().ok()?);
                Some(Self::DropLocalBefore(Offset(offset)))
            }
            [VERSION, REPLACE_MANIFEST, fields @ ..] => {
                let (log_start, manifest) = fields.split_first_chunk()?;
                Some(Self::ReplaceManifest {
                    log_start: Offset(i64::from_le_bytes(*log_start)),
                    manifest: Manifest::decode(manifest)?.into(),
                })
            }
            [VERSION, FORGET_PRODUCERS, point @ ..] => {
                let (log_time_ms, next_offset) = point.split_first_chunk()?;
                Some(Self::ForgetProducers(LogPoint {
                    log_time_ms: i64::from_le_bytes(*log_time_ms),
                    next_offset: Offset(i64::from_le_bytes(next_offset.try_into().ok()?)),
                }))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trim_has_these_bytes() {
        let bytes = Control::TrimBefore(Offset(258)).encode();
        assert_eq!(&bytes[..], [1, 1, 2, 1, 0, 0, 0, 0, 0, 0]);
        assert_eq!(
            Control::decode(&bytes),
            Some(Control::TrimBefore(Offset(258)))
        );
        assert_eq!(Control::decode(&bytes[..9]), None);
        assert_eq!(Control::decode(&[2, 1]), None);
    }

    #[test]
    fn the_commands_of_tiered_storage_have_these_bytes() {
        let uploaded = Control::Uploaded {
            object: RemoteObject::default(),
            ends_fold: true,
        };
        let expected = [
            (
                Control::ReplaceManifest {
                    log_start: Offset(3),
                    manifest: Arc::default(),
                },
                [&[1, 6, 3][..], &[0; 31]].concat(),
            ),
            (uploaded, [&[1, 4, 1][..], &[0; 64]].concat()),
            (
                Control::DropLocalBefore(Offset(258)),
                vec![1, 5, 2, 1, 0, 0, 0, 0, 0, 0],
            ),
        ];
        for (command, bytes) in expected {
            assert_eq!(command.encode(), bytes);
            assert_eq!(Control::decode(&bytes), Some(command));
            assert_eq!(Control::decode(&bytes[..bytes.len() - 1]), None);
        }
    }

    #[test]
    fn a_closing_and_the_state_that_it_leaves_have_these_bytes() {
        let bytes = Control::Close(258).encode();
        assert_eq!(&bytes[..], [1, 9, 2, 1, 0, 0, 0, 0, 0, 0]);
        assert_eq!(Control::decode(&bytes), Some(Control::Close(258)));
        assert_eq!(Control::decode(&bytes[..9]), None);

        let state = crate::partition::PartitionState {
            closed_at_version: 258,
            ..Default::default()
        };
        let snapshot = crate::partition::snapshot::encode(&state);
        assert!(snapshot.ends_with(&[9, 0, 8, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0]));
        assert_eq!(crate::partition::snapshot::decode(&snapshot), Ok(state));
    }

    #[test]
    fn an_eviction_has_these_bytes() {
        let command = Control::ForgetProducers(LogPoint {
            log_time_ms: 258,
            next_offset: Offset(7),
        });
        let bytes = command.encode();
        assert_eq!(
            floe_model::to_hex(&bytes),
            "010302010000000000000700000000000000"
        );
        assert_eq!(Control::decode(&bytes), Some(command));
        assert_eq!(Control::decode(&bytes[..17]), None);
    }

    #[test]
    fn a_compaction_command_has_these_bytes() {
        let command = Control::CleanBefore(CompactionMarks {
            before: Offset(258),
            tombstones_before: Offset(7),
        });
        let bytes = command.encode();
        assert_eq!(
            floe_model::to_hex(&bytes),
            "010202010000000000000700000000000000"
        );
        assert_eq!(Control::decode(&bytes), Some(command));
        assert_eq!(Control::decode(&bytes[..17]), None);
    }
}
