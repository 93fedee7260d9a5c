//! Lets a mirror read the registry of its source.

use floe_broker::api::{RegistryRead, SourceRegistry, SourceVersion};
use floe_model::schema::{Compatibility, RegistryErrorKind, SchemaId, Subject};
use futures::TryFutureExt as _;

use super::ExternalRegistry;

impl SourceRegistry for ExternalRegistry {
    fn all_subjects(&self) -> RegistryRead<'_, Vec<String>> {
        Box::pin(self.subjects().map_err(|it| it.to_string()))
    }

    fn subjects_with(&self, id: SchemaId) -> RegistryRead<'_, Vec<String>> {
        Box::pin(async move {
            let path = format!("/schemas/ids/{id}/subjects?deleted=true");
            let found = self.get(&path, RegistryErrorKind::UnknownSchema).await;
            found.map_err(|it| it.to_string())
        })
    }

    fn numbers<'a>(&'a self, subject: &'a Subject, deleted: bool) -> RegistryRead<'a, Vec<u32>> {
        Box::pin(self.versions(subject, deleted).map_err(|it| it.to_string()))
    }

    fn read<'a>(&'a self, subject: &'a Subject, number: u32) -> RegistryRead<'a, SourceVersion> {
        Box::pin(async move {
            let found = self.importable(subject, number).await;

            match found.map_err(|it| it.to_string())? {
                Ok(importable) => Ok(SourceVersion {
                    id: importable.version.registered.id,
                    content: Ok(importable.version.registered),
                }),
                Err(skipped) => match skipped.id {
                    Some(id) => Ok(SourceVersion {
                        id,
                        content: Err(skipped.problem),
                    }),
                    None => Err(skipped.problem),
                },
            }
        })
    }

    fn level<'a>(
        &'a self,
        subject: Option<&'a Subject>,
    ) -> RegistryRead<'a, Option<Compatibility>> {
        Box::pin(self.compatibility(subject).map_err(|it| it.to_string()))
    }
}
