//! `floe demo`: runs the delivery demo and shows its progress, or only prints its records.

use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use floe_demo::{
    DemoError, DemoOptions, NodesError, Position, Positions, Report, Snapshot, Verdict,
};
use floe_model::units::parse_duration;
use floe_process::container;
use floe_process::failure::CommandError;
use floe_process::program;
use floe_process::stderr::{draw, say};
use floe_process::{Signals, real_env};
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use crate::arguments::{OutputArgs, OutputForm};
use crate::ui::output::Stdout;

/// The maximum length of a run, in seconds.
const SECONDS_MAX: f64 = 86_400.0;

/// Arguments of `floe demo`.
#[derive(Args, Debug)]
pub(crate) struct DemoArgs {
    /// Stop after this time and verify the results; a plain number counts seconds [default: run until Ctrl-C]
    #[arg(long, visible_alias = "duration", value_name = "TIME", value_parser = length)]
    seconds: Option<f64>,
    /// Number of couriers
    #[arg(long, value_name = "C", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    couriers: u32,
    /// Positions that each courier sends per second; each position advances the simulation by one second
    #[arg(long, value_name = "X", default_value_t = 1.0, value_parser = speed)]
    speed: f64,
    /// Random seed for the couriers' movement
    #[arg(long, value_name = "N", default_value_t = 42)]
    seed: u64,
    /// After this time, kill the node that leads the most partitions with SIGKILL
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    kill_leader_at: Option<f64>,
    /// Address of the live map; another port is chosen if this one is in use. With 0.0.0.0:9390, users on
    /// other machines can view the map and use its controls
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9390", value_parser = address)]
    map: String,
    /// Address of the first node's web console; the other two use the next ports. With 0.0.0.0:9395, users on other
    /// machines can read and change the demo's data [default: free ports on 127.0.0.1]
    #[arg(long, value_name = "IP:PORT", value_parser = console_address)]
    console: Option<SocketAddr>,
    /// Print the positions of --seconds without starting a cluster, as tab-separated keys and values or as
    /// one JSON document
    #[arg(long, requires = "seconds", conflicts_with_all = ["kill_leader_at", "map", "console"])]
    print: bool,
    #[command(flatten)]
    output: OutputArgs,
}

fn seconds(text: &str) -> Result<f64, String> {
    let with_unit = parse_duration(text).map(|time| time.as_secs_f64());
    match with_unit.or_else(|_| text.parse::<f64>()) {
        Ok(seconds) if (0.0..=SECONDS_MAX).contains(&seconds) => Ok(seconds),
        _ => Err(format!(
            "expected seconds, 0 to {SECONDS_MAX}, or a time such as 2m"
        )),
    }
}

fn length(text: &str) -> Result<f64, String> {
    match seconds(text)? {
        0.0 => Err("the run must be longer than 0 seconds".to_owned()),
        seconds => Ok(seconds),
    }
}

fn speed(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(speed) if speed > 0.0 && speed <= 1_000.0 => Ok(speed),
        _ => Err("expected a number above 0, at most 1000".to_owned()),
    }
}

fn address(text: &str) -> Result<String, String> {
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    match port.parse::<u16>() {
        Ok(_) if !host.is_empty() => Ok(text.to_owned()),
        _ => Err("expected HOST:PORT, such as 127.0.0.1:9390".to_owned()),
    }
}

fn console_address(text: &str) -> Result<SocketAddr, String> {
    match text.parse::<SocketAddr>() {
        Ok(addr) if (1..=u16::MAX - 2).contains(&addr.port()) => Ok(addr),
        _ => Err(
            "expected an IP address and the first of three ports, such as 127.0.0.1:9395"
                .to_owned(),
        ),
    }
}

/// Published ports do not reach the loopback interface of a container.
fn note_unreachable_pages(options: &DemoOptions) {
    if !container::is_inside() {
        return;
    }

    if ["127.", "localhost:", "[::1]"]
        .iter()
        .any(|host| options.map.starts_with(host))
    {
        say(
            "note: to open the map from outside this container, add --map 0.0.0.0:9390 and publish 9390-9391",
        );
    }

    if options.console.is_none_or(|addr| addr.ip().is_loopback()) {
        say(
            "note: to open the web console from outside this container, add --console 0.0.0.0:9395 and publish 9395-9397",
        );
    }
}

/// Runs the demo. The exit code is 1 if the verification fails.
pub(crate) async fn run(args: DemoArgs) -> Result<(), CommandError> {
    if let (Some(kill), Some(end)) = (args.kill_leader_at, args.seconds)
        && kill >= end
    {
        let what = format!("--kill-leader-at {kill} is not within the run of {end} seconds");
        return Err(CommandError::usage(what).next(format!(
            "for example:  floe demo --seconds {end} --kill-leader-at {}",
            end / 2.0
        )));
    }
    let options = DemoOptions {
        length: args.seconds.map(Duration::from_secs_f64),
        couriers: args.couriers,
        speed: args.speed,
        seed: args.seed,
        map: args.map,
        console: args.console,
        kill_leader_at: args.kill_leader_at.map(Duration::from_secs_f64),
    };
    if args.print {
        return print_positions(&options, args.output.output);
    }

    note_unreachable_pages(&options);

    let program = std::env::current_exe()
        .map_err(|error| CommandError::failed(format!("cannot find this program: {error}")))?;
    let env = real_env()?;
    let mut signals = Signals::install()?;
    let stop = CancellationToken::new();
    let mut screen = Screen::new();
    let mut show = |snapshot: &Snapshot| screen.show(snapshot);
    let story = floe_demo::run(&env, &program, &options, stop.clone(), &mut show);
    tokio::pin!(story);
    let outcome = tokio::select! {
        outcome = &mut story => outcome,
        () = signals.next() => {
            stop.cancel();
            // On a second signal, exit without waiting for the demo to verify its results.
            tokio::select! {
                outcome = &mut story => outcome,
                () = signals.next() => return Err(CommandError::failed("interrupted")),
            }
        }
    };
    let report = outcome.map_err(|error| with_advice(&error))?;
    print(&report, args.output.output)?;
    match report.verdict {
        Verdict::Pass => Ok(()),
        Verdict::Fail => Err(CommandError::failed(
            "the demo failed: see the figures above",
        )),
    }
}

fn with_advice(error: &DemoError) -> CommandError {
    let shown = CommandError::failed(with_causes(error));
    match error {
        DemoError::Nodes(NodesError::Ended { .. } | NodesError::Prepare { .. }) => {
            let floe = program::name();
            shown.next(format!(
                "put the demo's data in another directory:  TMPDIR=DIR {floe} demo"
            ))
        }
        DemoError::Nodes(NodesError::Console { .. }) => {
            shown.next("choose another --console, or omit it")
        }
        DemoError::Map { .. } => {
            shown.next("use an address of this machine:  floe demo --map 127.0.0.1:9390")
        }
        DemoError::Nodes(NodesError::Start { .. })
        | DemoError::AppServer(_)
        | DemoError::Client(_)
        | DemoError::Interrupted => shown,
    }
}

/// One record in the output of `floe demo --print -o json`.
#[derive(Serialize)]
struct PositionRow {
    key: String,
    value: Position,
}

/// Prints one record per line in sending order, as input for other producers.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a count of positions, bounded by the arguments"
)]
fn print_positions(options: &DemoOptions, form: OutputForm) -> Result<(), CommandError> {
    let seconds = options.length.unwrap_or_default().as_secs_f64();
    let count = (seconds * options.speed * f64::from(options.couriers)) as usize;
    let mut stdout = Stdout::stream();
    let positions = Positions::new(options).take(count);
    if form == OutputForm::Json {
        let mut before: &[u8] = b"[";
        for value in positions {
            stdout.bytes(before)?;
            let key = value.key();
            stdout.json(&PositionRow { key, value })?;
            before = b",";
        }
        stdout.line(if count == 0 { "[]" } else { "]" })?;
        return stdout.flush();
    }
    for position in positions {
        let key = position.key();
        stdout.bytes(&[key.as_bytes(), b"\t", &position.to_json(), b"\n"].concat())?;
    }
    stdout.flush()
}

/// Formats an error and its causes on one line.
fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

fn print(report: &Report, form: OutputForm) -> Result<(), CommandError> {
    let mut stdout = Stdout::new();
    stdout.document(form, report, |report| {
        let verdict = match report.verdict {
            Verdict::Pass => "pass",
            Verdict::Fail => "fail",
        };
        let mut lines = vec![
            ("verdict", verdict.to_owned()),
            ("produced", report.produced.to_string()),
            ("acknowledged", report.acked.to_string()),
            ("lost", report.lost.to_string()),
            ("kills", report.kills.to_string()),
            (
                "unavailable",
                format!("{} ms at most", report.unavailable_ms_max),
            ),
        ];
        for (name, group) in &report.groups {
            let text = format!(
                "{} received, {} missing, {} duplicates, {} out of order, {} results computed, \
                 {} of them wrong",
                group.received,
                group.missing,
                group.duplicates,
                group.out_of_order,
                group.effects,
                group.effects_wrong
            );
            lines.push((*name, text));
        }
        let floe_demo::QueueReport { messages, missing, figures } = report.queue;
        let floe_demo::QueueFigures { sent, dead_letters, retries, duplicates, .. } = figures;
        lines.push(("queue", format!("{messages} messages: {sent} sent, {dead_letters} dead letters, {missing} missing; {retries} retries, {duplicates} duplicates")));
        lines
    })
}

/// The live view on stderr. It is redrawn in place on a terminal, and printed as periodic lines otherwise.
struct Screen {
    terminal: bool,
    lines: usize,
    last: Option<(Duration, u64)>,
}

/// The interval between status lines when stderr is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

impl Screen {
    fn new() -> Self {
        Self {
            terminal: std::io::stderr().is_terminal(),
            lines: 0,
            last: None,
        }
    }

    fn show(&mut self, snapshot: &Snapshot) {
        let (at, acked) = self.last.unwrap_or_default();
        let passed = snapshot.elapsed.saturating_sub(at);
        if !self.terminal && self.last.is_some() && passed < LINE_INTERVAL {
            return;
        }
        #[expect(clippy::cast_precision_loss, reason = "a rate for people")]
        let rate = match passed.as_secs_f64() {
            0.0 => 0.0,
            seconds => snapshot.acked.saturating_sub(acked) as f64 / seconds,
        };
        // Print the node's address only once, above the lines that are redrawn, so that the user can copy it.
        if let (None, Some(node)) = (self.last, snapshot.nodes.first()) {
            let server = &node.client_addr;
            say(format_args!(
                "to inject faults, run in another terminal:  floe chaos --server {server}"
            ));
            say(format_args!("web console:  http://{}", node.http_addr));
        }
        self.last = Some((snapshot.elapsed, snapshot.acked));
        if self.terminal {
            let text = snapshot.render(rate);
            if self.lines > 0 {
                draw(format_args!("\x1b[{}A\x1b[J", self.lines));
            }
            draw(&text);
            self.lines = text.lines().count();
        } else {
            if at.is_zero() {
                let nodes = snapshot.nodes.iter().map(|node| node.client_addr.as_str());
                let nodes: Vec<_> = nodes.collect();
                say(format_args!("nodes: {}", nodes.join(",")));
                say(format_args!("map  {}", snapshot.map));
            }
            say(format_args!(
                "{:>6.1} s  {} acknowledged  {rate:.0}/s",
                snapshot.elapsed.as_secs_f64(),
                snapshot.acked
            ));
        }
    }
}
