//! A pool with one connection per node address. It connects on first use and reconnects on demand.
//!
//! Invariants:
//! - At most one connection attempt per address is in progress, and all callers wait for it.
//! - After a failed attempt, requests for that address fail immediately until the backoff ends, so
//!   that callers can try another node.
//! - A connection whose token is about to expire gets no new requests. It stays open for those in progress.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use floe_env::Env;
use floe_model::{Backoff, ClusterId};
use floe_rpc::{ClientConnection, ClientHello, ConnectError, MethodProbes, connect_client};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;

use crate::builder::login::Login;

const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_LONGEST: Duration = Duration::from_secs(1);

type Dial = Shared<BoxFuture<'static, Result<ClientConnection, Arc<ConnectError>>>>;

/// What all connections of a client have in common.
pub(crate) struct Dialler {
    env: Env,
    /// The credentials with which every connection authenticates, if any.
    login: Option<Login>,
    pub(crate) client_id: Option<Arc<str>>,
    /// The id of the first cluster that was reached. Nodes of any other cluster are rejected.
    cluster_id: OnceLock<ClusterId>,
    connects: AtomicU64,
    probes: Arc<MethodProbes>,
}

impl Dialler {
    pub(crate) fn new(env: Env, login: Option<Login>) -> Self {
        Self {
            env,
            login,
            client_id: None,
            cluster_id: OnceLock::new(),
            connects: AtomicU64::new(0),
            probes: Arc::default(),
        }
    }

    /// Connections made so far.
    pub(crate) fn connects(&self) -> u64 {
        self.connects.load(Ordering::Relaxed)
    }

    /// Connects to `addr`, and sets `resolved_at` when its DNS lookup has ended.
    async fn dial(
        &self,
        addr: &str,
        resolved_at: &OnceLock<Duration>,
    ) -> Result<ClientConnection, Arc<ConnectError>> {
        if addr.is_empty() {
            let cause = "the node does not have the listener that this client uses";
            return Err(Arc::new(ConnectError::Io(std::io::Error::other(cause))));
        }
        let resolved = self.env.net.resolve(addr).await;
        resolved_at.get_or_init(|| self.env.clock.now());
        resolved.map_err(ConnectError::Io)?;
        let hello = ClientHello {
            cluster_id: self.cluster_id.get().copied(),
            client_id: self.client_id.clone(),
        };
        let mut connection = match &self.login {
            Some(login) => login.connect(&self.env, addr, hello).await?,
            None => connect_client(&self.env, addr, hello).await?,
        };
        connection.share_probes(&self.probes);

        if let Some(found) = connection.server().cluster_id {
            // Keep the cluster id from the first successful connection. Connections that are opened concurrently at
            // startup use the same seed addresses, so they report the same id.
            self.cluster_id.get_or_init(|| found);
        }
        self.connects.fetch_add(1, Ordering::Relaxed);
        Ok(connection)
    }
}

/// The connections of one producer, consumer or reader. They close when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Connections {
    dialler: Arc<Dialler>,
    slots: Arc<Mutex<BTreeMap<String, Slot>>>,
}

struct Slot {
    state: State,
    backoff: Backoff,
}

enum State {
    Down {
        until: Duration,
        error: Arc<ConnectError>,
    },
    Dialling {
        dial: Dial,
        resolved_at: Arc<OnceLock<Duration>>,
    },
    Up(ClientConnection),
}

enum ConnectionLookup {
    Connection(ClientConnection),
    Failed(Arc<ConnectError>),
    Dialling(Dial),
}

impl Connections {
    pub(crate) fn new(dialler: Arc<Dialler>) -> Self {
        Self {
            dialler,
            slots: Arc::default(),
        }
    }

    /// Returns the connection to `addr`, and opens it if necessary. There is no timeout here, because the RPC layer
    /// limits how long connecting can take.
    pub(crate) async fn get(&self, addr: &str) -> Result<ClientConnection, Arc<ConnectError>> {
        let dial = match self.look_up(addr) {
            ConnectionLookup::Connection(connection) => return Ok(connection),
            ConnectionLookup::Failed(error) => return Err(error),
            ConnectionLookup::Dialling(dial) => dial,
        };
        let outcome = dial.clone().await;
        self.settle(addr, &dial, &outcome);
        outcome
    }

    /// Like [`Self::get`], but waits at most `timeout`. A connection attempt that has not finished by then is kept,
    /// and the next caller continues to wait for it.
    pub(crate) async fn get_within(
        &self,
        addr: &str,
        timeout: Duration,
    ) -> Result<ClientConnection, Arc<ConnectError>> {
        let halfway = self.now() + timeout / 2;
        if let Ok(outcome) = tokio::time::timeout(timeout, self.get(addr)).await {
            return outcome;
        }
        let has_host_name = addr.parse::<std::net::SocketAddr>().is_err();
        let slots = self.slots.lock();
        Err(Arc::new(match slots.get(addr).map(|slot| &slot.state) {
            Some(State::Dialling { resolved_at, .. })
                if has_host_name && resolved_at.get().is_none_or(|at| *at > halfway) =>
            {
                ConnectError::SlowLookup
            }
            _ => ConnectError::Timeout,
        }))
    }

    pub(crate) fn now(&self) -> Duration {
        self.dialler.env.clock.now()
    }

    /// Returns the time at which the reconnect backoff for `addr` ends, if the last attempt to connect failed.
    pub(crate) fn down_until(&self, addr: &str) -> Option<Duration> {
        let slots = self.slots.lock();
        match slots.get(addr).map(|slot| &slot.state) {
            Some(State::Down { until, .. }) if *until > self.dialler.env.clock.now() => {
                Some(*until)
            }
            _ => None,
        }
    }

    fn look_up(&self, addr: &str) -> ConnectionLookup {
        let now = self.dialler.env.clock.now();
        let mut slots = self.slots.lock();
        match slots.get(addr).map(|slot| &slot.state) {
            Some(State::Up(connection))
                if !connection.is_closed() && !connection.needs_renewal(now) =>
            {
                return ConnectionLookup::Connection(connection.clone());
            }
            Some(State::Down { until, error }) if *until > now => {
                return ConnectionLookup::Failed(Arc::clone(error));
            }
            Some(State::Dialling { dial, .. }) => return ConnectionLookup::Dialling(dial.clone()),
            Some(State::Up(_) | State::Down { .. }) | None => {}
        }
        let (dialler, to) = (Arc::clone(&self.dialler), addr.to_owned());
        let resolved_at = Arc::new(OnceLock::new());
        let resolved = Arc::clone(&resolved_at);
        let dial = async move { dialler.dial(&to, &resolved).await }
            .boxed()
            .shared();
        let state = State::Dialling {
            dial: dial.clone(),
            resolved_at,
        };
        match slots.get_mut(addr) {
            Some(slot) => slot.state = state,
            None => {
                let backoff = Backoff::new(PAUSE_FIRST, PAUSE_LONGEST);
                slots.insert(addr.to_owned(), Slot { state, backoff });
            }
        }
        ConnectionLookup::Dialling(dial)
    }

    /// Records the outcome of the connection attempt `dial`. Every caller that waited for the attempt calls this
    /// method, but only the first call has an effect.
    fn settle(
        &self,
        addr: &str,
        dial: &Dial,
        outcome: &Result<ClientConnection, Arc<ConnectError>>,
    ) {
        let env = &self.dialler.env;
        let mut slots = self.slots.lock();
        let Some(slot) = slots.get_mut(addr) else {
            return;
        };
        if !matches!(&slot.state, State::Dialling { dial: current, .. } if current.ptr_eq(dial)) {
            return;
        }
        slot.state = match outcome {
            Ok(connection) => {
                slot.backoff.reset();
                State::Up(connection.clone())
            }
            Err(error) => State::Down {
                until: env.clock.now() + env.rng.equal_jitter(slot.backoff.next_delay()),
                error: Arc::clone(error),
            },
        };
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test]
    async fn a_node_that_accepts_and_says_nothing_takes_no_longer_than_allowed() {
        let env = Env::real().unwrap();
        let silent = env.net.listen("127.0.0.1:0").await.unwrap();
        let addr = silent.local_addr().to_string();
        let connections = Connections::new(Arc::new(Dialler::new(env, None)));
        let ask = |call: crate::routing::Call| async move {
            call.api.describe_cluster(call.context).await
        };
        let asked = connections.ask(&addr, Duration::from_millis(20), false, ask);
        tokio::select! {
            biased;
            _ = connections.get(&addr) => panic!("waited for the whole dial"),
            outcome = asked => assert!(outcome.is_err()),
        }
    }

    #[tokio::test]
    async fn an_address_that_refuses_is_known_to_be_down_for_a_while() {
        let env = Env::real().unwrap();
        // Nobody listens on it.
        let addr = "127.0.0.1:1";
        let connections = Connections::new(Arc::new(Dialler::new(env.clone(), None)));
        assert_eq!(connections.down_until(addr), None, "never tried");
        // On a busy machine the first pauses may be over before they are seen; they grow.
        let until = loop {
            assert!(connections.get(addr).await.is_err());
            if let Some(until) = connections.down_until(addr) {
                break until;
            }
        };
        while env.clock.now() < until {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(connections.down_until(addr), None, "worth another try");
    }
}
