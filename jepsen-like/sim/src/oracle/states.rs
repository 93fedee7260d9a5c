//! Checks that replicas have equal state after applying the same entries, and that fencing tokens are never
//! reused.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Buf as _;
use floe_broker::Broker;
use floe_jepsen::Key;
use floe_metadata::State;
use floe_model::{
    FencingToken, Generation, GroupName, LogIndex, MemberId, Offset, ProducerId, RaftGroupId,
    ReplicaId, TopicIdPartition,
};

use crate::book::Book;
use crate::verdict::Fnv64;

/// Digests of one group that are remembered.
const KEPT: usize = 256;
/// The number of the section with the transactions in a partition's state.
const TRANSACTIONS_SECTION: u16 = 2;

/// The states seen so far.
#[derive(Default)]
pub struct States {
    digests: BTreeMap<RaftGroupId, BTreeMap<LogIndex, (u64, ReplicaId)>>,
    owners: BTreeMap<(GroupName, TopicIdPartition, FencingToken), MemberId>,
    newest: BTreeMap<(GroupName, TopicIdPartition), (Generation, FencingToken)>,
    /// Replicas whose state differed from the others' at the last check.
    suspects: BTreeMap<(RaftGroupId, ReplicaId), (LogIndex, u64)>,
    compared: u64,
    /// The offsets that a recovery has reported as lost on all replicas.
    pub(super) gaps: BTreeMap<Key, Vec<(Offset, Offset)>>,
}

impl States {
    /// How often two replicas were compared at the same applied index.
    pub(super) fn compared(&self) -> u64 {
        self.compared
    }

    pub(super) fn compare(&mut self, broker: &Broker, book: &Book) {
        for state in broker.replicated_states() {
            let (group, applied) = (state.group, state.applied);
            let mut digest = Fnv64::default();
            match self.gaps_of(&broker.metadata_state(), group) {
                Some(gaps) => add_around(&mut digest, &state.bytes, gaps),
                None => digest.add(&state.bytes),
            }
            let digest = digest.0;
            let known = self.digests.entry(group).or_default();
            let (first, replica) = *known.entry(applied).or_insert((digest, state.replica_id));
            let suspect = (group, state.replica_id);
            if first == digest {
                self.suspects.remove(&suspect);
            } else if self.suspects.insert(suspect, (applied, digest)) == Some((applied, digest)) {
                // The same difference was seen twice, so a snapshot installation in progress cannot explain it.
                book.trouble(format!(
                    "{group}: the states of replicas {replica} and {} differ after entry {applied}",
                    state.replica_id
                ));
            }
            self.compared += u64::from(replica != state.replica_id);
            if known.len() > KEPT {
                known.pop_first();
            }
        }
        self.check_tokens(&broker.metadata_state(), book);
    }

    fn gaps_of(&self, state: &State, group: RaftGroupId) -> Option<&[(Offset, Offset)]> {
        let (topic, partition) = state.partition_of(group)?;
        let gaps = self
            .gaps
            .get(&Key(format!("{}/{}", topic.name, partition.index)))?;
        gaps.iter().any(|(start, end)| start < end).then_some(gaps)
    }

    /// Checks that each token belongs to only one member, and that a partition's tokens increase.
    fn check_tokens(&mut self, state: &State, book: &Book) {
        for (name, record) in state.groups() {
            for (&partition, owned) in &record.owners {
                let key = (name.clone(), partition, owned.token);
                let owner = self
                    .owners
                    .entry(key)
                    .or_insert_with(|| owned.member_id.clone());
                if *owner != owned.member_id {
                    book.trouble(format!(
                        "group {name}: {owner} and {} had the same token of {partition:?}",
                        owned.member_id
                    ));
                }
                let here = (record.generation, owned.token);
                let newest = self.newest.entry((name.clone(), partition)).or_insert(here);
                let is_later = here.0 >= newest.0;
                if is_later && here.1 < newest.1 {
                    book.trouble(format!(
                        "group {name}: the token of {partition:?} fell {:?} to {:?}",
                        newest.1, here.1
                    ));
                }
                if is_later {
                    *newest = here;
                }
            }
        }
    }
}

/// Adds a partition's encoded state, without the batches before the end of `gaps` that it keeps for deduplication.
///
/// A replica that had saved its state after a gap still lists the lost batches, and the others list earlier ones instead.
/// It also knows the leader epochs of the lost offsets, so only the epochs of the remaining offsets are compared.
fn add_around(digest: &mut Fnv64, mut state: &[u8], gaps: &[(Offset, Offset)]) {
    let ends = gaps
        .iter()
        .filter(|(start, end)| start < end)
        .map(|gap| gap.1);
    let from = ends.max().unwrap_or(Offset::ZERO);
    // The version, two offsets and the log's time.
    digest.add(&state.copy_to_bytes(25));
    let mut epochs = BTreeMap::new();
    for _ in 0..state.get_u32_le() {
        let (epoch, mut first) = (state.get_i32_le(), Offset(state.get_i64_le()));
        while let Some(gap) = gaps.iter().find(|gap| (gap.0..gap.1).contains(&first)) {
            first = gap.1;
        }
        epochs.insert(first, epoch);
    }
    for (first, epoch) in epochs {
        digest.add(&first.0.to_le_bytes());
        digest.add(&epoch.to_le_bytes());
    }

    let mut later_producers = BTreeSet::new();
    for _ in 0..state.get_u32_le() {
        let producer = state.copy_to_bytes(18);
        for _ in 0..state.get_u8() {
            let batch = state.copy_to_bytes(16);
            if (&batch[8..]).get_i64_le() >= from.0 {
                later_producers.insert(producer_of(&producer));
                digest.add(&producer);
                digest.add(&batch);
            }
        }
    }

    while state.has_remaining() {
        let number = state.get_u16_le();
        let len_bytes = state.get_u32_le();
        let body = state.copy_to_bytes(len_bytes as usize);

        // A replica omits this section if it is empty, so its number must not count.
        if number == TRANSACTIONS_SECTION {
            add_transactions(digest, &body, gaps, later_producers.clone());
        } else {
            digest.add(&number.to_le_bytes());
            digest.add(&body);
        }
    }
}

/// The producer id with which an encoded producer, transaction or marker begins.
fn producer_of(mut entry: &[u8]) -> ProducerId {
    ProducerId(entry.get_i64_le())
}

/// Adds the transactions, except for what only a replica that had saved its state after a gap can know:
///
/// - An aborted transaction whose records lie entirely within a gap. It leaves a consumer nothing to skip.
/// - A producer's last marker, which may be the lost batch. It certainly follows the gaps only if the producer is among
///   `later_producers`, which have written after them, and has no open transaction.
fn add_transactions(
    digest: &mut Fnv64,
    mut body: &[u8],
    gaps: &[(Offset, Offset)],
    mut later_producers: BTreeSet<ProducerId>,
) {
    for _ in 0..body.get_u32_le() {
        let open = body.copy_to_bytes(24);
        later_producers.remove(&producer_of(&open));
        digest.add(b"open");
        digest.add(&open);
    }

    for _ in 0..body.get_u32_le() {
        let last_marker = body.copy_to_bytes(20);
        if later_producers.contains(&producer_of(&last_marker)) {
            digest.add(&last_marker);
        }
    }

    for _ in 0..body.get_u32_le() {
        let aborted = body.copy_to_bytes(24);
        let [first, marker] = [8, 16].map(|at| Offset((&aborted[at..]).get_i64_le()));
        if !gaps.iter().any(|gap| gap.0 <= first && marker <= gap.1) {
            digest.add(&aborted);
        }
    }
    digest.add(body);
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP: (Offset, Offset) = (Offset(10), Offset(20));

    #[test]
    fn only_an_aborted_transaction_whose_records_are_all_lost_may_differ() {
        let digest = |aborted: &[[i64; 3]]| {
            let counts = [0, 0, aborted.len() as u32].map(u32::to_le_bytes).concat();
            let entries = aborted.iter().flatten().flat_map(|it| it.to_le_bytes());
            let body: Vec<u8> = counts.into_iter().chain(entries).collect();
            let mut digest = Fnv64::default();
            add_transactions(&mut digest, &body, &[GAP], BTreeSet::new());
            digest.0
        };
        assert_eq!(digest(&[[7, 10, 19]]), digest(&[]));
        assert_ne!(digest(&[[7, 9, 19]]), digest(&[]));
        assert_eq!(digest(&[[7, 10, 20]]), digest(&[]));
        assert_ne!(digest(&[[7, 10, 21]]), digest(&[]));
    }

    #[test]
    fn only_a_last_marker_that_a_gap_may_have_replaced_may_differ() {
        let producer = ProducerId(7);
        let digest = |number: u64, has_written_later: bool, is_open: bool| {
            let mut body = u32::from(is_open).to_le_bytes().to_vec();
            if is_open {
                body.extend([producer.0, 25, 0].map(i64::to_le_bytes).concat());
            }
            body.extend(1_u32.to_le_bytes());
            body.extend(producer.0.to_le_bytes());
            body.extend(number.to_le_bytes());
            // The coordinator's epoch, and no aborted transactions.
            body.extend([0; 8]);

            let later_producers = BTreeSet::from_iter(has_written_later.then_some(producer));
            let mut digest = Fnv64::default();
            add_transactions(&mut digest, &body, &[GAP], later_producers);
            digest.0
        };

        assert_ne!(digest(1, true, false), digest(2, true, false));
        assert_eq!(digest(1, false, false), digest(2, false, false));
        assert_eq!(digest(1, true, true), digest(2, true, true));
        assert_ne!(digest(1, false, true), digest(1, false, false));
    }
}
