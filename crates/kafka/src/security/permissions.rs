//! The permissions that each Kafka API requires, and the ACL checks that enforce them. The required permissions
//! are the same as in Kafka.
//!
//! Invariants:
//! - The table is exhaustive, so a new API does not compile until its permissions are defined.
//! - A handler checks permissions before it looks up any topic or group, so that a denial never
//!   reveals whether a resource exists.

use std::collections::BTreeSet;

use floe_access::{Operation, Phase, RequiredPermission, Resource, ResourceKind};
use floe_broker::api::Error;
use floe_broker::{Authorization, Denial};
use floe_kafka_codec::{ApiKey, KafkaError};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::configs::resource::ConfigResourceKind;
use crate::context::RequestContext;
use crate::dispatch::SERVED;
use crate::errors::admin::AdminError;
use crate::errors::{RequestFamily, kafka_error};

/// The permissions that an API requires.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ApiPermissions {
    /// The operation that the client must be allowed to perform on the cluster resource. If the client lacks
    /// this permission, the whole request is denied.
    cluster: Option<Operation>,
    /// The operation required on each transactional id in the request.
    transactional_id: Option<Operation>,
    /// The operation required on each group in the request.
    group: Option<Operation>,
    /// The permission required on each topic in the request.
    topic: Option<TopicPermission>,
    /// The category of the API, which determines the retriable error code to return when a denial cannot be
    /// confirmed.
    asked: RequestFamily,
    /// Additional conditions, as text for the documentation.
    notes: &'static str,
}

#[derive(Clone, Copy, Debug)]
enum TopicPermission {
    OnTopic(Operation),
    /// The client must be allowed to perform this operation either on the topic or on the cluster resource.
    OnTopicOrCluster(Operation),
    ToDelete,
}

const NOTHING: ApiPermissions = ApiPermissions {
    cluster: None,
    transactional_id: None,
    group: None,
    topic: None,
    asked: RequestFamily::Admin,
    notes: "",
};

const fn on_topic(operation: Operation, asked: RequestFamily) -> ApiPermissions {
    ApiPermissions {
        topic: Some(TopicPermission::OnTopic(operation)),
        asked,
        ..NOTHING
    }
}

const fn on_cluster(operation: Operation) -> ApiPermissions {
    ApiPermissions {
        cluster: Some(operation),
        ..NOTHING
    }
}

const fn on_group(operation: Operation) -> ApiPermissions {
    ApiPermissions {
        group: Some(operation),
        asked: RequestFamily::Group,
        ..NOTHING
    }
}

const fn on_transactional_id(operation: Operation) -> ApiPermissions {
    ApiPermissions {
        transactional_id: Some(operation),
        asked: RequestFamily::Group,
        ..NOTHING
    }
}

/// Returns the permissions that an API requires.
#[expect(clippy::too_many_lines, reason = "one table")]
fn of(api: ApiKey) -> ApiPermissions {
    use Operation as O;
    match api {
        ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => NOTHING,
        ApiKey::CreateDelegationToken
        | ApiKey::RenewDelegationToken
        | ApiKey::ExpireDelegationToken
        | ApiKey::DescribeDelegationToken => ApiPermissions {
            notes: "Always refused",
            ..NOTHING
        },
        ApiKey::DescribeCluster => ApiPermissions {
            notes: "Describe on the cluster, to see the authorized operations",
            ..NOTHING
        },
        ApiKey::Produce => ApiPermissions {
            transactional_id: Some(O::Write),
            ..on_topic(O::Write, RequestFamily::Produce)
        },
        ApiKey::Fetch => on_topic(O::Read, RequestFamily::Read),
        ApiKey::DescribeProducers => on_topic(O::Read, RequestFamily::Admin),
        ApiKey::ListOffsets | ApiKey::OffsetForLeaderEpoch => {
            on_topic(O::Describe, RequestFamily::Read)
        }
        ApiKey::DescribeTopicPartitions => on_topic(O::Describe, RequestFamily::Admin),
        ApiKey::Metadata => ApiPermissions {
            notes: "Create on the topic or the cluster, to create a missing topic",
            ..on_topic(O::Describe, RequestFamily::Read)
        },
        ApiKey::InitProducerId => ApiPermissions {
            transactional_id: Some(O::Write),
            notes: "Without a transactional id: IdempotentWrite on the cluster, or Write on any topic",
            asked: RequestFamily::Produce,
            ..NOTHING
        },
        ApiKey::AddPartitionsToTxn => ApiPermissions {
            topic: Some(TopicPermission::OnTopic(O::Write)),
            ..on_transactional_id(O::Write)
        },
        ApiKey::AddOffsetsToTxn => ApiPermissions {
            group: Some(O::Read),
            ..on_transactional_id(O::Write)
        },
        ApiKey::EndTxn => on_transactional_id(O::Write),
        ApiKey::TxnOffsetCommit => ApiPermissions {
            group: Some(O::Read),
            topic: Some(TopicPermission::OnTopic(O::Read)),
            ..on_transactional_id(O::Write)
        },
        ApiKey::DescribeTransactions => ApiPermissions {
            notes: "Describe on a topic, to see its partitions in the response",
            ..on_transactional_id(O::Describe)
        },
        ApiKey::ListTransactions => ApiPermissions {
            notes: "Other transactional ids are omitted from the list",
            ..on_transactional_id(O::Describe)
        },
        ApiKey::CreateTopics => ApiPermissions {
            topic: Some(TopicPermission::OnTopicOrCluster(O::Create)),
            notes: "DescribeConfigs on the topic, to get its settings in the response",
            ..NOTHING
        },
        ApiKey::DeleteTopics => ApiPermissions {
            topic: Some(TopicPermission::ToDelete),
            ..NOTHING
        },
        ApiKey::DeleteRecords => on_topic(O::Delete, RequestFamily::Admin),
        ApiKey::CreatePartitions => on_topic(O::Alter, RequestFamily::Admin),
        ApiKey::DescribeConfigs => ApiPermissions {
            group: Some(O::DescribeConfigs),
            notes: "DescribeConfigs on the cluster, for node settings",
            ..on_topic(O::DescribeConfigs, RequestFamily::Admin)
        },
        ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs => ApiPermissions {
            group: Some(O::AlterConfigs),
            notes: "AlterConfigs on the cluster, for node settings; to name a dead-letter topic, Write on it and Read on the group's topics",
            ..on_topic(O::AlterConfigs, RequestFamily::Admin)
        },
        ApiKey::JoinGroup | ApiKey::SyncGroup | ApiKey::Heartbeat | ApiKey::LeaveGroup => {
            on_group(O::Read)
        }
        ApiKey::ConsumerGroupHeartbeat | ApiKey::ShareGroupHeartbeat => ApiPermissions {
            group: Some(O::Read),
            ..on_topic(O::Describe, RequestFamily::Group)
        },
        ApiKey::ShareFetch | ApiKey::ShareAcknowledge => ApiPermissions {
            group: Some(O::Read),
            ..on_topic(O::Read, RequestFamily::Read)
        },
        ApiKey::OffsetCommit | ApiKey::AlterShareGroupOffsets => ApiPermissions {
            group: Some(O::Read),
            ..on_topic(O::Read, RequestFamily::Group)
        },
        ApiKey::OffsetFetch | ApiKey::DescribeShareGroupOffsets => ApiPermissions {
            group: Some(O::Describe),
            ..on_topic(O::Describe, RequestFamily::Group)
        },
        ApiKey::FindCoordinator => ApiPermissions {
            transactional_id: Some(O::Describe),
            ..on_group(O::Describe)
        },
        ApiKey::DescribeGroups => on_group(O::Describe),
        ApiKey::ConsumerGroupDescribe | ApiKey::ShareGroupDescribe => ApiPermissions {
            group: Some(O::Describe),
            ..on_topic(O::Describe, RequestFamily::Group)
        },
        ApiKey::ListGroups => ApiPermissions {
            notes: "Describe on the cluster lists all groups; otherwise, each group requires Describe",
            asked: RequestFamily::Group,
            ..NOTHING
        },
        ApiKey::DeleteGroups => on_group(O::Delete),
        ApiKey::OffsetDelete | ApiKey::DeleteShareGroupOffsets => ApiPermissions {
            group: Some(O::Delete),
            ..on_topic(O::Read, RequestFamily::Group)
        },
        ApiKey::DescribeAcls
        | ApiKey::DescribeLogDirs
        | ApiKey::DescribeQuorum
        | ApiKey::ListPartitionReassignments
        | ApiKey::DescribeUserScramCredentials => on_cluster(O::Describe),
        ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::ElectLeaders
        | ApiKey::AlterPartitionReassignments
        | ApiKey::AlterReplicaLogDirs
        | ApiKey::UpdateFeatures
        | ApiKey::UnregisterBroker => on_cluster(O::Alter),
        ApiKey::AlterUserScramCredentials => ApiPermissions {
            notes: "Users need no permission to change their own password",
            ..on_cluster(O::Alter)
        },
        ApiKey::ListConfigResources | ApiKey::DescribeClientQuotas => {
            on_cluster(O::DescribeConfigs)
        }
        ApiKey::AlterClientQuotas => on_cluster(O::AlterConfigs),
    }
}

/// Returns the Markdown table of required permissions in `docs/security-reference.md`. APIs with equal requirements
/// share a row.
#[must_use]
pub fn permissions_table() -> String {
    let mut table = "| API | on the cluster | on the transactional id | on each group | on each topic | notes |\n\
                     |---|---|---|---|---|---|\n"
        .to_owned();

    let mut listed = BTreeSet::new();
    for cells in SERVED.iter().map(|&api| table_cells(api)) {
        if !listed.insert(cells.clone()) {
            continue;
        }

        let apis = SERVED.iter().filter(|&&api| table_cells(api) == cells);
        let names: Vec<_> = apis.map(|api| format!("{api:?}")).collect();
        let row = format!("| {} | {cells} |\n", names.join(", "));
        table.push_str(&row);
    }

    table
}

/// The cells that follow an API's name in the table of permissions.
fn table_cells(api: ApiKey) -> String {
    let required = of(api);
    let topic = match required.topic {
        None => String::new(),
        Some(TopicPermission::OnTopic(operation)) => operation.name().to_owned(),
        Some(TopicPermission::OnTopicOrCluster(operation)) => {
            format!("{operation}, or {operation} on the cluster")
        }
        Some(TopicPermission::ToDelete) => {
            "Delete and Describe, or Delete on the cluster".to_owned()
        }
    };

    let name = |operation: Option<Operation>| operation.map_or("", Operation::name);
    let cluster = name(required.cluster);
    let id = name(required.transactional_id);
    let group = name(required.group);
    format!("{cluster} | {id} | {group} | {topic} | {}", required.notes)
}

/// The authorization result for the topics in one request.
pub(crate) struct AllowedTopics {
    denied: BTreeSet<String>,
    error: KafkaError,
}

impl AllowedTopics {
    fn all() -> Self {
        Self {
            denied: BTreeSet::new(),
            error: KafkaError::NONE,
        }
    }

    /// Fails if the client is not authorized for this topic, whether or not the topic exists.
    pub(crate) fn check(&self, name: &str) -> Result<(), KafkaError> {
        match self.denied.contains(name) {
            true => Err(self.error),
            false => Ok(()),
        }
    }

    /// Fails if the client is not authorized for at least one of the topics.
    pub(crate) fn are_all(&self) -> Result<(), KafkaError> {
        match self.denied.is_empty() {
            true => Ok(()),
            false => Err(self.error),
        }
    }
}

impl RequestContext {
    /// Whether access control is disabled, so that every request is allowed.
    pub(crate) fn is_open(&self) -> bool {
        self.broker().access_phase() == Some(Phase::Open)
    }

    /// Checks the permission that an API requires on the cluster.
    pub(crate) async fn may_use(&self, api: ApiKey) -> Result<(), KafkaError> {
        let required = of(api);
        let asked = match (required.cluster, api) {
            _ if self.is_open() => return Ok(()),
            (Some(operation), _) => vec![RequiredPermission::On(operation, Resource::Cluster)],
            (None, ApiKey::InitProducerId) => vec![
                RequiredPermission::On(Operation::IdempotentWrite, Resource::Cluster),
                RequiredPermission::OnAny(Operation::Write, ResourceKind::Topic),
            ],
            (None, _) => return Ok(()),
        };
        let authorized = self.broker().authorize_one(&self.principal, &asked).await;
        authorized.map_err(|denial| refusal(&denial, ResourceKind::Cluster, required.asked))
    }

    /// Checks the permission that an API requires on a group.
    pub(crate) async fn may_use_group(&self, api: ApiKey, group: &str) -> Result<(), KafkaError> {
        let required = of(api);
        let Some(operation) = required.group.filter(|_| !self.is_open()) else {
            return Ok(());
        };
        let group = Resource::Group(group);
        let authorized = self
            .broker()
            .authorize(&self.principal, operation, group)
            .await;
        authorized.map_err(|denial| refusal(&denial, ResourceKind::Group, required.asked))
    }

    /// Checks the permission that an API requires on a transactional id. A denial that cannot be confirmed fails with
    /// `COORDINATOR_NOT_AVAILABLE`.
    pub(crate) async fn may_use_transactional_id(
        &self,
        api: ApiKey,
        id: &str,
    ) -> Result<(), KafkaError> {
        let Some(operation) = of(api).transactional_id.filter(|_| !self.is_open()) else {
            return Ok(());
        };
        let id = Resource::TransactionalId(id);
        let authorized = self
            .broker()
            .authorize(&self.principal, operation, id)
            .await;
        authorized.map_err(|denial| refusal(&denial, id.kind(), RequestFamily::Group))
    }

    /// Whether this node's current ACLs allow writing with a transactional id. A denial may be stale, and must be
    /// confirmed with [`may_use_transactional_id`](Self::may_use_transactional_id).
    pub(crate) fn may_write_transactional_id_for_now(&self, id: &str) -> bool {
        let permission = RequiredPermission::On(Operation::Write, Resource::TransactionalId(id));
        self.is_open() || self.broker().allows_for_now(&self.principal, permission)
    }

    /// Whether a transactional id is visible to the client in listings.
    pub(crate) fn sees_transactional_id(&self, id: &str) -> bool {
        let id = Resource::TransactionalId(id);
        self.is_open() || self.broker().sees(&self.principal, Operation::Describe, id)
    }

    /// Checks the permission that an API requires on each topic in a request.
    pub(crate) fn may_use_topics<'a>(
        &'a self,
        api: ApiKey,
        names: impl IntoIterator<Item = &'a str>,
    ) -> BoxFuture<'a, AllowedTopics> {
        if self.is_open() {
            return std::future::ready(AllowedTopics::all()).boxed();
        }
        let names: BTreeSet<&str> = names.into_iter().collect();
        self.authorize_topics(of(api), names).boxed()
    }

    /// Whether this node's current ACLs allow writing to a topic. A denial may be stale, and must
    /// be confirmed with [`may_use_topics`](Self::may_use_topics).
    pub(crate) fn may_write_for_now(&self, topic: &str) -> bool {
        let permission = RequiredPermission::On(Operation::Write, Resource::Topic(topic));
        self.is_open() || self.broker().allows_for_now(&self.principal, permission)
    }

    /// Checks the permission to describe or alter the configuration of a resource.
    pub(crate) async fn may_configure(
        &self,
        api: ApiKey,
        kind: ConfigResourceKind,
        name: &str,
    ) -> Result<(), AdminError> {
        let operation = match api {
            ApiKey::DescribeConfigs => Operation::DescribeConfigs,
            _ => Operation::AlterConfigs,
        };
        let resource = match kind {
            _ if self.is_open() => return Ok(()),
            ConfigResourceKind::Topic => Resource::Topic(name),
            ConfigResourceKind::Group => Resource::Group(name),
            ConfigResourceKind::Broker
            | ConfigResourceKind::BrokerLogger
            | ConfigResourceKind::ClientMetrics => Resource::Cluster,
        };
        let authorized = self
            .broker()
            .authorize(&self.principal, operation, resource)
            .await;
        authorized.map_err(|denial| denied(refusal(&denial, resource.kind(), RequestFamily::Admin)))
    }

    /// Checks the permission to create a missing topic automatically.
    pub(crate) async fn may_create_topic(&self, name: &str) -> Result<(), KafkaError> {
        if self.is_open() {
            return Ok(());
        }
        let required = ApiPermissions {
            topic: Some(TopicPermission::OnTopicOrCluster(Operation::Create)),
            ..of(ApiKey::Metadata)
        };
        self.authorize_topics(required, BTreeSet::from([name]))
            .await
            .are_all()
    }

    async fn authorize_topics(
        &self,
        required: ApiPermissions,
        names: BTreeSet<&str>,
    ) -> AllowedTopics {
        // A handler has a bug if it checks topics for an API that defines no topic permission. Fail closed in
        // that case, by requiring `ClusterAction` on the topic.
        let permission = required.topic;
        let permission = permission.unwrap_or(TopicPermission::OnTopic(Operation::ClusterAction));
        let asked = names.iter().map(|&name| match permission {
            TopicPermission::OnTopic(operation) => {
                RequiredPermission::On(operation, Resource::Topic(name))
            }
            TopicPermission::OnTopicOrCluster(operation) => {
                RequiredPermission::OnResourceOrCluster(operation, Resource::Topic(name))
            }
            TopicPermission::ToDelete => RequiredPermission::DeleteTopic(name),
        });
        let asked: Vec<_> = asked.collect();

        match self.broker().authorize_each(&self.principal, &asked).await {
            Authorization::All => AllowedTopics::all(),
            Authorization::Some {
                are_met,
                is_certain,
            } => {
                let outcomes = names.into_iter().zip(are_met);
                let denied = outcomes.filter(|(_, is_met)| !is_met);
                AllowedTopics {
                    denied: denied.map(|(name, _)| name.to_owned()).collect(),
                    error: if is_certain {
                        KafkaError::TOPIC_AUTHORIZATION_FAILED
                    } else {
                        kafka_error(&Error::NotController(None), required.asked)
                    },
                }
            }
        }
    }

    /// Whether a topic is visible to the client in listings.
    pub(crate) fn sees_topic(&self, name: &str) -> bool {
        let topic = Resource::Topic(name);
        self.is_open()
            || self
                .broker()
                .sees(&self.principal, Operation::Describe, topic)
    }
}

/// Returns Kafka's error code for a denied request. If the controller has not confirmed that this node's ACLs
/// are up to date, the code is a retriable error instead of an authorization error.
fn refusal(denial: &Denial, kind: ResourceKind, asked: RequestFamily) -> KafkaError {
    match kind {
        _ if !denial.is_certain => kafka_error(&Error::NotController(None), asked),
        ResourceKind::Topic => KafkaError::TOPIC_AUTHORIZATION_FAILED,
        ResourceKind::Group => KafkaError::GROUP_AUTHORIZATION_FAILED,
        ResourceKind::Cluster => KafkaError::CLUSTER_AUTHORIZATION_FAILED,
        ResourceKind::TransactionalId => KafkaError::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    }
}

/// Pairs an authorization error code with Kafka's standard message.
pub(crate) fn denied(code: KafkaError) -> AdminError {
    let text = match code {
        KafkaError::TOPIC_AUTHORIZATION_FAILED => "Topic authorization failed.",
        KafkaError::GROUP_AUTHORIZATION_FAILED => "Group authorization failed.",
        KafkaError::CLUSTER_AUTHORIZATION_FAILED => "Cluster authorization failed.",
        _ => "this node cannot confirm that its ACLs are current; try again",
    };
    AdminError::new(code, text)
}
