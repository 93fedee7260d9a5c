//! Sets up logging to stderr, as text on a terminal and as JSON otherwise.

use std::error::Error;
use std::io::{self, IsTerminal as _};
use std::sync::atomic::{AtomicBool, Ordering};

use floe_process::failure::CommandError;
use floe_process::stderr::{self, LineKind, Stderr};
use tracing::Metadata;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::writer::MakeWriterExt as _;

/// Log filter directives that silence libraries whose messages only duplicate the node's own messages.
const QUIET: &str = "tarpc=off,openraft=off,hyper=warn,";

static HIDES_LOST_PEERS: AtomicBool = AtomicBool::new(false);

/// Starts logging with `filter`, which is a level or a list of directives. From then on, no task waits for stderr.
pub fn start(filter: &str) -> Result<(), CommandError> {
    let cannot = |error: &dyn Error| CommandError::failed(format!("cannot start logging: {error}"));
    stderr::write_in_background().map_err(|error| cannot(&error))?;

    let filter = EnvFilter::new(directives(filter));
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(LinesByKind.with_filter(is_shown));
    let started = if io::stderr().is_terminal() {
        lines.with_target(false).try_init()
    } else {
        lines.json().flatten_event(true).with_ansi(false).try_init()
    };
    started.map_err(|error| cannot(&*error))
}

/// Silences the failure detector. When a process stops a whole cluster, the last node is expected to lose its majority.
pub fn hide_lost_peers() {
    HIDES_LOST_PEERS.store(true, Ordering::Relaxed);
}

fn is_shown(line: &Metadata<'_>) -> bool {
    !(HIDES_LOST_PEERS.load(Ordering::Relaxed) && line.target().starts_with("floe_raft::liveness"))
}

/// Tells audit records from other lines.
struct LinesByKind;

impl MakeWriter<'_> for LinesByKind {
    type Writer = Stderr;

    fn make_writer(&self) -> Stderr {
        Stderr(LineKind::Log)
    }

    fn make_writer_for(&self, line: &Metadata<'_>) -> Stderr {
        match line.target() {
            "audit" => Stderr(LineKind::Audit),
            _ => self.make_writer(),
        }
    }
}

/// Lets a directive such as `floe_broker::groups=debug` name a feature without its folder.
fn directives(filter: &str) -> String {
    let features = filter.replace("floe_broker::", "floe_broker::features::");
    format!("{QUIET}{features},{filter}")
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};

    #[test]
    fn a_filter_can_name_a_feature_without_its_folder() {
        let filter = super::directives("warn,floe_broker::groups=debug,floe_broker::core=info");
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter).finish();
        tracing::subscriber::with_default(subscriber, || {
            assert!(enabled!(target: "floe_broker::features::groups", Level::DEBUG));
            assert!(enabled!(target: "floe_broker::core", Level::INFO));
            assert!(!enabled!(target: "floe_broker::features::fetch", Level::INFO));
        });
    }
}
