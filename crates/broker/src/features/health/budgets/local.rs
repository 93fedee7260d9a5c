//! The budgets of a node's memory, segments and sockets, and of its watches over HTTP.

use floe_env::ClientPriority;

use super::BudgetUsage;
use crate::core::Core;
use crate::features::health::Health;
use crate::report::budget::Budget;

const KAFKA_CONNECTIONS: Budget = Budget {
    kind: "kafka_connections",
    what: "Kafka connections",
    is_cluster_wide: false,
    at_limit: "new connections are closed",
    advice: "find the clients that leak connections, add nodes, or raise limits.connections, which by default follows the limit on open files and limits.memory",
};

const NATIVE_CONNECTIONS: Budget = Budget {
    kind: "native_connections",
    what: "connections of Rust clients",
    ..KAFKA_CONNECTIONS
};

const CLIENT_DESCRIPTORS: Budget = Budget {
    kind: "client_descriptors",
    what: "the file descriptors of clients",
    is_cluster_wide: false,
    at_limit: "new Kafka connections and watches over HTTP are refused",
    advice: "raise the hard limit on open files (ulimit -Hn, or LimitNOFILE with systemd) and restart the node, or add nodes",
};

const MEMORY: Budget = Budget {
    kind: "resident_bytes",
    what: "resident memory",
    is_cluster_wide: false,
    at_limit: "the kernel can kill the node",
    advice: "give the node more memory and raise limits.memory, or add nodes",
};

const SOCKETS: Budget = Budget {
    kind: "sockets",
    what: "client sockets",
    is_cluster_wide: false,
    at_limit: "socket buffers cannot shrink further and can exceed their share of the memory",
    advice: "find the clients that leak connections, add nodes, or raise limits.memory",
};

const HTTP_WATCHES: Budget = Budget {
    kind: "http_watches",
    what: "watches over HTTP",
    is_cluster_wide: false,
    at_limit: "further watches are refused",
    advice: "spread the watches over more nodes, and allow the process at least 20,000 open files",
};

pub(crate) fn all(health: &Health) -> Vec<BudgetUsage> {
    let core = &health.core;
    let config = &core.config;
    let mut all = Vec::from(connections(core));
    if let Some(limit) = config.memory.total_bytes() {
        let process = core.env.spawn.process_usage();
        all.extend(process.map(|process| MEMORY.usage(process.resident_bytes, limit)));
        let sockets = core.metrics.gateway.connection_count() + core.metrics.connections.get();
        all.push(SOCKETS.usage(sockets.unsigned_abs(), config.memory.sockets_max() as u64));
    }
    if let Some(limit) = config.client_descriptors.limit(ClientPriority::Application) {
        let used = config.client_descriptors.used();
        all.push(CLIENT_DESCRIPTORS.usage(used as u64, limit as u64));
    }
    all.extend(health.http_watches.usage(&HTTP_WATCHES));
    all
}

fn connections(core: &Core) -> [BudgetUsage; 2] {
    let limit = core.config.client_connections_max as u64;
    let (kafka, native) = (
        core.metrics.gateway.connection_count(),
        core.metrics.connections.get(),
    );
    [
        KAFKA_CONNECTIONS.usage(kafka.unsigned_abs(), limit),
        NATIVE_CONNECTIONS.usage(native.unsigned_abs(), limit),
    ]
}
