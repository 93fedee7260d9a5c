//! Computes the `authorized_operations` bit sets of Kafka's describe responses.

use floe_access::{Operation, Resource};

use crate::context::RequestContext;
use floe_kafka_codec::acl::operation_bit;

/// The value for a client that did not request its authorized operations.
const UNKNOWN: i32 = i32::MIN;

/// On a topic.
pub(crate) fn on_topic(cx: &RequestContext, name: &str, asked: bool) -> i32 {
    const ALL: [Operation; 8] = [
        Operation::Read,
        Operation::Write,
        Operation::Create,
        Operation::Delete,
        Operation::Alter,
        Operation::Describe,
        Operation::DescribeConfigs,
        Operation::AlterConfigs,
    ];
    if asked {
        allowed(cx, &ALL, Resource::Topic(name))
    } else {
        UNKNOWN
    }
}

/// The operations allowed on the cluster. A client that may not describe the cluster gets none.
pub(crate) fn on_cluster(cx: &RequestContext, asked: bool) -> i32 {
    const ALL: [Operation; 7] = [
        Operation::Create,
        Operation::Alter,
        Operation::Describe,
        Operation::ClusterAction,
        Operation::DescribeConfigs,
        Operation::AlterConfigs,
        Operation::IdempotentWrite,
    ];
    if !asked {
        return UNKNOWN;
    }
    let allowed = allowed(cx, &ALL, Resource::Cluster);
    match allowed & operation_bit(Operation::Describe) {
        0 => 0,
        _ => allowed,
    }
}

/// On a group.
pub(crate) fn on_group(cx: &RequestContext, name: &str, asked: bool) -> i32 {
    const ALL: [Operation; 5] = [
        Operation::Read,
        Operation::Delete,
        Operation::Describe,
        Operation::DescribeConfigs,
        Operation::AlterConfigs,
    ];
    if asked {
        allowed(cx, &ALL, Resource::Group(name))
    } else {
        UNKNOWN
    }
}

fn allowed(cx: &RequestContext, operations: &[Operation], resource: Resource<'_>) -> i32 {
    let sees = |&&one: &&Operation| cx.broker().sees(&cx.principal, one, resource);
    let allowed = operations.iter().filter(sees);
    allowed.map(|&one| operation_bit(one)).sum()
}
