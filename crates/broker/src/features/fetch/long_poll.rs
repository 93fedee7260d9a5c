//! One fetch on a session: reads the partitions that are due, and waits for news of the others.
//!
//! Invariants:
//! - A partition is admitted by its protocol, resolved and watched before it is read, and again after it has had news.
//! - If ACLs change during a fetch, all partitions are admitted again before the response.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::time::Duration;

use floe_access::Phase;
use futures::StreamExt as _;
use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Sleep, sleep};

use super::read_pass::{ReadPass, Target, failed};
use super::session::{Conditions, Examined, FetchSession, Place, SessionReads, Wanted};
use super::{FetchOptions, FetchPart, Fetching, PartitionRead, Source, WAIT_MAX, follower};
use crate::core::remote::Load;
use crate::error::Error;

/// How often a long poll looks at partitions that announce no news.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A protocol's decision about one partition of a fetch.
pub enum Admission<F> {
    /// The partition's log may be read.
    Granted(FetchPart),
    /// The partition returns no records, and the fetch does not wait.
    Refused(F),
    /// The protocol has read the partition from a source that announces no news. A long poll asks again periodically.
    Polled(PartitionRead),
}

/// The checks that a protocol applies to the partitions of one fetch.
pub trait FetchProtocol: Sync {
    /// A partition of a request.
    type Wanted: Wanted;
    /// The reason for a refusal.
    type Fault: Send + Sync;

    /// Authorizes and identifies partitions. Returns one decision for each, in the same order.
    fn admit(
        &self,
        wanted: Vec<Self::Wanted>,
    ) -> impl Future<Output = Vec<Admission<Self::Fault>>> + Send;

    /// Returns the reason why the client must not receive `read`, if there is one.
    fn reject(&self, _wanted: &Self::Wanted, _read: &PartitionRead) -> Option<Self::Fault> {
        None
    }
}

/// The state of one fetch.
pub(super) struct LongPoll<'a, P: FetchProtocol> {
    fetching: &'a Fetching,
    protocol: &'a P,
    session: &'a mut FetchSession<P::Wanted>,
    options: FetchOptions,
    /// The partitions that the next pass reads.
    targets: BTreeMap<Place, Target>,
    /// The results of the partitions that need no further pass unless they have news.
    examined: BTreeMap<Place, Examined<P::Fault>>,
    polled: Vec<Place>,
    /// Whether the next pass makes the response, however little it finds.
    is_last: bool,
    /// Memory for one batch, which the fetch has waited for.
    permit: Option<OwnedSemaphorePermit>,
}

impl<'a, P: FetchProtocol> LongPoll<'a, P> {
    pub(super) fn new(
        fetching: &'a Fetching,
        protocol: &'a P,
        session: &'a mut FetchSession<P::Wanted>,
        options: FetchOptions,
    ) -> Self {
        Self {
            fetching,
            protocol,
            session,
            options,
            targets: BTreeMap::new(),
            examined: BTreeMap::new(),
            polled: Vec::new(),
            is_last: options.wait_ms_max == 0,
            permit: None,
        }
    }

    /// Serves the fetch, and returns the results of the partitions that it has looked at.
    pub(super) async fn run(mut self, access_phase: Option<Phase>) -> SessionReads<P::Fault> {
        let core = &*self.fetching.core;
        let access_version = core.metadata.state().access().version();

        match core.check_serving() {
            Ok(()) => self.read_and_wait(access_phase).await,
            Err(failure) => Box::pin(self.refuse_all(failure)).await,
        }

        if self.allows_followers() && self.names_leader() {
            Box::pin(follower::delay_if_stopping(core)).await;
        }
        if core.metadata.state().access().version() != access_version {
            Box::pin(self.withhold_refused()).await;
        }
        SessionReads(self.examined)
    }

    /// Reads in passes, and waits between them, until the response is large enough or the wait has ended.
    async fn read_and_wait(&mut self, access_phase: Option<Phase>) {
        let wait = Duration::from_millis(self.options.wait_ms_max.into()).min(WAIT_MAX);
        let mut end = pin!(sleep(wait));

        let due = self.begin(access_phase, wait);
        self.admit(due).await;
        if self.allows_followers() {
            Box::pin(follower::acquire_leases(self.fetching, &self.targets, wait)).await;
        }

        let mut pass = loop {
            let mut pass = self.read().await;
            self.retire_finished(&mut pass);
            if pass.is_enough() || self.is_last {
                break pass;
            }

            let due = self.wait(pass, end.as_mut()).await;
            self.admit(due).await;
        };

        self.fetching
            .confirm_owners(&self.targets, &mut pass.replies)
            .await;
        self.fetching.count(&pass);

        let places = std::mem::take(&mut self.targets).into_keys();
        for (place, read) in places.zip(pass.replies) {
            self.conclude(place, Ok(read));
        }
        if !self.polled.is_empty() {
            self.drop_excess();
        }
    }

    /// Applies the size limits to all results together, because polled partitions are read outside the passes.
    fn drop_excess(&mut self) {
        let mut bytes = 0;
        for (&place, examined) in &mut self.examined {
            let (Ok(read), Some(wanted)) = (&mut examined.result, self.session.get(place)) else {
                continue;
            };

            let left_bytes = (self.options.bytes_max as usize).saturating_sub(bytes);
            let allowed_bytes = left_bytes.min(wanted.bytes_max() as usize);
            if bytes > 0 && read.size_bytes() > allowed_bytes {
                read.drop_records();
            }
            bytes += read.size_bytes();
        }
    }

    fn allows_followers(&self) -> bool {
        self.options.source == Source::LeaderOrFollower
    }

    /// Whether some partition's result refers the client to its leader.
    fn names_leader(&self) -> bool {
        let mut reads = self.examined.values().flat_map(|examined| &examined.result);
        reads.any(|read| matches!(read.outcome, Err(Error::NotLeader(Some(_)))))
    }

    /// Returns the partitions that the first pass must read. These are all if a read lease has changed since the last fetch.
    fn begin(&mut self, access_phase: Option<Phase>, wait: Duration) -> Vec<Place> {
        let core = &self.fetching.core;
        let leases = &self.fetching.read_leases;

        let earlier = self.session.lease_changes.take();
        if self.allows_followers() {
            self.session.lease_changes = Some(leases.changed.subscribe());
        }
        if earlier.is_some_and(|changes| changes.has_changed().unwrap_or(true)) {
            self.session.invalidate();
        }

        let state = core.metadata.state();
        let conditions = Conditions {
            layout_version: state.layout_version(),
            access_version: state.access().version(),
            access_phase,
            isolation: self.options.isolation,
            source: self.options.source,
        };
        self.session.begin(conditions, core.env.clock.now() + wait)
    }

    /// Asks the protocol about these partitions, and prepares those that it grants for the next pass.
    async fn admit(&mut self, places: Vec<Place>) {
        if places.is_empty() {
            return;
        }

        let admissions = self.protocol.admit(self.session.wanted_at(&places)).await;
        debug_assert_eq!(admissions.len(), places.len());

        for (place, admission) in places.into_iter().zip(admissions) {
            match admission {
                Admission::Granted(part) => {
                    let partition = self.fetching.resolve(&part).await;
                    if let Ok(partition) = &partition {
                        self.session.watch(place, partition);
                    }
                    self.targets.insert(place, Target { part, partition });
                }
                Admission::Refused(fault) => {
                    self.is_last = true;
                    self.conclude(place, Err(fault));
                }
                Admission::Polled(read) => {
                    self.is_last |= read.has_records() || read.outcome.is_err();
                    self.polled.push(place);
                    self.conclude(place, Ok(read));
                }
            }
        }
    }

    async fn read(&mut self) -> ReadPass {
        let permit = self.permit.take();
        let mut pass = ReadPass::run(
            self.fetching,
            self.options,
            &self.targets,
            permit,
            self.is_last,
        )
        .await;

        // The partitions that were not read are at their ends.
        pass.can_grow |= self.targets.len() + self.polled.len() < self.session.len();
        pass
    }

    /// Removes the partitions that are quiet, or whose result the protocol rejects, from the targets and from `pass`.
    fn retire_finished(&mut self, pass: &mut ReadPass) {
        let mut replies = std::mem::take(&mut pass.replies).into_iter();
        self.targets.retain(|&place, target| {
            let Some((read, wanted)) = replies.next().zip(self.session.get(place)) else {
                return false;
            };

            let result = if let Some(fault) = self.protocol.reject(wanted, &read) {
                self.is_last = true;
                Err(fault)
            } else if read.is_quiet(target.part.offset, self.options.isolation) {
                Ok(read)
            } else {
                pass.replies.push(read);
                return true;
            };

            let is_quiet = result.is_ok();
            self.examined.insert(place, Examined { result, is_quiet });
            false
        });
    }

    /// Waits until another pass can find more than `pass`, and returns the partitions that must be admitted for it.
    async fn wait(&mut self, mut pass: ReadPass, end: Pin<&mut Sleep>) -> Vec<Place> {
        let core = &*self.fetching.core;
        let lacking_bytes = pass.lacking_bytes;
        let mut loads: FuturesUnordered<_> = pass.loads.drain(..).map(Load::ended).collect();
        // The records are read again after the wait, so release their memory for other fetches.
        drop(pass);

        let memory = OptionFuture::from(lacking_bytes.map(|bytes| core.fetch_budget.wait(bytes)));
        let lease_change = self
            .session
            .lease_changes
            .as_mut()
            .map(watch::Receiver::changed);
        let next_poll = if self.polled.is_empty() {
            None
        } else {
            Some(sleep(POLL_INTERVAL))
        };

        // A fetch that waits for memory ignores news, so that it keeps its position in the queue for memory.
        let has_memory = lacking_bytes.is_none();
        let mut are_all_due = false;
        tokio::select! {
            biased;
            Some(reserved) = memory => self.permit = Some(reserved),
            () = end => self.is_last = true,
            Some(_) = OptionFuture::from(lease_change), if has_memory => are_all_due = true,
            () = self.session.news.wait(), if has_memory => {}
            Some(()) = loads.next(), if has_memory => {}
            Some(()) = OptionFuture::from(next_poll), if has_memory => {}
            () = core.draining.cancelled() => {
                self.is_last = true;
                are_all_due = self.options.source == Source::LeaderOrFollower;
            }
        }

        let mut due = self.session.take_news();
        due.append(&mut self.polled);
        if are_all_due {
            // If this fetch is cancelled, the next one must read them.
            self.session.invalidate();
            return self.session.all_places();
        }
        due
    }

    /// Records a result after which the partition is still due.
    fn conclude(&mut self, place: Place, result: Result<PartitionRead, P::Fault>) {
        let examined = Examined {
            result,
            is_quiet: false,
        };
        self.targets.remove(&place);
        self.examined.insert(place, examined);
    }

    /// Responds for a node that is stopping or has failed.
    async fn refuse_all(&mut self, failure: Error) {
        let places = self.session.all_places();
        let admissions = self.protocol.admit(self.session.wanted_at(&places)).await;

        for (place, admission) in places.into_iter().zip(admissions) {
            let result = match admission {
                Admission::Granted(part) if self.allows_followers() => {
                    Ok(follower::refuse(self.fetching, &part, &failure))
                }
                Admission::Granted(part) => Ok(failed(&part, failure.clone())),
                Admission::Refused(fault) => Err(fault),
                Admission::Polled(read) => Ok(PartitionRead {
                    outcome: Err(failure.clone()),
                    ..read
                }),
            };
            self.conclude(place, result);
        }
    }

    /// Replaces the results of the partitions that the client may no longer read.
    async fn withhold_refused(&mut self) {
        let mut places = self.session.all_places();
        places.retain(|place| {
            self.examined
                .get(place)
                .is_none_or(|examined| examined.result.is_ok())
        });
        let admissions = self.protocol.admit(self.session.wanted_at(&places)).await;

        for (place, admission) in places.into_iter().zip(admissions) {
            if let Admission::Refused(fault) = admission {
                self.conclude(place, Err(fault));
            }
        }
    }
}
