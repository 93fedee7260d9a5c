//! `floe apps serve`: runs an app server until a signal arrives, or checks its settings.
//!
//! Invariant: without TLS, the server listens beyond loopback only if its settings say that a proxy provides TLS.

use std::sync::Arc;

use clap::Args;
use floe_apps::{ANY, AppServer, Config, ServerParts, check_topic};
use floe_client::Client;
use floe_env::{Env, Listener, Port, lift_open_files_limit};
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_process::{Signals, real_env};
use floe_server::config::value::parse_log_filter;
use floe_server::logging;
use floe_tls::{ClientPorts, Mode, NodeTls, NodeTlsSettings, PrincipalRules, TlsFiles};
use floe_token::Verifier;
use serde_json::json;
use tokio_util::task::AbortOnDropHandle;

use super::schemas::ClusterSchemas;
use super::settings::{AppSettingArgs, invalid};
use super::{init, local_address};
use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::connect::connection::Connection;
use crate::ui::output::Stdout;

/// Arguments of `floe apps serve`.
#[derive(Args, Debug)]
pub(crate) struct ServeArgs {
    #[command(flatten)]
    pub(crate) settings: AppSettingArgs,
    /// If the settings are missing, first write them and a key, for all topics and origins
    #[arg(long)]
    init: bool,
    /// Test the keys, topics, indexes, subjects and ACLs, and exit
    #[arg(long)]
    check: bool,
    /// Log level: off, error, warn, info, debug, or filter directives such as info,floe_apps=debug
    #[arg(long, env = "FLOE_LOG", default_value = "info", hide_env_values = true, value_parser = parse_log_filter)]
    log: String,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: &ServeArgs) -> Result<(), CommandError> {
    if let Err(error) = lift_open_files_limit() {
        say(format_args!(
            "warning: cannot raise the limit on open files: {error}"
        ));
    }
    if args.init {
        init::write_if_missing(&args.settings.file.config)?;
    }

    let env = real_env()?;
    let config = args.settings.load()?;
    check_exposure(&config).await?;
    let tls = load_tls(&config, &env)?;

    if args.check {
        return Box::pin(check(args, &config, &env)).await;
    }
    Box::pin(serve(args, config, tls, &env)).await
}

async fn serve(
    args: &ServeArgs,
    mut config: Config,
    tls: NodeTls,
    env: &Env,
) -> Result<(), CommandError> {
    logging::start(&args.log)?;
    let mut signals = Signals::install()?;
    let listener_env = tls.around(env);
    let _reloading = AbortOnDropHandle::new(env.spawn.task(tls.follow(env.clone())));

    let mut server = start(args, &mut config, &listener_env, env).await?;
    announce(args, &config)?;

    loop {
        let is_replaced = tokio::select! {
            () = signals.next() => false,
            () = server.cluster_replaced() => true,
        };
        tokio::select! {
            () = server.shutdown() => {}
            () = signals.next() => return Err(CommandError::failed("a signal forced an immediate shutdown")),
        }
        if !is_replaced {
            return Ok(());
        }

        // Nothing that the server has learned, such as topic ids and schemas, is valid in the new cluster.
        server = start(args, &mut config, &listener_env, env).await?;
    }
}

/// Starts a server with a new client. Stores the bound addresses in `config`, so that a successor gets the same ports.
async fn start(
    args: &ServeArgs,
    config: &mut Config,
    listener_env: &Env,
    env: &Env,
) -> Result<AppServer, CommandError> {
    let connection = Connection::lazy(&args.connect, Connection::prepare(&args.connect)?)?;
    tracing::info!(server = %connection.server, "connecting to the cluster");

    let listener = listen(&config.listen, "listen", env).await?;
    let private = listen(&config.private_listen, "private_listen", env).await?;
    config.listen = listener.local_addr().to_string();
    config.private_listen = private.local_addr().to_string();

    let mut parts = parts(config, listener, connection.client, env)?;
    parts.listener_env = listener_env.clone();
    parts.private_listener = Some(private);
    AppServer::start(config.clone(), parts, env).map_err(invalid)
}

fn announce(args: &ServeArgs, config: &Config) -> Result<(), CommandError> {
    let scheme = if config.tls.is_some() {
        "https"
    } else {
        "http"
    };
    let url = format!("{scheme}://{}", local_address(&config.listen));
    let private_url = format!("http://{}", local_address(&config.private_listen));
    let connections = config.limits.connections();

    let mut out = Stdout::new();
    if args.output.output == OutputForm::Json {
        out.json(&json!({ "url": url, "private_url": private_url }))?;
    } else {
        out.line(&format!("serving up to {connections} connections at {url}, and probes and metrics at {private_url}"))?;
    }
    out.flush()
}

/// The parts of a server without TLS and without a private port.
pub(crate) fn parts(
    config: &Config,
    listener: Box<dyn Listener>,
    client: Client,
    env: &Env,
) -> Result<ServerParts, CommandError> {
    Ok(ServerParts {
        listener,
        listener_env: env.clone(),
        private_listener: None,
        verifier: verifier(config, env)?,
        schemas: Some(Arc::new(ClusterSchemas::start(
            &client,
            config.limits.memory_bytes,
            env,
        ))),
        client,
    })
}

pub(crate) async fn listen(
    addr: &str,
    setting: &str,
    env: &Env,
) -> Result<Box<dyn Listener>, CommandError> {
    env.net.listen(addr).await.map_err(|error| {
        CommandError::failed(format!("cannot listen on {addr}: {error}"))
            .next(format!("choose another port with '{setting}'"))
    })
}

pub(crate) fn url_of(scheme: &str, listener: &dyn Listener) -> String {
    format!(
        "{scheme}://{}",
        local_address(&listener.local_addr().to_string())
    )
}

async fn check_exposure(config: &Config) -> Result<(), CommandError> {
    let listen = config.listen.as_str();
    let addrs = tokio::net::lookup_host(listen).await;
    let mut addrs = addrs.map_err(|error| invalid(format!("listen is '{listen}': {error}")))?;

    if config.tls.is_some() || config.behind_proxy || addrs.all(|addr| addr.ip().is_loopback()) {
        return Ok(());
    }

    Err(CommandError::usage(format!(
        "on {listen} without TLS, others could read and reuse tokens"
    ))
    .next("set tls.cert and tls.key, or behind_proxy = true if a proxy provides TLS"))
}

fn load_tls(config: &Config, env: &Env) -> Result<NodeTls, CommandError> {
    let clients = config.tls.clone().map(|tls| ClientPorts {
        files: TlsFiles {
            cert: tls.cert,
            key: tls.key,
            ca: None,
        },
        ports: vec![(Port::Http, Mode::Required)],
        hosts: Vec::new(),
        principals: PrincipalRules::CommonName,
    });

    let tls = NodeTls::load(
        &NodeTlsSettings {
            clients,
            peers: None,
        },
        env,
    );
    let tls = tls.map_err(|fault| CommandError::failed(fault.to_string()))?;
    for warning in tls.warnings() {
        say(format_args!("warning: {warning}"));
    }
    Ok(tls)
}

fn verifier(config: &Config, env: &Env) -> Result<Verifier, CommandError> {
    let source = config.oauth.key_source().map_err(invalid)?;
    let verifier = Verifier::new(config.oauth.verifier_settings(source.clone()), env);

    verifier
        .map_err(|error| CommandError::failed(format!("cannot use the key set {source}: {error}")))
}

async fn check(args: &ServeArgs, config: &Config, env: &Env) -> Result<(), CommandError> {
    let mut problems = Vec::new();
    let verifier = verifier(config, env)?;
    match verifier.check().await {
        Ok(skipped) => {
            for key in skipped {
                say(format_args!(
                    "warning: skipped {key} in the key set; the algorithms are ES256, ES384, EdDSA, and RS or PS with at least 2048 bits"
                ));
            }
        }
        Err(error) => problems.push(format!(
            "cannot load the key set {}: {error}",
            verifier.source()
        )),
    }

    let client = Box::pin(Connection::open(&args.connect)).await?.client;
    let schemas = ClusterSchemas::start(&client, config.limits.memory_bytes, env);
    for (name, topic) in config
        .topics
        .iter()
        .filter(|(name, _)| name.as_str() != ANY)
    {
        let found = check_topic(&client, &schemas, name, topic).await;
        if let Some(warning) = &found.warning {
            say(format_args!("warning: '{name}' {warning}"));
        }
        problems.extend(
            found
                .problems
                .iter()
                .map(|problem| format!("'{name}' {problem}")),
        );
    }

    if config.topics.contains_key(ANY) {
        say(r#"warning: the topics that only [topics."*"] exposes were not checked"#);
    }

    args.output.json_only(&json!({ "problems": problems }))?;
    if problems.is_empty() {
        say("the settings, the keys and the named topics are usable");
        return Ok(());
    }

    problems.iter().for_each(say);
    Err(CommandError::failed(
        "the app server would refuse some requests",
    ))
}
