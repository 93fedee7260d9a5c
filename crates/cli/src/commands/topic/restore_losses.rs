//! Says which records a topic's restore does not bring back, and which it drops with the topic that it replaces.

use floe_client::{ReplacedTopic, TopicRestoreDetails};
use floe_process::stderr::say;
use serde_json::{Value, json};

pub(super) fn say_lost(details: &TopicRestoreDetails) {
    match details.lost_offsets() {
        Some(0) if details.is_complete() => {
            say("the backup has every record that was acknowledged before the deletion");
        }
        Some(0) => {}
        Some(count) => say(format_args!(
            "{count} records are lost, because this backup lacks them, and the jobs that wrote them are not rewound"
        )),
        None => say(
            "any records that were written after the backup are lost, and the jobs that wrote them are not rewound",
        ),
    }
}

pub(super) fn say_replaced(name: &str, replaced: &ReplacedTopic, is_dry_run: bool) {
    let verb = if is_dry_run { "would drop" } else { "dropped" };
    let records = match replaced.records {
        Some(count) => format!("{count} records"),
        None => "an unknown number of records".to_owned(),
    };
    say(format_args!(
        "{verb} the existing topic '{name}' with {records}"
    ));

    if is_dry_run || replaced.records == Some(0) {
        return;
    }
    if replaced.is_backed_up {
        let id = replaced.topic_id;
        say(format_args!(
            "its final backup has them: floe topic restore {name} --topic-id {id} --as NEW_TOPIC"
        ));
    } else {
        say("it got no complete final backup, so those that no other backup has are lost");
    }
}

pub(super) fn replaced_document(replaced: &ReplacedTopic) -> Value {
    json!({
        "topic_id": replaced.topic_id.to_string(),
        "records": replaced.records,
        "backed_up": replaced.is_backed_up,
    })
}
