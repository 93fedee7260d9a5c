//! The episodes in which an operator runs `floe log repair` or `floe log survive`, and follows the manual afterwards.
//!
//! Invariants:
//! - The history excuses only what the command itself has reported.
//! - The clients that the manual tells the operator to restart are stopped for the whole recovery. Native producers
//!   and watches keep running.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use floe_env::{Env, Rng, Vfs as _};
use floe_jepsen::{Action, Key, Loss};
use floe_model::{Offset, TopicName};
use turmoil::Sim;

use super::repair::{Logs, repair_all};
use super::{FirstTrouble, SETTLE_LIMIT, Stage, UNTIL_HEALED};
use crate::cluster::{DATA_DIR, Server, client_env, client_seeds};
use crate::oracle::Oracle;
use crate::plan::{Fault, Victim};
use crate::workload::resume_service;

/// How long the nodes are down before the command runs. Every request of a stopped client has timed out by then.
pub(super) const OUTAGE: Duration = Duration::from_secs(6);

impl Stage {
    pub(super) fn repair(
        &mut self,
        sim: &mut Sim<'_>,
        choice: u64,
        is_power_cut: bool,
    ) -> turmoil::Result {
        let broker = self
            .server(1)
            .broker()
            .ok_or("a node is down before the repair")?;
        let logs = Logs::of(&broker, self.setup_index);
        drop(broker);
        self.stop_everything(sim, is_power_cut)?;
        let (servers, signals) = (self.servers.clone(), self.signals.clone());
        let book = self.book.clone();
        self.recover(sim, move |env| async move {
            repair_all(
                &servers,
                &logs,
                &Rng::from_seed(choice),
                &env,
                &book,
                &signals,
            )
            .await
        })?;
        self.oracle.awaits_manifests = self.workload.is_tiered;
        Ok(())
    }

    pub(super) fn survive(&mut self, sim: &mut Sim<'_>, node: u32, lag_ms: u64) -> turmoil::Result {
        let victim = Victim::Node(node);
        self.nemesis
            .inflict(sim, Fault::Isolate { victim }, UNTIL_HEALED);
        self.wait(sim, Duration::from_millis(lag_ms))?;
        self.stop_everything(sim, true)?;
        let lost = self.servers.iter().filter(|server| server.node() != node);
        lost.for_each(Server::wipe_disk);
        let (survivor, signals) = (self.server(node), self.signals.clone());
        self.signals.count_effect("survived-disasters", 1);
        self.recover(sim, move |env| async move {
            let env = survivor.tool_env(&env);
            let bucket = survivor.bucket().map(|it| it.for_operator());
            let survival =
                floe_broker::survive_with(Path::new(DATA_DIR), &env, bucket.as_deref(), false)
                    .await;
            let survival = survival.map_err(|error| format!("floe log survive failed: {error}"))?;
            let key = |topic: &TopicName, partition| Key(format!("{topic}/{partition}"));
            let mut loss = Loss {
                coordinators: true,
                ..Loss::default()
            };
            for kept in &survival.kept {
                let key = key(&kept.topic, kept.partition);
                loss.gaps
                    .insert(key.clone(), vec![(kept.confirmed_end, kept.end)]);
                loss.ends.insert(key, kept.end);
            }
            signals.count_effect("partitions-from-backups", survival.restored.len() as u64);
            for (topic, partition, end) in &survival.restored {
                loss.ends.insert(key(topic, *partition), *end);
            }
            for (topic, partition) in &survival.lost {
                loss.ends.insert(key(topic, *partition), Offset::ZERO);
            }
            Ok(loss)
        })
    }

    fn stop_everything(&mut self, sim: &mut Sim<'_>, is_power_cut: bool) -> turmoil::Result {
        self.signals.begin_recovery();
        if is_power_cut {
            self.nemesis
                .inflict(sim, Fault::PowerCutAll { torn: true }, UNTIL_HEALED);
        } else {
            for server in self.servers.clone() {
                let victim = Victim::Node(server.node());
                self.nemesis
                    .inflict(sim, Fault::Stop { victim }, UNTIL_HEALED);
            }
        }
        self.wait(sim, OUTAGE)
    }

    /// Runs the command, records its report, and starts the nodes and then the clients.
    fn recover<F: Future<Output = Result<Loss, String>> + 'static>(
        &mut self,
        sim: &mut Sim<'_>,
        command: impl FnOnce(Env) -> F + 'static,
    ) -> turmoil::Result {
        let reported = self.operate(sim, "recovery", command)?;
        let loss = match reported {
            Some(Ok(loss)) => loss,
            Some(Err(why)) => return self.give_up(sim, &why),
            None => return self.give_up(sim, "the recovery command did not finish"),
        };
        tracing::info!(?loss, "reported");
        let book = self.book.at(sim.elapsed());
        book.note(book.new_process(), Action::Loss(loss.clone()));
        // The oracle expects three voters, and that they remember what it has seen.
        (self.oracle, self.is_oracle_paused) = (Oracle::default(), true);
        self.signals.report_loss(loss);
        self.nemesis.heal(sim);

        self.resume_clients(sim)?;
        self.require(
            sim,
            "the replicas were not rebuilt after the recovery",
            Self::is_replicated,
        )?;
        self.is_oracle_paused = false;
        Ok(())
    }

    /// Aborts the orphaned transactions, and starts the clients that were stopped.
    pub(super) fn resume_clients(&mut self, sim: &mut Sim<'_>) -> turmoil::Result {
        let (servers, book) = (self.servers.clone(), self.book.clone());
        let (seeds, signals) = (client_seeds(self.nodes()), self.signals.clone());
        let resumed = self.operate(sim, "operator", move |env| async move {
            resume_service(&seeds, &env, &servers, &book, &signals).await;
        })?;
        if resumed.is_none() {
            self.log_replicas();
            let why = "after the recovery, a partition or coordinator stays unavailable, or a transaction hangs";
            return self.give_up(sim, why);
        }
        self.signals.end_recovery();
        Ok(())
    }

    /// Ends a run that cannot continue.
    pub(super) fn give_up<T>(&self, sim: &Sim<'_>, why: &str) -> turmoil::Result<T> {
        self.book.at(sim.elapsed()).trouble(why);
        Err(FirstTrouble.into())
    }

    /// Whether every node votes in every Raft group. A replica with a repair mark may still have to wait for all peers.
    fn is_replicated(&self) -> bool {
        self.servers.iter().all(|server| {
            let files = server.disk().list(Path::new(DATA_DIR));
            let is_settled = files.is_ok_and(|files| files.iter().all(|it| it.name != "repaired"));
            server.broker().filter(|_| is_settled).is_some_and(|broker| {
                let is_whole =
                    |voters: &[Vec<_>]| matches!(voters, [all] if all.len() == self.servers.len());
                let replicas = broker.replicas();
                let mut voters = replicas.iter().map(|replica| {
                    let sets = replica.voter_sets().into_iter();
                    sets.map(|set| set.iter().map(|voter| voter.node_id).collect())
                        .collect::<Vec<Vec<_>>>()
                });
                !replicas.is_empty() && voters.all(|voters| is_whole(&voters))
            })
        })
    }

    pub(super) fn nodes(&self) -> u32 {
        self.servers.iter().map(Server::node).max().unwrap_or(1)
    }

    /// Runs `work` on a new host. Returns `None` if it does not finish in time.
    pub(super) fn operate<T: 'static, F: Future<Output = T> + 'static>(
        &mut self,
        sim: &mut Sim<'_>,
        host: &str,
        work: impl FnOnce(Env) -> F + 'static,
    ) -> turmoil::Result<Option<T>> {
        let result = self.launch(sim, host, work);
        self.until(sim, SETTLE_LIMIT, |_, _| result.borrow().is_some())?;
        Ok(result.take())
    }

    /// Starts `work` on a new host. The returned cell receives its result.
    pub(super) fn launch<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        sim: &mut Sim<'_>,
        host: &str,
        work: impl FnOnce(Env) -> F + 'static,
    ) -> Rc<RefCell<Option<T>>> {
        let result = Rc::new(RefCell::new(None));
        let (slot, rng, links) = (result.clone(), self.rng.fork(), self.links.clone());
        let name = host.to_owned();
        sim.client(host, async move {
            let done = work(client_env(&name, &rng, &links)).await;
            *slot.borrow_mut() = Some(done);
            Ok(())
        });
        result
    }
}
