//! Finds the address of each node, for commands that must work during an outage.
//!
//! Invariant: this needs no controller. If no node serves metadata, as before the cluster has formed, the nodes at the
//! given addresses are still found.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_admin::gaps::{Gaps, Subject};
use floe_client::{ClusterInfo, Error, ErrorCode, NodeId};
use floe_process::failure::{CommandError, ExitStatus};
use futures::future::join_all;

use crate::arguments::ConnectArgs;
use crate::connect::connection::{Connection, Unconnected};

/// The timeout for asking the node at a given address for its id.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// What a node means if it answers a request about itself with `NotController`.
const UNCONFIRMED: &str =
    "the node cannot confirm your permission without a controller; use --local on its machine";

/// A connection, and the nodes that it can ask.
pub(crate) struct NodeDirectory {
    pub(crate) connection: Connection,
    /// `None` if no node serves metadata.
    pub(crate) cluster: Option<ClusterInfo>,
    /// Includes the nodes that the cluster cannot reach, because this command may reach them.
    pub(crate) addrs: BTreeMap<NodeId, String>,
}

impl NodeDirectory {
    pub(crate) async fn open(args: &ConnectArgs) -> Result<Self, CommandError> {
        let unconnected = Connection::prepare(args)?;
        let error = match Box::pin(Self::of_cluster(args, unconnected.clone())).await {
            Err(error) if error.status() == ExitStatus::Unavailable => error,
            outcome => return outcome,
        };

        let connection = Connection::lazy(args, unconnected)?;
        let addrs = identify_given(&connection).await;
        if addrs.is_empty() {
            return Err(error);
        }

        Ok(Self {
            connection,
            cluster: None,
            addrs,
        })
    }

    async fn of_cluster(
        args: &ConnectArgs,
        unconnected: Unconnected,
    ) -> Result<Self, CommandError> {
        let connection = Connection::connect(args, unconnected, Duration::MAX).await?;
        let cluster = connection.admin().cluster().await;
        let cluster = cluster.map_err(|error| connection.explain(&error))?;

        let mut addrs = BTreeMap::new();
        for node in &cluster.nodes {
            addrs.insert(node.node, node.client_addr.clone());
        }

        // A node's advertised address need not be reachable from its own machine.
        if args.local.is_some() {
            addrs.extend(identify_given(&connection).await);
        }

        Ok(Self {
            connection,
            cluster: Some(cluster),
            addrs,
        })
    }

    /// The address of `node`, or an error that says how to find it.
    pub(crate) fn addr_of(&self, node: NodeId) -> Result<&str, CommandError> {
        if let Some(addr) = self.addrs.get(&node) {
            return Ok(addr);
        }

        if self.cluster.is_none() {
            let what = format!("node {node} cannot be found without the cluster's metadata");
            return Err(CommandError::new(ExitStatus::Unavailable, what)
                .next("pass its address:  --server HOST:PORT"));
        }

        let what = format!("the cluster has no node {node}");
        let here = self.connection.here();
        Err(CommandError::new(ExitStatus::NotFound, what)
            .next(format!("list the nodes:  floe cluster nodes{here}")))
    }

    /// What a report about all these nodes lacks from the start.
    pub(crate) fn gaps(&self) -> Gaps {
        let mut gaps = Gaps::default();
        if self.cluster.is_none() {
            let reason = format!(
                "no node at {} serves the cluster's metadata, so the layout and any further nodes are unknown",
                self.connection.server
            );
            gaps.add(Subject::Controller, reason);
        }
        gaps
    }

    /// What to show if a request about one node fails.
    pub(crate) fn explain(&self, error: &Error) -> CommandError {
        if error.code() == Some(ErrorCode::NotController) {
            return CommandError::new(ExitStatus::Unavailable, UNCONFIRMED);
        }
        self.connection.explain(error)
    }
}

/// Why a request about one node has failed, for a report that continues without it.
pub(crate) fn reason_of(error: &Error) -> String {
    if error.code() == Some(ErrorCode::NotController) {
        return UNCONFIRMED.to_owned();
    }
    error.to_string()
}

/// The nodes that respond at the addresses from the command line.
async fn identify_given(connection: &Connection) -> BTreeMap<NodeId, String> {
    let admin = connection.admin_with_default_timeout(IDENTIFY_TIMEOUT);
    let given: Vec<&str> = connection.server.split(',').map(str::trim).collect();
    let answers = join_all(given.iter().map(|addr| admin.findings(addr))).await;

    let mut addrs = BTreeMap::new();
    for (addr, answer) in given.into_iter().zip(answers) {
        if let Ok(findings) = answer {
            addrs.insert(findings.node, addr.to_owned());
        }
    }
    addrs
}
