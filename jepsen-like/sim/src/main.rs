//! `floe-sim` runs a whole Floe cluster in one process and in virtual time, and injects faults.
//!
//! The real broker, Raft, storage and client code runs on simulated hosts. Only the network, disks, clocks and
//! randomness are simulated. Each process runs one seed, and the seed determines the whole run: the same seed
//! produces the same history in any process of the same build.

#[cfg(not(tokio_unstable))]
compile_error!(
    "floe-sim must be built with --cfg tokio_unstable, as .cargo/config.toml has it: without it \
     its runs are not deterministic"
);

mod arguments;
mod book;
mod bucket;
mod cluster;
mod machine;
mod matrix;
mod mutants;
mod nemesis;
mod net;
mod oracle;
mod plan;
mod run;
mod shrink;
mod signals;
mod summary;
mod verdict;
mod workload;

use std::error::Error;
use std::fs::File;
use std::io::{BufReader, Read as _, Write as _};
use std::path::Path;
use std::process::ExitCode;

use clap::Parser as _;
use floe_jepsen::{Verdict, check, read_history};

use crate::arguments::{Arguments, Command, Series};
use crate::plan::{NemesisPlan, Scenario};
use crate::run::Run;
use crate::summary::Summary;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    log();
    let outcome = match &arguments.command {
        Some(Command::Check { file }) => judge(file),
        Some(Command::Summary {
            first_seed,
            seeds,
            seconds,
            series,
            dir,
        }) => sum_up(dir, *first_seed..*first_seed + *seeds, *seconds, series),
        Some(Command::Mutants { table }) => {
            list_mutants(*table);
            Ok(Verdict::Valid)
        }
        Some(Command::Caught { mutant }) => caught(mutant),
        Some(Command::Matrix {
            first_seed,
            seeds,
            dir,
        }) => matrix(dir, *first_seed..*first_seed + *seeds),
        None => simulate(&arguments),
    };
    match outcome {
        Ok(verdict) => ExitCode::from(match verdict {
            Verdict::Valid => 0,
            Verdict::Invalid => 1,
            Verdict::Unknown => 5,
        }),
        Err(error) => {
            eprintln!("floe-sim: {error}");
            ExitCode::from(1)
        }
    }
}

fn simulate(arguments: &Arguments) -> Result<Verdict, Box<dyn Error>> {
    if arguments.mutant.is_some() && !arguments.control {
        return Err("no bugs are planted in this build; `scripts/jepsen mutants` makes one".into());
    }
    let mut run = Run::from_seed(arguments.seed, arguments.length(), arguments.bias());
    run.stops_at_trouble = arguments.stop_at_trouble;
    if let Some(path) = &arguments.plan {
        let file = BufReader::new(File::open(path)?);
        run.plan = serde_json::from_reader::<_, NemesisPlan>(file)?;
    }
    if let Some(entries) = arguments.series.report_limit {
        run.plan.limits.fix_report_limit(entries);
    }
    run.lying_disks = arguments.lying_disks;
    if arguments.print_plan {
        // The plan is long, so its reader may close the pipe early, and `println!` would panic.
        writeln!(
            std::io::stdout(),
            "{}",
            serde_json::to_string_pretty(&run.plan)?
        )?;
        return Ok(Verdict::Valid);
    }
    if arguments.shrink {
        let smallest = shrink::shrink(arguments, run.plan)?;
        println!("{}", serde_json::to_string_pretty(&smallest)?);
        return Ok(Verdict::Valid);
    }

    let failed = failure_printer(arguments, run.plan.scenario);
    exit_at_panic(failed.clone());
    match run.execute() {
        Ok(mut verdict) => {
            verdict.reproduce = arguments.reproduce();
            if let Some(path) = &arguments.history {
                std::fs::write(path, &verdict.history)?;
            }
            println!("{}", serde_json::to_string(&verdict)?);
            Ok(verdict.verdict)
        }
        Err(error) => {
            failed(error.to_string());
            Ok(Verdict::Invalid)
        }
    }
}

/// Returns a function that prints the result of a run that could not finish, with the given reason.
fn failure_printer(arguments: &Arguments, scenario: Scenario) -> impl Fn(String) + Clone + use<> {
    let seed = arguments.seed;
    let reproduce = arguments.reproduce();

    move |why| {
        let document = serde_json::json!({
            "seed": seed, "verdict": "invalid", "trace": null, "acked": 0, "faults": {},
            "scenario": scenario, "anomalies": {}, "troubles": [why], "doubts": [], "reproduce": reproduce,
        });
        println!("{document}");
    }
}

/// Makes a panic the result of the run. Unwinding through the hosts' runtimes could abort the process without one.
fn exit_at_panic(failed: impl Fn(String) + Send + Sync + 'static) {
    let print_panic = std::panic::take_hook();

    std::panic::set_hook(Box::new(move |panic| {
        print_panic(panic);

        let payload = panic.payload();
        let text = payload.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
        failed(format!("panic: {}", text.unwrap_or_default()));
        std::process::exit(1);
    }));
}

fn list_mutants(table: bool) {
    for mutant in mutants::MUTANTS.iter() {
        if table {
            let faults = mutant.faults.join(", ");
            println!(
                "| {} | `{}` | {} | {faults} |",
                mutant.area, mutant.name, mutant.what
            );
        } else {
            println!("{}", mutant.name);
        }
    }
}

/// Whether the document on stdin shows that the mutant was caught.
fn caught(name: &str) -> Result<Verdict, Box<dyn Error>> {
    let mut document = Vec::new();
    std::io::stdin().read_to_end(&mut document)?;
    let mutant = mutants::named(name).ok_or("no such mutant")?;
    Ok(match matrix::detection(mutant, &document) {
        Some(_) => Verdict::Valid,
        None => Verdict::Invalid,
    })
}

fn matrix(dir: &Path, seeds: std::ops::Range<u64>) -> Result<Verdict, Box<dyn Error>> {
    let matrix = matrix::Matrix::of(dir, seeds);
    println!("{}", serde_json::to_string(&matrix)?);
    Ok(if matrix.is_complete() {
        Verdict::Valid
    } else {
        Verdict::Invalid
    })
}

/// Checks a saved history. A file that cannot be parsed gets the verdict unknown.
fn judge(path: &Path) -> Result<Verdict, Box<dyn Error>> {
    let file = File::open(path).map_err(|error| error.to_string());
    let read = |file| read_history(BufReader::new(file)).map_err(|error| error.to_string());
    let history = match file.and_then(read) {
        Ok(history) => history,
        Err(error) => {
            eprintln!("floe-sim: {}: {error}", path.display());
            return Ok(Verdict::Unknown);
        }
    };
    let report = check(&history);
    println!("{}", serde_json::to_string(&report)?);
    Ok(report.verdict)
}

/// Sums up many runs.
fn sum_up(
    dir: &Path,
    seeds: std::ops::Range<u64>,
    seconds: u64,
    series: &Series,
) -> Result<Verdict, Box<dyn Error>> {
    let summary = Summary::of(dir, seeds, seconds, series);
    for command in summary.reproduce() {
        eprintln!("failed, run again: {command}");
    }
    println!("{}", serde_json::to_string(&summary)?);
    Ok(summary.verdict())
}

/// Enables logging to stderr, with virtual timestamps, if `FLOE_LOG` is set.
fn log() {
    let filter = tracing_subscriber::EnvFilter::try_from_env("FLOE_LOG")
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("off"));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .with_timer(VirtualTime)
        .init();
}

struct VirtualTime;

impl tracing_subscriber::fmt::time::FormatTime for VirtualTime {
    fn format_time(
        &self,
        to: &mut tracing_subscriber::fmt::format::Writer<'_>,
    ) -> std::fmt::Result {
        match turmoil::sim_elapsed() {
            Some(elapsed) => write!(to, "{:>9.3}", elapsed.as_secs_f64()),
            None => write!(to, "        -"),
        }
    }
}
