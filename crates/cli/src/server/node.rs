//! A running node with its Kafka gateway, web console and schema registry, shared by `floe serve` and `floe dev`.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use floe_access::{AccessEdit, Phase, Secret};
use floe_broker::api::ListenerId;
use floe_broker::{BoundPort, Broker, Node, NodeConfig, bind_client_port, start_node};
use floe_console::{Console, ConsoleOptions};
use floe_env::{
    ClientPriority, DescriptorShares, Env, Listener, OpenMode, lift_open_files_limit,
    open_files_limit,
};
use floe_kafka::{Gateway, GatewayLimits};
use floe_registry::RegistryServer;
use floe_tls::NodeTls;
use floe_token::Verifier;
use tokio_util::task::AbortOnDropHandle;

use super::closed_ports::ClosedPorts;
use super::config::first_user::first_user;
use super::config::tls::{ConfiguredTls, node_tls};
use super::config::{Settings, keys, listeners, oauth};
use super::local_key::LocalKey;
use super::resident::lock_when_saturated;
use super::start_error::{self, StartContext};
use crate::commands::version;
use crate::schemas::supervision::ParserProcess;
use crate::ui::failure::CommandError;

/// The time limit for transferring leadership and flushing at shutdown. It is just below the 10 seconds after which
/// service managers kill a process.
pub(crate) const DRAIN_LIMIT: Duration = Duration::from_secs(9);

/// The settings that the broker does not handle itself: Kafka and HTTP listeners, TLS, single sign-on, and the first
/// user.
pub(crate) struct FrontendConfig {
    /// The listen address of each Kafka port.
    kafka: Vec<(ListenerId, String)>,
    http: Option<String>,
    schemas: Option<String>,
    /// A listener for the schema registry that is bound already.
    pub(crate) bound_schemas: Option<Box<dyn Listener>>,
    /// The password for `--local`.
    pub(crate) local_password: Secret,
    /// For all ports that have it.
    tls: Option<ConfiguredTls>,
    tokens: Option<Arc<Verifier>>,
    bucket: Option<Arc<dyn floe_env::Bucket>>,
    sources: Option<Arc<dyn floe_broker::api::Sources>>,
    registries: Option<Arc<dyn floe_broker::api::SourceRegistries>>,
    first_user: Vec<AccessEdit>,
    console: ConsoleOptions,
}

impl FrontendConfig {
    /// Those that are configured.
    pub(crate) fn of(settings: &Settings, env: &Env) -> Result<Self, CommandError> {
        Ok(Self {
            kafka: listeners::kafka_ports(settings),
            http: settings.optional(&keys::HTTP),
            schemas: settings.optional(&keys::SCHEMAS),
            bound_schemas: None,
            local_password: LocalKey::random_password(env),
            console: ConsoleOptions {
                client_addr: settings.text(&keys::CLIENT).to_owned(),
                records: settings.flag(&keys::HTTP_RECORDS),
                changes: settings.flag(&keys::HTTP_CHANGES),
                hosts: console_hosts(settings),
                external_registry: crate::schemas::registry::of_console(settings, env)?,
            },
            tls: node_tls(settings, env)?,
            tokens: oauth::verifier(settings, env)?,
            bucket: super::config::remote::bucket(settings, env)?,
            sources: super::config::mirror::sources(settings, env),
            registries: super::config::mirror::registries(settings, env),
            first_user: first_user(settings, env)?,
        })
    }
}

/// The host names that browsers may use for the console, in addition to IP addresses.
fn console_hosts(settings: &Settings) -> Vec<String> {
    let listed = settings.text(&keys::HTTP_HOSTS).split(',').map(str::trim);
    let told = settings.text(&keys::HTTP_ADVERTISED).rsplit_once(':');
    let hosts = listed.chain(told.map(|(host, _)| host));
    let hosts = hosts.filter(|host| !host.is_empty());
    hosts.map(str::to_owned).collect()
}

/// A node, its Kafka gateway and its console.
pub(crate) struct RunningNode {
    /// The node.
    pub(crate) node: Node,
    gateway: Option<Gateway>,
    console: Option<Console>,
    registry: Option<RegistryServer>,
    /// Background tasks, which are aborted when the node is dropped.
    _tasks: Vec<AbortOnDropHandle<()>>,
}

fn is_exposed(addr: SocketAddr) -> bool {
    !addr.ip().is_loopback()
}

/// Logs the warnings about the certificates, and starts the task that reloads renewed ones.
fn follow_files(
    ConfiguredTls { tls, warnings }: ConfiguredTls,
    env: &Env,
    tasks: &mut Vec<AbortOnDropHandle<()>>,
) -> NodeTls {
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let following = env.spawn.task(tls.clone().follow(env.clone()));
    tasks.push(AbortOnDropHandle::new(following));
    tls
}

/// Raises the process's limit of open files, and derives from that limit how many log segment files may stay open.
fn raise_file_limits(config: &mut NodeConfig) {
    if let Err(error) = lift_open_files_limit() {
        tracing::warn!(%error, "cannot raise the open files limit, which restricts the number of client connections");
    }
    config.journal.segment_files_open = DescriptorShares::of(open_files_limit()).segments;
    if let Some(possible) = config.client_descriptors.limit(ClientPriority::Application)
        && possible < config.client_connections_max
    {
        tracing::warn!(
            possible,
            "the limit on open files allows fewer connections than limits.connections"
        );
    }
}

/// The directory of an interrupted restore has no metadata, so its node would form a new, empty cluster.
async fn check_restore_finished(dir: &Path, env: &Env) -> Result<(), CommandError> {
    let (vfs, mark) = (
        Arc::clone(&env.vfs),
        dir.join(floe_broker::RESTORE_UNFINISHED),
    );
    let is_marked = env
        .spawn
        .blocking(move || vfs.open(&mark, OpenMode::READ).is_ok());
    match is_marked.await {
        Ok(true) => Err(CommandError::failed(format!(
            "the restore of {} did not finish",
            dir.display()
        ))
        .at("empty the directory, and run floe restore again")),
        Ok(false) | Err(_) => Ok(()),
    }
}

impl RunningNode {
    /// Starts the node. The Kafka and HTTP ports are bound first, so that a port conflict is found before any
    /// data is touched.
    pub(crate) async fn start(
        mut config: NodeConfig,
        home: &StartContext,
        frontends: FrontendConfig,
        env: &Env,
    ) -> Result<Self, CommandError> {
        check_restore_finished(&home.dir, env).await?;
        raise_file_limits(&mut config);
        let mut tasks = Vec::new();
        let tls = frontends.tls.map(|tls| follow_files(tls, env, &mut tasks));
        let env = &tls
            .as_ref()
            .map_or_else(|| env.clone(), |tls| tls.around(env));
        let ports = tls
            .clone()
            .map(|tls| ClosedPorts::recall(tls, &home.dir, config.starts_closed));
        config.dropped_log_lines = crate::ui::stderr::dropped_lines();
        config.first_user = frontends.first_user;
        config.remote.bucket = frontends.bucket;
        config.mirror.sources = frontends.sources;
        config.mirror.registries = frontends.registries;
        if let Some(verifier) = frontends.tokens {
            config.tokens = Some(verifier.clone());
            tasks.push(AbortOnDropHandle::new(env.spawn.task(verifier.follow())));
        }
        config.schema_parsers = Some(ParserProcess::start(env, config.memory));
        let http = bind(frontends.http.as_deref(), home, env).await?;
        let schemas = bind(frontends.schemas.as_deref(), home, env)
            .await?
            .or(frontends.bound_schemas);
        let kafka = bind_kafka_ports(&frontends.kafka, &mut config, home, env).await?;
        tell_chosen_port(&mut config.http_advertised, http.as_deref());
        let console_addr = http.as_ref().map(|listener| listener.local_addr());
        config.is_console_exposed =
            frontends.console.changes && console_addr.is_some_and(is_exposed);
        let node = start_node(config, env.clone())
            .await
            .map_err(|error| start_error::explain(&error, home))?;
        let password = frontends.local_password;
        tasks.push(admit_owner(&node, password, home, tls.as_ref(), env));
        let locking = lock_when_saturated(node.broker(), env.clone());
        tasks.push(AbortOnDropHandle::new(env.spawn.task(locking)));
        if let Some(ports) = ports {
            let following = env.spawn.task(ports.follow(node.broker()));
            tasks.push(AbortOnDropHandle::new(following));
        }
        let mut ports = kafka.iter().map(|(_, port)| port).chain(&schemas);
        let is_any_exposed = ports.any(|port| is_exposed(port.local_addr()));
        let gateway = start_gateway(kafka, &node, env);
        let options = ConsoleOptions {
            client_addr: node.client_addr().to_string(),
            ..frontends.console
        };
        if is_any_exposed || node.client_addrs().iter().copied().any(is_exposed) {
            let warning = env.spawn.task(warn_if_open(node.broker()));
            tasks.push(AbortOnDropHandle::new(warning));
        }
        let hosts = options.hosts.clone();
        let registry = schemas.map(|port| RegistryServer::start(port, node.broker(), hosts, env));
        let console = http.map(|listener| Console::start(listener, node.broker(), options, env));
        let running = Self {
            node,
            gateway,
            console,
            registry,
            _tasks: tasks,
        };
        running.log_start(home);
        Ok(running)
    }

    fn log_start(&self, home: &StartContext) {
        let broker = self.node.broker();
        let addr = |addr: Option<SocketAddr>| addr.map_or("off".to_owned(), |a| a.to_string());
        tracing::info!(
            node = broker.node_id().0,
            version = version::VERSION,
            commit = version::COMMIT,
            client = %self.node.client_addr(),
            peer = %self.node.peer_addr(),
            kafka = %addr(self.kafka_addr()),
            http = %addr(self.http_addr()),
            schemas = %addr(self.schemas_addr()),
            connections_max = broker.config().client_connections_max,
            data_dir = %home.dir.display(),
            "node started"
        );
        for listener in &broker.config().named_listeners {
            tracing::info!(
                listener = %listener.name,
                kafka_advertised = listener.kafka_advertised.as_deref().unwrap_or("off"),
                client_advertised = listener.client_advertised.as_deref().unwrap_or("off"),
                authentication = %listener.authentication,
                "listener started"
            );
        }
    }

    /// Where Kafka clients connect, if they can.
    pub(crate) fn kafka_addr(&self) -> Option<SocketAddr> {
        self.gateway.as_ref().map(Gateway::local_addr)
    }

    /// Where browsers connect, if they can.
    pub(crate) fn http_addr(&self) -> Option<SocketAddr> {
        self.console.as_ref().map(Console::local_addr)
    }

    /// Where serializers connect, if they can.
    pub(crate) fn schemas_addr(&self) -> Option<SocketAddr> {
        self.registry.as_ref().map(RegistryServer::local_addr)
    }

    /// Transfers leadership, completes the requests in progress, flushes the store and closes the listeners.
    pub(crate) async fn stop(self) -> Result<(), CommandError> {
        // Serializers then go to the next URL, instead of getting errors from a node that has stopped.
        if let Some(registry) = self.registry {
            registry.shutdown().await;
        }
        // Stop the gateway after the node, so that Kafka clients stay connected during the leader transfers
        // and are redirected to the new leaders.
        let stopped = self.node.shutdown(DRAIN_LIMIT).await;
        if let Some(gateway) = self.gateway {
            gateway.shutdown().await;
        }
        if let Some(console) = self.console {
            console.shutdown().await;
        }
        stopped.map_err(|error| {
            CommandError::failed(format!("this node did not stop cleanly: {error}"))
                .at("acknowledged records are on disk and will be recovered at the next start")
        })
    }
}

/// Binds the Kafka port of every listener that has one, and advertises the ports that the operating system assigned.
async fn bind_kafka_ports(
    addresses: &[(ListenerId, String)],
    config: &mut NodeConfig,
    home: &StartContext,
    env: &Env,
) -> Result<Vec<BoundPort>, CommandError> {
    let mut ports = Vec::new();
    for (id, addr) in addresses {
        let port = bind_client_port(env, addr, config.socket_budget.as_ref()).await;
        let port = bound(port, addr, home)?;
        let advertised = match *id {
            ListenerId::Default => &mut config.kafka_advertised,
            ListenerId::Named(index) => {
                &mut config.named_listeners[usize::from(index)].kafka_advertised
            }
        };
        tell_chosen_port(advertised, Some(&*port));
        ports.push((*id, port));
    }
    Ok(ports)
}

/// Starts one gateway for all Kafka ports, unless there are none.
fn start_gateway(ports: Vec<BoundPort>, node: &Node, env: &Env) -> Option<Gateway> {
    let (mut ports, broker) = (ports.into_iter(), node.broker());
    let (first, limits) = (ports.next()?, GatewayLimits::for_node(broker.config()));
    Some(Gateway::start_on(
        first,
        ports.collect(),
        broker,
        env,
        limits,
    ))
}

/// Writes `local.key`, which gives the owner of the data directory superuser access through this node.
fn admit_owner(
    node: &Node,
    password: Secret,
    home: &StartContext,
    tls: Option<&NodeTls>,
    env: &Env,
) -> AbortOnDropHandle<()> {
    let shown = tls.and_then(NodeTls::shown_to_clients);
    let key = LocalKey::new(password, node.client_addr(), shown);
    node.broker().admit_local_administrator(&key.password);
    let maintaining = key.maintain(tls.cloned(), home.dir.clone());
    AbortOnDropHandle::new(env.spawn.task(maintaining))
}

/// Logs a warning at startup if the cluster does not require authentication.
async fn warn_if_open(broker: Broker) {
    if broker.known_access_phase().await == Phase::Open {
        tracing::warn!(
            "the cluster is open: any client that reaches this node can read and change \
             everything. See: floe access status"
        );
    }
}

async fn bind(
    addr: Option<&str>,
    home: &StartContext,
    env: &Env,
) -> Result<Option<Box<dyn Listener>>, CommandError> {
    match addr {
        Some(addr) => bound(env.net.listen(addr).await, addr, home).map(Some),
        None => Ok(None),
    }
}

fn bound(
    listener: io::Result<Box<dyn Listener>>,
    addr: &str,
    home: &StartContext,
) -> Result<Box<dyn Listener>, CommandError> {
    listener.map_err(|error| start_error::cannot_listen(addr, &error, home))
}

/// Replaces port 0 in an advertised address with the port that the operating system assigned.
fn tell_chosen_port(advertised: &mut Option<String>, listener: Option<&dyn Listener>) {
    if let (Some(told), Some(listener)) = (advertised, listener)
        && told.ends_with(":0")
    {
        *told = listener.local_addr().to_string();
    }
}
