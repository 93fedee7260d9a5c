//! `floe dev`: runs a three-node development cluster in this process.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use floe_env::Env;

use crate::process::{Signals, real_env};
use crate::server::config::value::parse_log_filter;
use crate::server::config::{SettingArgs, Settings, load, node::node_config};
use crate::server::logging;
use crate::server::node::{FrontendConfig, RunningNode};
use crate::server::start_error::StartContext;
use crate::ui::failure::CommandError;
use crate::ui::output::Stdout;
use crate::ui::program;

const NODES: u16 = 3;
/// The distance between the ports of consecutive nodes.
const PORT_STEP: u16 = 10;
/// The base ports that `floe dev` suggests when a port is in use range from `FREE_PORT` to `FREE_PORT_MAX`. This
/// range is below the operating system's ephemeral ports.
const FREE_PORT: u16 = 20_000;
const FREE_PORT_MAX: u16 = 32_000;
const FREE_PORT_STEP: u16 = 100;
/// How long the cluster may take to form. It is generous even for a busy laptop.
const READY_LIMIT: Duration = Duration::from_secs(30);

/// Arguments of `floe dev`.
#[derive(Args, Debug)]
pub(crate) struct DevArgs {
    /// Data directory [default: a temporary directory that is removed on exit]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// First port to use. Node I uses P+10*(I-1) for native clients, and the next three ports for Kafka, HTTP
    /// and peers [default: 9192, 9092, 9392 and 9292, each plus 10*(I-1)]
    #[arg(long, value_name = "P")]
    base_port: Option<u16>,
    /// Log level: off, error, warn, info, debug, or filter directives such as info,floe_raft=debug
    #[arg(long, env = "FLOE_LOG", default_value = "warn", hide_env_values = true,
        value_parser = parse_log_filter)]
    log: String,
}

/// Ports of one node.
#[derive(Clone, Copy, Debug)]
struct Ports {
    client: u16,
    kafka: u16,
    http: u16,
    peer: u16,
}

fn ports(args: &DevArgs, index: u16) -> Result<Ports, CommandError> {
    let step = index * PORT_STEP;
    let at = |port: u16| {
        let port = port.checked_add(step);
        port.ok_or_else(|| {
            CommandError::usage("--base-port is too high for the ports of three nodes")
        })
    };
    match args.base_port {
        None => Ok(Ports {
            client: at(9192)?,
            kafka: at(9092)?,
            http: at(9392)?,
            peer: at(9292)?,
        }),
        Some(base) => Ok(Ports {
            client: at(base)?,
            kafka: at(base.saturating_add(1))?,
            http: at(base.saturating_add(2))?,
            peer: at(base.saturating_add(3))?,
        }),
    }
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
    format!("floe dev --base-port {base_port}{dir}")
}

fn settings(args: &DevArgs, dir: &Path, index: u16) -> Result<Settings, CommandError> {
    let own = ports(args, index)?;
    let mut seeds = Vec::new();
    for other in 0..NODES {
        seeds.push(format!(
            "{}@127.0.0.1:{}",
            other + 1,
            ports(args, other)?.peer
        ));
    }
    let id = index + 1;
    let set = vec![
        format!("node.id={id}"),
        "cluster.name=dev".to_owned(),
        format!("cluster.seeds={}", seeds.join(",")),
        format!("listeners.client=127.0.0.1:{}", own.client),
        format!("listeners.peer=127.0.0.1:{}", own.peer),
        format!("listeners.kafka=127.0.0.1:{}", own.kafka),
        format!("listeners.http=127.0.0.1:{}", own.http),
        format!(
            "storage.data_dir={}",
            dir.join(format!("node-{id}")).display()
        ),
        "storage.journal_size=128 MiB".to_owned(),
        "storage.journal_segment_size=32 MiB".to_owned(),
        "limits.tail_memory=64 MiB".to_owned(),
        "topics.auto_create=true".to_owned(),
        "groups.initial_rebalance_delay=0ms".to_owned(),
        "http.records=true".to_owned(),
        "http.changes=true".to_owned(),
    ];
    load(&SettingArgs {
        set,
        ..SettingArgs::default()
    })
}

/// Runs `floe dev`.
pub(crate) async fn run(args: DevArgs) -> Result<(), CommandError> {
    logging::start(&args.log);
    let env = real_env()?;
    let mut signals = Signals::install()?;
    let temporary = args.dir.is_none();
    let dir = args.dir.clone().unwrap_or_else(|| {
        let name = format!("floe-dev-{:016x}", env.rng.next_u64());
        std::env::temp_dir().join(name)
    });
    let mut nodes = Vec::new();
    let outcome = tokio::select! {
        outcome = run_nodes(&args, &dir, &env, &mut nodes) => outcome,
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
    dir: &Path,
    env: &Env,
    nodes: &mut Vec<RunningNode>,
) -> Result<(), CommandError> {
    let mut starting = Vec::new();
    for index in 0..NODES {
        let settings = settings(args, dir, index)?;
        let config = node_config(&settings)?;
        let home = StartContext::of_dev(&config, elsewhere(args));
        let frontends = FrontendConfig::of(&settings, env)?;
        starting.push(async move { RunningNode::start(config, &home, frontends, env).await });
    }
    for started in futures::future::join_all(starting).await {
        nodes.push(started?);
    }
    let ready = async {
        while nodes
            .iter()
            .any(|serving| !serving.node.broker().readiness().is_empty())
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    if tokio::time::timeout(READY_LIMIT, ready).await.is_err() {
        return Err(
            CommandError::failed("the three nodes did not form a cluster")
                .next("see why:  floe dev --log info"),
        );
    }
    welcome(args, nodes)?;
    let failures = nodes.iter().map(|serving| Box::pin(serving.node.failed()));
    let (reason, index, _) = futures::future::select_all(failures).await;
    Err(CommandError::failed(format!(
        "node {} stopped: {reason}",
        index + 1
    )))
}

fn welcome(args: &DevArgs, nodes: &[RunningNode]) -> Result<(), CommandError> {
    let mut out = Stdout::new();
    out.line("three nodes are running; press Ctrl-C to stop them")?;
    for (place, serving) in nodes.iter().enumerate() {
        let kafka = serving.kafka_addr();
        out.line(&format!(
            "  node {}  {}  Kafka clients: {}",
            place + 1,
            serving.node.client_addr(),
            kafka.map_or("off".to_owned(), |addr| addr.to_string())
        ))?;
    }
    if let Some(addr) = nodes.first().and_then(RunningNode::http_addr) {
        out.line(&format!("web console:  http://{addr}"))?;
    }
    let server = match args.base_port {
        Some(base) => format!(" --server localhost:{base}"),
        None => String::new(),
    };
    out.line("try this in another terminal:")?;
    let floe = program::name();
    out.line(&format!("  echo hello | {floe} produce greetings{server}"))?;
    out.line(&format!("  {floe} consume greetings -n 1{server}"))?;
    out.flush()
}

async fn stop_all(nodes: Vec<RunningNode>) -> Result<(), CommandError> {
    let stops = nodes.into_iter().map(RunningNode::stop);
    futures::future::join_all(stops).await.into_iter().collect()
}
