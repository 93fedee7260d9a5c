//! Reads how far the source has gone beyond the cutover offsets. Only it has those records, which are *stranded*.
//!
//! Invariant: if the source does not report the end of a partition that was cut over, a problem says so.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_kafka_client::Layout;
use floe_metadata::State;
use floe_model::{MirrorName, TopicId};

use super::Mirroring;
use super::peers::reason;
use super::plan::{SourceEnds, each_end, listed, partition_name};
use crate::error::Error;

/// Long enough to connect to another region, and well within the time that a client waits for a status.
const READ_TIME: Duration = Duration::from_secs(2);
/// A client that polls the status does not read the source's metadata each time.
const LAYOUT_AGE_MAX: Duration = Duration::from_secs(1);
const UNKNOWN: &str = "records beyond the cutover may be unreported";

/// The source's current high watermarks in the topics that were cut over.
#[derive(Default)]
pub(super) struct StrandedEnds {
    pub(super) ends: SourceEnds,
    /// Says which are unknown.
    pub(super) problem: Option<String>,
}

fn cut_over(state: &State, name: &MirrorName) -> BTreeSet<TopicId> {
    state
        .mirrored_topics(name)
        .filter(|(_, record)| record.is_promoted())
        .map(|(topic, _)| topic.topic_id)
        .collect()
}

impl Mirroring {
    /// Asks the source itself, because the controller's notes can be from before its outage.
    pub(super) async fn stranded_ends(&self, state: &State, name: &MirrorName) -> StrandedEnds {
        let topics = cut_over(state, name);
        if topics.is_empty() {
            return StrandedEnds::default();
        }

        let read = async {
            let link = self.link(name)?;
            let layout = link.layout(state, LAYOUT_AGE_MAX).await?;
            let ends = link.ends(state, &layout, |id| topics.contains(id)).await;
            let problem = unanswered(state, name, &layout, &ends);
            Ok::<_, Error>(StrandedEnds { ends, problem })
        };

        match tokio::time::timeout(READ_TIME, Box::pin(read)).await {
            Ok(Ok(found)) => found,
            Ok(Err(_)) | Err(_) => StrandedEnds {
                ends: SourceEnds::new(),
                problem: Some(format!("{UNKNOWN}, because the source cannot be read")),
            },
        }
    }
}

/// Names the partitions that were cut over, and for which `ends` lacks an answer.
pub(super) fn unanswered(
    state: &State,
    name: &MirrorName,
    layout: &Layout,
    ends: &SourceEnds,
) -> Option<String> {
    let topics = cut_over(state, name);
    let mut places = Vec::new();

    for topic in topics.iter().filter_map(|id| state.topic(id)) {
        if layout.unusable.contains_key(topic.name.as_str()) {
            places.push(topic.name.to_string());
        }
    }
    for (key, end) in each_end(ends) {
        if end.is_none() && topics.contains(&key.topic_id) {
            places.push(partition_name(state, key));
        }
    }

    if places.is_empty() {
        return None;
    }
    Some(format!(
        "{UNKNOWN}, because the source has not answered for {}",
        listed(places)
    ))
}

/// Why the source cannot be read, and what that means after a cutover.
pub(super) fn with_consequence(state: &State, name: &MirrorName, error: &Error) -> String {
    if cut_over(state, name).is_empty() {
        return reason(error);
    }
    format!("{}; {UNKNOWN}", reason(error))
}
