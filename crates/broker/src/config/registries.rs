//! How a node reads the schema registry of a mirror's source. The broker has no HTTP client of its own.

use std::fmt;

use floe_model::MirrorName;
use floe_model::schema::{Compatibility, SchemaId, Subject};
use floe_rpc::RegisteredSchema;
use futures::future::BoxFuture;

/// Why the registry of a source has not provided something. The texts are for people, and contain no secret.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SourceRegistryError {
    /// The source's file is unreadable or invalid.
    #[error("{0}")]
    Configuration(String),
    /// A request has failed.
    #[error("{0}")]
    Request(String),
    /// Floe cannot store a version that the registry has.
    #[error("{0}")]
    Unsupported(String),
    /// The node has stopped waiting for a response.
    #[error("the source's registry has not responded in time")]
    TimedOut,
}

/// A request that is bounded in time and size.
pub type RegistryRead<'a, T> = BoxFuture<'a, Result<T, SourceRegistryError>>;

/// The registries that the files of sources name.
pub trait SourceRegistries: fmt::Debug + Send + Sync {
    /// Reads the configuration of a source's registry, if it has one, without connecting.
    fn open(&self, name: &MirrorName) -> RegistryRead<'_, Option<Box<dyn SourceRegistry>>>;
}

/// A version in the registry of a source.
#[derive(Clone, Debug)]
pub struct SourceVersion {
    /// The id of its schema.
    pub id: SchemaId,
    /// The schema, or why Floe cannot have it.
    pub content: Result<RegisteredSchema, SourceRegistryError>,
}

/// The registry of a source, which is only read.
pub trait SourceRegistry: Send + Sync {
    /// The names of all subjects, including those that are soft-deleted.
    fn all_subjects(&self) -> RegistryRead<'_, Vec<String>>;

    /// The subjects that have a schema. It fails for an unknown id.
    fn subjects_with(&self, id: SchemaId) -> RegistryRead<'_, Vec<String>>;

    /// The version numbers of a subject. With `deleted`, those that are soft-deleted are included.
    fn numbers<'a>(&'a self, subject: &'a Subject, deleted: bool) -> RegistryRead<'a, Vec<u32>>;

    /// One version, which may be soft-deleted.
    fn read<'a>(&'a self, subject: &'a Subject, number: u32) -> RegistryRead<'a, SourceVersion>;

    /// The compatibility level that a subject has itself, or the global one for `None`.
    fn level<'a>(&'a self, subject: Option<&'a Subject>)
    -> RegistryRead<'a, Option<Compatibility>>;
}
