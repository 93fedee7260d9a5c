//! Records the requests that would be refused if ACLs were enforced.
//!
//! Before an operator runs `floe access close`, this list shows which clients would lose access. Each such
//! request also causes a rate-limited warning in the log.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_access::{Operation, Principal, RequiredPermission};
use parking_lot::Mutex;

use crate::core::WarningLimit;

/// The maximum number of entries in each of the two lists in `AccessLog`. Further entries are dropped.
const LISTED_MAX: usize = 100;

/// The suffix that is appended to the resource name to mark an access log entry as a connection without TLS.
///
/// Released clients can decode only entries that describe a missing ACL. A connection without TLS is therefore reported
/// in that format too, and the operation in such an entry has no meaning.
pub const WITHOUT_TLS: &str = " without TLS";

/// A request that was allowed only because ACLs are not enforced yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LetThroughRequest {
    /// The principal, as ACLs name it.
    pub principal: String,
    /// The operation.
    pub operation: Operation,
    /// The resource.
    pub resource: String,
    /// How many such requests there were.
    pub count: u64,
    /// The time of the latest such request, in milliseconds since the Unix epoch.
    pub last_ms: i64,
}

/// For each principal, operation and resource: the number of requests that ACL enforcement would have refused, and the
/// time of the latest such request.
type LetThroughCounts = BTreeMap<(String, Operation, String), (u64, i64)>;

/// The requests that enforcement would have refused.
#[derive(Debug, Default)]
pub(crate) struct AccessLog {
    pace: WarningLimit,
    let_through: Mutex<LetThroughCounts>,
    /// The clients that connected without TLS. They have their own list, so that entries about missing ACLs cannot fill
    /// the list and displace them.
    plaintext: Mutex<LetThroughCounts>,
}

impl AccessLog {
    /// The recorded requests, followed by the recorded connections without TLS.
    pub(crate) fn let_through(&self) -> Vec<LetThroughRequest> {
        let (listed, plaintext) = (self.let_through.lock(), self.plaintext.lock());
        let entries = listed.iter().chain(plaintext.iter());
        let entry =
            |(key, &(count, last_ms)): (&(String, Operation, String), _)| LetThroughRequest {
                principal: key.0.clone(),
                operation: key.1,
                resource: key.2.clone(),
                count,
                last_ms,
            };
        entries.map(entry).collect()
    }

    pub(crate) fn let_pass(
        &self,
        principal: &Principal,
        need: RequiredPermission<'_>,
        now: Duration,
        wall_ms: i64,
    ) {
        let (name, resource) = (principal.to_string(), need.resource());
        let key = (name, need.operation(), resource);
        count(&mut self.let_through.lock(), key, wall_ms);
        if let Some(left_out) = self.pace.allow(now) {
            let (user, address) = (principal.name(), principal.address);
            let need = need.to_string();
            tracing::warn!(?user, %address, ?need, left_out, "this request would be denied if ACLs were enforced");
        }
    }

    /// Records a client that would lose access when TLS becomes required.
    pub(crate) fn note_plaintext(&self, principal: &Principal, wall_ms: i64) {
        let port = format!("the {} port{WITHOUT_TLS}", principal.protocol.name());
        let key = (principal.to_string(), Operation::Describe, port);
        count(&mut self.plaintext.lock(), key, wall_ms);
    }
}

fn count(listed: &mut LetThroughCounts, key: (String, Operation, String), wall_ms: i64) {
    let is_full = listed.len() >= LISTED_MAX;
    match listed.get_mut(&key) {
        Some((count, last_ms)) => (*count, *last_ms) = (*count + 1, wall_ms),
        None if is_full => {}
        None => drop(listed.insert(key, (1, wall_ms))),
    }
}

#[cfg(test)]
mod tests {
    use floe_access::Resource;

    use super::*;

    #[test]
    fn what_was_let_through_is_listed_once_and_not_without_bound() {
        let log = AccessLog::default();
        let principal = Principal::anonymous([10, 0, 0, 1].into());
        for number in 0..2 * LISTED_MAX {
            let topic = format!("t{number:03}");
            let need = RequiredPermission::On(Operation::Read, Resource::Topic(&topic));
            for at_ms in 1..=2 {
                log.let_pass(&principal, need, Duration::ZERO, at_ms);
            }
        }
        let listed = log.let_through();
        assert_eq!(listed.len(), LISTED_MAX);
        assert_eq!((listed[0].count, listed[0].last_ms), (2, 2));
        assert_eq!(listed[0].principal, "User:ANONYMOUS");
        assert_eq!(listed[0].resource, "topic 't000'");
    }
}
