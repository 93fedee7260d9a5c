//! `floe dev`: runs a cluster for development or tests in this process.
//!
//! Invariant: nothing is written to stdout before the cluster is ready, so a test fixture only waits for one line.

mod advertised;
mod apps;
mod interfaces;
mod overrides;
mod ports;
mod registry;
mod size;
mod welcome;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use floe_env::Env;
use floe_process::failure::CommandError;
use floe_process::program;
use floe_process::stderr::say;
use floe_process::{Signals, real_env};
use floe_server::config::value::parse_log_filter;
use floe_server::config::{SettingArgs, Settings, load, nesting, node::node_config};
use floe_server::local_key::LocalKey;
use floe_server::logging;
use floe_server::node::{FrontendConfig, RunningNode};
use floe_server::start_error::StartContext;

use self::ports::PortPlan;
use crate::arguments::{ConnectArgs, OutputArgs};
use crate::commands::apply::Resources;
use crate::connect::connection::Connection;

/// The base ports that `floe dev` suggests when a port is in use range from `FREE_PORT` to `FREE_PORT_MAX`. This
/// range is below the operating system's ephemeral ports.
const FREE_PORT: u16 = 20_000;
const FREE_PORT_MAX: u16 = 32_000;
const FREE_PORT_STEP: u16 = 100;
/// How long the cluster may take to form. It is generous even for a busy laptop.
const READY_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Arguments of `floe dev`.
#[derive(Args, Debug)]
pub(crate) struct DevArgs {
    /// A file or directory for floe apply, whose resources exist once the cluster is ready
    file: Option<PathBuf>,
    /// Set one key of every node's configuration; can be repeated
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
    /// Data directory [default: a temporary directory that is removed on exit]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// First port to use. Node I uses P+10*(I-1) for native clients, and the next three ports for Kafka, HTTP
    /// and peers [default: 9192, 9092, 9392 and 9292, each plus 10*(I-1)]
    #[arg(long, value_name = "P")]
    base_port: Option<u16>,
    /// Let the operating system choose free ports
    #[arg(long, conflicts_with = "base_port")]
    free_ports: bool,
    /// Port of the schema registry [default: 8081, or a free port if that is taken or other ports are chosen]
    #[arg(long, value_name = "PORT")]
    schemas_port: Option<u16>,
    /// Also run an app server for phones and browsers, which exposes all topics to all origins
    #[arg(long)]
    apps: bool,
    /// Port of the app server [default: 9792, or a free port if other ports are chosen]
    #[arg(long, value_name = "PORT", requires = "apps")]
    apps_port: Option<u16>,
    /// Number of nodes, from 1 to 3
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=3), value_name = "N")]
    nodes: u16,
    /// For a container: accept clients and browsers on all network interfaces, without authentication. Publish each port
    /// under its own number, because the nodes still advertise 127.0.0.1
    #[arg(long, conflicts_with = "free_ports")]
    all_interfaces: bool,
    /// For a container: wait until FILE has a line with HOST:PORT, advertise that address to Kafka clients, and
    /// accept them on all network interfaces. Requires --nodes 1
    #[arg(long, value_name = "FILE", conflicts_with = "free_ports")]
    kafka_advertised_file: Option<PathBuf>,
    /// Log level: off, error, warn, info, debug, or filter directives such as info,floe_raft=debug
    #[arg(long, env = "FLOE_LOG", default_value = "warn", hide_env_values = true,
        value_parser = parse_log_filter)]
    log: String,
    #[command(flatten)]
    output: OutputArgs,
}

impl DevArgs {
    /// The native address of node 1, unless the operating system chooses it.
    pub(super) fn first_server(&self) -> Option<String> {
        if self.free_ports {
            return None;
        }

        let plan = PortPlan::fixed(1, self.base_port).ok()?;
        Some(format!("127.0.0.1:{}", plan.nodes[0].client))
    }

    /// The worker threads that all nodes share, if `node.threads` is set.
    pub(crate) fn threads(&self) -> Option<usize> {
        let sources = SettingArgs {
            set: self.set.clone(),
            ..SettingArgs::default()
        };

        // An invalid setting is reported when the nodes load theirs.
        let settings = load(&sources).ok()?;
        floe_server::serve::configured_threads(&settings)
    }

    fn check(&self) -> Result<(), CommandError> {
        overrides::check(&self.set)?;

        if self.kafka_advertised_file.is_some() && self.nodes != 1 {
            return Err(CommandError::usage(
                "--kafka-advertised-file requires --nodes 1",
            ));
        }
        match &self.dir {
            Some(dir) => size::check_or_record(dir, self.nodes),
            None => Ok(()),
        }
    }
}

fn node_dir(dir: &Path, id: usize) -> PathBuf {
    dir.join(format!("node-{id}"))
}

/// A `floe dev` command to suggest to the user: the current command, with ports that are probably free.
fn elsewhere(args: &DevArgs) -> String {
    let base_port = match args.base_port {
        Some(base) if base < FREE_PORT_MAX => base + FREE_PORT_STEP,
        _ => FREE_PORT,
    };
    let dir = args.dir.as_ref();
    let dir = dir.map_or_else(String::new, |dir| {
        format!(" --dir {}", program::quoted(&dir.to_string_lossy()))
    });
    let nodes = match args.nodes {
        3 => String::new(),
        nodes => format!(" --nodes {nodes}"),
    };
    let interfaces = if args.all_interfaces {
        " --all-interfaces"
    } else {
        ""
    };

    let file = args
        .file
        .iter()
        .map(|it| format!(" {}", program::quoted(&it.to_string_lossy())));
    let set = args
        .set
        .iter()
        .map(|it| format!(" --set {}", program::quoted(it)));
    let given: String = file.chain(set).collect();
    let apps = if args.apps { " --apps" } else { "" };
    format!("floe dev{given} --base-port {base_port}{dir}{nodes}{interfaces}{apps}")
}

fn settings(
    args: &DevArgs,
    plan: &PortPlan,
    dir: &Path,
    index: usize,
    advertised: Option<&str>,
) -> Result<Settings, CommandError> {
    let (own, id) = (plan.nodes[index], index + 1);
    let mut set = vec![
        format!("node.id={id}"),
        "cluster.name=dev".to_owned(),
        format!("cluster.seeds={}", plan.seeds()),
        format!("listeners.client=127.0.0.1:{}", own.client),
        format!("listeners.peer=127.0.0.1:{}", own.peer),
        format!("listeners.kafka=127.0.0.1:{}", own.kafka),
        format!("listeners.http=127.0.0.1:{}", own.http),
        format!("storage.data_dir={}", node_dir(dir, id).display()),
        "storage.journal_size=128 MiB".to_owned(),
        "storage.journal_segment_size=32 MiB".to_owned(),
        "limits.tail_memory=64 MiB".to_owned(),
        "topics.auto_create=true".to_owned(),
        "groups.initial_rebalance_delay=0ms".to_owned(),
        "http.records=true".to_owned(),
        "http.changes=true".to_owned(),
    ];
    let bucket = std::path::absolute(dir.join("bucket"));
    set.extend(bucket.map(|path| format!("remote.url={}", path.display())));

    if args.all_interfaces {
        set.extend(interfaces::open_listeners(own)?);
    }

    if let Some(advertised) = advertised {
        set.push(format!("listeners.kafka=0.0.0.0:{}", own.kafka));
        set.push(format!("listeners.kafka_advertised={advertised}"));
    }

    set.extend_from_slice(&args.set);
    load(&SettingArgs {
        set,
        ..SettingArgs::default()
    })
}

/// Runs `floe dev`.
pub(crate) async fn run(args: DevArgs) -> Result<(), CommandError> {
    let paths = args.file.as_ref().map(std::slice::from_ref);
    let resources = paths.map(Resources::read).transpose()?;
    args.check()?;
    logging::start(&args.log)?;
    let env = real_env()?;
    let mut signals = Signals::install()?;
    let temporary = args.dir.is_none();
    let dir = args.dir.clone().unwrap_or_else(|| {
        let name = format!("floe-dev-{:016x}", env.rng.next_u64());
        std::env::temp_dir().join(name)
    });
    if nesting::has_data(&dir) {
        say(format_args!(
            "warning: {0} also holds a node's data, which floe dev does not use; to serve that data:  floe serve --data-dir {0}",
            program::quoted(&dir.to_string_lossy())
        ));
    }

    let mut nodes = Vec::new();
    let outcome = tokio::select! {
        outcome = run_nodes(&args, resources, &dir, &env, &mut nodes) => outcome,
        () = signals.next() => Ok(()),
    };
    let stopped = tokio::select! {
        stopped = stop_all(nodes) => stopped,
        () = signals.next() => Err(CommandError::failed("a second signal forced an immediate shutdown")),
    };
    // The directory does not exist if the start failed because a port was in use.
    if temporary
        && let Err(error) = std::fs::remove_dir_all(&dir)
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(%error, dir = %dir.display(), "cannot remove the temporary directory");
    }
    outcome.and(stopped)
}

/// Starts the nodes and adds them to `nodes`. Returns when one of them fails.
async fn run_nodes(
    args: &DevArgs,
    resources: Option<Resources>,
    dir: &Path,
    env: &Env,
    nodes: &mut Vec<RunningNode>,
) -> Result<(), CommandError> {
    let plan = match args.free_ports {
        true => PortPlan::free(args.nodes)?,
        false => PortPlan::fixed(args.nodes, args.base_port)?,
    };
    let advertised = match &args.kafka_advertised_file {
        Some(file) => Some(advertised::wait_for(file, env).await?),
        None => None,
    };
    let mut registry = Some(registry::listen(args, env).await?);

    // With one password, the local administrator also reaches the leaders and coordinators on the other nodes.
    let local_password = LocalKey::random_password(env);
    let mut starting = Vec::new();
    for index in 0..plan.nodes.len() {
        let settings = settings(args, &plan, dir, index, advertised.as_deref())?;
        let mut config = node_config(&settings)?;
        // All members run in this process, so there is none to wait for.
        config.bootstrap = floe_broker::Bootstrap::AtOnce;
        // A failure shows when the node creates its data directory beside it.
        drop(std::fs::create_dir_all(dir.join("bucket")));
        let home = StartContext::of_dev(&config, elsewhere(args));
        let mut frontends = FrontendConfig::of(&settings, env)?;
        frontends.bound_schemas = registry.take();
        frontends.local_password = local_password.clone();
        starting.push(async move { RunningNode::start(config, &home, frontends, env).await });
    }
    for started in futures::future::join_all(starting).await {
        nodes.push(started?);
    }
    wait_until_ready(nodes).await?;

    if let Some(resources) = resources {
        Box::pin(apply(resources, args, dir)).await?;
    }

    interfaces::warn_if_unreachable(args, &plan)?;

    let apps = apps::start(args, &plan, dir, env).await?;
    let registry = nodes.iter().find_map(RunningNode::schemas_addr);
    welcome::print(
        args,
        &plan,
        advertised.as_deref(),
        registry.map_or(0, |addr| addr.port()),
        apps.as_ref(),
        &node_dir(dir, 1),
    )?;
    let failures = nodes.iter().map(|serving| Box::pin(serving.node.failed()));
    let (reason, index, _) = futures::future::select_all(failures).await;
    Err(CommandError::failed(format!(
        "node {} stopped: {reason}",
        index + 1
    )))
}

async fn wait_until_ready(nodes: &[RunningNode]) -> Result<(), CommandError> {
    let ready = async {
        while nodes
            .iter()
            .any(|serving| !serving.node.broker().readiness().is_empty())
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(READY_LIMIT, ready).await.is_err() {
        return Err(CommandError::failed("the cluster did not become ready")
            .next("see why:  floe dev --log info"));
    }
    Ok(())
}

async fn apply(resources: Resources, args: &DevArgs, dir: &Path) -> Result<(), CommandError> {
    // An anonymous client may not add ACLs.
    let local = ConnectArgs {
        local: Some(node_dir(dir, 1)),
        ..ConnectArgs::default()
    };
    let connection = Connection::open(&local).await?;
    resources.apply_to_dev(&connection, args.nodes.into()).await
}

async fn stop_all(nodes: Vec<RunningNode>) -> Result<(), CommandError> {
    logging::hide_lost_peers();

    let stops = nodes.into_iter().map(RunningNode::stop);
    futures::future::join_all(stops).await.into_iter().collect()
}
