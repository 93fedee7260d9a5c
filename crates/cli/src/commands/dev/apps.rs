//! Starts the app server of `floe dev --apps`, with a key in the cluster's directory.

use std::path::Path;

use floe_apps::AppServer;
use floe_client::Client;
use floe_env::Env;
use floe_process::failure::CommandError;

use super::DevArgs;
use super::ports::PortPlan;
use crate::commands::apps::settings::{AppConfigArg, AppSettingArgs};
use crate::commands::apps::{init, serve};

const USUAL_PORT: u16 = 9792;

/// Dropping this stops the server.
pub(super) struct DevApps {
    pub(super) url: String,
    /// The file for `floe apps token --config`.
    pub(super) config: String,
    _server: AppServer,
}

pub(super) async fn start(
    args: &DevArgs,
    plan: &PortPlan,
    dir: &Path,
    env: &Env,
) -> Result<Option<DevApps>, CommandError> {
    if !args.apps {
        return Ok(None);
    }

    let settings = AppSettingArgs {
        file: AppConfigArg {
            config: dir.join("apps/apps.toml"),
        },
        set: Vec::new(),
    };
    init::write_if_missing(&settings.file.config)?;
    let config = settings.load()?;

    let host = if args.all_interfaces {
        "0.0.0.0"
    } else {
        "127.0.0.1"
    };
    let default_port = if args.free_ports || args.base_port.is_some() {
        0
    } else {
        USUAL_PORT
    };
    let addr = format!("{host}:{}", args.apps_port.unwrap_or(default_port));
    let listener = serve::listen(&addr, "--apps-port", env).await?;
    let url = serve::url_of("http", &*listener);

    let failed = |error: &dyn std::error::Error| {
        CommandError::failed(format!("cannot start the app server: {error}"))
    };
    let seed = format!("127.0.0.1:{}", plan.nodes[0].client);
    let client = Client::builder()
        .from_env(env.clone())
        .connect_lazily(&seed);
    let parts = serve::parts(
        &config,
        listener,
        client.map_err(|error| failed(&error))?,
        env,
    )?;

    Ok(Some(DevApps {
        url,
        config: settings.file.config.display().to_string(),
        _server: AppServer::start(config, parts, env).map_err(|error| failed(&error))?,
    }))
}
