//! Reads the settings and start offsets of the source's share groups.

use std::collections::BTreeMap;

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeShareGroupOffsetsRequest,
    ShareOffsetsGroupQuery,
};
use floe_model::Offset;

use crate::groups::check;
use crate::{Error, Source, SourceGroup, SourceSetting};

const GROUP_RESOURCE: i8 = 32;
/// The origin of a value that was set for the group itself.
const OF_GROUP: i8 = 8;

/// A share group's position in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueStart {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub index: i32,
    /// All earlier records are finished. It is 0 if the group has not started in the partition.
    pub offset: Result<Offset, Error>,
    /// Whether all records up to the high watermark are finished, which Kafka has reported since version 4.2.
    pub is_drained: bool,
}

impl Source {
    /// Reads the start offsets of a share group. A group that does not exist has none.
    ///
    /// # Errors
    /// Its coordinator has not responded, has moved, or is older than Kafka 4.1.
    pub async fn queue_starts(&self, group: &SourceGroup) -> Result<Vec<QueueStart>, Error> {
        let query = ShareOffsetsGroupQuery {
            group_id: group.name.clone(),
            topics: None,
        };
        let request = DescribeShareGroupOffsetsRequest {
            groups: vec![query],
        };
        let response = self.call(&group.coordinator, 0..=1, &request).await?;

        let mut starts = Vec::new();
        for described in response.groups {
            if described.error_code != KafkaError::GROUP_ID_NOT_FOUND {
                check(described.error_code, group)?;
            }

            for topic in described.topics {
                starts.extend(topic.partitions.iter().map(|partition| {
                    QueueStart {
                        topic: topic.topic_name.clone(),
                        index: partition.partition_index,
                        is_drained: partition.error_code == KafkaError::NONE
                            && partition.start_offset >= 0
                            && partition.lag == 0,
                        offset: check(partition.error_code, group)
                            .map(|()| Offset(partition.start_offset.max(0))),
                    }
                }));
            }
        }
        Ok(starts)
    }

    /// Reads the effective settings of a group, by name.
    ///
    /// # Errors
    /// Its coordinator has not responded, or the user lacks DescribeConfigs on the group.
    pub async fn queue_settings(
        &self,
        group: &SourceGroup,
    ) -> Result<BTreeMap<String, SourceSetting>, Error> {
        let resource = DescribeConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: group.name.clone(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest {
            resources: vec![resource],
            ..DescribeConfigsRequest::default()
        };
        let response = self.call(&group.coordinator, 1..=4, &request).await?;

        let mut settings = BTreeMap::new();
        for result in response.results {
            Error::check(result.error_code, "the settings of a group", || {
                format!("DescribeConfigs on the group {:?}", group.name)
            })?;

            for config in result.configs {
                let is_own = config.config_source == OF_GROUP;
                if let Some(value) = config.value {
                    settings.insert(config.name, SourceSetting { value, is_own });
                }
            }
        }
        Ok(settings)
    }
}
