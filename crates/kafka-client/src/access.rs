//! Reads the source's ACLs, users and quotas, and what it does with a resource that has no ACL.

use floe_access::{Acl, Operation, QuotaEntity, QuotaKey, QuotaName, QuotaRate};
use floe_kafka_codec::messages::{
    AclCreation, ClientQuotaEntity, ClientQuotaValue, DescribeAclsRequest,
    DescribeClientQuotasRequest, DescribeConfigsRequest, DescribeConfigsResource,
    DescribeUserScramCredentialsRequest, MetadataRequest,
};
use floe_kafka_codec::{KafkaError, acl};

use crate::{Error, Layout, Source};

const ANY: i8 = 1;
const BROKER_RESOURCE: i8 = 4;
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
/// The authorized operations of a broker that does not report them.
const NOT_REPORTED: i32 = i32::MIN;

/// An ACL of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceAcl {
    /// Floe can have the same one.
    Valid(Acl),
    /// Floe would refuse it.
    Refused {
        /// The ACL and the reason.
        text: String,
        /// What it could apply to, unless no resource of Floe can match it.
        scope: Option<acl::Scope>,
    },
}

impl From<&AclCreation> for SourceAcl {
    fn from(creation: &AclCreation) -> Self {
        match acl::rule(creation) {
            Ok(acl) => Self::Valid(acl),
            Err(error) => Self::Refused {
                text: format!(
                    "the ACL of {:?} for {:?}: {}",
                    creation.principal,
                    creation.resource_name,
                    error.to_string().replace(char::is_control, " ")
                ),
                scope: acl::scope(creation),
            },
        }
    }
}

/// A quota of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceQuota {
    /// Floe can have the same one.
    Valid(QuotaEntity, QuotaKey, QuotaRate),
    /// Floe has no such quota. The text describes it.
    Unsupported(String),
}

/// What the brokers' settings reveal of `allow.everyone.if.no.acl.found`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultAccess {
    /// It is true.
    Allowed,
    /// It is false.
    Denied,
    /// It is set. Kafka hides the values of its authorizer's settings.
    Hidden,
    /// It is not listed, or the settings cannot be read.
    Unknown,
}

/// What the source's user may do on the cluster. Asking for it keeps denials out of the source's audit log.
#[derive(Clone, Copy, Debug)]
pub struct ClusterPermissions(i32);

impl ClusterPermissions {
    /// Whether the operation is known to be denied.
    #[must_use]
    pub fn lacks(self, operation: Operation) -> bool {
        self.0 != NOT_REPORTED && self.0 & acl::operation_bit(operation) == 0
    }
}

fn without_topics() -> MetadataRequest {
    MetadataRequest {
        topics: Some(Vec::new()),
        allow_auto_topic_creation: false,
        ..MetadataRequest::default()
    }
}

impl Source {
    /// Returns all ACLs, or `None` if the source has no authorizer.
    ///
    /// # Errors
    /// No broker has responded, or the user may not describe the cluster.
    pub async fn acls(&self, layout: &Layout) -> Result<Option<Vec<SourceAcl>>, Error> {
        let request = DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };
        let response = self.ask_any(layout, 1..=3, &request).await?;
        if response.error_code == KafkaError::SECURITY_DISABLED {
            return Ok(None);
        }
        Error::check(response.error_code, "the list of ACLs", || {
            "Describe on the cluster".to_owned()
        })?;

        let mut acls = Vec::new();
        for resource in response.resources {
            for entry in resource.acls {
                acls.push(SourceAcl::from(&AclCreation {
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name.clone(),
                    resource_pattern_type: resource.pattern_type,
                    principal: entry.principal,
                    host: entry.host,
                    operation: entry.operation,
                    permission_type: entry.permission_type,
                }));
            }
        }
        Ok(Some(acls))
    }

    /// Returns the permissions of the source's user, as far as the source reports them.
    pub async fn cluster_permissions(&self, layout: &Layout) -> ClusterPermissions {
        let request = MetadataRequest {
            include_cluster_authorized_operations: true,
            ..without_topics()
        };

        let response = self.ask_any(layout, 8..=10, &request).await;
        ClusterPermissions(response.map_or(NOT_REPORTED, |it| it.cluster_authorized_operations))
    }

    /// Reads the setting from one broker, which requires DescribeConfigs on the cluster.
    ///
    /// # Errors
    /// The broker has not responded.
    pub async fn default_access(&self, layout: &Layout) -> Result<DefaultAccess, Error> {
        let cluster = self.ask_any(layout, 7..=12, &without_topics()).await?;
        let Some(broker) = cluster.brokers.first() else {
            return Ok(DefaultAccess::Unknown);
        };

        // A broker describes only itself.
        let addr = crate::layout::address(&broker.host, broker.port);
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: BROKER_RESOURCE,
                resource_name: broker.node_id.to_string(),
                configuration_keys: Some(vec![ALLOW_EVERYONE.to_owned()]),
            }],
            ..DescribeConfigsRequest::default()
        };
        let response = self.call(&addr, 1..=4, &request).await?;

        let mut settings = response.results.into_iter().flat_map(|it| it.configs);
        let Some(setting) = settings.find(|it| it.name == ALLOW_EVERYONE) else {
            return Ok(DefaultAccess::Unknown);
        };
        Ok(match setting.value {
            None => DefaultAccess::Hidden,
            Some(value) if value.trim().eq_ignore_ascii_case("true") => DefaultAccess::Allowed,
            Some(_) => DefaultAccess::Denied,
        })
    }

    /// Returns the users that have a SCRAM password.
    ///
    /// # Errors
    /// No broker has responded, the source is older than Kafka 2.7, or the user may not describe the cluster.
    pub async fn users(&self, layout: &Layout) -> Result<Vec<String>, Error> {
        let request = DescribeUserScramCredentialsRequest { users: None };
        let response = self.ask_any(layout, 0..=0, &request).await?;
        if response.error_code != KafkaError::SECURITY_DISABLED {
            Error::check(response.error_code, "the list of users", || {
                "Describe on the cluster".to_owned()
            })?;
        }

        let results = response.results.into_iter();
        let with_password = results.filter(|it| !it.credential_infos.is_empty());
        Ok(with_password.map(|it| it.user).collect())
    }

    /// Returns all quotas.
    ///
    /// # Errors
    /// No broker has responded, the source is older than Kafka 2.6, or the user lacks DescribeConfigs on the cluster.
    pub async fn quotas(&self, layout: &Layout) -> Result<Vec<SourceQuota>, Error> {
        let permission = || "DescribeConfigs on the cluster".to_owned();
        let permissions = self.cluster_permissions(layout).await;
        if permissions.lacks(Operation::DescribeConfigs) {
            return Err(Error::Denied(permission()));
        }

        let request = DescribeClientQuotasRequest::default();
        let response = self.ask_any(layout, 0..=1, &request).await?;
        Error::check(response.error_code, "the list of quotas", permission)?;

        let mut quotas = Vec::new();
        for entry in response.entries.unwrap_or_default() {
            quotas.extend(entry.values.iter().map(|value| quota(&entry.entity, value)));
        }
        Ok(quotas)
    }
}

fn quota(parts: &[ClientQuotaEntity], value: &ClientQuotaValue) -> SourceQuota {
    if let Some(entity) = quota_entity(parts)
        && let Some(key) = QuotaKey::ALL.into_iter().find(|it| it.name() == value.key)
        && let Some(rate) = QuotaRate::new(value.value.get())
        && entity.takes(key)
    {
        return SourceQuota::Valid(entity, key, rate);
    }

    let names = parts.iter().map(|part| match &part.entity_name {
        Some(name) => format!("the {} {name:?}", part.entity_type),
        None => format!("the default {}", part.entity_type),
    });
    let names = Vec::from_iter(names).join(" with ");
    SourceQuota::Unsupported(format!("{}={} of {names}", value.key, value.value.get()))
}

fn quota_entity(parts: &[ClientQuotaEntity]) -> Option<QuotaEntity> {
    let mut user = None;
    let mut client_id = None;

    for part in parts {
        let text = part.entity_name.as_deref();
        let name = text.map_or(QuotaName::Default, |it| QuotaName::Named(it.to_owned()));
        match part.entity_type.as_str() {
            "user" => user = Some(name),
            "client-id" => client_id = Some(name),
            "ip" => return Some(QuotaEntity::Address(text.map(str::parse).transpose().ok()?)),
            _ => return None,
        }
    }

    (!parts.is_empty()).then_some(QuotaEntity::Client { user, client_id })
}
