//! The client of one source, and its idle connections.
//!
//! Invariant: a connection serves one purpose, so a fetch that waits or is throttled delays no other request.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use floe_env::Env;
use floe_kafka_codec::Request;
use floe_model::MirrorName;
use parking_lot::Mutex;

use crate::connection::{Connection, RESPONSE_TIMEOUT};
use crate::layout::Discovery;
use crate::{Endpoint, Error, Sources};

const IDLE_PER_BROKER_MAX: usize = 4;

/// What a connection is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// The fetches that copy records. A new connection makes all their partitions check the source again.
    Copying,
    /// The fetches of checks and verifications.
    Inspecting,
    /// All other requests.
    Describing,
}

impl Purpose {
    /// Brokers close a connection after 10 idle minutes, and firewalls may drop it sooner.
    fn idle_max(self) -> Duration {
        match self {
            Self::Copying => Duration::from_secs(9 * 60),
            Self::Inspecting | Self::Describing => Duration::from_secs(60),
        }
    }
}

/// Where and how a request is sent.
pub(crate) struct Route<'a> {
    pub(crate) addr: &'a str,
    pub(crate) purpose: Purpose,
    pub(crate) versions: RangeInclusive<i16>,
    /// How long the response may take to begin.
    pub(crate) timeout: Duration,
}

/// A response, and how it has arrived.
pub(crate) struct Answer<T, M> {
    pub(crate) response: T,
    pub(crate) memory: M,
    pub(crate) version: i16,
    /// See [`crate::Fetched::connection`].
    pub(crate) connection: u64,
}

struct Pooled {
    connection: Connection,
    number: u64,
    used_at: Duration,
}

/// The client of one source.
pub struct Source {
    name: MirrorName,
    sources: Arc<dyn Sources>,
    pub(crate) env: Env,
    pub(crate) discovery: Discovery,
    idle: Mutex<BTreeMap<(String, Purpose), Vec<Pooled>>>,
    opened: AtomicU64,
}

impl Source {
    /// Creates the client without connecting.
    #[must_use]
    pub fn new(name: MirrorName, sources: Arc<dyn Sources>, env: Env) -> Self {
        Self {
            name,
            sources,
            env,
            discovery: Discovery::default(),
            idle: Mutex::default(),
            opened: AtomicU64::new(0),
        }
    }

    /// Reads the source's configuration.
    ///
    /// # Errors
    /// It is missing or invalid.
    pub async fn endpoint(&self) -> Result<Endpoint, Error> {
        self.sources
            .read(&self.name)
            .await
            .map_err(Error::Configuration)
    }

    pub(crate) async fn call<R: Request>(
        &self,
        addr: &str,
        versions: RangeInclusive<i16>,
        request: &R,
    ) -> Result<R::Response, Error> {
        let route = Route {
            addr,
            purpose: Purpose::Describing,
            versions,
            timeout: RESPONSE_TIMEOUT,
        };
        let answer = self
            .call_reserving(&route, request, |_| std::future::ready(()))
            .await?;
        Ok(answer.response)
    }

    /// Like [`Self::call`], but waits for `reserve` before it reads a response of the given size.
    pub(crate) async fn call_reserving<R: Request, F: Future>(
        &self,
        route: &Route<'_>,
        request: &R,
        reserve: impl FnOnce(usize) -> F,
    ) -> Result<Answer<R::Response, F::Output>, Error> {
        let mut idle = self.reuse(route).await;
        let (mut pooled, version, size_bytes) = loop {
            let is_reused = idle.is_some();
            let mut pooled = match idle.take() {
                Some(pooled) => pooled,
                None => Box::pin(self.open(route.addr)).await?,
            };

            let version = pooled.connection.version::<R>(&route.versions)?;
            match pooled
                .connection
                .send(version, request, route.timeout)
                .await
            {
                Err(Error::Closed { .. }) if is_reused => {}
                sent => break (pooled, version, sent?),
            }
        };

        let memory = reserve(size_bytes).await;
        let response = pooled.connection.receive::<R>(version, size_bytes).await?;

        let connection = pooled.number;
        self.keep(route, pooled);
        Ok(Answer {
            response,
            memory,
            version,
            connection,
        })
    }

    async fn open(&self, addr: &str) -> Result<Pooled, Error> {
        let endpoint = self.endpoint().await?;
        let connection = Connection::open(&self.env, &endpoint, addr).await?;

        Ok(Pooled {
            connection,
            number: self.opened.fetch_add(1, Ordering::Relaxed),
            used_at: self.env.clock.now(),
        })
    }

    /// Returns an idle connection with a valid session. If a renewal fails, a new connection reports the cause.
    async fn reuse(&self, route: &Route<'_>) -> Option<Pooled> {
        let mut pooled = self.take_idle(route)?;
        if self.env.clock.now() < pooled.connection.renew_at {
            return Some(pooled);
        }

        let endpoint = self.endpoint().await.ok()?;
        let is_renewed = Box::pin(pooled.connection.renew(&self.env, &endpoint)).await;
        is_renewed.then_some(pooled)
    }

    fn take_idle(&self, route: &Route<'_>) -> Option<Pooled> {
        let now = self.env.clock.now();
        let mut idle = self.idle.lock();
        idle.retain(|(_, purpose), all| {
            all.retain(|it| now < it.used_at + purpose.idle_max());
            !all.is_empty()
        });

        idle.get_mut(&(route.addr.to_owned(), route.purpose))?.pop()
    }

    fn keep(&self, route: &Route<'_>, mut pooled: Pooled) {
        pooled.used_at = self.env.clock.now();

        let mut idle = self.idle.lock();
        let alike = idle
            .entry((route.addr.to_owned(), route.purpose))
            .or_default();
        if alike.len() < IDLE_PER_BROKER_MAX {
            alike.push(pooled);
        }
    }
}
