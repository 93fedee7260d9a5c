//! Starts the simulated hosts: one for each node, one for each client that faults can cut off, and one for all other clients.

use floe_env::{Env, Rng};
use floe_jepsen::live::drain;
use turmoil::Sim;

use super::{CLIENTS, DRAIN_LIMIT, has_skew};
use crate::book::Book;
use crate::bucket::SimBucket;
use crate::cluster::{Server, client_env, client_name};
use crate::net::Links;
use crate::plan::NemesisPlan;
use crate::signals::{Phase, Signals};
use crate::workload::transactions::{read_from_followers, read_transactions, revisit_transactions};
use crate::workload::{
    GROUP, KAFKA_GROUP, Workload, churn, client_host, compare_replicas, connect, contend, hoard,
    look_up, make_topics, mirror, probe, process_concurrently, run_zombies, storm, trim,
    use_ordered_queue, use_queues, use_registry, use_table, witness, write_backlog,
};

/// The nodes, on hosts that outlive them.
pub(super) fn start_servers(
    sim: &mut Sim<'_>,
    rng: &Rng,
    plan: &NemesisPlan,
    links: &Links,
    book: &Book,
    signals: &Signals,
) -> Vec<Server> {
    let bucket = plan.limits.is_tiered.then(|| {
        SimBucket::new(
            rng.fork(),
            book,
            signals,
            has_skew(plan),
            plan.limits.bucket_throttles,
        )
    });
    let servers: Vec<Server> = (1..=plan.nodes)
        .map(|node| {
            Server::new(node, plan, &rng.fork(), links, book, signals).with_bucket(bucket.clone())
        })
        .collect();
    for server in &servers {
        let name = server.name();
        links.set_process_down(&name, !server.is_installed());
        let server = server.clone();
        sim.host(name, move || {
            let server = server.clone();
            async move {
                if server.is_installed() {
                    server.live().await;
                }
                Ok(())
            }
        });
    }
    servers
}

/// Starts the clients that faults can cut off from nodes, each on a host of its own.
pub(super) fn start_clients(sim: &mut Sim<'_>, rng: &Rng, links: &Links, workload: &Workload) {
    for client in 1..=CLIENTS {
        let (name, workload) = (client_name(client), workload.clone());
        let (host, rng, links) = (name.clone(), rng.fork(), links.clone());
        sim.client(name, async move {
            client_host(workload, client_env(&host, &rng, &links), client).await;
            Ok(())
        });
    }
}

/// Starts all other clients on a single host, because every host costs CPU time in every step.
pub(super) fn start_other_clients(
    sim: &mut Sim<'_>,
    rng: &Rng,
    links: &Links,
    workload: Workload,
    servers: Vec<Server>,
) {
    let (rng, links) = (rng.fork(), links.clone());
    sim.client("others", async move {
        let env = || client_env("others", &rng, &links);
        let (director, prober, trimmer, zombie, asker) = (env(), env(), env(), env(), env());
        let (rivals, writer, newcomer, table_user) = (env(), env(), env(), env());
        let (committed_reader, rack_reader, hoarder, queue_user) = (env(), env(), env(), env());
        let (importer, registrar) = (env(), env());
        let processor = env();
        let ordered_user = env();
        tokio::join!(
            direct(&workload, &director, &servers),
            workload.restarting(|| probe(&workload, &prober)),
            workload.after_recovery(trim(&workload, &trimmer)),
            use_table(&workload, &table_user),
            workload.after_recovery(Box::pin(use_queues(&workload, &queue_user))),
            workload.after_recovery(Box::pin(use_ordered_queue(&workload, &ordered_user))),
            workload.after_recovery(Box::pin(mirror(&workload, &importer))),
            workload.after_recovery(Box::pin(process_concurrently(&workload, &processor))),
            Box::pin(use_registry(&workload, &registrar)),
            workload.restarting(|| run_zombies(&workload, &zombie)),
            workload.restarting(|| look_up(&workload, &asker)),
            workload.after_recovery(contend(&workload, &rivals)),
            hoard(&workload, &hoarder),
            write_backlog(&workload, &writer),
            witness(&workload, &newcomer),
            workload.restarting(|| read_transactions(&workload, &committed_reader)),
            workload.restarting(|| read_from_followers(&workload, &rack_reader)),
            workload.restarting(|| revisit_transactions(&workload, &rack_reader)),
        );
        Ok(())
    });
}

/// Creates the topics, runs the administrative workloads, and performs the final read.
async fn direct(workload: &Workload, env: &Env, servers: &[Server]) {
    make_topics(workload, env, workload.replication()).await;
    let churning = workload.after_recovery(churn(workload, env));
    tokio::join!(churning, storm(workload, env));
    workload.signals.until(Phase::Drain).await;
    compare_replicas(&workload.book, servers, DRAIN_LIMIT).await;
    read_everything(workload, env).await;
}

/// Performs the final read of the main topic and of its groups' offsets.
pub(super) async fn read_everything(workload: &Workload, env: &Env) {
    let client = connect(&workload.seeds, env).await;
    if !drain(workload, &client, &[GROUP, KAFKA_GROUP], DRAIN_LIMIT).await {
        let what = "the final read did not complete";
        workload.book.trouble(what.to_owned());
    }
}
