//! The mirrors, and the phase of each topic that they copy or have copied.
//!
//! Invariants:
//! - A topic's record lasts as long as the topic, also after its mirror was deleted.
//! - Generations are never reused, and a generation that was promoted stays promoted.

use std::collections::BTreeSet;
use std::sync::Arc;

use floe_model::{MirrorName, Offset, TopicId, TopicName};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use serde::{Deserialize, Serialize};

use crate::{MetadataRefusal, State, Topic};

/// The topic settings that follow the source, in an order in which each is valid with those before it.
pub const MIRRORED_SETTINGS: [&str; 16] = [
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "min.compaction.lag.ms",
    "min.cleanable.dirty.ratio",
    "segment.bytes",
    "segment.ms",
    "compression.type",
    "message.timestamp.type",
    "message.timestamp.before.max.ms",
    "message.timestamp.after.max.ms",
    "max.message.bytes",
    "max.decompressed.message.bytes",
    "key.index.enable",
];
/// The estimated memory of a mirror, of a topic's record, and of a pattern or a remembered name.
const MIRROR_BYTES: usize = 1 << 10;
const TOPIC_BYTES: usize = 2 << 10;
const NAME_BYTES: usize = 512;

/// What a mirror copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    /// The id of the source cluster.
    pub source_cluster: String,
    /// The patterns of its topics.
    pub topics: BTreeSet<String>,
    /// The patterns of its consumer groups.
    pub groups: BTreeSet<String>,
    /// The limit on the bytes that each node copies per second.
    pub rate: Option<u64>,
}

/// An attempt to make topics writable once their source is idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Promotion {
    /// When it began.
    pub since_ms: i64,
    /// How long the source must be idle.
    pub idle_ms: u32,
    /// When it is given up, counted from its beginning.
    pub timeout_ms: u32,
    /// Tells apart promotions that begin at the same time.
    pub id: u64,
}

/// How far a topic is on its way to becoming writable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicPhase {
    /// It follows its source.
    Mirroring {
        /// Why its last promotion was given up.
        failed_promotion: Option<String>,
    },
    /// It follows its source, and producers wait.
    Promoting(Promotion),
    /// It no longer follows its source.
    Promoted {
        /// Whether that happened without asking the source.
        is_forced: bool,
        /// Where the mirror has ended in each partition, once it has ended in all.
        cutover: Option<Vec<Offset>>,
    },
}

/// A topic that a mirror copies or has copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirroredTopic {
    /// `None` once the mirror was deleted.
    pub mirror: Option<MirrorName>,
    /// The topic's id at the source, if that has ids.
    pub source_id: Option<TopicId>,
    /// Tells this period of mirroring from earlier ones.
    pub generation: u64,
    /// When it began.
    pub since_ms: i64,
    /// In a failback, the offset at which each partition must end for mirroring to begin.
    pub resume_at: Option<Vec<Offset>>,
    /// Its phase.
    pub phase: TopicPhase,
    /// Whether a recovery may have lost records, so that the topic cannot vouch for its source's.
    pub(crate) has_lost_origin: bool,
}

impl MirroredTopic {
    /// Whether it no longer follows its source.
    #[must_use]
    pub fn is_promoted(&self) -> bool {
        matches!(self.phase, TopicPhase::Promoted { .. })
    }

    /// Whether it has stopped following without asking its source.
    #[must_use]
    pub fn has_failed_over(&self) -> bool {
        matches!(
            self.phase,
            TopicPhase::Promoted {
                is_forced: true,
                ..
            }
        )
    }

    /// Where the mirror has ended in each partition.
    #[must_use]
    pub fn cutover(&self) -> Option<&[Offset]> {
        match &self.phase {
            TopicPhase::Promoted { cutover, .. } => cutover.as_deref(),
            TopicPhase::Mirroring { .. } | TopicPhase::Promoting(_) => None,
        }
    }

    /// The source topic, and the offsets below which it has the same records as this one.
    #[must_use]
    pub fn origin(&self) -> Option<Origin> {
        let topic_id = self.source_id.filter(|_| !self.has_lost_origin)?;
        Some(Origin {
            topic_id,
            cutover: self.cutover()?.to_vec(),
        })
    }
}

/// The value of the read-only topic setting [`Origin::SETTING`], through which a cluster offers a failback in place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The topic that was mirrored.
    pub topic_id: TopicId,
    /// Where the mirror has ended in each partition.
    pub cutover: Vec<Offset>,
}

impl Origin {
    /// The name of the setting.
    pub const SETTING: &str = "mirror.origin";

    /// The topic id in hexadecimal, a colon, and the offsets with commas between them.
    #[must_use]
    pub fn to_text(&self) -> String {
        let offsets: Vec<_> = self.cutover.iter().map(|it| it.0.to_string()).collect();
        format!(
            "{:032x}:{}",
            u128::from_be_bytes(self.topic_id.0),
            offsets.join(",")
        )
    }

    /// Reads the output of [`Origin::to_text`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (id, offsets) = text.split_once(':')?;
        Some(Self {
            topic_id: TopicId(u128::from_str_radix(id, 16).ok()?.to_be_bytes()),
            cutover: offsets
                .split(',')
                .map(|it| it.parse().ok().map(Offset))
                .collect::<Option<_>>()?,
        })
    }
}

/// All mirrors and their topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirrors {
    pub(crate) mirrors: RedBlackTreeMapSync<MirrorName, Mirror>,
    pub(crate) topics: RedBlackTreeMapSync<TopicId, MirroredTopic>,
    /// The topics that were deleted here, and that their mirror does not add again by itself.
    pub(crate) deleted: RedBlackTreeSetSync<(MirrorName, TopicName)>,
    pub(crate) last_generation: u64,
}

impl Mirrors {
    /// The newest generation that may have begun, or 0 if none has.
    #[must_use]
    pub fn last_generation(&self) -> u64 {
        self.last_generation
    }

    /// One mirror.
    #[must_use]
    pub fn get(&self, name: &MirrorName) -> Option<&Mirror> {
        self.mirrors.get(name)
    }

    /// The names of all mirrors.
    pub fn names(&self) -> impl Iterator<Item = &MirrorName> {
        self.mirrors.keys()
    }

    /// The record of a topic that is or was mirrored.
    #[must_use]
    pub fn topic(&self, id: &TopicId) -> Option<&MirroredTopic> {
        self.topics.get(id)
    }

    /// Whether a topic of this mirror was deleted here.
    #[must_use]
    pub fn was_deleted(&self, name: &MirrorName, topic: &TopicName) -> bool {
        self.deleted.contains(&(name.clone(), topic.clone()))
    }

    pub(crate) fn size_bytes(&self) -> usize {
        let patterns: usize = self
            .mirrors
            .values()
            .map(|it| it.topics.len() + it.groups.len())
            .sum();
        self.mirrors.size() * MIRROR_BYTES
            + self.topics.size() * TOPIC_BYTES
            + (patterns + self.deleted.size()) * NAME_BYTES
    }

    /// Skips the generations that lost commands may have used.
    pub(crate) fn prepare_for_recovery(&mut self, generations_ahead: u64) {
        self.last_generation = self.last_generation.saturating_add(generations_ahead);
        for (id, topic) in &self.topics.clone() {
            self.topics.insert_mut(
                *id,
                MirroredTopic {
                    has_lost_origin: topic.is_promoted(),
                    ..topic.clone()
                },
            );
        }
    }
}

impl State {
    /// The mirrors. The pointer changes whenever they do.
    #[must_use]
    pub fn mirrors(&self) -> &Arc<Mirrors> {
        &self.mirrors
    }

    /// The topics of a mirror, including the promoted ones.
    pub fn mirrored_topics<'a>(
        &'a self,
        name: &'a MirrorName,
    ) -> impl Iterator<Item = (&'a Topic, &'a MirroredTopic)> {
        let own = self
            .mirrors
            .topics
            .iter()
            .filter(move |(_, it)| it.mirror.as_ref() == Some(name));
        own.filter_map(|(id, it)| Some((self.topic(id)?, it)))
    }

    /// Refuses a change of what a topic takes from its source.
    pub(crate) fn check_mirrored_change(
        &self,
        old: &Topic,
        new: &crate::TopicConfig,
        adds_partitions: bool,
    ) -> Result<(), MetadataRefusal> {
        let is_changed = |key: &&str| old.config.overrides().get(*key) != new.overrides().get(*key);
        match self.mirrors.topic(&old.topic_id) {
            Some(it)
                if !it.is_promoted()
                    && (adds_partitions || MIRRORED_SETTINGS.iter().any(is_changed)) =>
            {
                Err(MetadataRefusal::TopicMirrored)
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(crate) fn forget_mirrored_topic(&mut self, topic: &Topic) {
        if let Some(record) = self.mirrors.topic(&topic.topic_id).cloned() {
            let mirrors = Arc::make_mut(&mut self.mirrors);
            mirrors.topics.remove_mut(&topic.topic_id);
            if let Some(name) = record.mirror {
                mirrors.deleted.insert_mut((name, topic.name.clone()));
            }
        }
    }
}
