//! DescribeCluster: lists the nodes and the controller. Unreachable nodes are reported as fenced.

use floe_broker::api::KnownNode;
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};

use crate::context::RequestContext;
use crate::lookup::endpoints::{Endpoints, endpoint};
use crate::security::authorized_operations;

/// Endpoint types.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub(crate) async fn handle(
    cx: &RequestContext,
    _version: i16,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let refused = |error_code, text: &str| DescribeClusterResponse {
        error_code,
        error_message: Some(text.to_owned()),
        endpoint_type: request.endpoint_type,
        ..DescribeClusterResponse::default()
    };

    match request.endpoint_type {
        BROKERS => {}
        CONTROLLERS => {
            let text = "this is an endpoint for clients, not for controllers";
            return refused(KafkaError::MISMATCHED_ENDPOINT_TYPE, text);
        }
        _ => {
            let text = "unknown endpoint type";
            return refused(KafkaError::UNSUPPORTED_ENDPOINT_TYPE, text);
        }
    }
    let Some(cluster_id) = cx.broker().cluster_id() else {
        let text = "the node has not joined a cluster yet";
        return refused(KafkaError::BROKER_NOT_AVAILABLE, text);
    };

    let nodes = cx.nodes();
    let shown = nodes
        .iter()
        .filter(|node| node.is_alive || request.include_fenced_brokers);
    let asked = request.include_cluster_authorized_operations;
    DescribeClusterResponse {
        cluster_id: cluster_id.to_string(),
        controller_id: super::metadata::controller(cx, &Endpoints::of(&nodes)),
        brokers: shown.filter_map(broker).collect(),
        cluster_authorized_operations: authorized_operations::on_cluster(cx, asked),
        ..DescribeClusterResponse::default()
    }
}

fn broker(node: &KnownNode) -> Option<DescribeClusterBroker> {
    let endpoint = endpoint(node)?;
    Some(DescribeClusterBroker {
        broker_id: endpoint.node_id,
        host: endpoint.host,
        port: endpoint.port,
        rack: endpoint.rack,
        is_fenced: !node.is_alive,
    })
}
