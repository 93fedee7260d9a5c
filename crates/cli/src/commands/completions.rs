//! `floe completions SHELL`.

use clap::{Args, Command};
use clap_complete::Shell;
use floe_process::failure::CommandError;

use crate::ui::output::Stdout;

/// Arguments of `floe completions`.
#[derive(Args, Debug)]
pub(crate) struct CompletionsArgs {
    /// The shell to generate the script for
    #[arg(value_enum)]
    shell: Shell,
}

/// Prints the script for the commands of `tree`.
pub(crate) fn run(args: &CompletionsArgs, mut tree: Command) -> Result<(), CommandError> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut tree, "floe", &mut script);
    let mut out = Stdout::new();
    out.bytes(&script)?;
    out.flush()
}
