//! The requests and replies of the schema registry. Each corresponds to a route of its REST API.
//!
//! Invariant: variants are only appended.

use floe_model::schema::{
    Compatibility, RegistryMode, RegistrySettings, Schema, SchemaGuid, SchemaId, SchemaType,
    Subject,
};
use serde::{Deserialize, Serialize};

/// How a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SchemaKey {
    /// By the id in its prefix.
    Id(SchemaId),
    /// By the GUID in a header.
    Guid(SchemaGuid),
}

/// Which subjects or versions a list contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Liveness {
    /// Those that are not deleted.
    Live,
    /// Those that are soft-deleted.
    Deleted,
    /// Both.
    Any,
}

impl Liveness {
    /// Whether the list contains a subject or version in this state.
    #[must_use]
    pub fn includes(self, is_deleted: bool) -> bool {
        self == Self::Any || is_deleted == (self == Self::Deleted)
    }
}

/// The versions with which a schema is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckedVersions {
    /// Those that the subject's compatibility level requires.
    Required,
    /// The latest one, if there is any.
    Latest,
    /// This one.
    Number(u32),
}

/// A question to the schema registry. A version of `None` is the latest one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SchemaQuery {
    /// A schema. The reply is `Schema`.
    Schema(SchemaKey),
    /// A Protobuf schema as a file descriptor in base64, and any other as it is. The reply is `Schema`.
    Serialized(SchemaId),
    /// The versions that have a schema. The reply is `Uses`.
    Uses(SchemaId, Liveness),
    /// The subjects that start with a prefix. The reply is `Subjects`.
    Subjects(String, Liveness),
    /// Like `Subjects`, with details. The reply is `Summaries`.
    Summaries(String, Liveness),
    /// The version numbers of a subject. The reply is `Numbers`.
    Versions(Subject, Liveness),
    /// One version. The reply is `Version`.
    Version {
        /// The subject.
        subject: Subject,
        /// The version.
        version: Option<u32>,
        /// Whether soft-deleted versions count.
        deleted: bool,
    },
    /// The versions of all subjects that start with a prefix. The reply is `Versions`.
    List {
        /// The prefix.
        prefix: String,
        /// Which versions count.
        liveness: Liveness,
        /// Whether only the latest version of each subject counts.
        latest_only: bool,
        /// The number of versions to skip.
        offset: u32,
        /// The most versions to return.
        limit: u32,
    },
    /// The ids of the live schemas that reference a version. The reply is `Numbers`.
    Referrers(Subject, Option<u32>),
    /// The version of a subject that has a schema. The reply is `Version`.
    LookUp {
        /// The subject.
        subject: Subject,
        /// The schema, in any spelling.
        schema: Schema,
        /// Whether soft-deleted versions count.
        deleted: bool,
    },
    /// Whether a schema could be registered. The reply is `Incompatibilities`.
    Check(Subject, CheckedVersions, Schema),
    /// The settings of a subject, or the global ones for `None`. The reply is `Settings`.
    Settings(Option<Subject>),
}

/// A change of the schema registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SchemaChange {
    /// Adds a version, unless the subject has the schema already. The reply is `Version`.
    Register(Subject, Schema),
    /// Adds a version with the id that it has in another registry. The reply is `Version`.
    Import(SchemaImport),
    /// Deletes one version or a whole subject. The reply is `Numbers`, with the deleted versions.
    Delete {
        /// The subject.
        subject: Subject,
        /// The version, or `None` for all.
        version: Option<u32>,
        /// Whether soft-deleted versions are removed, instead of live ones being soft-deleted.
        is_permanent: bool,
    },
    /// Sets or removes the compatibility level of a subject, or the global one. The reply is the former `Settings`.
    SetCompatibility(Option<Subject>, Option<Compatibility>),
    /// Sets or removes a mode. The reply is the former `Settings`.
    SetMode {
        /// The subject, or `None` for the global mode.
        subject: Option<Subject>,
        /// The mode.
        mode: Option<RegistryMode>,
        /// Whether the mode IMPORT is accepted although there are live versions.
        force: bool,
    },
    /// Keeps the registry from allocating any id up to this one. The reply is the global `Settings`.
    ReserveIds(SchemaId),
}

/// A version of another registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaImport {
    /// The subject.
    pub subject: Subject,
    /// The version, or `None` for the next one.
    pub version: Option<u32>,
    /// The id.
    pub id: SchemaId,
    /// The GUID, if the other registry has any.
    pub guid: Option<SchemaGuid>,
    /// The schema.
    pub schema: Schema,
    /// Whether the version is soft-deleted.
    pub is_deleted: bool,
    /// Whether the import is refused unless the subject's mode is IMPORT.
    pub needs_mode: bool,
    /// Whether a schema that the parsers reject is stored anyway, so that its id still resolves.
    pub keeps_invalid: bool,
}

/// A request to the schema registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaRequest {
    /// It changes nothing.
    Query(SchemaQuery),
    /// It is audited.
    Change(SchemaChange),
}

impl From<SchemaQuery> for SchemaRequest {
    fn from(query: SchemaQuery) -> Self {
        Self::Query(query)
    }
}

impl From<SchemaChange> for SchemaRequest {
    fn from(change: SchemaChange) -> Self {
        Self::Change(change)
    }
}

/// A schema with its identifiers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredSchema {
    /// The id.
    pub id: SchemaId,
    /// The GUID. Only other registries may lack it.
    pub guid: Option<SchemaGuid>,
    /// The schema.
    pub schema: Schema,
}

/// One version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaVersion {
    /// The subject.
    pub subject: Subject,
    /// The version.
    pub version: u32,
    /// Whether the version is soft-deleted.
    pub is_deleted: bool,
    /// The schema.
    pub registered: RegisteredSchema,
}

/// A subject in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectSummary {
    /// The subject.
    pub subject: Subject,
    /// The latest version.
    pub version: u32,
    /// The id of that version.
    pub id: SchemaId,
    /// The format of that version.
    pub schema_type: SchemaType,
    /// The compatibility level that applies.
    pub compatibility: Compatibility,
    /// Whether all versions are soft-deleted.
    pub is_deleted: bool,
}

/// The settings of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectSettings {
    /// Those that the subject has itself.
    pub own: RegistrySettings,
    /// The compatibility level that applies.
    pub compatibility: Compatibility,
    /// The mode that applies.
    pub mode: RegistryMode,
}

/// Defines the replies, each with a method that extracts it.
macro_rules! replies {
    ($($(#[$doc:meta])* $variant:ident($content:ty) by $method:ident,)+) => {
        /// The reply to a [`SchemaRequest`].
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum SchemaReply {
            $($(#[$doc])* $variant($content),)+
        }

        impl SchemaReply {
            $(
                #[doc = concat!("The content, if the reply is `", stringify!($variant), "`.")]
                #[must_use]
                pub fn $method(self) -> Option<$content> {
                    match self {
                        Self::$variant(content) => Some(content),
                        _ => None,
                    }
                }
            )+
        }
    };
}

replies! {
    /// A schema.
    Schema(RegisteredSchema) by into_schema,
    /// A version.
    Version(SchemaVersion) by into_version,
    /// Versions, ordered by subject and number.
    Versions(Vec<SchemaVersion>) by into_versions,
    /// Version numbers or schema ids, in ascending order.
    Numbers(Vec<u32>) by into_numbers,
    /// Subjects with version numbers.
    Uses(Vec<(Subject, u32)>) by into_uses,
    /// Subjects, in ascending order.
    Subjects(Vec<Subject>) by into_subjects,
    /// Subjects with details, in ascending order.
    Summaries(Vec<SubjectSummary>) by into_summaries,
    /// The place and the reason of each incompatibility.
    Incompatibilities(Vec<String>) by into_incompatibilities,
    /// Settings.
    Settings(SubjectSettings) by into_settings,
}
