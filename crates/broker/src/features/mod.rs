//! The features of a node. This file is the one place that creates and registers them.
//!
//! Invariant: a feature receives the features that it uses from its constructor, so they cannot form a cycle.

pub(crate) mod backup;
pub(crate) mod cluster;
mod compaction;
mod controller;
pub(crate) mod fetch;
pub(crate) mod groups;
mod healing;
pub(crate) mod health;
mod leadership;
pub(crate) mod lifecycle;
pub(crate) mod list_offsets;
pub(crate) mod mirror;
pub(crate) mod operations;
pub(crate) mod produce;
pub(crate) mod queues;
pub(crate) mod recovery;
mod remote;
pub(crate) mod replicas;
pub(crate) mod responses;
mod retention;
pub(crate) mod schemas;
pub(crate) mod security;
pub(crate) mod tables;
mod topic_restore;
pub(crate) mod topics;
pub(crate) mod transactions;

use std::sync::Arc;

use self::backup::Backups;
use self::cluster::Cluster;
use self::compaction::Compaction;
use self::controller::Controller;
use self::fetch::Fetching;
use self::groups::Groups;
use self::healing::Healing;
use self::health::Health;
use self::health::advice::Advice;
use self::leadership::Leadership;
use self::lifecycle::Lifecycle;
use self::list_offsets::OffsetLookup;
use self::mirror::Mirroring;
use self::operations::Operations;
use self::produce::Producing;
use self::queues::Queues;
use self::recovery::Recoveries;
use self::remote::Remote;
use self::replicas::Replicas;
use self::responses::ResponseBudgets;
use self::retention::Retention;
use self::schemas::Registry;
use self::security::Security;
use self::tables::Tables;
use self::topic_restore::TopicRestores;
use self::topics::TopicCatalog;
use self::transactions::Transactions;
use self::transactions::producer_ids::ProducerIds;
use crate::core::{Core, Feature};

/// All features of a node. Only those that serve requests need a field.
pub(crate) struct Features {
    pub(crate) core: Arc<Core>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) security: Arc<Security>,
    pub(crate) topics: Arc<TopicCatalog>,
    pub(crate) retention: Arc<Retention>,
    pub(crate) backups: Arc<Backups>,
    pub(crate) topic_restores: Arc<TopicRestores>,
    pub(crate) compaction: Arc<Compaction>,
    pub(crate) fetching: Arc<Fetching>,
    pub(crate) offset_lookup: Arc<OffsetLookup>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) producer_ids: Arc<ProducerIds>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) producing: Arc<Producing>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) mirroring: Arc<Mirroring>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) tables: Arc<Tables>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) recoveries: Arc<Recoveries>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) operations: Arc<Operations>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) health: Arc<Health>,
    pub(crate) responses: Arc<ResponseBudgets>,
    pub(crate) advice: Arc<Advice>,
    /// The implementations of [`Feature`], in the order in which they are started and called.
    registered: Vec<Arc<dyn Feature>>,
}

impl Features {
    /// Creates and registers the features. No task is started.
    #[expect(clippy::too_many_lines, reason = "a list of all features")]
    pub(crate) fn new(core: Arc<Core>) -> Self {
        let cluster = Cluster::new(&core);
        let security = Security::new(&core);
        let topics = TopicCatalog::new(&core, &cluster);
        let retention = Retention::new(&core);
        let remote = Remote::new(&core);
        let compaction = Compaction::new(&core, &retention);
        let fetching = Fetching::new(&core);
        let offset_lookup = OffsetLookup::new(&core);
        let groups = Groups::new(&core);
        let producer_ids = ProducerIds::new(&core);
        let transactions = Transactions::new(&core, &groups, &producer_ids);
        let producing = Producing::new(&core, &transactions);
        let queues = Queues::new(&core, &fetching, &offset_lookup, &groups, &producing);
        let registry = Registry::new(&core, &security);
        let mirroring = Mirroring::new(&core, &topics, &groups, &fetching, &queues, &registry);
        let backups = Backups::new(&core, &remote, &queues, &retention, &transactions);
        let tables = Tables::new(&core, &transactions);
        let healing = Healing::new(&core, &tables);
        let replicas = Replicas::new(&core);
        let topic_restores = TopicRestores::new(&core, &groups, &remote, &replicas);
        let recoveries = Recoveries::new(&core, &replicas);
        let leadership = Leadership::new(&core, &replicas);
        let operations = Operations::new(&core, &cluster, &security, &replicas);
        let controller = Controller::new(&core, &cluster);
        let lifecycle = Lifecycle::new(&core, &replicas);
        let health = Health::new(&core, &producing, &fetching, &replicas);
        let responses = ResponseBudgets::new(&core);
        let advice = Advice::new(&core, &groups);
        let registered: Vec<Arc<dyn Feature>> = vec![
            retention.clone(),
            remote,
            backups.clone(),
            compaction.clone(),
            healing,
            tables.clone(),
            groups.clone(),
            queues.clone(),
            mirroring.clone(),
            registry.clone(),
            transactions.clone(),
            cluster.clone(),
            fetching.clone(),
            health.clone(),
            responses.clone(),
            operations.clone(),
            security.clone(),
            topics.clone(),
            producing.clone(),
            replicas.clone(),
            leadership.clone(),
            controller,
            lifecycle.clone(),
            topic_restores.clone(),
            recoveries.clone(),
        ];
        core.hooks.register(&registered);
        Self {
            core,
            cluster,
            security,
            topics,
            retention,
            backups,
            topic_restores,
            compaction,
            fetching,
            offset_lookup,
            groups,
            producer_ids,
            transactions,
            producing,
            queues,
            mirroring,
            registry,
            tables,
            replicas,
            recoveries,
            leadership,
            operations,
            lifecycle,
            health,
            responses,
            advice,
            registered,
        }
    }

    pub(crate) fn start(&self) {
        for feature in &self.registered {
            Arc::clone(feature).start();
        }
    }

    pub(crate) fn close(&self) {
        for feature in &self.registered {
            feature.close();
        }
    }
}
