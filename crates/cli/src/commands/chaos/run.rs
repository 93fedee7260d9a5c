//! The phases of a chaos run: setup, fault injection, healing, the final read and the check.

use std::time::Duration;

use floe_env::{Env, Rng};
use floe_jepsen::live::{
    Book, FOLLOWERS, Pulse, Workload, all_acknowledge, come_back, coverage_min,
};
use floe_jepsen::{Header, Plan, SCHEMA};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::{Signals, real_env};
use floe_server::version;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::ChaosArgs;
use super::nemesis::Nemesis;
use super::nodes::TestedNodes;
use super::screen::Screen;
use super::target::TestTopic;
use super::verdict::{self, Document, Evidence};
use crate::connect::connection::Connection;

/// How long every partition may take to acknowledge a record, both before and after the faults.
const PROGRESS_LIMIT: Duration = Duration::from_secs(30);
/// How long all nodes may take to serve again after the last fault.
const HEAL_LIMIT: Duration = Duration::from_secs(60);
/// How long the clients may take to finish their current operations.
const STOP_LIMIT: Duration = Duration::from_secs(30);
const DRAIN_LIMIT: Duration = Duration::from_secs(120);
const SHOW_INTERVAL: Duration = Duration::from_millis(200);

/// Runs all phases and checks the history.
pub(super) async fn run(args: &ChaosArgs) -> Result<Document, CommandError> {
    let mut signals = Signals::install()?;
    let mut env = real_env()?;
    let connection = Connection::open(&args.connect).await?;
    let nodes = TestedNodes::find(&connection).await?;
    let run = format!("floe-chaos-{:08x}", env.rng.below(1 << 32));
    let seed = args.seed.unwrap_or_else(|| env.rng.next_u64());
    env.rng = Rng::from_seed(seed);
    let site = TestTopic::find(args, &run, &connection).await?;
    let book = open_book(args, site.is_scratch, seed, &env)?;
    let target = site.prepare(&run, &connection).await?;
    let workload = Workload {
        client: connection.client.clone(),
        pulse: Pulse::new(&target.topic, target.partitions(), &FOLLOWERS),
        target,
        run,
        book,
        stop: CancellationToken::new(),
    };
    let stop = CancellationToken::new();
    let (nemesis, skipped) = Nemesis::new(
        nodes.clone(),
        &args.faults,
        &env,
        &workload.book,
        &workload.pulse,
        &stop,
    );
    let mut phases = Phases {
        length: Duration::from_secs(args.seconds),
        workload: &workload,
        nodes,
        nemesis,
        stop,
        env: &env,
        here: connection.here(),
    };
    let outcome = shown(&workload, phases.run(&mut signals)).await;
    let evidence = Evidence {
        workload: &workload,
        skipped,
        seed,
    };
    match outcome {
        Ok(()) => verdict::conclude(args, &evidence).await,
        Err(error) => {
            verdict::clean_up(&workload).await;
            Err(error)
        }
    }
}

/// Updates the live view while `work` runs.
async fn shown<T>(workload: &Workload, work: impl Future<Output = T>) -> T {
    let mut screen = Screen::new();
    let mut ticks = tokio::time::interval(SHOW_INTERVAL);
    let look = || {
        let now = workload.book.elapsed();
        (now, workload.pulse.glance(now))
    };
    tokio::pin!(work);
    loop {
        tokio::select! {
            outcome = &mut work => {
                let (now, glance) = look();
                screen.show(now, &glance);
                return outcome;
            }
            _ = ticks.tick() => {
                let (now, glance) = look();
                screen.show(now, &glance);
            }
        }
    }
}

/// Opens an empty history, in which the run records its operations and faults. Call this function first, so that no
/// topic is created and no fault is injected if the history cannot be written.
fn open_book(
    args: &ChaosArgs,
    is_scratch: bool,
    seed: u64,
    env: &Env,
) -> Result<Book, CommandError> {
    let header = Header {
        schema: SCHEMA,
        seed,
        version: format!("{} ({})", version::VERSION, version::COMMIT),
        plan: Plan {
            workload: "append, read, consume as a group".to_owned(),
            nemesis: args.faults.iter().map(ToString::to_string).collect(),
            faults_min: 1,
            coverage_min: coverage_min(FOLLOWERS.len()),
            // Others may write to the topic too.
            dense_offsets: is_scratch,
            whole_logs: is_scratch,
            ..Plan::default()
        },
    };
    verdict::check_writable(args)?;
    let history = verdict::history_file(args);
    let book = Book::open(&history, &header, env);
    book.map_err(|error| verdict::cannot_write(ExitStatus::Usage, &history, &error))
}

/// The state that the phases of a run share.
struct Phases<'a> {
    length: Duration,
    workload: &'a Workload,
    nodes: TestedNodes,
    nemesis: Nemesis,
    /// Ends the faults.
    stop: CancellationToken,
    env: &'a Env,
    /// The connection flags to append to suggested commands.
    here: String,
}

impl Phases<'_> {
    /// Runs all phases of the chaos run, up to the final read of the topic. The first signal, such as Ctrl-C, stops
    /// the fault injection. A second signal stops the whole run and leaves the history incomplete, which the verdict
    /// reports.
    async fn run(&mut self, signals: &mut Signals) -> Result<(), CommandError> {
        let pulse = &self.workload.pulse;
        pulse.doing("starting clients");
        let mut clients = self.workload.start(self.env);
        let pulses = [pulse];
        tokio::select! {
            begun = all_acknowledge(&pulses, Duration::ZERO, PROGRESS_LIMIT) => {
                begun.map_err(|_| self.nothing_acked())?;
            }
            () = signals.next() => return Ok(()),
        }
        let breaking = self.nemesis.run(self.length);
        tokio::pin!(breaking);
        tokio::select! {
            () = &mut breaking => {}
            () = signals.next() => self.stop.cancel(),
        }
        let ending = async {
            // If the fault injection was stopped early, wait until it has verified whether the last fault took
            // effect.
            if self.stop.is_cancelled() {
                breaking.await;
            }
            finish(self.workload, &self.nodes, &mut clients).await;
        };
        tokio::select! {
            () = ending => {}
            () = signals.next() => pulse.doing("interrupted; active faults end at their deadlines"),
        }
        Ok(())
    }

    fn nothing_acked(&self) -> CommandError {
        let (topic, here) = (&self.workload.target.topic, &self.here);
        let what = format!(
            "topic '{topic}' does not accept records, although no fault has been injected yet"
        );
        CommandError::new(ExitStatus::Unavailable, what).next(format!(
            "see its partitions:  floe topic describe {topic}{here}"
        ))
    }
}

/// Ends the faults, waits for recovery, stops the clients and reads the whole topic.
async fn finish(workload: &Workload, nodes: &TestedNodes, clients: &mut JoinSet<()>) {
    let (book, pulse) = (&workload.book, &workload.pulse);
    pulse.doing("healing");
    nodes.heal().await;
    if let Err(unwell) = nodes.settled(HEAL_LIMIT).await {
        let unwell = super::fault::list(&unwell);
        let limit_s = HEAL_LIMIT.as_secs();
        book.trouble(format!(
            "node {unwell} is not serving {limit_s} s after the last fault"
        ));
    }
    come_back(book, &[pulse], PROGRESS_LIMIT).await;
    pulse.doing("stopping clients");
    pulse.end_gaps(book.elapsed());
    workload.stop.cancel();
    let ended = async { while clients.join_next().await.is_some() {} };
    drop(tokio::time::timeout(STOP_LIMIT, ended).await);
    clients.abort_all();
    pulse.doing("reading all records");
    if !workload.drain(DRAIN_LIMIT).await {
        pulse.doing("some records could not be read");
    }
}
