//! The resource types of Kafka's configuration APIs.

use floe_model::NodeId;

use crate::context::RequestContext;
use crate::errors::admin::AdminError;
use crate::lookup::endpoints::kafka_id;

/// Kinds of resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConfigResourceKind {
    Topic,
    Broker,
    BrokerLogger,
    ClientMetrics,
    Group,
}

impl ConfigResourceKind {
    pub(crate) const ALL: [Self; 5] = [
        Self::Topic,
        Self::Broker,
        Self::BrokerLogger,
        Self::ClientMetrics,
        Self::Group,
    ];

    pub(crate) fn code(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Broker => 4,
            Self::BrokerLogger => 8,
            Self::ClientMetrics => 16,
            Self::Group => 32,
        }
    }

    pub(crate) fn of(code: i8) -> Result<Self, AdminError> {
        let mut kinds = Self::ALL.into_iter();
        kinds
            .find(|kind| kind.code() == code)
            .ok_or_else(|| AdminError::invalid(format!("unknown resource type {code}")))
    }
}

/// Returns true if the resource name `name` is this node's id. Returns false if `name` is empty, which denotes
/// the default for all nodes. Any other name is an error.
pub(crate) fn is_this_node(cx: &RequestContext, name: &str) -> Result<bool, AdminError> {
    let here: NodeId = cx.broker().node_id();
    if name.is_empty() {
        return Ok(false);
    }
    match name.parse::<i32>() {
        Ok(id) if id == kafka_id(here) => Ok(true),
        Ok(id) => Err(AdminError::invalid(format!(
            "node {here} was asked for the configuration of node {id}"
        ))),
        Err(_) => Err(AdminError::invalid(format!("'{name}' is not a node id"))),
    }
}

/// Rejects configuration changes to any resource other than a topic or a group, because the settings of the other
/// resources are read only when a node starts.
pub(crate) fn refuse_change(
    cx: &RequestContext,
    kind: ConfigResourceKind,
    name: &str,
) -> Result<(), AdminError> {
    match kind {
        ConfigResourceKind::Topic | ConfigResourceKind::Group => Ok(()),
        ConfigResourceKind::Broker => {
            is_this_node(cx, name)?;
            Err(AdminError::invalid(
                "settings of a node are read from its configuration file when it starts; while it \
                 runs only leader.replication.throttled.rate and \
                 follower.replication.throttled.rate can be changed; topic defaults can be \
                 changed for the whole cluster (--entity-default)",
            ))
        }
        ConfigResourceKind::BrokerLogger => Err(AdminError::invalid(
            "log levels are set when a node starts and cannot be changed while it runs",
        )),
        ConfigResourceKind::ClientMetrics => {
            Err(AdminError::invalid("client metrics are not collected"))
        }
    }
}

/// Logs that the gateway refused an authorized change of a configuration. Dry runs are not logged.
pub(crate) fn audit_refusal(
    cx: &RequestContext,
    (kind, name): (ConfigResourceKind, &str),
    validate_only: bool,
    error: &AdminError,
) {
    let (action, resource) = match kind {
        ConfigResourceKind::Topic => ("alter_topic", format!("topic '{name}'")),
        ConfigResourceKind::Broker if name.is_empty() => ("alter_config", "the cluster".to_owned()),
        ConfigResourceKind::Broker => ("alter_config", format!("node {name}")),
        ConfigResourceKind::BrokerLogger => ("alter_config", format!("loggers of node {name}")),
        ConfigResourceKind::ClientMetrics => ("alter_config", format!("client metrics '{name}'")),
        ConfigResourceKind::Group => ("alter_config", format!("group '{name}'")),
    };
    if !validate_only {
        cx.audit_refusal(action, resource, error);
    }
}
