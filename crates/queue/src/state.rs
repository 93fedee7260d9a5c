//! The replicated state of a partition's share groups, and the steps that change it.
//!
//! Invariants:
//! - Every offset below `next` is finished unless it is open, and no offset from `next` on is finished.
//! - A step carries absolute values, so a leader may repeat an entry whose outcome it does not know.
//! - Steps and states are stored, so variants are only appended, and fields never change.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use floe_model::{Offset, SubscriptionId, versioned};
use serde::{Deserialize, Serialize};

use crate::arrivals::Arrivals;
use crate::ranges::{Ranges, intersection};
use crate::redrives::{RedrivePosition, Redrives};

/// The estimated memory of a share partition, and of one of its ranges, including the leader's copy.
const PARTITION_BYTES: usize = 1024;
const RANGE_BYTES: usize = 192;

/// The pause before a record's next delivery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backoff {
    /// When it ends, in milliseconds since the Unix epoch.
    pub until_ms: i64,
    /// Its length, which limits the wait of a leader whose clock is behind.
    pub length_ms: u32,
}

impl Backoff {
    pub(crate) fn starting(wall_ms: i64, length_ms: u32) -> Self {
        if length_ms == 0 {
            return Self::default();
        }
        Self {
            until_ms: wall_ms + i64::from(length_ms),
            length_ms,
        }
    }
}

/// What is known about an open record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Open {
    pub(crate) failures: u16,
    pub(crate) backoff: Backoff,
    /// The reason, if the record waits for its dead letter.
    pub(crate) dead: Option<Arc<str>>,
}

/// One change of a share partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The group starts, or starts again, at an offset.
    Begin {
        /// The number of the subscription or of its reset.
        number: u64,
        /// The first offset to deliver.
        at: Offset,
    },
    /// The records are finished.
    Finish(Range<Offset>),
    /// A delivery of the records has failed.
    Fail {
        /// The records.
        offsets: Range<Offset>,
        /// The number of their failed deliveries, including this one.
        failures: u16,
        /// The pause before the next one.
        backoff: Backoff,
    },
    /// The records are not delivered again, and wait for their dead letters.
    Dead {
        /// The records.
        offsets: Range<Offset>,
        /// The number of their deliveries.
        failures: u16,
        /// Why they were given up.
        reason: Arc<str>,
    },
    /// Finished records are open again, without any failed delivery.
    Reopen(Range<Offset>),
    /// The subscription is gone.
    Drop,
    /// The next leader reserves these locked records for their consumers. This step and the following ones require feature
    /// level 17.
    Hold {
        /// The records.
        offsets: Range<Offset>,
        /// The number of their failed deliveries, which does not change.
        failures: u16,
        /// How long they are reserved.
        backoff: Backoff,
    },
    /// The group's delivery delay has changed.
    Delay {
        /// How long the replicas remember when records arrived.
        length_ms: u32,
    },
    /// A redrive has advanced.
    Redriven(RedrivePosition),
}

/// The part of a share partition that outlasts a reset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    pub(crate) delay_ms: u32,
    /// By the log's time. It is empty without a delay.
    pub(crate) arrivals: Arrivals,
    pub(crate) redrives: Redrives,
}

/// Encodes the steps of one log entry.
#[must_use]
pub fn encode_steps(steps: &[(SubscriptionId, Step)]) -> Vec<u8> {
    versioned::encode(&steps)
}

/// Decodes the output of [`encode_steps`].
#[must_use]
pub fn decode_steps(bytes: &[u8]) -> Option<Vec<(SubscriptionId, Step)>> {
    versioned::decode::<_, { 8 * floe_model::limits::ENTRY_BYTES_MAX }>(bytes).ok()
}

/// The replicated state of one group in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharePartition {
    number: u64,
    pub(crate) next: Offset,
    pub(crate) open: Ranges<Open>,
    pub(crate) history: History,
}

impl SharePartition {
    /// The number of the last [`Step::Begin`].
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The first offset that is not finished.
    #[must_use]
    pub fn start_offset(&self) -> Offset {
        self.open.first_offset().unwrap_or(self.next)
    }

    /// The number of offsets below `end` that are not finished.
    #[must_use]
    pub fn lag(&self, end: Offset) -> u64 {
        self.open.offset_count() + crate::ranges::length(&(self.next..end))
    }

    fn size_bytes(&self) -> usize {
        PARTITION_BYTES
            + RANGE_BYTES * self.open.range_count()
            + 2 * self.history.arrivals.size_bytes()
    }

    /// Opens the offsets that no step has named, up to `end`.
    fn open_before(&mut self, end: Offset) {
        self.open.insert(self.next..end, Open::default());
        self.next = self.next.max(end);
    }

    fn apply(&mut self, step: &Step, log: &Range<Offset>) {
        match step {
            Step::Begin { number, at } => {
                self.number = *number;
                self.next = (*at).min(log.end).max(log.start);
                self.open = Ranges::default();
            }
            Step::Finish(offsets) => self.finish(intersection(offsets, log)),
            Step::Reopen(offsets) => self.reopen(intersection(offsets, log)),
            Step::Fail {
                offsets,
                failures,
                backoff,
            }
            | Step::Hold {
                offsets,
                failures,
                backoff,
            } => {
                let open = Open {
                    failures: *failures,
                    backoff: *backoff,
                    dead: None,
                };
                self.mark(intersection(offsets, log), &open);
            }
            Step::Dead {
                offsets,
                failures,
                reason,
            } => {
                let open = Open {
                    failures: *failures,
                    backoff: Backoff::default(),
                    dead: Some(Arc::clone(reason)),
                };
                self.mark(intersection(offsets, log), &open);
            }
            Step::Delay { length_ms } => {
                self.history.delay_ms = *length_ms;
                if *length_ms == 0 {
                    self.history.arrivals = Arrivals::default();
                }
            }
            Step::Redriven(position) => self.history.redrives.set(*position),
            Step::Drop => {}
        }
    }

    /// Sets the state of the records within `offsets` that are not finished.
    fn mark(&mut self, offsets: Range<Offset>, open: &Open) {
        if offsets.is_empty() {
            return;
        }

        self.open_before(offsets.end);
        for (offsets, _) in self.open.take(offsets) {
            self.open.insert(offsets, open.clone());
        }
    }

    fn finish(&mut self, offsets: Range<Offset>) {
        if offsets.is_empty() {
            return;
        }

        self.open_before(offsets.start);
        self.next = self.next.max(offsets.end);
        self.open.take(offsets);
    }

    fn reopen(&mut self, offsets: Range<Offset>) {
        let offsets = offsets.start..offsets.end.min(self.next);

        // Records that are still open keep their failures and their backoff.
        let still_open = self.open.take(offsets.clone());
        self.open.insert(offsets, Open::default());
        for (offsets, open) in still_open {
            self.open.insert(offsets, open);
        }
    }
}

/// The share partitions of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharePartitions {
    by_id: BTreeMap<SubscriptionId, SharePartition>,
}

/// The stored form of a share partition, without its history.
#[derive(Serialize, Deserialize)]
struct StoredSharePartition {
    id: SubscriptionId,
    number: u64,
    next: Offset,
    open: Vec<(Range<Offset>, Open)>,
}

impl SharePartitions {
    /// Whether no group has state in the partition.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The state of one subscription.
    #[must_use]
    pub fn get(&self, id: SubscriptionId) -> Option<&SharePartition> {
        self.by_id.get(&id)
    }

    /// The subscriptions that have state.
    pub fn ids(&self) -> impl Iterator<Item = SubscriptionId> {
        self.by_id.keys().copied()
    }

    /// The estimated memory.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.by_id.values().map(SharePartition::size_bytes).sum()
    }

    /// Applies a step to a partition whose records have the offsets `log`. Other offsets are ignored.
    pub fn apply(&mut self, id: SubscriptionId, step: &Step, log: &Range<Offset>) {
        match step {
            Step::Begin { .. } => self.by_id.entry(id).or_default().apply(step, log),
            Step::Drop => drop(self.by_id.remove(&id)),
            _ => {
                if let Some(share) = self.by_id.get_mut(&id) {
                    share.apply(step, log);
                }
            }
        }
    }

    /// Tells the groups with a delivery delay that the offsets below `end` had arrived at the log time `at_ms`.
    pub fn note_arrivals(&mut self, end: Offset, at_ms: i64) {
        for SharePartition { history, .. } in self.by_id.values_mut() {
            if history.delay_ms > 0 {
                history.arrivals.note(end, at_ms, history.delay_ms);
            }
        }
    }

    /// Finishes everything below the new log start offset.
    pub fn trim_before(&mut self, start: Offset) {
        for share in self.by_id.values_mut() {
            share.open.trim(start);
            share.next = share.next.max(start);
        }
    }

    /// The bytes of the section in a partition's state.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut stored = Vec::with_capacity(self.by_id.len());
        for (&id, share) in &self.by_id {
            let open = share
                .open
                .iter()
                .map(|(offsets, open)| (offsets, open.clone()))
                .collect();
            stored.push(StoredSharePartition {
                id,
                number: share.number,
                next: share.next,
                open,
            });
        }
        let mut bytes = versioned::encode(&stored);

        // Older releases can read the state as long as no step of feature level 17 has left a history.
        let histories: BTreeMap<_, _> = self
            .by_id
            .iter()
            .filter(|(_, share)| share.history != History::default())
            .map(|(id, share)| (id, &share.history))
            .collect();
        if !histories.is_empty() {
            bytes.extend(versioned::encode(&histories));
        }
        bytes
    }

    /// Decodes the output of [`Self::encode`].
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (shares, rest) = versioned::decode_start::<Vec<StoredSharePartition>>(bytes).ok()?;
        let mut histories = BTreeMap::<SubscriptionId, History>::new();
        if !rest.is_empty() {
            histories = versioned::decode_any_size(rest).ok()?;
        }

        let mut by_id = BTreeMap::new();
        for stored in shares {
            let mut share = SharePartition {
                number: stored.number,
                next: stored.next,
                open: Ranges::default(),
                history: histories.remove(&stored.id).unwrap_or_default(),
            };
            for (offsets, open) in stored.open {
                share.open.insert(offsets, open);
            }
            by_id.insert(stored.id, share);
        }
        Some(Self { by_id })
    }
}
