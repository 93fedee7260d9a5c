//! Maintains one of the connections of a link, and reconnects it when it fails.
//!
//! The control connection is eager: it is always kept open. The data and bulk connections are lazy:
//! they are opened on demand.
//!
//! Invariants:
//! - An extra data connection holds one of the node's slots from its attempt until the end of its backoff.
//! - Failed attempts are separated by exponential backoff with jitter. During the backoff, calls
//!   fail immediately.
//! - A lost connection is reopened without backoff, because a refused reconnect is how the failure
//!   of the peer's process is detected.

use std::sync::Arc;
use std::time::Duration;

use floe_env::{Env, Port, TlsError};
use floe_model::{Backoff, Level, NodeId, NodeUuid};
use tokio::sync::{Notify, Semaphore, SemaphorePermit, watch};
use tokio_util::sync::CancellationToken;

use crate::call::CallStub;
use crate::transport::dial::{ConnectError, Dialled, dial, open};
use crate::transport::handshake::{Hello, same_cluster};
use crate::{
    Channel, LinkError, LinkState, PeerApiRequest, PeerApiResponse, PeerIdentity, PeerTarget,
    Refusal,
};

pub(crate) type PeerStub = CallStub<PeerApiRequest, PeerApiResponse>;

const BACKOFF_FIRST: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// A connection that is lost within this time after opening counts as a failed connection attempt.
const SETTLED_AFTER: Duration = Duration::from_secs(1);

/// If the usual address fails for this long, the alternative address is tried too.
const ELSEWHERE_AFTER: Duration = Duration::from_millis(500);

/// After an outage, a connection that stays silent for this long counts as broken.
const SILENCE_AFTER_OUTAGE: Duration = Duration::from_secs(3);

/// One connection of a link.
pub(crate) struct LinkConnection {
    channel: Channel,
    /// Limits the extra data connections of all links together.
    extra_slots: Arc<Semaphore>,
    status: watch::Sender<Status>,
    state: watch::Sender<LinkState>,
    /// Notified when a caller needs this connection, which opens the connection if it is only opened on demand.
    wanted: Notify,
    /// Notified to end the backoff, because the peer may be up again.
    redial: Notify,
    /// Wakes its waiters when `state` has changed to up.
    connected: Notify,
}

#[derive(Clone)]
enum Status {
    /// Not connected, and no caller needs the connection.
    Idle,
    /// An attempt is under way.
    Dialling,
    Up(PeerStub),
    /// The last attempt failed, and the backoff is running.
    Down(LinkError),
}

impl LinkConnection {
    pub(crate) fn new(channel: Channel, extra_slots: Arc<Semaphore>) -> Self {
        let status = match channel {
            Channel::Control => Status::Dialling,
            Channel::Data | Channel::ExtraData(_) | Channel::Bulk => Status::Idle,
        };
        Self {
            channel,
            extra_slots,
            status: watch::Sender::new(status),
            state: watch::Sender::new(LinkState::Down {
                refused: false,
                refusal: None,
            }),
            wanted: Notify::new(),
            redial: Notify::new(),
            connected: Notify::new(),
        }
    }

    pub(crate) fn state(&self) -> watch::Receiver<LinkState> {
        self.state.subscribe()
    }

    pub(crate) fn is_up(&self) -> bool {
        matches!(*self.state.borrow(), LinkState::Up { .. })
    }

    pub(crate) async fn up(&self) {
        loop {
            let connected = self.connected.notified();
            if self.is_up() {
                return;
            }
            connected.await;
        }
    }

    /// The reason, if either side refused the last handshake.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        match &*self.state.borrow() {
            LinkState::Down { refusal, .. } => refusal.clone(),
            LinkState::Up { .. } => None,
        }
    }

    pub(crate) fn redial_now(&self) {
        self.redial.notify_one();
    }

    /// The newest feature level that the peer supports, if it is connected.
    pub(crate) fn peer_level(&self) -> Option<Level> {
        match &*self.state.borrow() {
            LinkState::Up { identity } => Some(identity.levels.newest),
            LinkState::Down { .. } => None,
        }
    }

    pub(crate) fn peer_id(&self) -> Option<NodeId> {
        match &*self.state.borrow() {
            LinkState::Up { identity } => Some(identity.node_id),
            LinkState::Down { .. } => None,
        }
    }

    /// Whether it can take a call now.
    pub(crate) fn is_open(&self) -> bool {
        matches!(&*self.status.borrow(), Status::Up(stub) if !stub.is_closed())
    }

    /// Whether it is closed, and stays so until it is requested.
    pub(crate) fn is_idle(&self) -> bool {
        matches!(*self.status.borrow(), Status::Idle)
    }

    /// Starts an attempt if the connection is idle.
    pub(crate) fn request(&self) {
        if self.is_idle() {
            self.wanted.notify_one();
        }
    }

    pub(crate) fn close(&self) {
        if let Status::Up(stub) = &*self.status.borrow() {
            stub.end_connection();
        }
    }

    /// What [`ready`](Self::ready) would return, or `None` if it would wait.
    pub(crate) fn outcome(&self) -> Option<Result<PeerStub, LinkError>> {
        match &*self.status.borrow() {
            Status::Up(stub) => Some(Ok(stub.clone())),
            Status::Down(error) => Some(Err(error.clone())),
            Status::Idle | Status::Dialling => None,
        }
    }

    /// Returns the connection. Starts an attempt if necessary, and waits for the current attempt.
    pub(crate) async fn ready(&self) -> Result<PeerStub, LinkError> {
        let mut status = self.status.subscribe();
        loop {
            match &*status.borrow_and_update() {
                Status::Up(stub) => return Ok(stub.clone()),
                Status::Down(error) => return Err(error.clone()),
                Status::Idle => self.wanted.notify_one(),
                Status::Dialling => {}
            }
            if status.changed().await.is_err() {
                return Err(LinkError::Down);
            }
        }
    }

    /// Closes this connection if it stays silent after `control` has reconnected. The outage may have broken it too,
    /// which a call with a long timeout would notice only much later. Runs until it is dropped.
    pub(crate) async fn close_if_silent_after_outages(&self, control: &Self) {
        let mut state = control.state();
        while state.changed().await.is_ok() {
            let Status::Up(stub) = self.status.borrow().clone() else {
                continue;
            };
            let is_up = |state: &LinkState| matches!(state, LinkState::Up { .. });
            if state.wait_for(is_up).await.is_err() {
                return;
            }
            let received = stub.received();
            tokio::time::sleep(SILENCE_AFTER_OUTAGE).await;
            if stub.received() == received {
                stub.end_connection();
            }
        }
    }

    /// Maintains the connection until `stop` is cancelled.
    pub(crate) async fn keep(
        &self,
        env: &Env,
        me: &watch::Receiver<PeerIdentity>,
        target: &PeerTarget,
        stop: &CancellationToken,
    ) {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.keep_on(env, me, target) => {}
        }
        self.mark_down(LinkError::Down);
    }

    async fn keep_on(&self, env: &Env, me: &watch::Receiver<PeerIdentity>, target: &PeerTarget) {
        let mut backoff = Backoff::new(BACKOFF_FIRST, BACKOFF_MAX);
        let mut is_elsewhere = false;
        let mut failing_since = None;
        let mut foreign: Option<Refusal> = None;

        loop {
            if self.channel != Channel::Control {
                self.status.send_replace(Status::Idle);
                self.wanted.notified().await;
            }
            self.status.send_replace(Status::Dialling);
            let _slot = self.slot().await;
            let started = env.clock.now();
            let other = target.other_addr.as_ref().filter(|_| is_elsewhere);
            let mut outcome = self.attempt(env, me, target, other).await;

            // A failure at the registered address must not hide the node of another cluster at the alternative one.
            if outcome.is_ok() || other.is_some() {
                let refusal = self.refusal();
                foreign = refusal.filter(|it| matches!(it, Refusal::WrongCluster { .. }));
            } else if let Some(foreign) = &foreign
                && outcome == Err(LinkError::Down)
            {
                self.note_refusal(foreign);
                outcome = Err(LinkError::Refused(foreign.clone()));
            }

            match outcome {
                Ok(()) if env.clock.now().saturating_sub(started) >= SETTLED_AFTER => {
                    backoff.reset();
                    failing_since = None;
                    continue;
                }
                Ok(()) => {
                    failing_since = None;
                    self.mark_down(LinkError::Down);
                }
                Err(error) => {
                    self.mark_down(error);
                    let since = *failing_since.get_or_insert(started);
                    let failing = env.clock.now().saturating_sub(since);
                    is_elsewhere = !is_elsewhere && failing >= ELSEWHERE_AFTER;
                }
            }
            let pause = env.rng.equal_jitter(backoff.delay());
            tokio::select! {
                biased;
                () = tokio::time::sleep(pause) => backoff.grow(),
                () = self.redial.notified() => backoff.reset(),
            }
        }
    }

    /// Waits until the node may have this connection.
    async fn slot(&self) -> Option<SemaphorePermit<'_>> {
        match self.channel {
            Channel::ExtraData(_) => self.extra_slots.acquire().await.ok(),
            Channel::Data | Channel::Control | Channel::Bulk => None,
        }
    }

    /// Connects to the peer, and drives the connection until it is lost. If `other` is given, its address and disk
    /// id are used instead of those in `target`.
    async fn attempt(
        &self,
        env: &Env,
        me: &watch::Receiver<PeerIdentity>,
        target: &PeerTarget,
        other: Option<&(String, NodeUuid)>,
    ) -> Result<(), LinkError> {
        let mut now = me.clone();
        let me = now.borrow_and_update().clone();
        let hello = Hello::Peer {
            channel: self.channel,
            identity: me.clone(),
            to: target.node_id,
        };
        let (dialled, disk) = match other {
            None => (
                dial(env, Port::Peer, &target.addr, &hello).await,
                target.node_uuid,
            ),
            Some((addr, disk)) => (self.dial_elsewhere(env, addr, &hello).await, Some(*disk)),
        };
        let dialled = match dialled {
            Ok(dialled) => match check(&me, target.node_id, disk, &dialled.welcome.server) {
                Ok(()) => dialled,
                Err(refusal) => return Err(self.handshake_refused(target.node_id, refusal)),
            },
            Err(ConnectError::Refused(refusal)) => {
                return Err(self.handshake_refused(target.node_id, refusal));
            }
            Err(ConnectError::ConnectionRefused) => {
                self.state.send_replace(LinkState::Down {
                    refused: true,
                    refusal: None,
                });
                return Err(LinkError::Down);
            }
            Err(ConnectError::Tls(error))
                if !matches!(error, TlsError::Io(_) | TlsError::Timeout) =>
            {
                let reason = error.to_string();
                return Err(self.handshake_refused(target.node_id, Refusal::Untrusted { reason }));
            }
            Err(
                ConnectError::Io(_)
                | ConnectError::Timeout
                | ConnectError::SlowLookup
                | ConnectError::Tls(_)
                | ConnectError::Login(_),
            ) => {
                self.lost();
                return Err(LinkError::Down);
            }
        };

        let (stub, driver) = open(
            dialled.stream,
            &dialled.welcome,
            self.channel.frame_bytes_max(),
        );
        let identity = dialled.welcome.server;
        self.status.send_replace(Status::Up(stub));
        let newest = identity.levels.newest;
        self.state.send_replace(LinkState::Up { identity });
        self.connected.notify_waiters();
        let outgrown = async {
            // If the watch channel is closed, the feature level can no longer change, so wait
            // forever.
            if now.wait_for(|me| me.levels.sealed > newest).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = driver => {}
            () = outgrown => {}
        }
        // Do not give the lost connection to another caller. Callers wait for the next attempt
        // instead.
        self.status.send_replace(Status::Dialling);
        self.lost();
        Ok(())
    }

    /// Connects to the peer's alternative address, and gives up if `redial_now` is called in the meantime. A
    /// refused connection is reported as a timeout, because a refusal at the alternative address does not prove
    /// that the peer's process has stopped.
    async fn dial_elsewhere(
        &self,
        env: &Env,
        addr: &str,
        hello: &Hello,
    ) -> Result<Dialled, ConnectError> {
        let dialled = tokio::select! {
            dialled = dial(env, Port::Peer, addr, hello) => dialled,
            () = self.redial.notified() => {
                // Pass the notification on, so that it also ends the pause after this attempt.
                self.redial.notify_one();
                Err(ConnectError::Timeout)
            }
        };
        dialled.map_err(|error| match error {
            ConnectError::ConnectionRefused => ConnectError::Timeout,
            error => error,
        })
    }

    fn handshake_refused(&self, node: NodeId, refusal: Refusal) -> LinkError {
        let state = LinkState::Down {
            refused: false,
            refusal: Some(refusal.clone()),
        };
        let before = self.state.send_replace(state.clone());
        // Log only the first occurrence, because the connection is retried indefinitely.
        if matches!(refusal, Refusal::TlsRequired | Refusal::Untrusted { .. }) && before != state {
            tracing::warn!(%node, %refusal, "cannot connect to a peer node");
        }
        LinkError::Refused(refusal)
    }

    fn note_refusal(&self, known: &Refusal) {
        self.state.send_modify(|state| {
            if let LinkState::Down { refusal, .. } = state {
                refusal.get_or_insert_with(|| known.clone());
            }
        });
    }

    fn lost(&self) {
        self.state.send_replace(LinkState::Down {
            refused: false,
            refusal: None,
        });
    }

    fn mark_down(&self, error: LinkError) {
        self.status.send_replace(Status::Down(error));
    }
}

/// Checks that the responding node (`found`) has the expected node id and disk id, and belongs to the same cluster
/// as this node (`me`).
fn check(
    me: &PeerIdentity,
    node_id: NodeId,
    disk: Option<NodeUuid>,
    found: &PeerIdentity,
) -> Result<(), Refusal> {
    if found.node_id != node_id {
        return Err(Refusal::WrongNode {
            expected: node_id,
            actual: found.node_id,
        });
    }
    same_cluster(me, found)?;
    match disk {
        Some(expected) if expected != found.node_uuid => Err(Refusal::ForeignDisk {
            node_id: found.node_id,
            expected,
            actual: found.node_uuid,
        }),
        Some(_) | None => Ok(()),
    }
}
