//! Finds the partitions that cannot have a leader until a node returns, so that a command can name them.

use std::time::Duration;

use floe_admin::offsets::is_offline;
use floe_process::failure::CommandError;

use crate::connect::connection::Connection;

/// The timeout for the requests that only improve an error message.
const HINT_TIMEOUT: Duration = Duration::from_secs(2);
/// How many partitions a message names.
const NAMED_MAX: usize = 5;

/// States that the named partitions are offline.
fn describe_offline(names: &[String]) -> String {
    let mut text = names[..names.len().min(NAMED_MAX)].join(", ");
    if names.len() > NAMED_MAX {
        text = format!("{text} and {} more", names.len() - NAMED_MAX);
    }
    format!("partitions without a leader: {text}")
}

/// Adds the offline partitions of `topic`, if there are any, to the error of a command that reads the topic.
pub(crate) async fn name_offline(
    connection: &Connection,
    topic: &str,
    shown: CommandError,
) -> CommandError {
    let admin = connection.client.admin().timeout(HINT_TIMEOUT);
    let Ok(info) = admin.describe_topic(topic).await else {
        return shown;
    };
    let Ok(cluster) = admin.cluster().await else {
        return shown;
    };
    let offline = info.partitions.iter();
    let offline = offline.filter(|partition| is_offline(partition, &cluster.nodes));
    let offline = Vec::from_iter(offline.map(|partition| partition.partition));
    if offline.is_empty() {
        return shown;
    }
    let names: Vec<String> = offline.iter().map(|at| format!("{topic}-{at}")).collect();
    let mut next = format!("find the cause:  floe doctor{}", connection.here());
    if offline.len() < info.partitions.len() {
        next.push_str(",  or read only the other partitions:  --partition N,...");
    }
    shown.at(describe_offline(&names)).next(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_of_partitions_is_shortened() {
        let names: Vec<String> = (0..7).map(|at| format!("t-{at}")).collect();
        assert!(describe_offline(&names[..1]).ends_with(": t-0"));
        assert!(describe_offline(&names).ends_with("t-3, t-4 and 2 more"));
    }
}
