//! Reports which records `floe topic alter` makes a topic delete.
//!
//! Invariant: outside a dry run, the preview never fails, because scripts rely on the change being made.

use std::time::Duration;

use floe_client::{AlterTopicRequest, ErrorKind};
use floe_console::documents::TopicChangeEffect;
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use crate::arguments::OutputForm;
use crate::ui::output::Stdout;

/// The limit of each step of a preview that delays a change. That change may be needed to free a full disk.
pub(super) const WARNING_TIMEOUT: Duration = Duration::from_secs(3);

/// Warns and returns true if the change, which is about to be made, may delete records sooner.
pub(super) async fn warn(
    request: AlterTopicRequest,
    topic: &str,
    changes_replication: bool,
) -> bool {
    let error = match request.preview().await {
        Ok(preview) => {
            let effect = TopicChangeEffect::new(topic, &preview);
            say_loss(&effect, "will");
            return effect.removes.is_some();
        }
        Err(error) => error,
    };

    let may_succeed = match error.kind() {
        ErrorKind::Incompatible | ErrorKind::TimedOut | ErrorKind::Unavailable => true,
        // The new replication factor can make `min.insync.replicas` valid.
        ErrorKind::InvalidInput => changes_replication,
        _ => false,
    };
    if may_succeed {
        say(format_args!(
            "warning: cannot check whether this change deletes records: {error}"
        ));
    }
    may_succeed
}

/// Prints the result of `--dry-run`.
pub(super) fn print(effect: &TopicChangeEffect, form: OutputForm) -> Result<(), CommandError> {
    if effect.removes.is_none() {
        say(format_args!(
            "topic '{}' loses no records through this change",
            effect.topic
        ));
    }
    say_loss(effect, "would");
    say("dry run: nothing was changed");

    let mut out = Stdout::new();
    if form == OutputForm::Json {
        out.json(effect)?;
    }
    out.flush()
}

fn say_loss(effect: &TopicChangeEffect, modal_verb: &str) {
    let Some(removes) = &effect.removes else {
        return;
    };

    let topic = &effect.topic;
    say(match effect.loses_records {
        Some(true) => format!("warning: topic '{topic}' {modal_verb} lose {removes}"),
        Some(false) => {
            format!("topic '{topic}' {modal_verb} lose nothing yet, but later {removes}")
        }
        None => format!("warning: topic '{topic}' could not be examined, and may lose {removes}"),
    });
}
