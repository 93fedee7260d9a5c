//! `floe version` and `floe --version`.

use clap::Args;
use floe_client::PROTOCOL_VERSION;
use floe_journal::DIRECTORY_VERSION;

use crate::arguments::{OutputArgs, OutputForm};
use crate::ui::failure::CommandError;
use crate::ui::output::Stdout;

/// The release.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The commit that was built; `unknown` outside a git checkout.
pub(crate) const COMMIT: &str = env!("FLOE_COMMIT");

/// Arguments of `floe version`.
#[derive(Args, Debug)]
pub(crate) struct VersionArgs {
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Prints the version, the commit, and the disk and wire format versions.
pub(crate) fn print(form: OutputForm) -> Result<(), CommandError> {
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
             {PROTOCOL_VERSION})"
        ))?,
    }
    out.flush()
}
