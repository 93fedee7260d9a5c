//! Requests that nodes of older releases do not support.
//!
//! An older node closes the connection when it receives an unknown request. These requests
//! therefore use separate connections, so that no other request fails with them. The client
//! remembers such a node for a while and does not send it the request again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_rpc::ClientConnection;
use parking_lot::Mutex;

use super::SupportedBy;
use super::{ATTEMPT_TIMEOUT, Answer, Call, Request, is_unreachable};
use crate::connection::{Connections, Dialler};
use crate::error::Cause;
use crate::{AccessFault, Client, Error};

/// How long the client remembers that a node runs an older release. The time is limited because the node may be
/// upgraded at any moment.
const OLDER_FOR: Duration = Duration::from_secs(30);

/// The connections and state for requests that older releases do not support.
pub(crate) struct NewerRequests {
    pub(super) connections: Connections,
    /// For each node and unsupported method, how long the method is not sent again.
    older_until: Mutex<BTreeMap<(String, &'static str), Until>>,
}

/// The end of the assumption that a node runs an older release.
struct Until {
    at: Duration,
    /// Repeated crashes look like an older release too, so the assumption must not outlive the node's process.
    closed: ClientConnection,
}

impl NewerRequests {
    pub(crate) fn new(dialler: Arc<Dialler>) -> Self {
        Self {
            connections: Connections::new(dialler),
            older_until: Mutex::default(),
        }
    }
}

impl Client {
    /// Returns an `OlderBuild` error if no reachable node supports a read-only request of these releases.
    pub(super) async fn only_older_builds(
        &self,
        supported_by: SupportedBy,
        timeout: Duration,
    ) -> Option<Error> {
        let method = match supported_by {
            SupportedBy::ReleasesWithSchemas => "schema_registry",
            SupportedBy::ReleasesWithBackupLists => "describe_backup",
            SupportedBy::ReleasesWithMirrors => "mirrors",
            SupportedBy::AllReleases | SupportedBy::NewerReleases => "node_states",
        };
        let probe = |Call { api, context, .. }| async move {
            Ok(match supported_by {
                SupportedBy::ReleasesWithSchemas => {
                    let query = floe_rpc::SchemaQuery::Settings(None);
                    api.schema_registry(context, query.into()).await?.map(drop)
                }
                SupportedBy::ReleasesWithBackupLists => {
                    api.describe_backup(context, 0).await?.map(drop)
                }
                SupportedBy::ReleasesWithMirrors => api.mirrors(context).await?.map(drop),
                SupportedBy::AllReleases | SupportedBy::NewerReleases => {
                    api.node_states(context).await?.map(drop)
                }
            })
        };
        let timeout = timeout.min(ATTEMPT_TIMEOUT);
        let mut older = None;
        for addr in self.addrs_to_ask(None) {
            match self.ask_newer(&addr, method, timeout, probe).await {
                Err(error) if matches!(error.cause(), Cause::OlderBuild { .. }) => {
                    older = Some(error);
                }
                Err(error) if is_unreachable(&error) => {}
                Ok(_) | Err(_) => return None,
            }
        }
        older
    }

    /// Sends the request, and finds out whether a closed connection means that the node does not support it.
    pub(super) async fn send_newer(
        &self,
        addr: &str,
        method: &'static str,
        timeout: Duration,
        request: &mut Request<'_>,
    ) -> Result<Answer, Error> {
        let NewerRequests {
            connections,
            older_until,
        } = &self.core.newer;
        let known = (addr.to_owned(), method);
        let older = || {
            Error::from(Cause::OlderBuild {
                addr: addr.to_owned(),
            })
        };
        if self.is_known_to_lack(addr, method) {
            return Err(older());
        }
        // A node of an older release closes the connection on an unknown request, but so does a node that shuts
        // down. Conclude that the release is older only if the node closes the connection twice and serves another
        // request in between.
        for _ in 0..2 {
            match request.send(connections, addr, timeout, false).await {
                Err(error) if matches!(error.cause(), Cause::ConnectionLost { .. }) => {}
                outcome => return outcome,
            }
            let stats = |call: Call| async move { call.api.node_stats(call.context).await };
            // Waiting for a node that is down would make its restart look like a refusal of the request.
            let probe = || {
                self.core
                    .control
                    .ask(addr, timeout.min(ATTEMPT_TIMEOUT), false, stats)
            };
            let probed = match probe().await {
                Err(error) if matches!(error.cause(), Cause::ConnectionLost { .. }) => {
                    probe().await
                }
                probed => probed,
            };
            match probed {
                // An authorization failure is still a response, so it proves that the node is running.
                Err(error) if error.access() != Some(AccessFault::Denied) => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        if let Ok(closed) = self.core.control.get_within(addr, timeout).await {
            let at = connections.now() + OLDER_FOR;
            older_until.lock().insert(known, Until { at, closed });
        }
        Err(older())
    }

    /// Whether [`Client::ask_newer`] has recently found that the node does not support `method`.
    pub(crate) fn is_known_to_lack(&self, addr: &str, method: &'static str) -> bool {
        let newer = &self.core.newer;
        let older_until = newer.older_until.lock();
        let mut lacking = older_until
            .iter()
            .filter(|((at, of), _)| at == addr && *of == method);
        lacking.any(|(_, until)| newer.connections.now() < until.at && !until.closed.is_closed())
    }
}
