//! Starts and stops a server. It starts without the cluster, and reports that it is not ready.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use floe_client::Client;
use floe_env::{Env, Listener};
use floe_token::{KeySource, LoadError, SigningKey, Verifier};
use floe_web::Server;
use floe_web::public::{PublicLimits, PublicServer};
use tokio_util::sync::DropGuard;

use crate::routes::Routes;
use crate::service::Service;
use crate::{Config, Schemas, monitoring};

/// How long a client's own connection is not read after a refusal. A proxy's connection also carries other users.
const REFUSAL_PAUSE: Duration = Duration::from_millis(50);

/// Why a server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A setting is invalid.
    #[error("{0}")]
    Setting(String),
    /// The public keys cannot be read.
    #[error("cannot use the key set: {0}")]
    Keys(#[from] LoadError),
}

/// What a server needs besides its settings.
pub struct ServerParts {
    /// The port for clients.
    pub listener: Box<dyn Listener>,
    /// The environment of that port, which decides whether it uses TLS.
    pub listener_env: Env,
    /// The port for probes and metrics.
    pub private_listener: Option<Box<dyn Listener>>,
    /// The verifier of tokens. The server makes it follow its keys.
    pub verifier: Verifier,
    /// The connection to the cluster.
    pub client: Client,
    /// Needed for topics that have a subject.
    pub schemas: Option<Arc<dyn Schemas>>,
}

/// A running app server.
pub struct AppServer {
    pub(crate) service: Arc<Service>,
    public: PublicServer,
    private: Option<Server>,
    ends_tasks: DropGuard,
}

impl AppServer {
    /// Starts serving.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn start(config: Config, parts: ServerParts, env: &Env) -> Result<Self, StartError> {
        config.validate()?;
        let limits = PublicLimits {
            connections_max: config.limits.connections(),
            transfer_bytes_max: config.limits.transfer_bytes(),
            body_bytes_max: config.limits.request_bytes,
            refusal_pause: if config.behind_proxy {
                Duration::ZERO
            } else {
                REFUSAL_PAUSE
            },
        };

        let service = Arc::new(Service::new(
            config,
            parts.verifier,
            parts.client,
            parts.schemas,
            env,
        ));
        service.spawn(Arc::clone(&service.tokens.verifier).follow());

        let routes = Arc::new(Routes {
            service: Arc::clone(&service),
        });
        let public = PublicServer::start(parts.listener, routes, limits, &parts.listener_env);
        let private = parts
            .private_listener
            .map(|listener| monitoring::start(listener, &service, &public));

        let ends_tasks = service.stopped.clone().drop_guard();
        Ok(Self {
            service,
            public,
            private,
            ends_tasks,
        })
    }

    /// Starts a server inside another program, which signs its tokens with `key`.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn start_with_key(
        config: Config,
        key: &SigningKey,
        listener: Box<dyn Listener>,
        client: Client,
        env: &Env,
    ) -> Result<Self, StartError> {
        let settings = config
            .oauth
            .verifier_settings(KeySource::Inline(key.key_set()));
        let parts = ServerParts {
            listener,
            listener_env: env.clone(),
            private_listener: None,
            verifier: Verifier::new(settings, env)?,
            client,
            schemas: None,
        };

        Self::start(config, parts, env)
    }

    /// The address for clients.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.public.local_addr()
    }

    /// Resolves when no node of the client's cluster responds, but one of another cluster does. The client refuses
    /// that cluster, so only a new server can continue. A server without a private port does not check this.
    pub async fn cluster_replaced(&self) {
        self.service.replaced.cancelled().await;
    }

    /// Ends the streams, completes the requests in progress, and closes the ports.
    pub async fn shutdown(self) {
        self.service.stopping.cancel();
        self.public.shutdown().await;
        if let Some(private) = self.private {
            private.shutdown().await;
        }

        drop(self.ends_tasks);
        self.service.tasks.close();
        self.service.tasks.wait().await;
    }
}
