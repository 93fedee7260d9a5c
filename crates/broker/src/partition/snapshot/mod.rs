//! The binary encoding of a partition's state, which state files and Raft snapshots use.
//!
//! Layout, little-endian: version u8 = 1; `log_start_offset` i64; `next_offset` i64; `log_time_ms` i64; epoch
//! count u32, each {epoch i32, first offset i64}; producer count u32, each {id i64, epoch i16, `last_seen_ms`
//! i64, batch count u8, each {`base_sequence` i32, `last_sequence` i32, `base_offset` i64}}.
//!
//! Version 2 appends numbered sections to these fields, each {number u16, length u32, body}. Section 1 holds the
//! compaction marks, and section 2 the transactions. Section 3 holds an offset i64, below which the markers of aborted
//! transactions are left to earlier state files. Section 4 holds the forgotten producers, section 5 the remote
//! manifest, section 6 the share groups, section 7 the mirror, section 8 the term u64 from which the log was
//! restored, section 9 the version u64 of its last closing, and section 10 the alignment after a repair. A section is
//! written only once its feature is in use, and a state without sections is written as version 1. A partition that
//! uses no newer feature therefore stays readable for older releases.
//!
//! The encoding has no checksum, because the journal adds one to every state file.

pub(crate) mod sections;

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes};
use floe_model::limits::PRODUCER_BATCHES_KEPT;
use floe_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Term, versioned};
use floe_queue::SharePartitions;
use floe_remote::Manifest;

use super::control::CompactionMarks;
use super::producer::{ForgottenProducers, KeptBatch, Producer, Producers};
use super::state::{Alignment, PartitionState};
use super::transactions::{AbortedList, Transactions};

const WITHOUT_SECTIONS: u8 = 1;
const VERSION: u8 = 2;
/// The number of the section with the compaction marks.
const COMPACTION: u16 = 1;
/// The number of the section with the transactions.
const TRANSACTIONS: u16 = 2;
/// The number of the section that says which aborted transactions are omitted.
const OMITTED_ABORTS: u16 = 3;
/// The number of the section with the forgotten producers.
const FORGOTTEN: u16 = 4;
/// The number of the section with the remote manifest.
const REMOTE: u16 = 5;
/// The number of the section with the share groups.
const SHARES: u16 = 6;
/// The number of the section with the mirror.
const MIRROR: u16 = 7;
/// The number of the section with the term from which the log was restored.
const RESTORED: u16 = 8;
/// The number of the section with the version of the metadata that last closed the topic.
const CLOSED: u16 = 9;
/// The number of the section with the alignment of the replicas after a repair.
const ALIGNMENT: u16 = 10;

/// Why an encoded partition state cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SnapshotError {
    #[error("the state has version {0}, but this build reads versions up to {VERSION}")]
    Version(u8),
    #[error("the state is truncated")]
    Short,
    #[error("the state has {0} trailing bytes")]
    Trailing(usize),
    #[error("a producer has too many batches: {0}")]
    Batches(u8),
    #[error("section {0} of the state is unknown or malformed")]
    Section(u16),
}

pub(crate) fn encode(state: &PartitionState) -> Bytes {
    encode_omitting(state, Offset::ZERO)
}

/// Encodes the state without the aborted transactions whose markers lie below `saved_before`.
pub(super) fn encode_omitting(state: &PartitionState, saved_before: Offset) -> Bytes {
    encode_with(state, sections(state, saved_before))
}

/// Like [`encode_omitting`], but includes the forgotten producers, which requires feature level 11.
pub(super) fn encode_with_forgotten(state: &PartitionState, saved_before: Offset) -> Bytes {
    let mut sections = sections(state, saved_before);
    sections.extend(
        state
            .producers
            .forgotten
            .encode()
            .map(|body| (FORGOTTEN, body)),
    );
    encode_with(state, sections)
}

fn encode_with(state: &PartitionState, mut sections: Vec<(u16, Vec<u8>)>) -> Bytes {
    sections.extend(
        state
            .remote
            .as_ref()
            .map(|manifest| (REMOTE, manifest.encode())),
    );
    if !state.shares.is_empty() {
        sections.push((SHARES, state.shares.encode()));
    }
    sections.extend(
        state
            .mirror
            .as_ref()
            .map(|it| (MIRROR, versioned::encode(it))),
    );
    if state.restored_from > Term(0) {
        sections.push((RESTORED, state.restored_from.0.to_le_bytes().to_vec()));
    }
    if state.closed_at_version > 0 {
        sections.push((CLOSED, state.closed_at_version.to_le_bytes().to_vec()));
    }
    if let Some(alignment) = &state.alignment {
        sections.push((ALIGNMENT, alignment.encode()));
    }

    let mut out = Vec::with_capacity(64 + state.epochs.len() * 12);
    out.put_u8(if sections.is_empty() {
        WITHOUT_SECTIONS
    } else {
        VERSION
    });
    out.put_i64_le(state.log_start_offset.0);
    out.put_i64_le(state.next_offset.0);
    out.put_i64_le(state.log_time_ms);
    out.put_u32_le(count(state.epochs.len()));
    for (epoch, first_offset) in &state.epochs {
        out.put_i32_le(epoch.0);
        out.put_i64_le(first_offset.0);
    }
    out.put_u32_le(count(state.producers.iter().len()));
    for (id, producer) in state.producers.iter() {
        out.put_i64_le(id.0);
        out.put_i16_le(producer.epoch.0);
        out.put_i64_le(producer.last_seen_ms);
        out.put_u8(u8::try_from(producer.batches.len()).expect("at most five are kept"));
        for batch in &producer.batches {
            out.put_i32_le(batch.base_sequence.0);
            out.put_i32_le(batch.last_sequence.0);
            out.put_i64_le(batch.base_offset.0);
        }
    }
    for (number, body) in sections {
        sections::write(&mut out, number, &body);
    }
    out.into()
}

/// Encodes the part of the state that is equal on all replicas at the same log index.
pub(crate) fn encode_replicated(state: &PartitionState) -> Bytes {
    let aborted = &state.transactions.aborted;
    if aborted.is_empty() && aborted.omitted_before.is_none() {
        return encode(state);
    }
    let mut state = state.clone();
    state.forget_compacted_aborts(Offset(i64::MAX));
    encode(&state)
}

/// The sections that the state needs, in ascending order of their numbers.
fn sections(state: &PartitionState, saved_before: Offset) -> Vec<(u16, Vec<u8>)> {
    let mut sections = Vec::new();
    if state.compaction != CompactionMarks::default() {
        sections.push((COMPACTION, state.compaction.encode()));
    }
    let aborted = state.aborted_to_save(saved_before);
    if !state.transactions.is_empty() {
        sections.push((TRANSACTIONS, state.transactions.encode(&aborted)));
    }
    if let Some(before) = aborted.omitted_before {
        sections.push((OMITTED_ABORTS, before.0.to_le_bytes().to_vec()));
    }
    sections
}

fn read_section(rest: &mut &[u8], state: &mut PartitionState) -> Result<(), SnapshotError> {
    let (number, body) = sections::read(rest).ok_or(SnapshotError::Short)?;
    let unreadable = SnapshotError::Section(number);
    match number {
        COMPACTION => state.compaction = CompactionMarks::decode(body).ok_or(unreadable)?,
        TRANSACTIONS => state.transactions = Transactions::decode(body).ok_or(unreadable)?,
        OMITTED_ABORTS => {
            let before = i64::from_le_bytes(body.try_into().map_err(|_| unreadable)?);
            state.transactions.aborted.omitted_before = Some(Offset(before));
        }
        FORGOTTEN => {
            state.producers.forgotten = ForgottenProducers::decode(body).ok_or(unreadable)?;
        }
        REMOTE => state.remote = Some(Manifest::decode(body).ok_or(unreadable)?.into()),
        SHARES => state.shares = SharePartitions::decode(body).ok_or(unreadable)?,
        MIRROR => state.mirror = Some(versioned::decode_any_size(body).map_err(|_| unreadable)?),
        RESTORED => {
            let term = u64::from_le_bytes(body.try_into().map_err(|_| unreadable)?);
            state.restored_from = Term(term);
        }
        CLOSED => {
            state.closed_at_version = u64::from_le_bytes(body.try_into().map_err(|_| unreadable)?);
        }
        ALIGNMENT => state.alignment = Some(Alignment::decode(body).ok_or(unreadable)?.into()),
        // Skipping an unknown section would lose its data and make the replicas diverge.
        _ => return Err(unreadable),
    }
    Ok(())
}

pub(crate) fn decode(bytes: &[u8]) -> Result<PartitionState, SnapshotError> {
    decode_with(bytes, read_producers)
}

/// Decodes only the aborted transactions, which is faster if the state has many producers.
pub(super) fn decode_aborted(bytes: &[u8]) -> Result<AbortedList, SnapshotError> {
    Ok(decode_with(bytes, skip_producers)?.transactions.aborted)
}

fn decode_with(
    bytes: &[u8],
    producers: fn(&mut &[u8]) -> Result<Producers, SnapshotError>,
) -> Result<PartitionState, SnapshotError> {
    let mut rest = bytes;
    let version = rest.try_get_u8().map_err(|_| SnapshotError::Short)?;
    if !(WITHOUT_SECTIONS..=VERSION).contains(&version) {
        return Err(SnapshotError::Version(version));
    }
    let mut state = read_state(&mut rest)?;
    state.producers = producers(&mut rest)?;
    while version > WITHOUT_SECTIONS && !rest.is_empty() {
        read_section(&mut rest, &mut state)?;
    }
    match rest.len() {
        0 => Ok(state),
        excess => Err(SnapshotError::Trailing(excess)),
    }
}

fn read_state(rest: &mut &[u8]) -> Result<PartitionState, SnapshotError> {
    let mut state = PartitionState {
        log_start_offset: Offset(read_i64(rest)?),
        next_offset: Offset(read_i64(rest)?),
        log_time_ms: read_i64(rest)?,
        ..PartitionState::default()
    };
    for _ in 0..read_u32(rest)? {
        state
            .epochs
            .push((LeaderEpoch(read_i32(rest)?), Offset(read_i64(rest)?)));
    }
    Ok(state)
}

fn skip_producers(rest: &mut &[u8]) -> Result<Producers, SnapshotError> {
    for _ in 0..read_u32(rest)? {
        let batch_count = usize::from(*rest.get(18).ok_or(SnapshotError::Short)?);
        *rest = rest
            .get(19 + 16 * batch_count..)
            .ok_or(SnapshotError::Short)?;
    }
    Ok(Producers::default())
}

fn read_producers(rest: &mut &[u8]) -> Result<Producers, SnapshotError> {
    let mut producers = Producers::default();
    for _ in 0..read_u32(rest)? {
        let id = ProducerId(read_i64(rest)?);
        let epoch = ProducerEpoch(rest.try_get_i16_le().map_err(|_| SnapshotError::Short)?);
        let last_seen_ms = read_i64(rest)?;
        let batch_count = rest.try_get_u8().map_err(|_| SnapshotError::Short)?;
        if usize::from(batch_count) > PRODUCER_BATCHES_KEPT {
            return Err(SnapshotError::Batches(batch_count));
        }
        let mut batches = VecDeque::with_capacity(usize::from(batch_count));
        for _ in 0..batch_count {
            batches.push_back(KeptBatch {
                base_sequence: Sequence(read_i32(rest)?),
                last_sequence: Sequence(read_i32(rest)?),
                base_offset: Offset(read_i64(rest)?),
            });
        }
        producers.restore(
            id,
            Producer {
                epoch,
                last_seen_ms,
                batches,
            },
        );
    }
    Ok(producers)
}

fn count(length: usize) -> u32 {
    u32::try_from(length).expect("a partition has fewer than 2^32 epochs and producers")
}

fn read_i64(rest: &mut &[u8]) -> Result<i64, SnapshotError> {
    rest.try_get_i64_le().map_err(|_| SnapshotError::Short)
}

fn read_i32(rest: &mut &[u8]) -> Result<i32, SnapshotError> {
    rest.try_get_i32_le().map_err(|_| SnapshotError::Short)
}

fn read_u32(rest: &mut &[u8]) -> Result<u32, SnapshotError> {
    rest.try_get_u32_le().map_err(|_| SnapshotError::Short)
}
