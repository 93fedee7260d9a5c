//! Creates the client of an external schema registry, for the console or for a command.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use floe_env::Env;
use floe_process::failure::CommandError;
use floe_registry::ExternalRegistry;

use crate::config::{Settings, keys};

/// Reads the credentials and creates the client.
pub fn open(
    url: &str,
    login_file: Option<&Path>,
    ca: Option<&Path>,
    env: &Env,
) -> Result<ExternalRegistry, CommandError> {
    let login = login_file.map(read_login).transpose()?;

    // The message omits the URL, which may contain a password.
    ExternalRegistry::new(url, login.as_deref(), ca, env).map_err(|error| {
        CommandError::usage(format!("cannot use the external schema registry: {error}"))
    })
}

fn read_login(path: &Path) -> Result<String, CommandError> {
    let unusable = |why: &str| CommandError::usage(format!("cannot use {}: {why}", path.display()));

    let text = std::fs::read_to_string(path).map_err(|error| unusable(&error.to_string()))?;
    match text.trim_start_matches('\u{feff}').lines().next() {
        Some(line) if line.contains(':') => Ok(line.to_owned()),
        Some(_) | None => Err(unusable("its first line must be USER:PASSWORD")),
    }
}

/// The external registry of the console, if one is configured.
pub(crate) fn of_console(
    settings: &Settings,
    env: &Env,
) -> Result<Option<Arc<ExternalRegistry>>, CommandError> {
    let Some(url) = settings.optional(&keys::HTTP_REGISTRY_URL) else {
        return Ok(None);
    };
    if url.contains('@') {
        return Err(CommandError::usage(
            "http.schema_registry_url must not contain a password, because settings are shown",
        )
        .next("put USER:PASSWORD into the file http.schema_registry_login_file"));
    }

    let login_file = settings
        .optional(&keys::HTTP_REGISTRY_LOGIN_FILE)
        .map(PathBuf::from);
    let ca = settings
        .optional(&keys::HTTP_REGISTRY_CA)
        .map(PathBuf::from);
    let registry = open(&url, login_file.as_deref(), ca.as_deref(), env)?;
    Ok(Some(Arc::new(registry)))
}
