//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::mutants;
use crate::plan::{Bias, Scenario};

/// Run a whole Floe cluster in one process and in virtual time, and inject faults.
#[derive(Debug, Parser)]
#[command(name = "floe-sim", args_conflicts_with_subcommands = true)]
pub struct Arguments {
    /// A command to run instead of a simulation.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// The seed, which determines the whole run.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// The length of the fault phase, in simulated seconds.
    #[arg(long, default_value_t = 30)]
    pub seconds: u64,
    /// The options of the seed's series.
    #[command(flatten)]
    pub series: Series,
    /// Read the fault plan from this file instead of deriving it from the seed.
    #[arg(long)]
    pub plan: Option<PathBuf>,
    /// Print the seed's fault plan and exit.
    #[arg(long)]
    pub print_plan: bool,
    /// Enable this planted bug, and prefer the faults that expose it.
    #[arg(long, value_parser = mutant_name)]
    pub mutant: Option<String>,
    /// Use the faults of `--mutant` without enabling the bug. A seed that fails this way says nothing about the
    /// bug.
    #[arg(long, requires = "mutant")]
    pub control: bool,
    /// Stop at the first violation that is detected during the run.
    #[arg(long)]
    pub stop_at_trouble: bool,
    /// Print the smallest subset of the faults with which the run still fails.
    #[arg(long)]
    pub shrink: bool,
    /// Write the history to this file.
    #[arg(long)]
    pub history: Option<PathBuf>,
    /// Make all disks lose synced data in a power cut. The verdict must be invalid, which shows that the
    /// harness detects lost acknowledged writes.
    #[arg(long)]
    pub lying_disks: bool,
    /// The output format.
    #[arg(short, long, value_enum, default_value_t = Output::Json)]
    pub output: Output,
}

/// The options that all seeds of a series share.
#[derive(Args, Debug)]
pub struct Series {
    /// The scenarios, separated by commas. Consecutive seeds take them in turn.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Scenario::DEFAULT.to_vec())]
    scenarios: Vec<Scenario>,
    /// Let every leader commit this many entries directly before it reports them, whatever the plan says.
    #[arg(long, value_name = "N")]
    pub report_limit: Option<u64>,
}

impl Series {
    /// The scenario of a seed.
    fn scenario_of(&self, seed: u64) -> Scenario {
        let turn = usize::try_from(seed % self.scenarios.len() as u64).unwrap_or(0);
        self.scenarios[turn]
    }

    /// The command that runs a seed again.
    pub fn reproduce(&self, seed: u64, seconds: u64) -> String {
        let scenario = self.scenario_of(seed).name();
        let limit = self.report_limit_option();
        format!(
            "scripts/jepsen sim --seeds 1 --first-seed {seed} --seconds {seconds} --scenarios {scenario}{limit} -o json"
        )
    }

    fn report_limit_option(&self) -> String {
        let option = self.report_limit.map(|it| format!(" --report-limit {it}"));
        option.unwrap_or_default()
    }
}

/// The commands other than a simulation.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Check a saved history.
    Check {
        /// The history.
        file: PathBuf,
    },
    /// List the planted bugs, one name per line.
    Mutants {
        /// Print a table with the area and description of each.
        #[arg(long)]
        table: bool,
    },
    /// Exit with 0 if the result on stdin shows that the planted bug was caught.
    Caught {
        /// The mutant.
        #[arg(value_parser = mutant_name)]
        mutant: String,
    },
    /// Report which seed caught each planted bug.
    Matrix {
        /// The first seed.
        #[arg(long)]
        first_seed: u64,
        /// The maximum number of seeds.
        #[arg(long)]
        seeds: u64,
        /// The directory with the results, `MUTANT.SEED.json`.
        dir: PathBuf,
    },
    /// Summarize the results of several runs.
    Summary {
        /// The first seed.
        #[arg(long)]
        first_seed: u64,
        /// The number of seeds.
        #[arg(long)]
        seeds: u64,
        /// The length of each fault phase, in simulated seconds.
        #[arg(long)]
        seconds: u64,
        /// The options of the runs.
        #[command(flatten)]
        series: Series,
        /// The directory with the results, `SEED.json`.
        dir: PathBuf,
    },
}

/// Formats of the verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// One JSON document.
    Json,
}

fn mutant_name(name: &str) -> Result<String, String> {
    match mutants::named(name) {
        Some(mutant) => Ok(mutant.name.to_owned()),
        None => Err("no such mutant: see `floe-sim mutants`".to_owned()),
    }
}

impl Arguments {
    /// What the plan prefers. A planted bug names either its scenario or its kinds of faults.
    pub fn bias(&self) -> Bias {
        let Some(mutant) = self.mutant.as_deref().and_then(mutants::named) else {
            return Bias {
                faults: &[],
                scenario: self.series.scenario_of(self.seed),
            };
        };
        match mutant
            .faults
            .first()
            .map(|name| Scenario::from_str(name, false))
        {
            Some(Ok(scenario)) => Bias {
                faults: &[],
                scenario,
            },
            _ => Bias {
                faults: &mutant.faults,
                scenario: Scenario::Ordinary,
            },
        }
    }

    /// How long faults happen.
    pub fn length(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    /// The command that runs this again.
    pub fn reproduce(&self) -> String {
        let mut command = self.series.reproduce(self.seed, self.seconds);
        if let Some(mutant) = &self.mutant {
            let (seed, seconds) = (self.seed, self.seconds);
            let limit = self.series.report_limit_option();
            command = format!(
                "floe-sim-planted --mutant {mutant} --seed {seed} --seconds {seconds}{limit}"
            );
        }
        match &self.plan {
            Some(plan) => format!("{command} --plan {}", plan.display()),
            None => command,
        }
    }
}
