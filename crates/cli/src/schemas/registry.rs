//! Chooses the registry of a command, and explains its failures.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use floe_client::schema::RegistryErrorKind as Kind;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::real_env;
use floe_registry::{ExternalRegistry, Registry, RegistryFault};
use floe_server::schemas::external;

use crate::connect::connection::Connection;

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
        let login_file = self.schema_registry_login_file.as_deref();
        let ca = self.schema_registry_ca.as_deref();
        external::open(url, login_file, ca, &real_env()?)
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
