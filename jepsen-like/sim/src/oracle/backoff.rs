//! Checks that a node keeps trying to reconnect to a peer: its backoff stays bounded, however long the peer is
//! down.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::book::Book;
use crate::cluster::Server;

/// The longest allowed time without a connection attempt. The real backoff is at most one second.
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// For each pair of disconnected nodes, the time of the last connection attempt.
#[derive(Default)]
pub struct Backoff {
    idle: BTreeMap<(u32, u32), IdleSpell>,
}

struct IdleSpell {
    since: Duration,
    /// Attempts that had been made by then.
    attempts: u64,
}

impl Backoff {
    pub(super) fn look(&mut self, now: Duration, servers: &[Server], book: &Book) {
        for from in servers {
            for to in servers.iter().filter(|to| to.node() != from.node()) {
                let pair = (from.node(), to.node());
                let (attempts, is_open) = from.dials_to(to);
                if is_open || !from.works() || !from.has_peer(to) {
                    self.idle.remove(&pair);
                    continue;
                }
                let idle = self.idle.entry(pair).or_insert(IdleSpell {
                    since: now,
                    attempts,
                });
                if idle.attempts != attempts {
                    *idle = IdleSpell {
                        since: now,
                        attempts,
                    };
                } else if now - idle.since > PAUSE_MAX {
                    let (from, to) = (from.name(), to.name());
                    book.trouble(format!(
                        "{from} has not tried to reach {to} since {:?}",
                        idle.since
                    ));
                    // Said once; it may go on.
                    idle.since = now;
                }
            }
        }
    }
}
