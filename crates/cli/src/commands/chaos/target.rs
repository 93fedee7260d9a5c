//! The topic of a run: one that exists and was named, or one made for it.

use floe_client::{
    Admin, Error, ErrorKind, Offset, PartitionIndex, Start, TopicInfo, TopicName, TopicPartition,
};
use floe_jepsen::live::Target;

use super::ChaosArgs;
use crate::connect::connection::{Connection, topic_name};
use crate::ui::failure::CommandError;
use crate::ui::stderr::say;

const PARTITIONS: u32 = 4;
/// Records are there this much longer than the faults last: healing and reading take their time.
const RETENTION_MARGIN_MS: u64 = 600_000;

/// What is known of the topic before anything is made.
pub(super) struct Site {
    name: TopicName,
    /// Whether it has to be made, for this run only.
    pub(super) is_scratch: bool,
}

impl Site {
    /// Looks the topic up; one that would remove what the run is to find again is refused.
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
                        "there is no topic '{name}': it is made for this run"
                    ));
                }
                true
            }
            Err(error) => return Err(connection.explain(&error)),
        };
        Ok(Self { name, is_scratch })
    }

    /// Makes the topic where there is none, and has the group of the run begin at its end.
    pub(super) async fn prepare(
        self,
        run: &str,
        connection: &Connection,
    ) -> Result<Target, CommandError> {
        let admin = connection.working_admin();
        let target = self.begin(run, &admin).await;
        if let Err(error) = &target
            && self.is_scratch
            // Then somebody else made it meanwhile.
            && error.kind() != ErrorKind::AlreadyExists
        {
            // It was never used; if it cannot be removed either, the first error says why.
            drop(admin.delete_topic(self.name.as_str()).await);
        }
        target.map_err(|error| connection.explain(&error))
    }

    async fn begin(&self, run: &str, admin: &Admin) -> Result<Target, Error> {
        if self.is_scratch {
            let made = admin.create_topic(self.name.as_str());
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
        // The group begins where the run does, also in a topic with other records.
        let place = |(partition, begin): (&PartitionIndex, &Offset)| {
            let (topic, partition) = (self.name.clone(), *partition);
            (TopicPartition { topic, partition }, *begin)
        };
        let positions: Vec<_> = target.begin.iter().map(place).collect();
        admin.seek_group(run, &positions).await?;
        Ok(target)
    }
}

/// What retention removes before it is read would count as lost.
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
    let what = format!("topic '{topic}' removes records that the run is to find again, by {name}");
    Err(CommandError::usage(what).next(format!(
        "keep them for a while:  floe topic alter {topic} --set {name}=-1{here}"
    )))
}
