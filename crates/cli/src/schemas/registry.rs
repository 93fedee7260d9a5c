//! Chooses the registry of a command or of the console, and explains its failures.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use floe_client::schema::RegistryErrorKind as Kind;
use floe_env::Env;
use floe_registry::{ExternalRegistry, Registry, RegistryFault};

use crate::connect::connection::Connection;
use crate::process::real_env;
use crate::server::config::{Settings, keys};
use crate::ui::failure::{CommandError, ExitStatus};

/// The credentials for an external registry.
#[derive(Args, Debug)]
pub(crate) struct RegistryAccessArgs {
    /// A file with USER:PASSWORD for the external registry
    #[arg(long, value_name = "FILE")]
    schema_registry_login_file: Option<PathBuf>,
    /// A PEM file with the CA of the external registry [default: the system's CAs]
    #[arg(long, value_name = "FILE")]
    schema_registry_ca: Option<PathBuf>,
}

impl RegistryAccessArgs {
    pub(crate) fn open(&self, url: &str) -> Result<ExternalRegistry, CommandError> {
        let (login, ca) = (&self.schema_registry_login_file, &self.schema_registry_ca);
        external(url, login.as_deref(), ca.as_deref(), &real_env()?)
    }
}

/// The options that choose a registry.
#[derive(Args, Debug)]
pub(crate) struct RegistryArgs {
    /// Take schemas from this external registry instead of the cluster's. This implies --decode
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
    #[command(flatten)]
    access: RegistryAccessArgs,
}

impl RegistryArgs {
    pub(crate) fn is_external(&self) -> bool {
        self.schema_registry.is_some()
    }

    pub(crate) fn open(&self, connection: &Connection) -> Result<Registry, CommandError> {
        Ok(match &self.schema_registry {
            Some(url) => Registry::External(Arc::new(self.access.open(url)?)),
            None => Registry::Cluster(connection.working_admin()),
        })
    }
}

fn external(
    url: &str,
    login_file: Option<&Path>,
    ca: Option<&Path>,
    env: &Env,
) -> Result<ExternalRegistry, CommandError> {
    let read = |path: &Path| {
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
        let login =
            text.and_then(
                |text| match text.trim_start_matches('\u{feff}').lines().next() {
                    Some(line) if line.contains(':') => Ok(line.to_owned()),
                    Some(_) | None => Err("its first line must be USER:PASSWORD".to_owned()),
                },
            );
        login.map_err(|why| CommandError::usage(format!("cannot use {}: {why}", path.display())))
    };
    // The message omits the URL, which may contain a password.
    ExternalRegistry::new(url, login_file.map(read).transpose()?.as_deref(), ca, env).map_err(
        |error| CommandError::usage(format!("cannot use the external schema registry: {error}")),
    )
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
    let [login, ca] = [&keys::HTTP_REGISTRY_LOGIN_FILE, &keys::HTTP_REGISTRY_CA]
        .map(|key| settings.optional(key).map(PathBuf::from));
    Ok(Some(Arc::new(external(
        &url,
        login.as_deref(),
        ca.as_deref(),
        env,
    )?)))
}

/// The error of a command whose request to a registry has failed.
pub(crate) fn explain(fault: &RegistryFault, connection: Option<&Connection>) -> CommandError {
    let status = match (fault, connection) {
        (RegistryFault::Cluster(error), Some(connection)) => return connection.explain(error),
        (RegistryFault::Cluster(_) | RegistryFault::External(_), _) => ExitStatus::Unavailable,
        (RegistryFault::Refused(error), _) => match error.kind {
            Kind::UnknownSubject | Kind::UnknownVersion | Kind::UnknownSchema => {
                ExitStatus::NotFound
            }
            Kind::InvalidSchema | Kind::InvalidSubject | Kind::TooLarge => ExitStatus::Usage,
            Kind::Outdated | Kind::ParsersUnavailable => ExitStatus::Unavailable,
            _ => ExitStatus::Failed,
        },
    };
    let failure = CommandError::new(status, fault.to_string());
    match fault {
        RegistryFault::Refused(error) => match error.kind {
            Kind::UnknownSubject => failure.next(
                "a topic's subjects are usually TOPIC-value and TOPIC-key:  floe schema list",
            ),
            Kind::SubjectNotDeleted | Kind::VersionNotDeleted => {
                failure.next("run the command without --permanent first")
            }
            _ => failure,
        },
        RegistryFault::Cluster(_) | RegistryFault::External(_) => failure,
    }
}
