//! Records the requests that would be refused if ACLs were enforced.
//!
//! Before an operator runs `floe access close`, this list shows which clients would lose access. Each such
//! request also causes a rate-limited warning in the log.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_access::{Operation, Principal, RequiredPermission};
use parking_lot::Mutex;

use super::super::WarningLimit;

/// The limit on entries in each list. Further entries are dropped.
const LISTED_MAX: usize = 100;

/// The suffix of the resource in an entry that reports a connection without TLS. Released clients can decode
/// only entries about missing ACLs, so such an entry uses that form with a meaningless operation.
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
    /// The time of the latest one, in milliseconds since the Unix epoch.
    pub last_ms: i64,
}

/// The count and the latest time, by principal, operation and resource.
type LetThroughCounts = BTreeMap<(String, Operation, String), (u64, i64)>;

/// The requests that enforcement would have refused.
#[derive(Debug, Default)]
pub(crate) struct AccessLog {
    pace: WarningLimit,
    let_through: Mutex<LetThroughCounts>,
    /// A separate list, so that missing ACLs cannot crowd these entries out.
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
            tracing::warn!(?user, %address, ?need, left_out, "a closed cluster would refuse this");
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
