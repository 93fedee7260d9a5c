//! The scenario `backup`: the cluster is destroyed at random moments and restored from its bucket, several times.
//!
//! Only the [`pipelines`] run, and the oracle does not, which keeps a seed cheap.
//!
//! Invariants:
//! - Each backup is checked against the ledger of the cluster that wrote it.
//! - The applications stay stopped from a disaster until the restored cluster has been read.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use floe_broker::{BackupId, Restore, RestoreError, RestoreLoss, RestoredPartition, list_backups};
use floe_env::{Bucket, Env};
use floe_model::ClusterId;
use futures::future::try_join_all;
use turmoil::Sim;

use super::{FirstTrouble, Stage, UNTIL_HEALED};
use crate::bucket::SimBucket;
use crate::cluster::{Server, client_env, client_name, wall_now_ms};
use crate::plan::{Fault, NemesisPlan, pick};
use crate::signals::Phase;
use crate::workload::connect;
use crate::workload::pipelines::{self, Applications, Inventory, Ledger, UNCOVERED};

const POLL: Duration = Duration::from_millis(200);
/// The effects without which a run shows too little.
const REQUIRED_EFFECTS: [&str; 2] = ["pipeline-records", "backup-reports"];

/// The clusters of a run.
struct Lineage {
    bucket: SimBucket,
    applications: Rc<Applications>,
    /// The cluster that is running.
    cluster: ClusterId,
    /// The ledgers of the destroyed clusters.
    ledgers: BTreeMap<ClusterId, Ledger>,
    /// When the topics had been created. Earlier backups are ignored.
    setup_ms: i64,
}

/// What `floe restore` reports about a backup.
struct Report {
    id: BackupId,
    partitions: Vec<RestoredPartition>,
    /// What the operator must accept with `--accept-loss`.
    losses: Vec<RestoreLoss>,
}

/// Which backup of the newest cluster in the bucket is restored.
#[derive(Clone, Copy)]
enum Choice {
    Oldest,
    Newest,
}

impl Stage {
    pub(super) fn play_disasters(
        &mut self,
        sim: &mut Sim<'_>,
        plan: &NemesisPlan,
    ) -> turmoil::Result {
        self.is_oracle_paused = true;
        let mut lineage = self.set_up_pipelines(sim)?;

        let first_ms = plan.length_ms / 4 + self.rng.below(plan.length_ms / 2);
        for period_ms in [0..first_ms, first_ms..plan.length_ms] {
            sim.bounce(client_name(1));
            self.inject(sim, plan, &period_ms)?;
            self.destroy_and_restore(sim, &mut lineage, Choice::Newest)?;

            if self.rng.chance(0.5) {
                sim.bounce(client_name(1));
                self.await_first_backup(sim, &lineage.bucket)?;
                self.destroy_and_restore(sim, &mut lineage, Choice::Oldest)?;
                self.signals.count_effect("first-backups-restored", 1);
            }
        }

        self.finish_pipelines(sim, &lineage)
    }

    fn set_up_pipelines(&mut self, sim: &mut Sim<'_>) -> turmoil::Result<Lineage> {
        let bucket = self.servers[0]
            .bucket()
            .ok_or("the plan has no bucket")?
            .clone();
        let store = bucket.for_operator();
        let workload = self.workload.clone();
        let setup_ms = self.perform(sim, "the setup", move |env| async move {
            let client = connect(&workload.seeds, &env).await;
            pipelines::create(&client, workload.nodes, &env.rng).await;

            let setup_ms = wall_now_ms();
            while backups_since(&*store, setup_ms).await?.is_empty() {
                tokio::time::sleep(POLL).await;
            }
            Ok(setup_ms)
        })?;
        self.signals.enter(Phase::Faults);

        let applications = Rc::new(Applications::new(self.signals.clone()));
        let shared = applications.clone();
        let workload = self.workload.clone();
        let rng = self.rng.fork();
        sim.host(client_name(1), move || {
            let applications = shared.clone();
            let workload = workload.clone();
            let rng = rng.fork();
            async move {
                let env = client_env(&client_name(1), &rng, &workload.links);
                applications.run(&workload.seeds, &env).await;
                Ok(())
            }
        });

        Ok(Lineage {
            bucket,
            applications,
            ledgers: BTreeMap::new(),
            setup_ms,
            cluster: self.cluster_id()?,
        })
    }

    fn cluster_id(&self) -> turmoil::Result<ClusterId> {
        let mut brokers = self.servers.iter().filter_map(Server::broker);
        let id = brokers.find_map(|broker| Some(broker.metadata_state().formation()?.cluster_id));
        Ok(id.ok_or("no node belongs to a cluster")?)
    }

    fn await_first_backup(&mut self, sim: &mut Sim<'_>, bucket: &SimBucket) -> turmoil::Result {
        let cluster = self.cluster_id()?;
        let store = bucket.for_operator();

        self.perform(
            sim,
            "the first backup of a restored cluster",
            move |_| async move {
                while !list_backups(&*store)
                    .await?
                    .iter()
                    .any(|id| id.cluster == cluster)
                {
                    tokio::time::sleep(POLL).await;
                }
                Ok(())
            },
        )
    }

    fn destroy_and_restore(
        &mut self,
        sim: &mut Sim<'_>,
        lineage: &mut Lineage,
        choice: Choice,
    ) -> turmoil::Result {
        sim.crash(client_name(1));
        self.nemesis.heal(sim);
        self.nemesis
            .inflict(sim, Fault::PowerCutAll { torn: false }, UNTIL_HEALED);
        self.wait(sim, POLL)?;
        self.servers.iter().for_each(Server::wipe_disk);
        lineage
            .ledgers
            .insert(lineage.cluster, lineage.applications.ledger.take());

        let reports = self.check_reports(sim, lineage)?;
        let report = match choice {
            Choice::Oldest => reports.first(),
            Choice::Newest => reports.last(),
        };
        let report = report.ok_or("the bucket has no backup")?;
        let found = self.restore_and_read(sim, &lineage.bucket, report.id)?;

        let ledger = &lineage.ledgers[&report.id.cluster];
        self.blame(report, ledger.check_records(&report.partitions, &found));
        if report.losses.is_empty() {
            self.blame(report, ledger.check_outputs(&report.partitions, &found));
            self.signals
                .count_effect("restored-positions", found.passed_count());
        } else {
            self.signals.count_effect("losses-accepted", 1);
        }

        self.signals.count_effect("restored-clusters", 1);
        lineage
            .applications
            .ledger
            .replace(ledger.inherited(&report.partitions, &found));
        lineage.cluster = self.cluster_id()?;
        Ok(())
    }

    /// Checks the reports of all backups of the newest cluster that has any, and returns them, oldest first.
    fn check_reports(
        &mut self,
        sim: &mut Sim<'_>,
        lineage: &Lineage,
    ) -> turmoil::Result<Vec<Report>> {
        let store = lineage.bucket.for_operator();
        let setup_ms = lineage.setup_ms;
        let reports = self.perform(sim, "a dry run of the restore", move |_| async move {
            let backups = backups_since(&*store, setup_ms).await?;
            let newest = backups.last().map(|id| id.cluster);
            let own = backups.iter().filter(|id| Some(id.cluster) == newest);
            try_join_all(own.map(|id| dry_run(&*store, *id))).await
        })?;

        for report in &reports {
            let ledger = &lineage.ledgers[&report.id.cluster];
            self.blame(
                report,
                ledger.check_report(&report.partitions, report.id.at_ms()),
            );
            self.signals.count_effect("backup-reports", 1);
        }
        Ok(reports)
    }

    fn restore_and_read(
        &mut self,
        sim: &mut Sim<'_>,
        bucket: &SimBucket,
        id: BackupId,
    ) -> turmoil::Result<Inventory> {
        let store = bucket.for_operator();
        let server = self.server(pick(&self.rng, &[1, 2, 3]));
        tracing::info!(?id, node = server.node(), "restoring");

        self.perform(sim, "the restore", move |env| async move {
            let mut restore = Restore::load(&*store, id).await?;
            restore.salvage(false).await?;
            restore
                .write(
                    server.journal_config(),
                    server.node_id(),
                    &server.tool_env(&env),
                )
                .await
        })?;
        self.nemesis.heal(sim);

        let seeds = self.workload.seeds.clone();
        self.perform(sim, "reading the restored cluster", move |env| async move {
            Ok(Inventory::take(&connect(&seeds, &env).await).await)
        })
    }

    /// Requires that every input gets its output, and that a backup then has everything and knows it.
    fn finish_pipelines(&mut self, sim: &mut Sim<'_>, lineage: &Lineage) -> turmoil::Result {
        self.signals.enter(Phase::Stop);
        sim.bounce(client_name(1));

        let seeds = self.workload.seeds.clone();
        let found = self.perform(
            sim,
            "processing the restored inputs",
            move |env| async move {
                let client = connect(&seeds, &env).await;
                pipelines::await_processing(&client).await;
                Ok(Inventory::take(&client).await)
            },
        )?;

        let store = lineage.bucket.for_operator();
        let report = self.perform(
            sim,
            "a complete backup of the idle cluster",
            move |_| async move { complete_backup(&*store).await },
        )?;

        let ledger = lineage.applications.ledger.borrow();
        self.blame(&report, ledger.check_outputs(&report.partitions, &found));
        self.blame(
            &report,
            ledger.check_report(&report.partitions, report.id.at_ms()),
        );

        let effects = self.signals.effects();
        for effect in REQUIRED_EFFECTS
            .iter()
            .filter(|it| !effects.contains_key(**it))
        {
            self.book.doubt(format!("the run had no {effect}"));
        }
        Ok(())
    }

    fn blame(&self, report: &Report, violations: Vec<String>) {
        for violation in violations {
            self.book
                .trouble(format!("{violation} (backup of {} ms)", report.id.at_ms()));
        }
    }

    /// Runs a step of the operator, and ends the run unless it succeeds in time.
    fn perform<T: 'static, F: Future<Output = Result<T, RestoreError>> + 'static>(
        &mut self,
        sim: &mut Sim<'_>,
        step: &str,
        work: impl FnOnce(Env) -> F + 'static,
    ) -> turmoil::Result<T> {
        tracing::info!(step, elapsed = ?sim.elapsed(), "the operator begins a step");
        let failure = match self.operate(sim, &format!("operator-{}", self.steps), work)? {
            Some(Ok(done)) => return Ok(done),
            Some(Err(error)) => format!("{step} failed: {error}"),
            None => format!("{step} did not finish"),
        };

        self.log_replicas();
        self.book.at(sim.elapsed()).trouble(failure);
        Err(FirstTrouble.into())
    }
}

/// The backups of all clusters that began after `since_ms`, oldest first.
async fn backups_since(bucket: &dyn Bucket, since_ms: i64) -> Result<Vec<BackupId>, RestoreError> {
    let mut backups = list_backups(bucket).await?;
    backups.retain(|id| id.at_ms() > since_ms);
    backups.sort_by_key(BackupId::at_ms);
    Ok(backups)
}

async fn dry_run(bucket: &dyn Bucket, id: BackupId) -> Result<Report, RestoreError> {
    let mut restore = Restore::load(bucket, id).await?;
    let losses = restore.salvage(false).await?;
    let partitions = restore.partitions();

    tracing::info!(?id, ?losses, ?partitions, "dry run");
    Ok(Report {
        id,
        partitions,
        losses,
    })
}

/// Waits for a new backup that reports no loss in any covered topic.
async fn complete_backup(bucket: &dyn Bucket) -> Result<Report, RestoreError> {
    let mut since_ms = wall_now_ms();

    loop {
        tokio::time::sleep(POLL).await;
        let Some(id) = backups_since(bucket, since_ms).await?.pop() else {
            continue;
        };
        since_ms = id.at_ms();

        let report = dry_run(bucket, id).await?;
        let mut covered = report
            .partitions
            .iter()
            .filter(|it| it.topic.as_str() != UNCOVERED);
        if report.losses.is_empty() && covered.all(|it| it.lost_offsets == Some(0)) {
            return Ok(report);
        }
    }
}
