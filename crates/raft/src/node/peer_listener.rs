//! Accepts connections from other nodes.
//!
//! Anyone who can reach the port can connect, so the resources held for connections are bounded.
//!
//! Invariants:
//! - The number of connections is limited, and so is the number that have not completed the
//!   handshake.
//! - Each peer has at most one connection per channel. A peer reconnects only after it has lost a
//!   connection, so the newest connection replaces the older one.
//! - Extra data connections have a limit of their own, and end when they are unused.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_env::{Connection, Listener, Port, UnauthenticatedConnections, UnauthenticatedSlot};
use floe_model::{Level, NodeId};
use floe_rpc::{
    Channel, ConnectionError, FrameError, HandshakeError, PeerIdentity, Refusal, ServerLimits,
    serve_peer,
};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::core::NodeCore;
use super::service::PeerService;

/// Time to wait before accepting again after the listener failed. It avoids a busy loop when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The maximum number of connections that have not completed the handshake. At the limit, the oldest such connection is
/// closed. A handshake takes at most two seconds.
const UNIDENTIFIED_MAX: usize = 256;
/// A low limit on open files reduces that number, but not below this.
const UNIDENTIFIED_MIN: usize = 8;
/// The maximum number of connections from other nodes. Each peer needs three connections, and extra ones are few, so
/// the limit allows a few hundred nodes.
const CONNECTIONS_MAX: usize = 1024;
/// An extra data connection without requests is closed after one to two times this long. A peer closes it much earlier,
/// and none of its calls lasts this long, so this only frees the slot of a peer that has vanished.
const EXTRA_ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// The accepted connections.
pub(crate) struct PeerConnections {
    unidentified: UnauthenticatedConnections,
    all: Arc<Semaphore>,
    extras: Arc<Semaphore>,
    /// The newest connection of each peer on each channel.
    newest: Mutex<BTreeMap<(NodeId, Channel), PeerConnection>>,
}

/// A peer connection that has completed the handshake.
struct PeerConnection {
    /// Ends it.
    stop: CancellationToken,
    /// The identity that the peer presented.
    peer: PeerIdentity,
}

impl PeerConnections {
    pub(crate) fn new(handshakes_max: Option<usize>, extras_max: usize) -> Self {
        let unidentified_max = handshakes_max
            .unwrap_or(usize::MAX)
            .clamp(UNIDENTIFIED_MIN, UNIDENTIFIED_MAX);
        Self {
            unidentified: UnauthenticatedConnections::new(unidentified_max),
            all: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            extras: Arc::new(Semaphore::new(extras_max)),
            newest: Mutex::default(),
        }
    }

    /// Admits a new connection if the connection limit allows it, and counts the connection among those that have not
    /// completed the handshake.
    fn admit(
        &self,
        stop: CancellationToken,
    ) -> Option<(OwnedSemaphorePermit, UnauthenticatedSlot)> {
        let permit = self.all.clone().try_acquire_owned().ok()?;
        Some((permit, self.unidentified.enter(stop)))
    }

    /// Takes the slot that a connection on this channel needs, if any. After a refusal, the peer uses its other connections.
    fn slot_for(&self, channel: Channel) -> Result<Option<OwnedSemaphorePermit>, Refusal> {
        let Channel::ExtraData(_) = channel else {
            return Ok(None);
        };

        let slot = self.extras.clone().try_acquire_owned();
        slot.map(Some).map_err(|_| Refusal::NotReady)
    }

    /// Registers a connection after its handshake, and closes the peer's previous one on the same
    /// channel.
    fn identified(&self, peer: &PeerIdentity, channel: Channel, stop: &CancellationToken) {
        let mut newest = self.newest.lock();
        // Drop closed connections, or a peer that invents node ids could grow this map without bound.
        newest.retain(|_, accepted| !accepted.stop.is_cancelled());
        let accepted = PeerConnection {
            stop: stop.clone(),
            peer: peer.clone(),
        };
        if let Some(before) = newest.insert((peer.node_id, channel), accepted) {
            before.stop.cancel();
        }
    }

    /// The nodes that have an open control connection to this node.
    pub(crate) fn inbound_peers(&self) -> Vec<PeerIdentity> {
        let newest = self.newest.lock();
        let open = newest
            .iter()
            .filter(|((_, channel), one)| *channel == Channel::Control && !one.stop.is_cancelled());
        open.map(|(_, one)| one.peer.clone()).collect()
    }

    /// Closes the connections of peers that do not support this feature level.
    pub(crate) fn end_below(&self, level: Level) {
        let newest = self.newest.lock();
        for accepted in newest.values().filter(|one| one.peer.levels.newest < level) {
            accepted.stop.cancel();
        }
    }
}

pub(crate) async fn accept_peers(core: Arc<NodeCore>, mut listener: Box<dyn Listener>) {
    loop {
        let accepted = tokio::select! {
            () = core.stop.cancelled() => return,
            accepted = listener.accept() => accepted,
        };

        let stop = core.stop.child_token();
        match accepted {
            Ok(connection) => match core.connections.admit(stop.clone()) {
                Some((permit, unidentified)) => {
                    let serving = serve(core.clone(), connection, unidentified, stop);
                    core.spawn(async move {
                        serving.await;
                        drop(permit);
                    });
                    // An evicted connection must get the chance to close, or a burst would use up the descriptors.
                    tokio::task::yield_now().await;
                }
                None => {
                    tracing::debug!(peer_addr = %connection.peer_addr, "too many peer connections")
                }
            },
            Err(error) => {
                tracing::warn!(%error, "cannot accept a peer connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// What a connection holds and reports if it is an extra data connection.
#[derive(Default)]
struct ExtraUsage {
    slot: Mutex<Option<OwnedSemaphorePermit>>,
    /// Whether a request has arrived since the last check.
    has_requests: AtomicBool,
}

impl ExtraUsage {
    /// Never returns, so that the connection ends by itself and joins its handlers.
    async fn stop_when_abandoned(&self, stop: &CancellationToken) -> Infallible {
        loop {
            tokio::time::sleep(EXTRA_ABANDONED_AFTER).await;

            // Every handshake has ended by now.
            if self.slot.lock().is_none() {
                break;
            }
            if !self.has_requests.swap(false, Ordering::Relaxed) {
                stop.cancel();
                break;
            }
        }

        std::future::pending().await
    }
}

async fn serve(
    core: Arc<NodeCore>,
    connection: Connection,
    unidentified: UnauthenticatedSlot,
    stop: CancellationToken,
) {
    let (me, peer_addr) = (core.links.me(), connection.peer_addr);
    // Cancel the token on every exit path, so that the connection's entry in `newest` is dropped.
    let _ended = stop.clone().drop_guard();

    let extra = ExtraUsage::default();
    let verify = |peer: &PeerIdentity, channel: Channel| {
        core.admit(peer)?;
        *extra.slot.lock() = core.connections.slot_for(channel)?;
        Ok(())
    };
    let make_handler = |peer: PeerIdentity, channel: Channel| {
        drop(unidentified);
        core.connections.identified(&peer, channel, &stop);
        core.links.note_inbound_peer(&peer);
        // A handshake proves that the peer is alive, and reveals a restart of the peer earlier than its first liveness
        // message does.
        let now = core.now();
        let effects = core.liveness.lock().met(&peer, now);
        core.carry_out(&effects);
        if let Some(link) = core.links.get(peer.node_id) {
            link.redial_now();
        }
        let service = PeerService::new(core.clone(), peer);
        let has_requests = &extra.has_requests;
        move |context, request| {
            has_requests.store(true, Ordering::Relaxed);
            service.handle(context, request)
        }
    };
    let (limits, tls) = (ServerLimits::for_peers(), core.env.net.tls(Port::Peer));
    let serving = serve_peer(
        connection,
        tls,
        &me,
        limits,
        verify,
        make_handler,
        stop.clone(),
    );
    let served = tokio::select! {
        biased;
        served = serving => served,
        never = extra.stop_when_abandoned(&stop) => match never {},
    };

    if let Err(error) = served {
        if let ConnectionError::Handshake(HandshakeError::Refused(refusal)) = &error {
            core.links.note_refusal(refusal);
            if let Refusal::WrongCluster { theirs, .. } = refusal {
                core.links.note_seeker(*theirs);
            }
        }
        if let ConnectionError::Frame(FrameError::Corrupt) = error {
            core.corrupt_messages.lock().note(&peer_addr, core.now());
        }
        tracing::debug!(%peer_addr, %error, "peer connection ended");
    }
}

impl NodeCore {
    /// Decides whether a peer may connect.
    ///
    /// The peer must present the disk id that the metadata records for its node id, or else the disk id of the process
    /// that is currently connected under that node id. A second process on a copy of a disk is refused while the
    /// original process is alive.
    fn admit(&self, peer: &PeerIdentity) -> Result<(), Refusal> {
        let node_id = peer.node_id;
        let known = self
            .links
            .target(node_id)
            .and_then(|target| target.node_uuid);
        let running = self.links.process_at(node_id);
        let runs_on = running.as_ref().map(|running| running.node_uuid);
        if let Some(expected) = known.or(runs_on)
            && expected != peer.node_uuid
        {
            return Err(Refusal::ForeignDisk {
                node_id,
                expected,
                actual: peer.node_uuid,
            });
        }

        // After the peer loses power, its old connection still looks open. So treat the new process as a duplicate only
        // if the failure detector also considers the old process alive.
        let is_copy = running.is_some_and(|running| {
            running.incarnation != peer.incarnation
                && self.liveness.lock().hears(node_id, running.incarnation)
        });

        if is_copy {
            return Err(Refusal::DiskInUse { node_id });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use floe_model::{Incarnation, NodeUuid};
    use floe_rpc::Levels;

    use super::*;

    fn peer() -> PeerIdentity {
        PeerIdentity {
            cluster_id: None,
            cluster_name: "test".to_owned(),
            node_id: NodeId(2),
            node_uuid: NodeUuid([2; 16]),
            incarnation: Incarnation(1),
            levels: Levels::default(),
            peer_addr: String::new(),
        }
    }

    #[test]
    fn idle_unauthenticated_connections_do_not_block_peers() {
        for (configured, max) in [(None, UNIDENTIFIED_MAX), (Some(32), 32)] {
            let connections = PeerConnections::new(configured, 0);
            let stops: Vec<_> = (0..=max).map(|_| CancellationToken::new()).collect();
            let held: Vec<_> = stops
                .iter()
                .map(|stop| connections.admit(stop.clone()))
                .collect();
            assert!(held.iter().all(Option::is_some));
            assert!(stops[0].is_cancelled() && !stops[1].is_cancelled());
        }
    }

    #[test]
    fn all_connections_together_are_bounded() {
        let connections = PeerConnections::new(None, 0);
        let places = (0..CONNECTIONS_MAX).map(|_| {
            connections
                .admit(CancellationToken::new())
                .map(|(permit, _)| permit)
        });
        let places: Vec<_> = places.collect();
        assert!(places.iter().all(Option::is_some));
        assert!(connections.admit(CancellationToken::new()).is_none());
    }

    #[test]
    fn only_extra_connections_need_a_slot() {
        let connections = PeerConnections::new(None, 1);
        let held = connections.slot_for(Channel::ExtraData(1));
        assert!(matches!(held, Ok(Some(_))));
        assert!(connections.slot_for(Channel::ExtraData(2)).is_err());
        assert!(matches!(connections.slot_for(Channel::Data), Ok(None)));

        drop(held);
        assert!(connections.slot_for(Channel::ExtraData(2)).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn only_an_extra_connection_without_requests_is_abandoned() {
        let connections = PeerConnections::new(None, 1);
        for (channel, has_requests, is_stopped) in [
            (Channel::Data, false, false),
            (Channel::ExtraData(1), true, false),
            (Channel::ExtraData(1), false, true),
        ] {
            let usage = ExtraUsage {
                slot: Mutex::new(connections.slot_for(channel).unwrap()),
                has_requests: AtomicBool::new(has_requests),
            };
            let stop = CancellationToken::new();

            let watching = usage.stop_when_abandoned(&stop);
            let watched = tokio::time::timeout(EXTRA_ABANDONED_AFTER * 3 / 2, watching).await;

            assert!(watched.is_err());
            assert_eq!(stop.is_cancelled(), is_stopped);
        }
    }

    #[test]
    fn a_peers_newest_connection_on_a_channel_ends_the_one_before() {
        let connections = PeerConnections::new(None, 0);
        let tokens: Vec<_> = (0..3).map(|_| CancellationToken::new()).collect();
        connections.identified(&peer(), Channel::Data, &tokens[0]);
        connections.identified(&peer(), Channel::Control, &tokens[1]);
        assert!(!tokens[0].is_cancelled());
        connections.identified(&peer(), Channel::Data, &tokens[2]);
        let ended: Vec<_> = tokens.iter().map(CancellationToken::is_cancelled).collect();
        assert_eq!(ended, [true, false, false]);
        tokens[2].cancel();
        connections.identified(&peer(), Channel::Bulk, &CancellationToken::new());
        assert_eq!(connections.newest.lock().len(), 2);
    }

    #[test]
    fn a_peer_that_cannot_read_a_level_is_cut_off_when_it_begins() {
        let connections = PeerConnections::new(None, 0);
        let (old, new) = (CancellationToken::new(), CancellationToken::new());
        connections.identified(&peer(), Channel::Data, &old);
        let mut newer = peer();
        (newer.node_id, newer.levels.newest) = (NodeId(3), Level::REASSIGNMENT);
        connections.identified(&newer, Channel::Data, &new);
        connections.end_below(Level::REASSIGNMENT);
        assert!(old.is_cancelled() && !new.is_cancelled());
    }
}
