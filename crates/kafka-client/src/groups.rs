//! Reads the source's groups and their committed offsets.

use std::sync::Arc;

use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    DescribeGroupsRequest, FindCoordinatorRequest, ListGroupsRequest, OffsetFetchRequest,
};
use floe_model::Offset;
use futures::future::try_join_all;

use crate::{Error, Layout, Source};

/// A group at the source.
#[derive(Clone, Debug)]
pub struct SourceGroup {
    /// Its name.
    pub name: String,
    /// What it is if it is not a consumer group, such as `share`, `streams` or `connect`.
    pub other_type: Option<String>,
    state: String,
    pub(crate) coordinator: Arc<str>,
}

impl SourceGroup {
    /// Whether it is a share group.
    #[must_use]
    pub fn is_queue(&self) -> bool {
        self.other_type.as_deref() == Some("share")
    }
}

/// A group's position in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceOffset {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub index: i32,
    /// The offset and its metadata, or `None` if a transaction is about to change them.
    pub committed: Option<(Offset, String)>,
}

impl Source {
    /// Lists the groups that the user may describe.
    ///
    /// # Errors
    /// One of the brokers has not responded.
    pub async fn groups(&self, layout: &Layout) -> Result<Vec<SourceGroup>, Error> {
        let listed = try_join_all(layout.brokers.iter().map(|addr| self.groups_at(addr))).await?;
        Ok(listed.concat())
    }

    async fn groups_at(&self, addr: &Arc<str>) -> Result<Vec<SourceGroup>, Error> {
        let response = self
            .call(addr, 2..=5, &ListGroupsRequest::default())
            .await?;
        Error::check(response.error_code, "the list of groups", || {
            "Describe on the groups".to_owned()
        })?;

        let groups = response.groups.into_iter().map(|listed| SourceGroup {
            name: listed.group_id,
            other_type: [listed.group_type, listed.protocol_type]
                .map(|kind| kind.to_ascii_lowercase())
                .into_iter()
                .find(|kind| !["", "classic", "consumer"].contains(&kind.as_str())),
            state: listed.group_state,
            coordinator: Arc::clone(addr),
        });
        Ok(groups.collect())
    }

    /// Finds the coordinator of a group that need not exist. Only that broker can tell that the group is gone, because
    /// a list also lacks the groups that are moving, and those that the user may not describe.
    ///
    /// # Errors
    /// No broker has named the coordinator.
    pub async fn unlisted_group(&self, layout: &Layout, name: &str) -> Result<SourceGroup, Error> {
        let request = FindCoordinatorRequest {
            key: name.to_owned(),
            ..FindCoordinatorRequest::default()
        };
        let found = self.ask_any(layout, 0..=3, &request).await?;

        let addr = crate::layout::address(&found.host, found.port);
        let group = SourceGroup {
            name: name.to_owned(),
            other_type: None,
            state: String::new(),
            coordinator: addr.into(),
        };
        check(found.error_code, &group)?;
        Ok(group)
    }

    /// Whether the group had members when it was listed, or has them now.
    ///
    /// # Errors
    /// Its coordinator has not responded.
    pub async fn has_members(&self, group: &SourceGroup) -> Result<bool, Error> {
        // Only brokers before Kafka 2.6 list no state, and they have only classic groups.
        if !group.state.is_empty() {
            return Ok(group.state != "Empty");
        }

        let request = DescribeGroupsRequest {
            groups: vec![group.name.clone()],
            ..DescribeGroupsRequest::default()
        };
        let described = self.call(&group.coordinator, 0..=5, &request).await?.groups;

        for found in &described {
            check(found.error_code, group)?;
        }
        Ok(described.iter().any(|found| !found.members.is_empty()))
    }

    /// Reads a group's offsets. With `is_stable`, an offset that a transaction is about to change has no value.
    ///
    /// # Errors
    /// Its coordinator has not responded, or has moved.
    pub async fn offsets(
        &self,
        group: &SourceGroup,
        is_stable: bool,
    ) -> Result<Vec<SourceOffset>, Error> {
        let request = OffsetFetchRequest {
            group_id: group.name.clone(),
            topics: None,
            require_stable: is_stable,
            ..OffsetFetchRequest::default()
        };
        let response = self.call(&group.coordinator, 7..=7, &request).await?;
        if response.error_code == KafkaError::GROUP_ID_NOT_FOUND {
            return Ok(Vec::new());
        }
        check(response.error_code, group)?;

        let mut offsets = Vec::new();
        for topic in response.topics {
            for partition in topic.partitions {
                let committed = match partition.error_code {
                    KafkaError::UNSTABLE_OFFSET_COMMIT => None,
                    KafkaError::NONE if partition.committed_offset < 0 => continue,
                    code => {
                        check(code, group)?;
                        let metadata = partition.metadata.unwrap_or_default();
                        Some((Offset(partition.committed_offset), metadata))
                    }
                };
                offsets.push(SourceOffset {
                    topic: topic.name.clone(),
                    index: partition.partition_index,
                    committed,
                });
            }
        }
        Ok(offsets)
    }
}

pub(crate) fn check(code: KafkaError, group: &SourceGroup) -> Result<(), Error> {
    Error::check(code, "the offsets of a group", || {
        format!("Describe on the group {:?}", group.name)
    })
}
