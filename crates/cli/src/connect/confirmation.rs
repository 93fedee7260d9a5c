//! Names the cluster before a command destroys data or opens access, and asks for confirmation.
//!
//! Invariants:
//! - The cluster is named even with `--yes`.
//! - Only a terminal can answer, so piped input never confirms anything.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use floe_process::failure::CommandError;
use floe_process::stderr::{draw, say};

use crate::arguments::ConfirmArgs;
use crate::connect::connection::Connection;

/// After this time, only the address identifies the cluster. The change may be what a struggling cluster needs.
const NAME_TIMEOUT: Duration = Duration::from_secs(2);

impl Connection {
    /// Announces an `action` such as "delete topic 'orders'", and asks if the profile has `confirm = true`.
    pub(crate) async fn confirm(
        &self,
        args: ConfirmArgs,
        action: &str,
    ) -> Result<(), CommandError> {
        let asks = self.profile.as_ref().is_some_and(|it| it.confirms);
        let yes = args.yes || !asks;
        self.confirm_always(ConfirmArgs { yes }, action).await
    }

    /// Like [`Self::confirm`], but asks whatever the profile says.
    pub(crate) async fn confirm_always(
        &self,
        args: ConfirmArgs,
        action: &str,
    ) -> Result<(), CommandError> {
        let cluster = Box::pin(self.cluster_label()).await;
        say(format_args!("{cluster}: about to {action}"));
        if args.yes {
            return Ok(());
        }

        if !io::stdin().is_terminal() {
            let what = "this change needs confirmation, but stdin is not a terminal";
            return Err(CommandError::usage(what).next("repeat the command with --yes"));
        }

        draw("continue? [y/N] ");
        let mut answer = String::new();
        match io::stdin().read_line(&mut answer) {
            Ok(_) if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") => Ok(()),
            _ => Err(CommandError::failed("cancelled; nothing was changed")),
        }
    }

    /// The cluster's name and address, and the profile that has selected it.
    pub(crate) async fn cluster_label(&self) -> String {
        let label = match self.client.admin().timeout(NAME_TIMEOUT).cluster().await {
            Ok(cluster) => format!(
                "cluster '{}' at {}",
                cluster.name.escape_debug(),
                self.server
            ),
            Err(_) => format!("the cluster at {}", self.server),
        };

        match &self.profile {
            Some(profile) => format!("{label} (profile '{}')", profile.name),
            None => label,
        }
    }
}
