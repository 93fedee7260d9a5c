//! Reads the source's topic settings and topic sizes.

use std::collections::BTreeMap;

use floe_kafka_codec::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeLogDirsRequest,
};
use floe_kafka_codec::{KafkaError, Request};
use floe_model::TopicName;

use crate::{Error, Layout, Source};

const TOPIC_RESOURCE: i8 = 2;
/// The origin of a value that was set for the topic itself.
const OF_TOPIC: i8 = 1;
const TOPICS_PER_REQUEST: usize = 200;

/// The effective value of a topic setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceSetting {
    /// The value.
    pub value: String,
    /// Whether it was set for the topic itself.
    pub is_own: bool,
}

impl Source {
    pub(crate) async fn ask_any<R: Request>(
        &self,
        layout: &Layout,
        versions: std::ops::RangeInclusive<i16>,
        request: &R,
    ) -> Result<R::Response, Error> {
        let mut outcome = Err(Error::Refused {
            what: "the list of brokers".to_owned(),
            code: KafkaError::LEADER_NOT_AVAILABLE,
        });

        for addr in &layout.brokers {
            outcome = self.call(addr, versions.clone(), request).await;
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    /// Returns the settings of each topic by name.
    ///
    /// # Errors
    /// No broker has responded.
    pub async fn settings(
        &self,
        layout: &Layout,
        topics: &[TopicName],
    ) -> Result<BTreeMap<String, Result<BTreeMap<String, SourceSetting>, Error>>, Error> {
        let mut found = BTreeMap::new();
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            let resource = |name: &TopicName| DescribeConfigsResource {
                resource_type: TOPIC_RESOURCE,
                resource_name: name.to_string(),
                configuration_keys: None,
            };
            let request = DescribeConfigsRequest {
                resources: topics.iter().map(resource).collect(),
                ..DescribeConfigsRequest::default()
            };

            for result in self.ask_any(layout, 1..=4, &request).await?.results {
                let name = result.resource_name;
                let checked = Error::check(result.error_code, "the settings of a topic", || {
                    format!("DescribeConfigs on the topic '{name}'")
                });
                let settings = result.configs.into_iter().filter_map(|config| {
                    let setting = SourceSetting {
                        value: config.value?,
                        is_own: config.config_source == OF_TOPIC,
                    };
                    Some((config.name, setting))
                });
                found.insert(name, checked.map(|()| settings.collect()));
            }
        }
        Ok(found)
    }

    /// Returns the size of each topic on the brokers' disks, counting the largest replica of each partition.
    ///
    /// # Errors
    /// One of the brokers has not responded.
    pub async fn sizes(&self, layout: &Layout) -> Result<BTreeMap<String, u64>, Error> {
        let mut largest = BTreeMap::<_, u64>::new();
        for addr in &layout.brokers {
            let response = self
                .call(addr, 1..=4, &DescribeLogDirsRequest { topics: None })
                .await?;
            Error::check(response.error_code, "the sizes of topics", || {
                "Describe on the cluster".to_owned()
            })?;

            for topic in response
                .results
                .into_iter()
                .flat_map(|directory| directory.topics)
            {
                for partition in topic.partitions {
                    let size = largest
                        .entry((topic.name.clone(), partition.partition_index))
                        .or_default();
                    *size = u64::try_from(partition.partition_size)
                        .unwrap_or(0)
                        .max(*size);
                }
            }
        }

        let mut sizes = BTreeMap::<_, u64>::new();
        for ((topic, _), size) in largest {
            let sum = sizes.entry(topic).or_default();
            *sum = sum.saturating_add(size);
        }
        Ok(sizes)
    }
}
