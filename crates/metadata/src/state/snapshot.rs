//! Encodes and decodes snapshots of the metadata state.
//!
//! Feature level 1 uses the format of the first release. From level 2 on, a snapshot is a sequence
//! of sections, each with a number, a length and a body. Each later level adds its data as a new
//! section.
//!
//! Invariants:
//! - Every build can read all earlier formats, at any size.
//! - Equal states give equal bytes.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_access::{Access, Acl, Fingerprint};
use floe_model::{Level, NodeId, RaftGroupId};
use rpds::RedBlackTreeMapSync;

use crate::state::answered_requests::AnsweredRequests;
use crate::state::base_terms::BaseTerms;
use crate::state::bucket::BucketRecord;
use crate::state::group_record::RetiredGroup;
use crate::state::layout_log::LayoutLog;
use crate::state::listeners::NodeListeners;
use crate::state::share_groups::ShareOrigins;
use crate::state::token_keys::TokenKeys;
use crate::versioned::{self, DecodeError};
use crate::{
    CopiedAcls, Deletions, KafkaIds, Mirrors, Operations, Recovery, Restores, Schemas, ShareGroups,
    State, TopicDefaults,
};

/// The first byte of a snapshot in the format that ends with the outcomes of recent requests. Older snapshots start
/// with their format version.
const WITH_ANSWERS: u8 = 2;
/// First byte of a snapshot in sections.
const IN_SECTIONS: u8 = 3;

/// Each section: number u16, length u32, both little-endian, then the body.
const SECTION_HEAD_BYTES: usize = 6;
const STATE: u16 = 1;
const ANSWERED: u16 = 2;
const OPERATIONS: u16 = 3;
/// Present from feature level 4 on.
const ACCESS: u16 = 4;
/// The ACLs for address ranges, from feature level 6 on.
const RANGE_ACLS: u16 = 5;
/// Which topics predate log compaction, from feature level 7 on.
const COMPACTION: u16 = 6;
/// The addresses of named listeners, from feature level 9 on.
const LISTENERS: u16 = 7;
/// The identity provider's keys, from feature level 10 on.
const TOKEN_KEYS: u16 = 15;
/// The highest counters of the deleted consumer groups that have been forgotten. It is present once there are any,
/// which requires feature level 10.
const FORGOTTEN_GROUPS: u16 = 12;
/// The cluster-wide topic defaults. It is present while there are any, which requires feature level 11.
const TOPIC_DEFAULTS: u16 = 8;
/// The terms in which re-created topics start. It is present once a topic was deleted at feature level 11.
const BASE_TERMS: u16 = 16;
/// The marker and the backups in the bucket. It is present once there is a marker, which requires feature level 13.
const BUCKET: u16 = 17;
/// The settings and subscriptions of share groups. It is present once there were any, which requires feature level 14.
const SHARE_GROUPS: u16 = 18;
/// The mirrors and their topics. It is present once there were any, which requires feature level 15.
const MIRRORS: u16 = 19;
/// The schema registry. It is present once it was changed, which requires feature level 16.
const SCHEMAS: u16 = 20;
/// The restores of deleted topics. It is present after the first restore or sweep at feature level 17.
const RESTORES: u16 = 21;
/// Which ACLs were copied. It is present while there are any, which requires feature level 17.
const COPIED_ACLS: u16 = 22;
/// The subscriptions of share groups that follow a mirror. It is present while there are any, which requires feature level 17.
const SHARE_ORIGINS: u16 = 23;
/// The closed and the recently deleted topics. It is present while there are any, which requires feature level 18.
const DELETIONS: u16 = 26;
/// The Raft groups that are being recovered. It is present while there are any, which requires feature level 19.
const RECOVERIES: u16 = 27;
/// The Kafka ids of restored topics. It is present once there were any, which requires feature level 19.
const KAFKA_IDS: u16 = 28;

impl State {
    /// The whole state as bytes.
    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        if self.level() < Level::REASSIGNMENT {
            let mut bytes = vec![WITH_ANSWERS];
            bytes.extend(versioned::encode(&(self, &self.answered)));
            return bytes;
        }

        let mut sections = vec![
            (STATE, versioned::encode(self)),
            (ANSWERED, versioned::encode(&self.answered)),
            (OPERATIONS, versioned::encode(&self.operations)),
        ];

        if self.level() >= Level::ACCESS {
            sections.push((ACCESS, versioned::encode(&self.access)));
        }
        if self.level() >= Level::ACL_RANGES {
            sections.push((RANGE_ACLS, versioned::encode(&self.access.range_acls())));
        }
        if self.level() >= Level::TABLES {
            sections.push((COMPACTION, versioned::encode(&self.compacted_groups_from)));
        }
        if self.level() >= Level::LISTENERS {
            sections.push((LISTENERS, versioned::encode(&*self.listeners)));
        }
        if !self.topic_defaults.is_empty() {
            sections.push((TOPIC_DEFAULTS, versioned::encode(&*self.topic_defaults)));
        }
        if self.level() >= Level::BUDGETS_AND_REPAIR {
            sections.push((TOKEN_KEYS, versioned::encode(&*self.token_keys)));
        }

        if let Some(forgotten) = &self.forgotten_groups {
            sections.push((FORGOTTEN_GROUPS, versioned::encode(forgotten)));
        }
        if self.base_terms != BaseTerms::default() {
            sections.push((BASE_TERMS, versioned::encode(&self.base_terms)));
        }
        if *self.bucket != BucketRecord::default() {
            sections.push((BUCKET, versioned::encode(&*self.bucket)));
        }
        if *self.shares != ShareGroups::default() {
            sections.push((SHARE_GROUPS, versioned::encode(&*self.shares)));
        }

        let origins = self.shares.origins();
        if !origins.is_empty() {
            sections.push((SHARE_ORIGINS, versioned::encode(&origins)));
        }

        if *self.mirrors != Mirrors::default() {
            sections.push((MIRRORS, versioned::encode(&*self.mirrors)));
        }
        if *self.schemas != Schemas::default() {
            sections.push((SCHEMAS, versioned::encode(&*self.schemas)));
        }
        if self.restores != Restores::default() {
            sections.push((RESTORES, versioned::encode(&self.restores)));
        }
        if self.copied_acls != CopiedAcls::default() {
            sections.push((COPIED_ACLS, versioned::encode(&self.copied_acls)));
        }
        if self.deletions != Deletions::default() {
            sections.push((DELETIONS, versioned::encode(&self.deletions)));
        }
        if !self.recoveries.is_empty() {
            sections.push((RECOVERIES, versioned::encode(&self.recoveries)));
        }
        if self.kafka_ids != KafkaIds::default() {
            sections.push((KAFKA_IDS, versioned::encode(&self.kafka_ids)));
        }

        join_sections(sections)
    }

    /// Decodes a snapshot that this build or an earlier one wrote with [`State::snapshot`].
    ///
    /// # Errors
    /// The bytes have a newer format or are malformed.
    pub fn from_snapshot(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut state = match bytes.split_first() {
            Some((&IN_SECTIONS, sections)) => Sections::decode(sections)?.into_state()?,
            Some((&WITH_ANSWERS, rest)) => {
                let (state, answered) = versioned::decode_any_size::<(Self, _)>(rest)?;
                Self { answered, ..state }
            }
            Some(_) | None => versioned::decode_any_size::<Self>(bytes)?,
        };
        state.rebuild_indexes();
        if !state.topic_defaults.is_empty() {
            state.share_topic_defaults();
        }
        state.layout_log = LayoutLog::starting_at(state.layout_version);
        Ok(state)
    }
}

fn join_sections(sections: Vec<(u16, Vec<u8>)>) -> Vec<u8> {
    let mut bytes = vec![IN_SECTIONS];
    let lengths = sections
        .iter()
        .map(|(_, body)| SECTION_HEAD_BYTES + body.len());
    bytes.reserve_exact(lengths.sum());

    for (number, body) in sections {
        bytes.extend(number.to_le_bytes());
        bytes.extend(u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes());
        bytes.extend(body);
    }
    bytes
}

/// Takes the number and the body of the next section.
fn take_section<'a>(bytes: &mut &'a [u8]) -> Result<Option<(u16, &'a [u8])>, DecodeError> {
    let Some((head, rest)) = bytes.split_first_chunk::<SECTION_HEAD_BYTES>() else {
        return Ok(None);
    };

    let [n0, n1, l0, l1, l2, l3] = *head;
    let length = match u32::from_le_bytes([l0, l1, l2, l3]) {
        // The length field cannot express 4 GiB or more, so the section ends where its value ends.
        u32::MAX => rest.len() - versioned::decode_start::<State>(rest)?.1.len(),
        length => length as usize,
    };

    let (body, next) = rest.split_at_checked(length).ok_or(DecodeError::Empty)?;
    *bytes = next;
    Ok(Some((u16::from_le_bytes([n0, n1]), body)))
}

/// The decoded sections of a snapshot. An absent section leaves its field at the default.
#[derive(Default)]
struct Sections {
    state: Option<State>,
    answered: Option<Arc<AnsweredRequests>>,
    operations: Option<Operations>,
    access: Option<Access>,
    range_acls: Option<Vec<Acl>>,
    compaction: Option<u64>,
    listeners: Option<BTreeMap<NodeId, NodeListeners>>,
    token_keys: Option<BTreeMap<Fingerprint, TokenKeys>>,
    forgotten_groups: Option<RetiredGroup>,
    topic_defaults: TopicDefaults,
    base_terms: BaseTerms,
    bucket: BucketRecord,
    share_groups: ShareGroups,
    share_origins: ShareOrigins,
    mirrors: Mirrors,
    schemas: Schemas,
    restores: Restores,
    copied_acls: CopiedAcls,
    deletions: Deletions,
    recoveries: RedBlackTreeMapSync<RaftGroupId, Recovery>,
    kafka_ids: KafkaIds,
}

impl Sections {
    fn decode(mut bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut sections = Self::default();
        while let Some((number, body)) = take_section(&mut bytes)? {
            sections.decode_one(number, body)?;
        }

        if !bytes.is_empty() {
            return Err(DecodeError::Trailing {
                excess: bytes.len(),
            });
        }
        Ok(sections)
    }

    fn decode_one(&mut self, number: u16, body: &[u8]) -> Result<(), DecodeError> {
        match number {
            STATE => self.state = Some(versioned::decode_any_size(body)?),
            ANSWERED => self.answered = Some(versioned::decode_any_size(body)?),
            OPERATIONS => self.operations = Some(versioned::decode_any_size(body)?),
            ACCESS => self.access = Some(versioned::decode_any_size(body)?),
            RANGE_ACLS => self.range_acls = Some(versioned::decode_any_size(body)?),
            COMPACTION => self.compaction = Some(versioned::decode_any_size(body)?),
            LISTENERS => self.listeners = Some(versioned::decode_any_size(body)?),
            TOKEN_KEYS => self.token_keys = Some(versioned::decode_any_size(body)?),
            FORGOTTEN_GROUPS => self.forgotten_groups = Some(versioned::decode_any_size(body)?),
            TOPIC_DEFAULTS => self.topic_defaults = versioned::decode_any_size(body)?,
            BASE_TERMS => self.base_terms = versioned::decode_any_size(body)?,
            BUCKET => self.bucket = versioned::decode_any_size(body)?,
            SHARE_GROUPS => self.share_groups = versioned::decode_any_size(body)?,
            SHARE_ORIGINS => self.share_origins = versioned::decode_any_size(body)?,
            MIRRORS => self.mirrors = versioned::decode_any_size(body)?,
            SCHEMAS => self.schemas = versioned::decode_any_size(body)?,
            RESTORES => self.restores = versioned::decode_any_size(body)?,
            COPIED_ACLS => self.copied_acls = versioned::decode_any_size(body)?,
            DELETIONS => self.deletions = versioned::decode_any_size(body)?,
            RECOVERIES => self.recoveries = versioned::decode_any_size(body)?,
            KAFKA_IDS => self.kafka_ids = versioned::decode_any_size(body)?,
            // Skipping an unknown section would silently lose its data and make the nodes diverge.
            found => return Err(DecodeError::Section { found }),
        }

        Ok(())
    }

    /// Whether every section is present that a snapshot always has at `level`.
    fn is_complete_for(&self, level: Level) -> bool {
        (self.access.is_some() || level < Level::ACCESS)
            && (self.range_acls.is_some() || level < Level::ACL_RANGES)
            && (self.compaction.is_some() || level < Level::TABLES)
            && (self.listeners.is_some() || level < Level::LISTENERS)
            && (self.token_keys.is_some() || level < Level::BUDGETS_AND_REPAIR)
    }

    fn into_state(mut self) -> Result<State, DecodeError> {
        let state = self.state.take().ok_or(DecodeError::Empty)?;
        let answered = self.answered.take().ok_or(DecodeError::Empty)?;
        let operations = self.operations.take().ok_or(DecodeError::Empty)?;
        if !self.is_complete_for(operations.level) {
            return Err(DecodeError::Empty);
        }

        let range_acls = self.range_acls.unwrap_or_default();
        let access = self.access.unwrap_or_default().with_range_acls(range_acls);
        let shares = self
            .share_groups
            .measured()
            .with_origins(self.share_origins);

        Ok(State {
            answered,
            operations: Arc::new(operations),
            access: Arc::new(access),
            compacted_groups_from: self.compaction.unwrap_or_default(),
            listeners: Arc::new(self.listeners.unwrap_or_default()),
            topic_defaults: Arc::new(self.topic_defaults),
            token_keys: Arc::new(self.token_keys.unwrap_or_default()),
            forgotten_groups: self.forgotten_groups,
            base_terms: self.base_terms,
            bucket: Arc::new(self.bucket),
            shares: Arc::new(shares),
            mirrors: Arc::new(self.mirrors),
            schemas: Arc::new(self.schemas.indexed()),
            restores: self.restores,
            copied_acls: self.copied_acls,
            deletions: self.deletions,
            recoveries: self.recoveries,
            kafka_ids: self.kafka_ids,
            ..state
        })
    }
}
