//! Runs the clients of the scenario `days`, and restarts nodes at the end of their pauses.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use turmoil::Sim;

use super::{DARK, Stage};
use crate::cluster::client_env;
use crate::plan::{Fault, Victim, pick};
use crate::workload::days;

/// The virtual time in which the clients must finish one pause and one burst.
const ROUND_LIMIT: Duration = Duration::from_secs(600);

impl Stage {
    pub(super) fn let_days_pass(&mut self, sim: &mut Sim<'_>) -> turmoil::Result {
        let (has_paused, is_over) = (Rc::new(Cell::new(false)), Rc::new(Cell::new(false)));
        let (paused, over) = (has_paused.clone(), is_over.clone());
        let (workload, rng) = (self.workload.clone(), self.rng.fork());
        sim.client("days", async move {
            let env = client_env("days", &rng, &workload.links);
            if let Err(why) = Box::pin(days::run(&workload, &env, || paused.set(true))).await {
                workload.book.trouble(why.to_string());
            }
            over.set(true);
            Ok(())
        });
        while self.until(sim, ROUND_LIMIT, |_, _| has_paused.take() || is_over.get())? {
            if is_over.get() {
                return Ok(());
            }
            let victim = Victim::Node(pick(&self.rng, &[1, 2, 3]));
            let fault = match self.rng.below(3) {
                0 => Fault::Kill { victim },
                1 => Fault::PowerCutAll { torn: true },
                _ => continue,
            };
            self.nemesis.inflict(sim, fault, DARK);
        }
        Err("the clients stalled while days passed".into())
    }
}
