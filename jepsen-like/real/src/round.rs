//! Runs one round: setup, faults, healing, an optional crash of all nodes, the final read and the verdict.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::Duration;

use floe_client::{Client, Offset, Start, TopicPartition};
use floe_env::{Env, Rng};
use floe_jepsen::live::{
    Book, FOLLOWERS, Follower, Pulse, Target, Workload, all_acknowledge, come_back, coverage_min,
};
use floe_jepsen::report::Page;
use floe_jepsen::{Header, Plan as Promise, SCHEMA, Verdict, judge, read_history};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::fault::FaultKind;
use crate::isolation;
use crate::kafka::{self, KafkaClients};
use crate::nemesis::Nemesis;
use crate::network::Network;
use crate::node::NodeTemplate;
use crate::plan::Plan;
use crate::round_spec::RoundSpec;
use crate::summary::RoundDocument;
use crate::tool;

const PARTITIONS: u32 = 4;
/// Until every node serves at first.
const START_LIMIT: Duration = Duration::from_secs(60);
/// The time limit for every partition to acknowledge a record, both before and after the faults.
const PROGRESS_LIMIT: Duration = Duration::from_secs(60);
/// The time limit for clients to finish their current operations.
const STOP_LIMIT: Duration = Duration::from_secs(70);
const DRAIN_LIMIT: Duration = Duration::from_secs(120);
/// A round counts only if at least one fault lands per this many seconds.
const SECONDS_PER_FAULT: u64 = 10;
const HISTORY: &str = "history.jsonl";
const PAGE: &str = "report.html";

/// Runs a round and judges it.
pub(crate) async fn run(order: &RoundSpec) -> Result<RoundDocument, Failure> {
    let mut env = Env::real().map_err(Failure::NoRandomness)?;
    env.rng = Rng::from_seed(order.seed);
    std::fs::create_dir_all(&order.out).map_err(Failure::of_file(&order.out))?;
    let (home, network) = prepare_machine(order).await?;
    let template = NodeTemplate::of(order).await?;
    let history = order.out.join(HISTORY);
    let book =
        Book::open(&history, &header(order).await?, &env).map_err(Failure::of_file(&history))?;
    let formed = Cluster::form(&template, &home, order.has_volumes, &env).await?;
    let (mut cluster, client) = formed;
    if !cluster.settled(START_LIMIT, &book).await?.is_empty() {
        return Err(Failure::NeverServed { limit: START_LIMIT });
    }
    let native = workload("native", &FOLLOWERS, order, &client, &book).await?;
    let kafka = match &order.python {
        Some(_) => Some(workload("kafka", &kafka::FOLLOWERS, order, &client, &book).await?),
        None => None,
    };
    let mut transactional = Vec::new();
    for topic in transactional_topics(order) {
        transactional.push(workload(topic, &[], order, &client, &book).await?);
    }
    let nemesis = Nemesis::new(cluster, network, env.rng.fork(), &book, &native.pulse);
    let mut round = Round {
        order,
        env: &env,
        template,
        home,
        native,
        kafka,
        transactional,
        nemesis,
    };
    round.run().await?;
    let document = round.judge(&history)?;
    drop(round);
    Ok(document)
}

/// Creates the round's directory and, if it has namespaces, its network.
async fn prepare_machine(order: &RoundSpec) -> Result<(PathBuf, Option<Network>), Failure> {
    if !order.is_isolated {
        return Ok((order.out.join("home"), None));
    }
    let home = isolation::HOME;
    tool::run(&format!("mount -t tmpfs -o size=75% none {home}")).await?;
    let network = Network::lay(order.nodes, order.has_filter).await?;
    Ok((Path::new(home).join("floe"), Some(network)))
}

/// The topics of the transactional clients, which take part together with the other Kafka clients.
fn transactional_topics(order: &RoundSpec) -> &'static [&'static str] {
    match order.python {
        Some(_) => &kafka::TRANSACTIONAL_TOPICS,
        None => &[],
    }
}

async fn header(order: &RoundSpec) -> Result<Header, Failure> {
    let binary = order.binary.display().to_string();
    let version = tool::run_words(&[&binary, "--version"], "").await?;
    let kafka = order.python.as_ref().map_or(0, |_| kafka::FOLLOWERS.len());
    let mut coverage_min = coverage_min(FOLLOWERS.len() + kafka);
    if order.python.is_some() {
        coverage_min.extend(kafka::TRANSACTIONAL_EVENTS.map(|what| (what.to_owned(), 1)));
    }
    let transactional_topics = transactional_topics(order).iter();
    Ok(Header {
        schema: SCHEMA,
        seed: order.seed,
        version: version.lines().next().unwrap_or_default().to_owned(),
        plan: Promise {
            workload: "append, read, consume as a group".to_owned(),
            nemesis: order.kinds.iter().map(ToString::to_string).collect(),
            faults_min: (order.seconds / SECONDS_PER_FAULT).max(1),
            coverage_min,
            dense_offsets: true,
            transactional_topics: transactional_topics
                .map(|&topic| topic.to_owned())
                .collect(),
            whole_logs: true,
            ..Promise::default()
        },
    })
}

/// Creates a topic and the workload of the clients that use it.
async fn workload(
    topic: &str,
    followers: &[Follower],
    order: &RoundSpec,
    client: &Client,
    book: &Book,
) -> Result<Workload, Failure> {
    let admin = client.admin();
    let run = format!("{topic}-{}", order.seed);
    admin
        .create_topic(topic)
        .partitions(PARTITIONS)
        .send()
        .await?;
    let ends = admin.offsets(topic, Start::End).await?;
    let begin = ends
        .into_iter()
        .map(|(index, end)| (index, end.unwrap_or(Offset::ZERO)));
    let target = Target {
        topic: topic.to_owned(),
        is_scratch: true,
        begin: begin.collect(),
    };
    let info = admin.describe_topic(topic).await?;
    let places = target.begin.iter().map(|(partition, begin)| {
        let place = TopicPartition {
            topic: info.name.clone(),
            partition: *partition,
        };
        (place, *begin)
    });
    let positions: Vec<_> = places.collect();
    admin.seek_group(run.as_str(), &positions).await?;
    Ok(Workload {
        client: client.clone(),
        pulse: Pulse::new(topic, target.partitions(), followers),
        target,
        run,
        book: book.clone(),
        stop: CancellationToken::new(),
    })
}

struct Round<'a> {
    order: &'a RoundSpec,
    env: &'a Env,
    template: NodeTemplate,
    home: PathBuf,
    native: Workload,
    /// None where Kafka clients do not take part.
    kafka: Option<Workload>,
    /// The topics of the transactional Kafka clients. The native client performs their final read.
    transactional: Vec<Workload>,
    nemesis: Nemesis,
}

impl Round<'_> {
    /// Everything up to the final reading.
    async fn run(&mut self) -> Result<(), Failure> {
        let mut clients = self.native.start(self.env);
        if let (Some(workload), Some(python)) = (&self.kafka, &self.order.python) {
            let addresses: Vec<_> = (1..=self.order.nodes)
                .map(|node| self.template.kafka_addr(node))
                .collect();
            let servers = addresses.join(",");
            let (home, logs) = (&self.home, &self.order.out);
            let kafka = KafkaClients::start(
                python,
                home,
                logs,
                &servers,
                workload.clone(),
                &self.transactional,
            )?;
            let pipeline_runs = CancellationToken::new();
            clients.spawn(kafka.run(pipeline_runs.clone()));
            // The pipeline's group needs several seconds to form, which can be longer than the faults of a short round.
            let limit = PROGRESS_LIMIT;
            let waited = tokio::time::timeout(limit, pipeline_runs.cancelled()).await;
            waited.map_err(|_| Failure::NeverServed { limit })?;
        }
        let pulses: Vec<&Pulse> = self.workloads().map(|workload| &workload.pulse).collect();
        let has_begun = all_acknowledge(&pulses, Duration::ZERO, PROGRESS_LIMIT).await;
        if has_begun.is_err() {
            return Err(Failure::NeverServed {
                limit: PROGRESS_LIMIT,
            });
        }
        let rng = self.env.rng.fork();
        let mut plan = Plan::new(self.order.nodes, &self.order.kinds, rng);
        let length = Duration::from_secs(self.order.seconds);
        self.nemesis.run(&mut plan, length).await?;
        self.nemesis.heal().await?;
        let pulses: Vec<&Pulse> = self.workloads().map(|workload| &workload.pulse).collect();
        come_back(&self.native.book, &pulses, PROGRESS_LIMIT).await;
        self.nemesis.cluster.read_metrics().await;
        self.end(&mut clients).await;
        self.final_crash(&mut plan).await?;
        self.read_all().await;
        let book = &self.native.book;
        for line in self.nemesis.cluster.panics() {
            book.trouble(line);
        }
        book.finish()
            .map_err(Failure::of_file(self.order.out.join(HISTORY)))
    }

    async fn end(&self, clients: &mut JoinSet<()>) {
        for workload in self.workloads() {
            workload.stop.cancel();
        }
        let ended = async { while clients.join_next().await.is_some() {} };
        drop(tokio::time::timeout(STOP_LIMIT, ended).await);
        clients.abort_all();
    }

    /// In half of the rounds, crashes all nodes after the last write, by a power cut if the machine supports
    /// it. The records that were acknowledged last must survive too.
    async fn final_crash(&mut self, plan: &mut Plan) -> Result<(), Failure> {
        let kinds = [FaultKind::PowerCutAll, FaultKind::KillAll];
        let mut wanted = kinds
            .into_iter()
            .filter(|kind| self.order.kinds.contains(kind));
        if let (Some(kind), true) = (wanted.next(), self.env.rng.chance(0.5)) {
            let strike = plan.strike(kind);
            self.nemesis.strike(&strike).await?;
            self.nemesis.heal().await?;
        }
        Ok(())
    }

    async fn read_all(&self) {
        for workload in self.workloads().chain(&self.transactional) {
            // If a partition is not read to its end, the checker returns the verdict unknown.
            workload.drain(DRAIN_LIMIT).await;
        }
    }

    fn workloads(&self) -> impl Iterator<Item = &Workload> {
        std::iter::once(&self.native).chain(self.kafka.as_ref())
    }

    fn judge(&self, history: &Path) -> Result<RoundDocument, Failure> {
        let file = File::open(history).map_err(Failure::of_file(history))?;
        let read = read_history(BufReader::new(file)).map_err(|source| Failure::History {
            path: history.to_owned(),
            source,
        })?;
        let mut report = judge(&read);
        let troubles = self.native.book.troubles();
        if !troubles.is_empty() {
            report.verdict = Verdict::Invalid;
        }
        let page = self.order.out.join(PAGE);
        let html = Page {
            title: &format!("real nodes, seed {}", self.order.seed),
            history: &read,
            report: &report,
            remarks: &troubles,
            skipped: &[],
        }
        .html();
        std::fs::write(&page, html).map_err(Failure::of_file(&page))?;
        let gaps = self
            .workloads()
            .map(|workload| workload.pulse.longest_gap());
        Ok(RoundDocument::of(
            self.order,
            &report,
            self.nemesis.landed(),
            troubles,
            gaps.max().unwrap_or_default(),
            self.nemesis.cluster.bytes_written_once(),
        ))
    }
}
