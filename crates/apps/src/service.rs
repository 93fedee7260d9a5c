//! The state that all requests of a server share.

use std::sync::Arc;
use std::time::Duration;

use floe_client::{Client, Error, Table, TopicName};
use floe_env::Env;
use floe_token::Verifier;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::budget::Budget;
use crate::monitoring::Metrics;
use crate::tokens::Tokens;
use crate::users::Users;
use crate::watches::SharedWatches;
use crate::writing::Writers;
use crate::{Config, Schemas};

/// How long a read or a write is retried. This outlasts an election. floe.js knows this time as `DELIVERY_MS`.
pub(crate) const CLUSTER_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Service {
    pub(crate) config: Config,
    pub(crate) env: Env,
    pub(crate) client: Client,
    pub(crate) schemas: Option<Arc<dyn Schemas>>,
    pub(crate) tokens: Tokens,
    pub(crate) users: Users,
    pub(crate) writers: Writers,
    pub(crate) watches: SharedWatches<TopicName>,
    pub(crate) budgets: Budgets,
    pub(crate) gets: Semaphore,
    pub(crate) metrics: Metrics,
    /// Cancelled when another cluster responds in the place of the client's.
    pub(crate) replaced: CancellationToken,
    /// Ends the streams, at the beginning of a shutdown.
    pub(crate) stopping: CancellationToken,
    /// Ends the tasks, after the last request.
    pub(crate) stopped: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

pub(crate) struct Budgets {
    pub(crate) streams: Budget,
    pub(crate) watched_keys: Budget,
    pub(crate) watched_prefixes: Budget,
    pub(crate) unacknowledged_bytes: Budget,
}

impl Service {
    pub(crate) fn new(
        config: Config,
        verifier: Verifier,
        client: Client,
        schemas: Option<Arc<dyn Schemas>>,
        env: &Env,
    ) -> Self {
        let limits = config.limits;
        let budgets = Budgets {
            streams: Budget::new(limits.streams()),
            watched_keys: Budget::new(limits.watched_keys()),
            watched_prefixes: Budget::new(limits.watched_prefixes()),
            unacknowledged_bytes: Budget::new(limits.unacknowledged_bytes()),
        };

        Self {
            config,
            env: env.clone(),
            client,
            schemas,
            tokens: Tokens::new(verifier, &limits, Arc::clone(&env.clock)),
            users: Users::new(limits),
            writers: Writers::default(),
            // The keys of closed streams are watched for another second.
            watches: SharedWatches::new(
                limits.watched_keys().saturating_mul(2),
                limits.backlog_bytes(),
            ),
            budgets,
            gets: Semaphore::new(limits.concurrent_gets()),
            metrics: Metrics::default(),
            replaced: CancellationToken::new(),
            stopping: CancellationToken::new(),
            stopped: CancellationToken::new(),
            tasks: TaskTracker::new(),
        }
    }

    /// Runs a task until the server has stopped.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = self
            .stopped
            .clone()
            .run_until_cancelled_owned(Box::pin(task));
        drop(self.env.spawn.task(self.tasks.track_future(task)));
    }

    pub(crate) fn has_default_partitioner(&self, topic: &TopicName) -> bool {
        self.config
            .topic(topic)
            .is_some_and(|config| config.assume_default_partitioner)
    }

    /// The decoder of a topic that has a subject.
    pub(crate) fn schemas_of(&self, topic: &TopicName) -> Option<&dyn Schemas> {
        self.config.topic(topic)?.subject.as_ref()?;
        self.schemas.as_deref()
    }

    pub(crate) async fn open_table(&self, topic: &TopicName) -> Result<Table, Error> {
        let mut table = Box::pin(self.client.table(topic.as_str())).await?;
        if self.has_default_partitioner(topic) {
            table = table.assume_default_partitioner();
        }

        Ok(table.timeout(CLUSTER_TIMEOUT))
    }
}
