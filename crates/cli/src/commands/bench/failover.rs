//! `floe bench failover`: measures how long partitions are unavailable after a command causes a failure.
//!
//! The benchmark writes to every partition at a steady interval. When the command ends, it sends a probe
//! record to each partition. The time from the start of the command to the probe's acknowledgement is that
//! partition's outage. A partition counts as affected if its leader or leader epoch changed. Finally the
//! benchmark reads the topic, and counts every acknowledged record that is missing as lost.

mod verdict;
mod workload;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use floe_client::{Producer, TopicInfo};
use floe_env::{Clock, Env};
use floe_process::failure::CommandError;
use floe_process::real_env;
use futures::StreamExt as _;
use tokio_util::sync::CancellationToken;

use self::verdict::{Verdict, count_lost};
use self::workload::Workload;
use super::topic::BenchTopic;
use super::{FailoverArgs, connect, shell};
use crate::connect::connection::Connection;
use crate::ui::progress;

/// How often the benchmark checks which partitions are due for their next record.
const TICK: Duration = Duration::from_millis(20);
/// The default limit of records per second over all partitions. It is low enough not to saturate a two-core
/// machine that runs three nodes and the benchmark.
const RATE_MAX: u64 = 1000;
/// How long producing continues after all partitions have recovered, so that a second outage is noticed.
const SETTLE: Duration = Duration::from_secs(2);

/// Runs `floe bench failover`.
pub(super) async fn run(args: FailoverArgs, stop: &CancellationToken) -> Result<(), CommandError> {
    let env = real_env()?;
    let connection = connect(&args.connect, stop).await?;
    let topic = BenchTopic::prepare(&connection, &args.topic, &env).await?;
    let measuring = async {
        let built = connection
            .client
            .producer(topic.name.as_str())
            .linger(Duration::ZERO)
            .build()
            .await;
        let producer = built.map_err(|error| connection.explain(&error))?;
        let before = layout(&connection, &topic).await?;
        let mut run = Run::new(&env, producer, topic.partitions, &args);
        run.all(&args).await?;
        let after = layout(&connection, &topic).await?;
        let lost = count_lost(&connection, &topic, &run.workload).await;
        let lost = lost.map_err(|error| connection.explain(&error))?;
        Ok(Verdict::new(&run.workload, &before, &after, lost))
    };
    let verdict = topic.during(&connection, stop, measuring).await?;
    verdict.finish(args.output.output)
}

async fn layout(connection: &Connection, topic: &BenchTopic) -> Result<TopicInfo, CommandError> {
    let described = connection.admin().describe_topic(topic.name.as_str()).await;
    described.map_err(|error| connection.explain(&error))
}

/// One measurement.
struct Run {
    workload: Workload,
    clock: Arc<dyn Clock>,
    interval: Duration,
}

impl Run {
    fn new(env: &Env, producer: Producer, partitions: u32, args: &FailoverArgs) -> Self {
        let spread = Duration::from_millis(u64::from(partitions) * 1000 / RATE_MAX);
        let interval = args
            .interval
            .unwrap_or(spread.max(Duration::from_millis(100)));
        Self {
            workload: Workload::new(producer, partitions, interval, env.clock.clone()),
            clock: env.clock.clone(),
            interval,
        }
    }

    /// Produces records at a steady rate, runs the user's shell command that causes the failure, and keeps producing
    /// until all partitions have recovered.
    async fn all(&mut self, args: &FailoverArgs) -> Result<(), CommandError> {
        let bar = progress::bar("producing steadily", None);
        let due = self.clock.now() + args.before;
        // Wait until every partition has acknowledged a record. This wait has the same timeout (`args.after`) as the
        // wait for the partitions to recover from the failure.
        self.produce_until(|workload, now| {
            now >= due && (workload.first_unacked().is_none() || now >= due + args.after)
        })
        .await?;
        if let Some(partition) = self.workload.first_unacked() {
            let what =
                format!("partition {partition} acknowledged no record before the command was run");
            return Err(CommandError::failed(what)
                .next(format!("floe cluster status{}", args.connect.here())));
        }
        bar.set_message("running the command");
        self.workload.command_began(self.clock.now());
        let mut command = pin!(shell::run(&args.exec));
        loop {
            tokio::select! {
                biased;
                ended = &mut command => break ended?,
                step = self.step() => step?,
            }
        }
        bar.set_message("waiting for all partitions");
        let probed = self.clock.now();
        self.workload.probe_all().await?;
        let mut all_heard = None;
        self.produce_until(|workload, now| {
            if all_heard.is_none() && workload.probes_are_acked() {
                all_heard = Some(now);
            }
            let settled = all_heard.is_some_and(|heard| now >= heard + SETTLE);
            settled || now >= probed + args.after
        })
        .await?;
        bar.finish_and_clear();
        self.workload.drain(args.after).await;
        Ok(())
    }

    async fn produce_until(
        &mut self,
        mut is_enough: impl FnMut(&Workload, Duration) -> bool,
    ) -> Result<(), CommandError> {
        while !is_enough(&self.workload, self.clock.now()) {
            self.step().await?;
        }
        Ok(())
    }

    /// Sends the records that are due, then collects acknowledgements for one tick.
    async fn step(&mut self) -> Result<(), CommandError> {
        self.workload.send_due(self.interval).await?;
        let pause = tokio::time::sleep(TICK);
        tokio::pin!(pause);
        loop {
            tokio::select! {
                () = &mut pause => return Ok(()),
                Some(done) = self.workload.in_flight.next() => self.workload.settle(done),
            }
        }
    }
}
