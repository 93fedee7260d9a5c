//! The replicated state of an offsets partition, and its encoding in snapshots.
//!
//! A state without transactions, silent members and copied offsets is encoded as the snapshot of its consumer groups, which begins with
//! the byte 1 and which older releases can read. Any other state begins with the byte 2, followed by numbered sections,
//! each {number u16, length u32, body} in little-endian order.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_group::offsets::OffsetsState;
use floe_model::versioned::{self, DecodeError};
use floe_model::{GroupName, MemberId};
use floe_transaction::Transactions;
use parking_lot::Mutex;

use crate::partition::snapshot::sections;

const WITH_SECTIONS: u8 = 2;

/// The section with the committed offsets and the fences of consumer groups.
const GROUPS: u16 = 1;
/// The section with the offsets that transactions have staged.
const STAGED_OFFSETS: u16 = 2;
/// The section with the transactional ids.
const TRANSACTIONS: u16 = 3;
/// The section with the silent members.
const SILENT_MEMBERS: u16 = 4;
/// The section that says which offsets a mirror has copied.
const COPIED_OFFSETS: u16 = 5;

/// The members that have sent no request since a failover, with the milliseconds that coordinators have waited for each.
pub(crate) type SilentMembers = BTreeMap<(GroupName, MemberId), u64>;

/// Why a snapshot cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error("the state is truncated")]
    Short,
    #[error("the state has no section for consumer groups")]
    WithoutGroups,
    #[error(transparent)]
    Section(#[from] DecodeError),
}

/// The state of one replica. Clones refer to the same state. Only the replica's state machine changes it; the group
/// coordinator and the transaction coordinator read it.
#[derive(Clone, Default)]
pub(crate) struct OffsetsPartitionState {
    pub(crate) groups: Arc<Mutex<OffsetsState>>,
    pub(crate) transactions: Arc<Mutex<Transactions>>,
    pub(crate) silent: Arc<Mutex<SilentMembers>>,
}

floe_model::replicated_fields! {
    OffsetsPartitionState {
        groups: GroupOffsets | GroupMembers,
        transactions: Transactions,
        silent: GroupMembers,
    }
}

impl OffsetsPartitionState {
    pub(crate) fn snapshot(&self) -> Vec<u8> {
        let groups = self.groups.lock().clone();
        let transactions = self.transactions.lock();
        let is_used = *transactions != Transactions::default();
        let encoded = is_used.then(|| transactions.snapshot());
        drop(transactions);
        let (staged, copies) = (groups.staged_snapshot(), groups.copies_snapshot());
        let silent = Some(self.silent.lock()).filter(|silent| !silent.is_empty());
        let silent = silent.map(|silent| versioned::encode(&*silent));
        if staged.is_none() && encoded.is_none() && silent.is_none() && copies.is_none() {
            return groups.snapshot();
        }
        let sections = [
            (GROUPS, Some(groups.snapshot())),
            (STAGED_OFFSETS, staged),
            (TRANSACTIONS, encoded),
            (SILENT_MEMBERS, silent),
            (COPIED_OFFSETS, copies),
        ];
        let mut out = vec![WITH_SECTIONS];
        for (number, body) in sections {
            let Some(body) = body else { continue };
            sections::write(&mut out, number, &body);
        }
        out
    }

    /// Replaces the state with a snapshot, or with the empty state for `None`. On failure the state is unchanged.
    pub(crate) fn restore(&self, snapshot: Option<&[u8]>) -> Result<(), SnapshotError> {
        let (groups, transactions, silent) = match snapshot {
            None => Default::default(),
            Some([WITH_SECTIONS, sections @ ..]) => decode_sections(sections)?,
            Some(bytes) => (
                OffsetsState::from_snapshot(bytes)?,
                Transactions::default(),
                SilentMembers::new(),
            ),
        };
        *self.groups.lock() = groups;
        *self.transactions.lock() = transactions;
        *self.silent.lock() = silent;
        Ok(())
    }
}

fn decode_sections(
    mut rest: &[u8],
) -> Result<(OffsetsState, Transactions, SilentMembers), SnapshotError> {
    let (mut groups, mut staged, mut transactions) = (None, None, Transactions::default());
    let (mut silent, mut copies) = (SilentMembers::new(), None);
    while !rest.is_empty() {
        let (number, body) = sections::read(&mut rest).ok_or(SnapshotError::Short)?;
        match number {
            GROUPS => groups = Some(OffsetsState::from_snapshot(body)?),
            COPIED_OFFSETS => copies = Some(body),
            STAGED_OFFSETS => staged = Some(body),
            TRANSACTIONS => transactions = Transactions::from_snapshot(body)?,
            SILENT_MEMBERS => silent = versioned::decode_any_size(body)?,
            // Skipping an unknown section would lose its data and make the replicas diverge.
            found => return Err(DecodeError::Section { found }.into()),
        }
    }
    let mut groups = groups.ok_or(SnapshotError::WithoutGroups)?;
    if let Some(staged) = staged {
        groups.restore_staged(staged)?;
    }
    if let Some(copies) = copies {
        groups.restore_copies(copies)?;
    }
    Ok((groups, transactions, silent))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use floe_group::offsets;
    use floe_model::{ProducerId, TransactionNumber, TransactionOutcome, TransactionalId, to_hex};
    use floe_transaction::{Action, Command};

    use super::*;

    fn used() -> OffsetsPartitionState {
        let state = OffsetsPartitionState::default();
        let init = Action::Init {
            current: None,
            timeout_ms: 100,
            spare: Some(ProducerId(7)),
        };
        let init = Command::Change(TransactionalId::new("t").unwrap(), init);
        state.transactions.lock().apply(5, init).unwrap();
        let marker = offsets::Command::EndTransaction {
            producer_id: ProducerId(7),
            number: TransactionNumber(1),
            outcome: TransactionOutcome::Commit,
        };
        offsets::apply(&mut state.groups.lock(), 5, marker).unwrap();
        state
    }

    #[test]
    fn a_state_without_transactions_keeps_the_bytes_of_older_releases() {
        let bytes = OffsetsPartitionState::default().snapshot();
        assert_eq!(bytes, [1, 0, 0]);
        let state = used();
        state.restore(Some(&bytes)).unwrap();
        assert_eq!(state.snapshot(), bytes);
    }

    #[test]
    fn a_state_with_transactions_has_these_sections() {
        let bytes = used().snapshot();
        let golden = concat!(
            "02",
            "010003000000010000",
            "020009000000010a050000010e0105",
            "030010000000010a050101740e000000000064000005",
        );
        assert_eq!(to_hex(&bytes), golden);
        let restored = OffsetsPartitionState::default();
        restored.restore(Some(&bytes)).unwrap();
        assert_eq!(restored.snapshot(), bytes);
        assert_eq!(restored.transactions.lock().len(), 1);
    }

    #[test]
    fn silent_members_have_their_own_section() {
        let (state, restored) = (OffsetsPartitionState::default(), used());
        let member = (GroupName::new("g").unwrap(), MemberId::new("m").unwrap());
        state.silent.lock().insert(member, 9);
        let golden = concat!("02", "010003000000010000", "04000700000001010167016d09");
        assert_eq!(to_hex(&state.snapshot()), golden);
        restored.restore(Some(&state.snapshot())).unwrap();
        assert_eq!(*restored.silent.lock(), *state.silent.lock());
    }

    #[test]
    fn an_unreadable_snapshot_leaves_the_state_unchanged() {
        let state = used();
        let bytes = state.snapshot();
        let newer = [&bytes[..], &[9, 0, 0, 0, 0, 0][..]].concat();
        assert!(matches!(
            state.restore(Some(&newer)),
            Err(SnapshotError::Section(DecodeError::Section { found: 9 }))
        ));
        let truncated = state.restore(Some(&bytes[..bytes.len() - 1]));
        assert!(matches!(truncated, Err(SnapshotError::Short)));
        let empty = state.restore(Some(&bytes[..1]));
        assert!(matches!(empty, Err(SnapshotError::WithoutGroups)));
        assert_eq!(state.snapshot(), bytes);
    }
}
