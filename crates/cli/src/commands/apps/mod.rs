//! `floe apps`: sets up and runs a server for phones and browsers, and signs its tokens.

pub(super) mod init;
mod rotate;
mod schemas;
pub(super) mod serve;
pub(super) mod settings;
mod token;

use clap::{Args, Subcommand};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::real_env;
use floe_process::stderr::say;
use serde_json::json;

use self::settings::AppSettingArgs;
use crate::arguments::OutputArgs;

/// The subcommands of `floe apps`.
#[derive(Debug, Subcommand)]
pub(crate) enum AppsCommand {
    /// Write the settings of an app server, and a key for signing tokens
    Init(init::InitArgs),
    /// Run an app server
    Serve(Box<serve::ServeArgs>),
    /// Sign a token, as your backend would
    Token(token::TokenArgs),
    /// Replace the signing key, or stop accepting the earlier ones
    ///
    /// The new public key is added to the key set, so the tokens of earlier keys stay valid. Give the key set to all app
    /// servers, and then the private key to your backend. When the old tokens have expired, use --retire.
    Rotate(rotate::RotateArgs),
    /// Check that the app server on this machine is ready
    Ready(ReadyArgs),
}

/// Arguments of `floe apps ready`.
#[derive(Args, Debug)]
pub(crate) struct ReadyArgs {
    #[command(flatten)]
    settings: AppSettingArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe apps`.
pub(crate) async fn run(command: AppsCommand) -> Result<(), CommandError> {
    match command {
        AppsCommand::Init(args) => init::run(&args),
        AppsCommand::Serve(args) => Box::pin(serve::run(&args)).await,
        AppsCommand::Token(args) => token::run(&args),
        AppsCommand::Rotate(args) => rotate::run(&args),
        AppsCommand::Ready(args) => {
            check_ready(&args.settings).await?;
            args.output.json_only(&json!({ "ready": true }))
        }
    }
}

pub(super) async fn check_ready(settings: &AppSettingArgs) -> Result<(), CommandError> {
    let addr = local_address(&settings.load()?.private_listen);

    if let Err(error) = floe_apps::probe_readiness(&addr, &real_env()?).await {
        let what = format!("the app server at {addr} is not ready: {error}");
        return Err(CommandError::new(ExitStatus::Unavailable, what));
    }

    say("the app server is ready");
    Ok(())
}

/// The address at which this machine reaches a listener.
fn local_address(listen: &str) -> String {
    match listen.rsplit_once(':') {
        Some(("0.0.0.0", port)) => format!("127.0.0.1:{port}"),
        Some(("[::]", port)) => format!("[::1]:{port}"),
        Some(_) | None => listen.to_owned(),
    }
}
