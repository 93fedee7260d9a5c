//! The topic of a chaos run, which either exists already or is created for the run.

use floe_client::{
    Admin, Error, ErrorKind, Offset, PartitionIndex, Start, TopicInfo, TopicName, TopicPartition,
};
use floe_jepsen::live::Target;
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use super::ChaosArgs;
use crate::commands::topic::protection;
use crate::connect::connection::{Connection, topic_name};

const PARTITIONS: u32 = 4;
/// The topic must retain records for the length of the fault injection plus this margin, which leaves time for the
/// cluster to recover and for the final read of the topic.
const RETENTION_MARGIN_MS: u64 = 600_000;

/// The name of the topic, and whether it exists before the run.
pub(super) struct TestTopic {
    name: TopicName,
    /// Whether the topic must be created for this run, and deleted afterwards.
    pub(super) is_scratch: bool,
}

impl TestTopic {
    /// Looks up the topic, and refuses it if its retention could delete records during the run.
    pub(super) async fn find(
        args: &ChaosArgs,
        run: &str,
        connection: &Connection,
    ) -> Result<Self, CommandError> {
        let name = args.topic.as_deref().unwrap_or(run);
        let name = topic_name(name, &connection.server)?;
        let admin = connection.working_admin();
        let is_scratch = match admin.describe_topic(name.as_str()).await {
            Ok(info) => {
                check_retention(&info, args.seconds, &connection.here())?;
                false
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                if args.topic.is_some() {
                    say(format_args!(
                        "topic '{name}' does not exist, so it is created for this run"
                    ));
                }
                true
            }
            Err(error) => return Err(connection.explain(&error)),
        };
        Ok(Self { name, is_scratch })
    }

    /// Creates the topic if necessary, and sets the committed offsets of the run's consumer group to the topic's end
    /// offsets.
    pub(super) async fn prepare(
        self,
        run: &str,
        connection: &Connection,
    ) -> Result<Target, CommandError> {
        let admin = connection.working_admin();
        let target = self.begin(run, &admin).await;
        if let Err(error) = &target
            && self.is_scratch
            // If the topic already exists, another client created it, so this run must not delete it.
            && error.kind() != ErrorKind::AlreadyExists
        {
            // The setup failed, so delete the new topic, which is still empty. If the deletion fails too, only the
            // original error is reported.
            drop(admin.delete_topic(self.name.as_str()).await);
        }
        target.map_err(|error| connection.explain(&error))
    }

    async fn begin(&self, run: &str, admin: &Admin) -> Result<Target, Error> {
        if self.is_scratch {
            let made = admin.create_topic(self.name.as_str());
            let made = Box::pin(protection::exempt(admin, made)).await;
            made.partitions(PARTITIONS).send().await?;
        }
        let ends = admin.offsets(self.name.as_str(), Start::End).await?;
        let target = Target {
            topic: self.name.to_string(),
            is_scratch: self.is_scratch,
            begin: ends
                .into_iter()
                .map(|(partition, end)| (partition, end.unwrap_or(Offset::ZERO)))
                .collect(),
        };
        // The group must skip records that the topic held before this run.
        let place = |(partition, begin): (&PartitionIndex, &Offset)| {
            let (topic, partition) = (self.name.clone(), *partition);
            (TopicPartition { topic, partition }, *begin)
        };
        let positions: Vec<_> = target.begin.iter().map(place).collect();
        admin.seek_group(run, &positions).await?;
        Ok(target)
    }
}

/// Refuses a topic whose retention settings could delete records before the run ends, because the deleted records
/// would be reported as lost.
fn check_retention(topic: &TopicInfo, seconds: u64, here: &str) -> Result<(), CommandError> {
    let set = |name| topic.configs.get(name)?.parse::<u64>().ok();
    let needed_ms = (seconds * 1000).saturating_add(RETENTION_MARGIN_MS);
    let name = if set("retention.ms").is_some_and(|kept_ms| kept_ms < needed_ms) {
        "retention.ms"
    } else if set("retention.bytes").is_some() {
        "retention.bytes"
    } else {
        return Ok(());
    };
    let topic = &topic.name;
    let what = format!("{name} of topic '{topic}' could delete records before they are verified");
    Err(CommandError::usage(what).next(format!(
        "remove the limit for this run:  floe topic alter {topic} --set {name}=-1{here}"
    )))
}
