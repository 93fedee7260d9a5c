//! `floe version` and `floe --version`.

use clap::Args;
use floe_client::PROTOCOL_VERSION;
use floe_journal::DIRECTORY_VERSION;
use floe_process::failure::CommandError;
use floe_server::version::{COMMIT, VERSION, is_experiment};

use crate::arguments::{OutputArgs, OutputForm};
use crate::ui::output::Stdout;

/// Arguments of `floe version`.
#[derive(Args, Debug)]
pub(crate) struct VersionArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Prints the version, the commit, and the disk and wire format versions.
pub(crate) fn print(form: OutputForm) -> Result<(), CommandError> {
    // The benchmarks' reports repeat this line, and `scripts/bench` looks for these words.
    let label = if is_experiment() {
        ", experiment build"
    } else {
        ""
    };

    let mut out = Stdout::new();
    match form {
        OutputForm::Json => out.json(&serde_json::json!({
            "version": VERSION,
            "commit": COMMIT,
            "disk_format": DIRECTORY_VERSION,
            "wire_format": PROTOCOL_VERSION,
        }))?,
        OutputForm::Table => out.line(&format!(
            "floe {VERSION} (commit {COMMIT}, disk format {DIRECTORY_VERSION}, wire format \
             {PROTOCOL_VERSION}{label})"
        ))?,
    }
    out.flush()
}
