//! Changes the cleanup policy of the table at random moments.
//!
//! The table has no retention limit, so no policy may change the newest record of a key.

use std::time::Duration;

use floe_client::Client;
use floe_env::Rng;

use super::{FINAL_TRIES, RETRY, TOPIC};
use crate::signals::Phase;
use crate::workload::Workload;

const POLICIES: [&str; 4] = ["compact", "compact", "compact,delete", "delete"];
/// The longest time between two changes.
const PAUSE_MAX: Duration = Duration::from_secs(8);

pub fn any(rng: &Rng) -> &'static str {
    POLICIES[usize::try_from(rng.below(POLICIES.len() as u64)).unwrap_or(0)]
}

/// Changes the policy until everything is healed, and then leaves it at `compact`.
pub async fn change(workload: &Workload, client: &Client, rng: &Rng) {
    let set = |policy| {
        client
            .admin()
            .alter_topic(TOPIC)
            .config("cleanup.policy", policy)
            .send()
    };
    loop {
        let healed = workload.signals.until(Phase::Converge);
        let pause = rng.jitter(Duration::ZERO, PAUSE_MAX);
        if tokio::time::timeout(pause, healed).await.is_ok() {
            break;
        }
        // During faults a change may fail, or take effect later.
        drop(set(any(rng)).await);
    }
    for _ in 0..FINAL_TRIES {
        if set("compact").await.is_ok() {
            return;
        }
        tokio::time::sleep(RETRY * 5).await;
    }
    workload
        .book
        .trouble("the table's policy cannot be changed after everything was healed");
}
