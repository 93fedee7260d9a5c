//! Waits for the file with the advertised Kafka address. A container engine assigns a published port only when the
//! container starts, so the address cannot be on the command line.
//!
//! Invariant: only a complete line is used, because a partly written file could name the wrong port.

use std::path::Path;
use std::time::Duration;

use floe_env::Env;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_server::config::value::split_address;

use super::POLL_INTERVAL;

const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// Returns the address in `file`, once the file has one.
pub(super) async fn wait_for(file: &Path, env: &Env) -> Result<String, CommandError> {
    let name = file.display();
    say(format_args!(
        "waiting until {name} contains HOST:PORT and a newline"
    ));
    let deadline = env.clock.now().saturating_add(WAIT_LIMIT);
    loop {
        let problem = match std::fs::read_to_string(file) {
            Ok(text) if text.ends_with('\n') => return address(file, &text),
            Ok(_) => "it does not end with a newline".to_owned(),
            Err(error) => error.to_string(),
        };
        if env.clock.now() >= deadline {
            let what = format!("cannot read the advertised address in {name}: {problem}");
            return Err(CommandError::failed(what));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn address(file: &Path, text: &str) -> Result<String, CommandError> {
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.contains(['/', ',', ' ', '\n']) || split_address(text).is_none() {
        let what = format!(
            "{} must contain one HOST:PORT, such as localhost:32768",
            file.display()
        );
        return Err(CommandError::usage(what));
    }
    Ok(text.to_owned())
}
