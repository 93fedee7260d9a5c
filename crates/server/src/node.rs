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
use floe_process::failure::CommandError;
use floe_registry::RegistryServer;
use floe_tls::NodeTls;
use floe_token::Verifier;
use tokio_util::task::AbortOnDropHandle;

use super::closed_ports::ClosedPorts;
use super::config::first_user::first_user;
use super::config::tls::{ConfiguredTls, node_tls};
use super::config::{Settings, keys, listeners, oauth};
use super::local_key::LocalKey;
use super::outbound_certificates::OutboundCertificates;
use super::resident::lock_when_saturated;
use super::start_error::{self, StartContext};
use crate::schemas::supervision::ParserProcess;
use crate::{logging, version};

const LOG_TARGET: &str = "floe::server::node";

/// The time limit for transferring leadership and flushing at shutdown. It is just below the 10 seconds after which
/// service managers kill a process.
pub(crate) const DRAIN_LIMIT: Duration = Duration::from_secs(9);

/// The settings that the broker does not handle itself: Kafka and HTTP listeners, TLS, single sign-on, and the first
/// user.
pub struct FrontendConfig {
    /// The listen address of each Kafka port.
    kafka: Vec<(ListenerId, String)>,
    http: Option<String>,
    schemas: Option<String>,
    /// A listener for the schema registry that is bound already.
    pub bound_schemas: Option<Box<dyn Listener>>,
    /// The password for `--local`.
    pub local_password: Secret,
    /// The certificates of the ports that use TLS.
    tls: Option<ConfiguredTls>,
    outbound_certificates: OutboundCertificates,
    tokens: Option<Arc<Verifier>>,
    bucket: Option<Arc<dyn floe_env::Bucket>>,
    sources: Option<Arc<dyn floe_broker::api::Sources>>,
    registries: Option<Arc<dyn floe_broker::api::SourceRegistries>>,
    first_user: Vec<AccessEdit>,
    console: ConsoleOptions,
}

impl FrontendConfig {
    /// Reads these settings and the files that they name.
    pub fn of(settings: &Settings, env: &Env) -> Result<Self, CommandError> {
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
                external_registry: crate::schemas::external::of_console(settings, env)?,
            },
            tls: node_tls(settings, env)?,
            outbound_certificates: OutboundCertificates::of(settings, &*env.vfs),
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
    let advertised = settings.text(&keys::HTTP_ADVERTISED).rsplit_once(':');

    let hosts = listed.chain(advertised.map(|(host, _)| host));
    let hosts = hosts.filter(|host| !host.is_empty());
    hosts.map(str::to_owned).collect()
}

/// A node, its Kafka gateway and its console.
pub struct RunningNode {
    /// The node.
    pub node: Node,
    gateway: Option<Gateway>,
    console: Option<Console>,
    registry: Option<RegistryServer>,
    _tasks: Tasks,
}

/// Tasks that are aborted when this is dropped.
#[derive(Default)]
struct Tasks {
    handles: Vec<AbortOnDropHandle<()>>,
}

impl Tasks {
    fn spawn(&mut self, env: &Env, task: impl Future<Output = ()> + Send + 'static) {
        self.handles
            .push(AbortOnDropHandle::new(env.spawn.task(task)));
    }
}

/// Whether other machines may be able to connect to `addr`.
fn is_exposed(addr: SocketAddr) -> bool {
    !addr.ip().is_loopback()
}

/// Logs the warnings about the certificates, and starts the task that reloads renewed ones.
fn watch_certificates(
    ConfiguredTls { tls, warnings }: ConfiguredTls,
    env: &Env,
    tasks: &mut Tasks,
) -> NodeTls {
    for warning in warnings {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }

    tasks.spawn(env, tls.clone().follow(env.clone()));
    tls
}

/// Raises the process's limit of open files, and derives from that limit how many log segment files may stay open.
fn raise_file_limits(config: &mut NodeConfig) {
    if let Err(error) = lift_open_files_limit() {
        tracing::warn!(target: LOG_TARGET, %error, "cannot raise the open files limit, which restricts the number of client connections");
    }
    config.journal.segment_files_open = DescriptorShares::of(open_files_limit()).segments;

    if let Some(possible) = config.client_descriptors.limit(ClientPriority::Application)
        && possible < config.client_connections_max
    {
        tracing::warn!(
            target: LOG_TARGET,
            possible,
            "the limit on open files allows fewer connections than limits.connections"
        );
    }
}

/// The directory of an interrupted restore has no metadata, so its node would form a new, empty cluster.
async fn check_restore_finished(dir: &Path, env: &Env) -> Result<(), CommandError> {
    let vfs = Arc::clone(&env.vfs);
    let marker = dir.join(floe_broker::RESTORE_UNFINISHED);
    let has_marker = env
        .spawn
        .blocking(move || vfs.open(&marker, OpenMode::READ).is_ok());

    if has_marker.await.unwrap_or(false) {
        let what = format!("the restore of {} did not finish", dir.display());
        return Err(
            CommandError::failed(what).at("empty the directory, and run floe restore again")
        );
    }
    Ok(())
}

/// The bound ports of the servers that run beside the broker.
struct FrontendPorts {
    http: Option<Box<dyn Listener>>,
    schemas: Option<Box<dyn Listener>>,
    kafka: Vec<BoundPort>,
}

impl FrontendPorts {
    /// Binds the configured ports, and stores in `config` what the broker must know about them.
    async fn bind(
        frontends: &mut FrontendConfig,
        config: &mut NodeConfig,
        context: &StartContext,
        env: &Env,
    ) -> Result<Self, CommandError> {
        let http = bind(frontends.http.as_deref(), context, env).await?;
        let schemas = bind(frontends.schemas.as_deref(), context, env).await?;
        let schemas = schemas.or(frontends.bound_schemas.take());
        let kafka = bind_kafka_ports(&frontends.kafka, config, context, env).await?;

        advertise_assigned_port(&mut config.http_advertised, http.as_deref());
        let console_addr = http.as_ref().map(|listener| listener.local_addr());
        config.is_console_exposed =
            frontends.console.changes && console_addr.is_some_and(is_exposed);

        Ok(Self {
            http,
            schemas,
            kafka,
        })
    }

    /// Whether a Kafka port or the schema registry's port is exposed.
    fn is_client_port_exposed(&self) -> bool {
        let kafka = self.kafka.iter().map(|(_, port)| port);
        kafka
            .chain(&self.schemas)
            .any(|port| is_exposed(port.local_addr()))
    }
}

/// Moves into `config` the services that the broker uses but cannot create, and starts their tasks.
fn provide_services(
    frontends: &mut FrontendConfig,
    config: &mut NodeConfig,
    env: &Env,
    tasks: &mut Tasks,
) {
    config.dropped_log_lines = floe_process::stderr::dropped_lines();
    config.first_user = std::mem::take(&mut frontends.first_user);
    config.remote.bucket = frontends.bucket.take();
    config.mirror.sources = frontends.sources.take();
    config.mirror.registries = frontends.registries.take();

    let outbound = frontends.outbound_certificates.clone();
    let published = config.outbound_certificates.clone();
    tasks.spawn(env, outbound.follow(published, env.clone()));

    if let Some(verifier) = frontends.tokens.take() {
        config.tokens = Some(verifier.clone());
        tasks.spawn(env, verifier.follow());
    }
    if let Some(logger) = logging::of_process() {
        config.logger = Some(logger.clone());
        tasks.spawn(env, logger.expire_overrides());
    }
    config.schema_parsers = Some(ParserProcess::start(env, config.memory));
}

impl RunningNode {
    /// Starts the node. The Kafka and HTTP ports are bound first, so that a port conflict is found before any
    /// data is touched.
    pub async fn start(
        mut config: NodeConfig,
        context: &StartContext,
        mut frontends: FrontendConfig,
        env: &Env,
    ) -> Result<Self, CommandError> {
        check_restore_finished(&context.dir, env).await?;
        raise_file_limits(&mut config);

        let mut tasks = Tasks::default();
        let tls = frontends
            .tls
            .take()
            .map(|tls| watch_certificates(tls, env, &mut tasks));
        let env = &match &tls {
            Some(tls) => tls.around(env),
            None => env.clone(),
        };
        let closed_ports = tls
            .clone()
            .map(|tls| ClosedPorts::recall(tls, &context.dir, config.starts_closed));

        provide_services(&mut frontends, &mut config, env, &mut tasks);
        let ports = FrontendPorts::bind(&mut frontends, &mut config, context, env).await?;
        let node = start_node(config, env.clone())
            .await
            .map_err(|error| start_error::explain(&error, context))?;

        let local_key = admit_owner(&node, frontends.local_password, tls.as_ref());
        tasks.spawn(env, local_key.maintain(tls, context.dir.clone()));
        tasks.spawn(env, lock_when_saturated(node.broker(), env.clone()));
        if let Some(closed_ports) = closed_ports {
            tasks.spawn(env, closed_ports.follow(node.broker()));
        }

        let is_frontend_exposed = ports.is_client_port_exposed();
        let gateway = start_gateway(ports.kafka, &node, env);
        if is_frontend_exposed || node.client_addrs().iter().copied().any(is_exposed) {
            tasks.spawn(env, warn_if_open(node.broker()));
        }

        let options = ConsoleOptions {
            client_addr: node.client_addr().to_string(),
            ..frontends.console
        };
        let hosts = options.hosts.clone();
        let registry = ports
            .schemas
            .map(|port| RegistryServer::start(port, node.broker(), hosts, env));
        let console = ports
            .http
            .map(|port| Console::start(port, node.broker(), options, env));

        let running = Self {
            node,
            gateway,
            console,
            registry,
            _tasks: tasks,
        };
        running.log_start(context);
        Ok(running)
    }

    fn log_start(&self, context: &StartContext) {
        let broker = self.node.broker();
        let addr =
            |addr: Option<SocketAddr>| addr.map_or("off".to_owned(), |addr| addr.to_string());
        tracing::info!(
            target: LOG_TARGET,
            node = broker.node_id().0,
            version = version::VERSION,
            commit = version::COMMIT,
            client = %self.node.client_addr(),
            peer = %self.node.peer_addr(),
            kafka = %addr(self.kafka_addr()),
            http = %addr(self.http_addr()),
            schemas = %addr(self.schemas_addr()),
            connections_max = broker.config().client_connections_max,
            data_dir = %context.dir.display(),
            threads = tokio::runtime::Handle::current().metrics().num_workers(),
            "node started"
        );

        for listener in &broker.config().named_listeners {
            tracing::info!(
                target: LOG_TARGET,
                listener = %listener.name,
                kafka_advertised = listener.kafka_advertised.as_deref().unwrap_or("off"),
                client_advertised = listener.client_advertised.as_deref().unwrap_or("off"),
                authentication = %listener.authentication,
                "listener started"
            );
        }
    }

    /// Where Kafka clients connect, if they can.
    pub fn kafka_addr(&self) -> Option<SocketAddr> {
        self.gateway.as_ref().map(Gateway::local_addr)
    }

    /// Where browsers connect, if they can.
    pub fn http_addr(&self) -> Option<SocketAddr> {
        self.console.as_ref().map(Console::local_addr)
    }

    /// Where serializers connect, if they can.
    pub fn schemas_addr(&self) -> Option<SocketAddr> {
        self.registry.as_ref().map(RegistryServer::local_addr)
    }

    /// Transfers leadership, completes the requests in progress, flushes the store and closes the listeners.
    pub async fn stop(self) -> Result<(), CommandError> {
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
    context: &StartContext,
    env: &Env,
) -> Result<Vec<BoundPort>, CommandError> {
    let mut ports = Vec::new();
    for (id, addr) in addresses {
        let port = bind_client_port(env, addr, config.socket_budget.as_ref()).await;
        let port = bound(port, addr, context)?;

        let advertised = match *id {
            ListenerId::Default => &mut config.kafka_advertised,
            ListenerId::Named(index) => {
                &mut config.named_listeners[usize::from(index)].kafka_advertised
            }
        };
        advertise_assigned_port(advertised, Some(&*port));
        ports.push((*id, port));
    }
    Ok(ports)
}

/// Starts one gateway for all Kafka ports, unless there are none.
fn start_gateway(ports: Vec<BoundPort>, node: &Node, env: &Env) -> Option<Gateway> {
    let mut ports = ports.into_iter();
    let first = ports.next()?;

    let broker = node.broker();
    let limits = GatewayLimits::for_node(broker.config());
    Some(Gateway::start_on(
        first,
        ports.collect(),
        broker,
        env,
        limits,
    ))
}

/// Makes this node accept `password` as a superuser's, and returns the `local.key` that passes it to the owner of the
/// data directory.
fn admit_owner(node: &Node, password: Secret, tls: Option<&NodeTls>) -> LocalKey {
    let certificate = tls.and_then(NodeTls::shown_to_clients);
    let key = LocalKey::new(password, node.client_addr(), certificate);

    node.broker().admit_local_administrator(&key.password);
    key
}

/// Logs a warning at startup if the cluster does not require authentication.
async fn warn_if_open(broker: Broker) {
    if broker.known_access_phase().await == Phase::Open {
        tracing::warn!(
            target: LOG_TARGET,
            "the cluster is open: any client that reaches this node can read and change \
             everything. See: floe access status"
        );
    }
}

async fn bind(
    addr: Option<&str>,
    context: &StartContext,
    env: &Env,
) -> Result<Option<Box<dyn Listener>>, CommandError> {
    match addr {
        Some(addr) => bound(env.net.listen(addr).await, addr, context).map(Some),
        None => Ok(None),
    }
}

/// Turns a failure to bind into an error with advice.
fn bound(
    listener: io::Result<Box<dyn Listener>>,
    addr: &str,
    context: &StartContext,
) -> Result<Box<dyn Listener>, CommandError> {
    listener.map_err(|error| start_error::cannot_listen(addr, &error, context))
}

/// Replaces port 0 in an advertised address with the port that the operating system assigned.
fn advertise_assigned_port(advertised: &mut Option<String>, listener: Option<&dyn Listener>) {
    if let Some(advertised) = advertised
        && let Some(listener) = listener
        && advertised.ends_with(":0")
    {
        *advertised = listener.local_addr().to_string();
    }
}
