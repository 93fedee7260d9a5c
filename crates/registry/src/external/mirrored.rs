//! Lets a mirror read the registry of its source.

use floe_broker::api::{RegistryRead, SourceRegistry, SourceRegistryError, SourceVersion};
use floe_model::schema::{Compatibility, RegistryErrorKind, SchemaId, Subject};
use futures::TryFutureExt as _;

use super::ExternalRegistry;

fn failed(error: impl std::fmt::Display) -> SourceRegistryError {
    SourceRegistryError::Request(error.to_string())
}

impl SourceRegistry for ExternalRegistry {
    fn all_subjects(&self) -> RegistryRead<'_, Vec<String>> {
        Box::pin(self.subjects().map_err(failed))
    }

    fn subjects_with(&self, id: SchemaId) -> RegistryRead<'_, Vec<String>> {
        Box::pin(async move {
            let path = format!("/schemas/ids/{id}/subjects?deleted=true");
            let found = self.get(&path, RegistryErrorKind::UnknownSchema).await;
            found.map_err(failed)
        })
    }

    fn numbers<'a>(&'a self, subject: &'a Subject, deleted: bool) -> RegistryRead<'a, Vec<u32>> {
        Box::pin(self.versions(subject, deleted).map_err(failed))
    }

    fn read<'a>(&'a self, subject: &'a Subject, number: u32) -> RegistryRead<'a, SourceVersion> {
        Box::pin(async move {
            let found = self.importable(subject, number).await;

            match found.map_err(failed)? {
                Ok(importable) => Ok(SourceVersion {
                    id: importable.version.registered.id,
                    content: Ok(importable.version.registered),
                }),
                Err(skipped) => match skipped.id {
                    Some(id) => Ok(SourceVersion {
                        id,
                        content: Err(SourceRegistryError::Unsupported(skipped.problem)),
                    }),
                    None => Err(SourceRegistryError::Unsupported(skipped.problem)),
                },
            }
        })
    }

    fn level<'a>(
        &'a self,
        subject: Option<&'a Subject>,
    ) -> RegistryRead<'a, Option<Compatibility>> {
        Box::pin(self.compatibility(subject).map_err(failed))
    }
}
