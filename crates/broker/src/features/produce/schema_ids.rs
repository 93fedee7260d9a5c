//! Checks that the keys and values of a topic name schemas of its subjects (ADR 92).
//!
//! The check observes the pass that validates a batch's format. Only a batch that fails is decoded again, to name the
//! records at fault.
//!
//! Invariants:
//! - No schema and no payload is parsed.
//! - A header takes precedence over a prefix, as in deserializers, so the checked schema is the one that consumers use.

use std::sync::Arc;

use floe_metadata::{Schemas, SubjectStrategy};
use floe_model::TopicName;
use floe_model::schema::{SchemaGuid, SchemaId, Subject, unframe};
use floe_record::{BatchRecords, RecordObserver};

use super::validation::RECORDS_REPORTED_MAX;
use crate::error::{BatchFault, RecordFault, RecordPart};
use crate::partition::produce_policy::ProducePolicy;

const KEY_HEADER: &[u8] = b"__key_schema_id";
const VALUE_HEADER: &[u8] = b"__value_schema_id";
const GUID_MAGIC: u8 = 1;
/// How many accepted ids and GUIDs the check of one batch remembers.
const REMEMBERED: usize = 16;

/// What a topic requires of either its keys or its values.
struct Rule {
    part: RecordPart,
    strategy: SubjectStrategy,
    /// The subject, or the prefix of the subjects. It is `None` if no subject can have such a name.
    subject: Option<Subject>,
}

impl Rule {
    fn new(topic: &TopicName, part: RecordPart, strategy: SubjectStrategy) -> Self {
        let suffix = if strategy == SubjectStrategy::Topic {
            part.name()
        } else {
            ""
        };
        let subject = [topic.as_str(), "-", suffix].concat().parse().ok();

        Self {
            part,
            strategy,
            subject,
        }
    }

    /// Whether the schema `id` is registered under a subject that this rule accepts.
    fn allows(&self, schemas: &Schemas, id: SchemaId) -> bool {
        // Only a parser could tell the name of the record's type.
        if self.strategy == SubjectStrategy::Record {
            return schemas.get(id).is_some();
        }
        let Some(wanted) = &self.subject else {
            return false;
        };

        let found = schemas.first_subject_from(id, wanted);
        if self.strategy == SubjectStrategy::Topic {
            return found == Some(wanted);
        }
        found.is_some_and(|subject| subject.as_str().starts_with(wanted.as_str()))
    }

    /// Explains to the producer why this rule refuses a key or value.
    fn fault(&self, named: NamedSchema) -> RecordFault {
        let part = self.part;
        let schema = match named {
            NamedSchema::Id(id) => format!("id {id}"),
            NamedSchema::Guid(guid) => format!("GUID {guid}"),
            NamedSchema::Nothing => return RecordFault::MissingSchema(part),
        };

        let subject = self.subject.as_ref().map_or("", Subject::as_str);
        let place = match self.strategy {
            SubjectStrategy::Topic => format!("the subject '{subject}'"),
            SubjectStrategy::TopicAndRecord => format!("a subject that starts with '{subject}'"),
            SubjectStrategy::Record => "the registry".to_owned(),
        };
        let description = format!("the schema {schema}, which is not in {place}");
        RecordFault::ForeignSchema(part, description.into())
    }
}

/// How a key or value names its schema.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NamedSchema {
    Id(SchemaId),
    Guid(SchemaGuid),
    Nothing,
}

impl NamedSchema {
    fn in_header(value: &[u8]) -> Self {
        let guid = value
            .strip_prefix(&[GUID_MAGIC])
            .and_then(<[u8]>::first_chunk);
        guid.map_or(Self::Nothing, |guid| Self::Guid(SchemaGuid(*guid)))
    }
}

/// What a topic requires, with the registry that decides.
pub(super) struct SchemaRules {
    key: Option<Rule>,
    value: Option<Rule>,
    pub(super) schemas: Arc<Schemas>,
}

impl SchemaRules {
    /// Returns `None` if the topic requires no schema.
    pub(super) fn of(
        topic: &TopicName,
        policy: &ProducePolicy,
        schemas: &Arc<Schemas>,
    ) -> Option<Box<Self>> {
        if policy.key_subjects.is_none() && policy.value_subjects.is_none() {
            return None;
        }

        Some(Box::new(Self {
            key: policy
                .key_subjects
                .map(|strategy| Rule::new(topic, RecordPart::Key, strategy)),
            value: policy
                .value_subjects
                .map(|strategy| Rule::new(topic, RecordPart::Value, strategy)),
            schemas: Arc::clone(schemas),
        }))
    }

    /// Begins the check of one batch.
    pub(super) fn check(&self) -> BatchCheck<'_> {
        BatchCheck {
            key: PartCheck::new(self.key.as_ref(), &self.schemas),
            value: PartCheck::new(self.value.as_ref(), &self.schemas),
            violation: None,
        }
    }

    /// Lists the records that break the rules, with the reason of the first.
    pub(super) fn find_faults(&self, records: BatchRecords) -> Option<BatchFault> {
        let mut check = self.check();
        let mut first = None;
        let mut indexes = Vec::new();

        for (index, record) in (0..).zip(records) {
            for (key, value) in record.headers.iter() {
                check.header(key, value);
            }
            check.record(record.key.as_deref(), record.value.as_deref());
            let Some(violation) = check.violation.take() else {
                continue;
            };

            // A missing id is refused without asking the controller, so the other ids of that batch may be valid.
            let first = *first.get_or_insert(violation);
            if first.named != NamedSchema::Nothing || violation.named == NamedSchema::Nothing {
                indexes.push(index);
            }
            if indexes.len() == RECORDS_REPORTED_MAX {
                break;
            }
        }

        let first = first?;
        let fault = first.rule.fault(first.named);
        Some(BatchFault::Records { fault, indexes })
    }
}

#[derive(Clone, Copy)]
struct Violation<'a> {
    rule: &'a Rule,
    named: NamedSchema,
}

/// Checks either the keys or the values of one batch.
struct PartCheck<'a> {
    rule: Option<&'a Rule>,
    schemas: &'a Schemas,
    /// What a header of the current record names.
    header: Option<NamedSchema>,
    accepted_ids: [Option<SchemaId>; REMEMBERED],
    accepted_guids: [Option<SchemaGuid>; REMEMBERED],
    lookups: usize,
}

impl<'a> PartCheck<'a> {
    fn new(rule: Option<&'a Rule>, schemas: &'a Schemas) -> Self {
        Self {
            rule,
            schemas,
            header: None,
            accepted_ids: [None; REMEMBERED],
            accepted_guids: [None; REMEMBERED],
            lookups: 0,
        }
    }

    /// Sets `violation`, unless the key or value is valid or `violation` is set already.
    #[inline(always)]
    fn check(&mut self, bytes: Option<&[u8]>, violation: &mut Option<Violation<'a>>) {
        let Some(rule) = self.rule else { return };
        let header = self.header.take();
        let Some(bytes) = bytes else { return };

        // A schema that an earlier record of the batch has used needs no lookup.
        let named = match (header, unframe(bytes)) {
            (None, Some((id, _))) if self.accepted_ids[id_slot(id)] == Some(id) => return,
            (Some(NamedSchema::Guid(guid)), _)
                if self.accepted_guids[guid_slot(guid)] == Some(guid) =>
            {
                return;
            }
            (Some(named), _) => named,
            (None, Some((id, _))) => NamedSchema::Id(id),
            (None, None) => NamedSchema::Nothing,
        };

        if violation.is_none() && !self.look_up(rule, named) {
            *violation = Some(Violation { rule, named });
        }
    }

    /// Asks the registry, and remembers a schema that is accepted.
    #[cold]
    fn look_up(&mut self, rule: &Rule, named: NamedSchema) -> bool {
        let schemas = self.schemas;
        let allows = |id| rule.allows(schemas, id);
        self.lookups += 1;

        match named {
            NamedSchema::Id(id) if allows(id) => self.accepted_ids[id_slot(id)] = Some(id),
            NamedSchema::Guid(guid) if schemas.with_guid(guid).any(allows) => {
                self.accepted_guids[guid_slot(guid)] = Some(guid);
            }
            NamedSchema::Id(_) | NamedSchema::Guid(_) | NamedSchema::Nothing => return false,
        }
        true
    }
}

fn id_slot(id: SchemaId) -> usize {
    id.0 as usize % REMEMBERED
}

fn guid_slot(guid: SchemaGuid) -> usize {
    usize::from(guid.0[0]) % REMEMBERED
}

/// Checks one batch. It looks nothing up after the first violation.
pub(super) struct BatchCheck<'a> {
    key: PartCheck<'a>,
    value: PartCheck<'a>,
    violation: Option<Violation<'a>>,
}

impl BatchCheck<'_> {
    pub(super) fn has_failed(&self) -> bool {
        self.violation.is_some()
    }

    pub(super) fn lookups(&self) -> usize {
        self.key.lookups + self.value.lookups
    }
}

impl RecordObserver for BatchCheck<'_> {
    #[inline(always)]
    fn header(&mut self, key: &[u8], value: Option<&[u8]>) {
        if key == VALUE_HEADER {
            self.value.header = value.map(NamedSchema::in_header);
        } else if key == KEY_HEADER {
            self.key.header = value.map(NamedSchema::in_header);
        }
    }

    #[inline(always)]
    fn record(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) {
        self.key.check(key, &mut self.violation);
        self.value.check(value, &mut self.violation);
    }
}
