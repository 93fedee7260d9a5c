//! Reads the keys with which the file of a source names its schema registry.
//!
//! Invariant: a wrong value of these keys stops the copy of schemas, but not that of records.

use std::path::Path;
use std::sync::Arc;

use floe_broker::api::{RegistryRead, SourceRegistries, SourceRegistry, SourceRegistryError};
use floe_env::Env;
use floe_model::MirrorName;
use floe_registry::ExternalRegistry;

use super::{Settings, SourceDirectory, SourceFile, directory};

type Named = Option<Box<dyn SourceRegistry>>;

/// The registries of the node's sources.
pub(crate) fn registries(settings: &Settings, env: &Env) -> Option<Arc<dyn SourceRegistries>> {
    directory(settings, env).map(|it| Arc::new(it) as _)
}

impl SourceRegistries for SourceDirectory {
    fn open(&self, name: &MirrorName) -> RegistryRead<'_, Named> {
        let sources = self.clone();
        let path = self.dir.join(format!("{name}.toml"));

        Box::pin(async move {
            let read = self.env.spawn.blocking(move || sources.registry(&path));
            let named = read.await.unwrap_or_else(|error| Err(error.to_string()));
            named.map_err(SourceRegistryError::Configuration)
        })
    }
}

impl SourceDirectory {
    pub(super) fn registry(&self, path: &Path) -> Result<Named, String> {
        let text = std::fs::read_to_string(path)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;

        self.parse_registry(text.trim_start_matches('\u{feff}'))
            .map_err(|why| format!("{}: {why}", path.display()))
    }

    fn parse_registry(&self, text: &str) -> Result<Named, String> {
        // The parser's message can quote a password.
        let file: SourceFile = toml::from_str(text).map_err(|_| "the file is invalid")?;
        let login = self.registry_login(&file)?;
        let ca = file.registry_ca.map(|it| self.dir.join(it));

        let is_https = file
            .registry
            .as_ref()
            .is_some_and(|it| it.starts_with("https://"));
        if !is_https && (login.is_some() || ca.is_some()) {
            return Err(
                "registry_user and registry_ca require a registry that starts with https://"
                    .to_owned(),
            );
        }

        let Some(url) = file.registry else {
            return Ok(None);
        };
        if url.contains('@') {
            return Err(
                "registry must not contain a login; use registry_user and registry_password_file"
                    .to_owned(),
            );
        }

        match ExternalRegistry::new(&url, login.as_deref(), ca.as_deref(), &self.env) {
            Ok(registry) => Ok(Some(Box::new(registry))),
            Err(why) => Err(format!("registry: {why}")),
        }
    }

    fn registry_login(&self, file: &SourceFile) -> Result<Option<String>, String> {
        let (user, path) = match (&file.registry_user, &file.registry_password_file) {
            (None, None) => return Ok(None),
            (Some(user), Some(path)) => (user, path),
            _ => return Err("a login needs registry_user and registry_password_file".to_owned()),
        };

        let password = self.secret("registry_password_file", path)?;
        Ok(Some(format!(
            "{user}:{}",
            String::from_utf8_lossy(password.expose())
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_wrong_registry_is_explained_and_does_not_stop_the_records() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("p"), "hunter2").unwrap();
        let sources = SourceDirectory {
            dir: dir.path().to_owned(),
            env: Env::real().unwrap(),
        };
        let file = |more: &str| format!("bootstrap = ['a:1']\n{more}");

        assert!(sources.parse_registry(&file("")).unwrap().is_none());
        assert!(
            sources
                .parse_registry(&file("registry = 'http://a:1'"))
                .unwrap()
                .is_some()
        );

        for (more, expected) in [
            ("registry = 'a:1'", "http[s]://"),
            (
                "registry = 'https://u:hunter2@a'",
                "must not contain a login",
            ),
            (
                "registry = 'https://a'\nregistry_user = 'u'",
                "a login needs",
            ),
            (
                "registry = 'http://a'\nregistry_user = 'u'\nregistry_password_file = 'p'",
                "https://",
            ),
        ] {
            let error = sources.parse_registry(&file(more)).err().unwrap();
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{error}"
            );
            assert!(sources.parse(&file(more)).is_ok());
        }
    }
}
