//! Requires the group of the Kafka consumers to convert between the protocols in both directions.

use std::time::Duration;

use floe_model::Level;
use turmoil::Sim;

use super::Stage;
use crate::cluster::Server;

/// The time for the conversions that the faults have prevented. It covers several rounds of the deployment, because the
/// group does not convert in a round in which its last classic member happens to be restarting.
const CONVERSION_LIMIT: Duration = Duration::from_secs(90);

impl Stage {
    /// Waits for the missing conversions, unless the feature level rules them out.
    pub(super) fn await_conversions(&mut self, sim: &mut Sim<'_>) -> turmoil::Result {
        let mut brokers = self.servers.iter().filter_map(Server::broker);
        if brokers.all(|broker| broker.metadata_state().level() < Level::LARGE_GROUPS) {
            return Ok(());
        }

        let is_done = |stage: &Self, _| stage.workload.rollout.has_converted_both_ways();
        if !self.until(sim, CONVERSION_LIMIT, is_done)? {
            self.book.trouble(format!(
                "the Kafka group has not converted in both directions {} s after all was healed",
                CONVERSION_LIMIT.as_secs()
            ));
        }
        Ok(())
    }
}
