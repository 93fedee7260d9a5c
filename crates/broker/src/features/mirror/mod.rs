//! Mirrors, which copy topics and group offsets from another cluster and keep every offset (ADR 78).
//!
//! The leader of each partition copies its records (`leader/`). The controller follows the source's topics, copies group
//! offsets, queues and schemas (ADR 96), and completes promotions (`controller/`). Any node serves the operator's requests.
//!
//! Invariants:
//! - A mirrored partition is a prefix of what a `read_committed` consumer sees at the source, at the same offsets.
//! - A node without mirrors has no timer for them.

mod access;
mod addition;
mod check;
mod controller;
mod failback;
mod leader;
mod link;
mod peers;
mod plan;
mod readiness;
mod report;
mod requests;
mod settings;
mod standby;
mod stranded;

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_metadata::{Command, MirrorEdit, State};
use floe_model::{MirrorName, RaftGroupId};
use floe_rpc::MirrorNotes;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::Semaphore;

pub(crate) use self::access::AccessPlan;
use self::leader::Job;
use self::link::Link;
use self::standby::StandbyProblems;
use crate::core::byte_budget::ByteBudget;
use crate::core::{Core, Feature};
use crate::error::Error;
use crate::features::fetch::Fetching;
use crate::features::groups::Groups;
use crate::features::queues::Queues;
use crate::features::schemas::Registry;
use crate::features::topics::TopicCatalog;
use crate::metadata::METADATA_TIMEOUT;
use crate::partition::{PartitionEvent, Schedule};
use crate::report::findings::{Findings, Subject};
use crate::report::gauges::Scrape;

/// How many partitions a node verifies at a time. Each holds a few megabytes.
const VERIFICATIONS_MAX: usize = 2;

/// This node's part in all mirrors.
pub(crate) struct Mirroring {
    core: Arc<Core>,
    topics: Arc<TopicCatalog>,
    groups: Arc<Groups>,
    fetching: Arc<Fetching>,
    queues: Arc<Queues>,
    registry: Arc<Registry>,
    memory: ByteBudget,
    links: Mutex<BTreeMap<MirrorName, Arc<Link>>>,
    /// The mirrored partitions that this node leads.
    jobs: Mutex<BTreeMap<RaftGroupId, Job>>,
    /// The partitions whose job must be compared with the metadata.
    changed: Schedule,
    /// What this node knows of the sources while it is the controller.
    notes: Mutex<BTreeMap<MirrorName, MirrorNotes>>,
    /// Why queues and schemas do not follow, while this node is the controller.
    standby_problems: Mutex<BTreeMap<MirrorName, StandbyProblems>>,
    /// Why this node cannot use the configuration of a source.
    misconfigured: Mutex<BTreeMap<MirrorName, String>>,
    verifications: Semaphore,
    copied_bytes: Counter,
}

impl Mirroring {
    pub(crate) fn new(
        core: &Arc<Core>,
        topics: &Arc<TopicCatalog>,
        groups: &Arc<Groups>,
        fetching: &Arc<Fetching>,
        queues: &Arc<Queues>,
        registry: &Arc<Registry>,
    ) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            topics: Arc::clone(topics),
            groups: Arc::clone(groups),
            fetching: Arc::clone(fetching),
            queues: Arc::clone(queues),
            registry: Arc::clone(registry),
            memory: ByteBudget::new(core.config.mirror.bytes_max),
            links: Mutex::default(),
            jobs: Mutex::default(),
            changed: Schedule::default(),
            notes: Mutex::default(),
            standby_problems: Mutex::default(),
            misconfigured: Mutex::default(),
            verifications: Semaphore::new(VERIFICATIONS_MAX),
            copied_bytes: Counter::default(),
        })
    }

    /// The connections to a source. They are kept only for a mirror that exists.
    fn link(&self, name: &MirrorName) -> Result<Arc<Link>, floe_kafka_client::Error> {
        let Some(sources) = &self.core.config.mirror.sources else {
            let reason = format!(
                "node {} lacks the setting mirror.sources",
                self.core.config.node_id
            );
            return Err(floe_kafka_client::Error::Configuration(reason));
        };

        let create = || Link::new(name, sources, &self.core.env);
        if self.core.metadata.state().mirrors().get(name).is_none() {
            return Ok(create());
        }

        let mut links = self.links.lock();
        Ok(Arc::clone(links.entry(name.clone()).or_insert_with(create)))
    }

    async fn await_any_mirror(&self) {
        self.core
            .metadata
            .wait_for(|applied| applied.state.mirrors().names().next().is_some())
            .await;
    }

    fn command(&self, name: &MirrorName, edits: Vec<MirrorEdit>) -> Command {
        Command::EditMirror {
            name: name.clone(),
            edits,
            at_ms: self.core.clock.wall_ms(),
        }
    }

    async fn edit(&self, name: &MirrorName, edits: Vec<MirrorEdit>) -> Result<(), Error> {
        if !edits.is_empty() {
            self.core
                .propose_once(&self.command(name, edits), METADATA_TIMEOUT)
                .await?;
        }
        Ok(())
    }
}

impl From<floe_kafka_client::Error> for Error {
    fn from(error: floe_kafka_client::Error) -> Self {
        Self::invalid_request(error.to_string())
    }
}

impl Feature for Mirroring {
    fn on_joined(self: Arc<Self>) {
        let core = &self.core;
        core.spawn_until_stop(leader::follow_metadata(Arc::clone(&self)));
        core.spawn_until_stop(leader::run(Arc::clone(&self)));
        core.spawn_until_stop(controller::run(Arc::clone(&self)));
        core.spawn_until_stop(link::learn_brokers(Arc::clone(&self)));
        core.spawn_until_stop(report::check_configuration(Arc::clone(&self)));
    }

    fn on_partition(&self, group: RaftGroupId, event: PartitionEvent) {
        let may_change_job = matches!(
            event,
            PartitionEvent::Opened
                | PartitionEvent::Closed
                | PartitionEvent::LeadershipChanged
                | PartitionEvent::Command
        );

        // A cluster that has never mirrored a topic schedules nothing.
        if may_change_job && self.core.metadata.state().mirrors().last_generation() > 0 {
            self.changed.now(group);
        }
    }

    fn metrics(&self, scrape: &mut Scrape<'_>) {
        report::add_metrics(self, scrape);
    }

    fn findings(&self, state: &State, found: &mut Findings) {
        found.add(Subject::ClientData, report::findings(self, state));
    }

    fn close(&self) {
        self.jobs.lock().clear();
    }
}
