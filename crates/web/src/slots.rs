//! Divides a server's connections and descriptors, so that no crowd of clients keeps out a health probe.
//!
//! A new connection is *unadmitted*, and a probe needs no more than that. A connection is admitted with its first API
//! request, and moves to a separate limit if it becomes an event stream.
//!
//! Invariants:
//! - A server with probes never waits for an admitted connection before it accepts another. It closes the oldest
//!   unadmitted connection instead.
//! - Only unadmitted connections hold reserved descriptors.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use floe_env::{
    ClientDescriptors, ClientPriority, DescriptorPermit, UnauthenticatedConnections,
    UnauthenticatedSlot, open_files_limit,
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

const UNADMITTED_MAX: usize = 256;
const ADMITTED_MAX: usize = 512;
/// Streams also use at most half of the process's file descriptors, because other clients need some too.
const STREAMS_MAX: u64 = 10_000;
/// This many admitted places stay free of idle connections, which is more than the requests that run at a time.
const KEPT_FREE: usize = 64;
/// Applications have no such limit on their requests.
const KEPT_FREE_FOR_APPLICATIONS: usize = ADMITTED_MAX / 2;
/// How often an accepted connection looks for a free descriptor.
const DESCRIPTOR_RETRY: Duration = Duration::from_millis(2);

/// The limits of one server.
pub(crate) struct Slots {
    /// A server for applications has no probes, and lets new connections wait in the listen backlog.
    serves_applications: bool,
    unadmitted: UnauthenticatedConnections,
    admitted: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    streams_max: usize,
    reserved_descriptors: ClientDescriptors,
    /// The descriptors of all of the node's clients.
    shared_descriptors: ClientDescriptors,
}

/// What one connection holds of the limits.
pub(crate) struct Slot {
    unadmitted: UnauthenticatedSlot,
    permits: Mutex<Permits>,
}

#[derive(Default)]
struct Permits {
    admitted: Option<OwnedSemaphorePermit>,
    stream: Option<OwnedSemaphorePermit>,
    reserved_descriptor: Option<DescriptorPermit>,
    shared_descriptor: Option<DescriptorPermit>,
}

impl Slot {
    fn permits(&self) -> MutexGuard<'_, Permits> {
        self.permits.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slots {
    pub(crate) fn new(descriptors: ClientDescriptors, serves_applications: bool) -> Self {
        let streams_max = STREAMS_MAX.min(open_files_limit() / 2) as usize;

        Self {
            serves_applications,
            unadmitted: UnauthenticatedConnections::new(UNADMITTED_MAX),
            admitted: Arc::new(Semaphore::new(ADMITTED_MAX)),
            streams: Arc::new(Semaphore::new(streams_max)),
            streams_max,
            reserved_descriptors: descriptors.http_reserve(),
            shared_descriptors: descriptors,
        }
    }

    /// The number of open streams, and their limit.
    pub(crate) fn stream_usage(&self) -> (usize, usize) {
        (
            self.streams_max - self.streams.available_permits(),
            self.streams_max,
        )
    }

    /// Makes room for an accepted connection. `end` is cancelled if it has to make room itself later.
    pub(crate) async fn enter(&self, end: CancellationToken) -> Slot {
        let mut permits = Permits::default();
        if self.serves_applications {
            permits.admitted = Arc::clone(&self.admitted).acquire_owned().await.ok();
        }

        while !self.take_any_descriptor(&mut permits) {
            self.unadmitted.evict_oldest();
            tokio::time::sleep(DESCRIPTOR_RETRY).await;
        }

        Slot {
            unadmitted: self.unadmitted.enter(end),
            permits: Mutex::new(permits),
        }
    }

    /// Protects a connection from eviction, and returns whether there was room. If not, its request is still served.
    pub(crate) fn admit(&self, slot: &Slot) -> bool {
        let mut permits = slot.permits();
        if permits.admitted.is_none() {
            permits.admitted = Arc::clone(&self.admitted).try_acquire_owned().ok();
        }

        let is_admitted = permits.admitted.is_some() && self.take_shared_descriptor(&mut permits);
        if is_admitted {
            slot.unadmitted.leave();
        }
        is_admitted
    }

    /// Moves a connection to the limit of streams, and returns whether there was room.
    pub(crate) fn admit_stream(&self, slot: &Slot) -> bool {
        let mut permits = slot.permits();
        if permits.stream.is_none() && self.take_shared_descriptor(&mut permits) {
            permits.stream = Arc::clone(&self.streams).try_acquire_owned().ok();
        }
        if permits.stream.is_none() {
            return false;
        }

        permits.admitted = None;
        slot.unadmitted.leave();
        true
    }

    /// Whether a connection may stay open after its response.
    pub(crate) fn may_keep_alive(&self, slot: &Slot) -> bool {
        let kept_free = if self.serves_applications {
            KEPT_FREE_FOR_APPLICATIONS
        } else {
            KEPT_FREE
        };
        let descriptors_max = self.shared_descriptors.limit(ClientPriority::Application);

        slot.permits().stream.is_none()
            && self.admitted.available_permits() >= kept_free
            && descriptors_max.is_none_or(|max| self.shared_descriptors.used() < max)
    }

    fn take_any_descriptor(&self, permits: &mut Permits) -> bool {
        if !self.serves_applications {
            permits.reserved_descriptor = self.reserved_descriptors.take(ClientPriority::Local);
        }

        permits.reserved_descriptor.is_some() || self.take_shared_descriptor(permits)
    }

    fn take_shared_descriptor(&self, permits: &mut Permits) -> bool {
        if permits.shared_descriptor.is_none()
            && let Some(descriptor) = self.shared_descriptors.take(ClientPriority::Application)
        {
            permits.shared_descriptor = Some(descriptor);
            permits.reserved_descriptor = None;
        }

        permits.shared_descriptor.is_some()
    }
}
