//! Faults of the links between hosts.

use std::time::Duration;

use turmoil::Sim;

use super::{FaultOutcome, Machines, Undo, sim_runs};
use crate::cluster::{client_name, node_name};
use crate::net::Impairment;

/// A direction: from whom to whom.
type Direction = (String, String);

impl Machines {
    /// No messages between two nodes.
    pub(super) fn cut_pair(&self, sim: &Sim<'_>, a: u32, b: u32) -> FaultOutcome {
        let (a, b) = (node_name(a), node_name(b));
        let target = format!("{a}|{b}");
        self.cut(sim, target, vec![(a.clone(), b.clone()), (b, a)])
    }

    /// Cuts the links between the nodes of a zone and all other nodes.
    pub(super) fn cut_zone(&self, sim: &Sim<'_>, zone: u32) -> FaultOutcome {
        let inside = self.nodes_in(zone);
        let mut cuts = Vec::new();

        for other in self.nodes().filter(|node| !inside.contains(node)) {
            for &node in &inside {
                cuts.push((node_name(node), node_name(other)));
                cuts.push((node_name(other), node_name(node)));
            }
        }
        self.cut(sim, format!("zone {zone}"), cuts)
    }

    /// No messages in one direction.
    pub(super) fn cut_direction(&self, sim: &Sim<'_>, from: u32, to: u32) -> FaultOutcome {
        let (from, to) = (node_name(from), node_name(to));
        self.cut(sim, format!("{from}>{to}"), vec![(from, to)])
    }

    /// Cuts the link between a client host and a node.
    pub(super) fn cut_client(&self, sim: &Sim<'_>, client: u32, node: u32) -> FaultOutcome {
        let (client, node) = (client_name(client), node_name(node));
        let target = format!("{client}|{node}");
        let cuts = vec![(client.clone(), node.clone()), (node, client)];
        self.cut(sim, target, cuts)
    }

    /// Blocks a node's incoming (`deaf`) or outgoing (`mute`) peer traffic. Clients can still reach it.
    pub(super) fn isolate(&self, sim: &Sim<'_>, node: u32, deaf: bool, mute: bool) -> FaultOutcome {
        let node = node_name(node);
        let mut cuts = Vec::new();
        for other in self.others(&node) {
            if mute {
                cuts.push((node.clone(), other.clone()));
            }
            if deaf {
                cuts.push((other, node.clone()));
            }
        }
        self.cut(sim, node, cuts)
    }

    /// Cuts all links of a node, including those to clients, and returns them.
    pub(super) fn cut_off(&self, sim: &Sim<'_>, node: u32) -> Vec<Direction> {
        let name = node_name(node);
        let others = self.others(&name).into_iter().chain(self.client_names());
        let cuts: Vec<Direction> = others
            .flat_map(|other| [(name.clone(), other.clone()), (other, name.clone())])
            .collect();
        self.cut_all(sim, &cuts);
        cuts
    }

    /// Raises the latency of messages to and from a node.
    pub(super) fn slow_down(&self, sim: &Sim<'_>, node: u32, latency: Duration) -> FaultOutcome {
        self.set_latency(sim, node, latency);
        FaultOutcome::on(node_name(node), Undo::SpeedUp { node })
    }

    /// Sets the maximum latency of messages to and from a node.
    pub(super) fn set_latency(&self, sim: &Sim<'_>, node: u32, latency: Duration) {
        let name = node_name(node);
        self.links.note_latency(&name, latency);
        for other in self.others(&name).into_iter().chain(self.client_names()) {
            sim.set_link_max_message_latency(name.as_str(), other.as_str(), latency);
        }
    }

    /// Adds packet loss or latency spikes to a node's links.
    pub(super) fn impair(&self, node: u32, impairment: Impairment) -> FaultOutcome {
        let target = node_name(node);
        self.links.set_impairment(&target, Some(impairment));
        FaultOutcome::on(target, Undo::ClearUp { node })
    }

    /// Flips bits in the messages between a node and its peers.
    pub(super) fn corrupt_frames(&self, node: u32, distance_bytes: u32) -> FaultOutcome {
        let target = node_name(node);
        self.links
            .set_impairment(&target, Some(Impairment::Flips { distance_bytes }));
        FaultOutcome::on(target, Undo::EndCorruption { node })
    }

    /// Holds back all messages to and from a node.
    pub(super) fn hold(&self, sim: &Sim<'_>, node: u32) -> FaultOutcome {
        let target = node_name(node);
        self.links.note_held(&target, true);
        for other in self.uncut_from(&target) {
            sim.hold(target.as_str(), other.as_str());
        }
        FaultOutcome::on(target, Undo::Release { node })
    }

    /// What was held back arrives.
    pub(super) fn release(&self, sim: &Sim<'_>, node: u32) {
        let name = node_name(node);
        self.links.note_held(&name, false);
        for other in self.uncut_from(&name) {
            sim.release(name.as_str(), other.as_str());
        }
    }

    /// Delays what a node sends on its current connections.
    pub(super) fn delay_replies(&self, sim: &mut Sim<'_>, node: u32) -> FaultOutcome {
        let target = node_name(node);
        if !sim_runs(sim, node) {
            return FaultOutcome::Missed { target };
        }

        match self.links.delay_deliveries(&target) {
            Some(gate) => FaultOutcome::on(target, Undo::Deliver(gate)),
            None => FaultOutcome::Missed { target },
        }
    }

    /// Resets all connections of a node at once.
    pub(super) fn reset(&self, sim: &mut Sim<'_>, node: u32) -> FaultOutcome {
        let target = node_name(node);
        if !sim_runs(sim, node) {
            return FaultOutcome::Missed { target };
        }
        self.links.reset(&target);
        FaultOutcome::on(target, Undo::Nothing)
    }

    /// A node cannot accept connections.
    pub(super) fn refuse(&self, node: u32) -> FaultOutcome {
        let target = node_name(node);
        self.links.set_full(&target, true);
        // Only new connections meet it.
        self.links.reset(&target);
        FaultOutcome::on(target, Undo::Accept { node })
    }

    /// Takes cuts back.
    pub(super) fn mend(&self, sim: &Sim<'_>, cuts: &[Direction]) {
        for (from, to) in cuts {
            if !self.links.mend(from, to) {
                continue;
            }
            sim.repair_oneway(from.as_str(), to.as_str());
            // The link may have been held before it was cut. Its release was skipped while it was cut.
            let is_held = self.links.is_held(from) || self.links.is_held(to);
            if !is_held && !self.links.cuts(to, from) {
                sim.release(from.as_str(), to.as_str());
            }
        }
    }

    fn cut(&self, sim: &Sim<'_>, target: String, cuts: Vec<Direction>) -> FaultOutcome {
        self.cut_all(sim, &cuts);
        FaultOutcome::on(target, Undo::Mend(cuts))
    }

    fn cut_all(&self, sim: &Sim<'_>, cuts: &[Direction]) {
        for (from, to) in cuts {
            if self.links.cut(from, to) {
                sim.partition_oneway(from.as_str(), to.as_str());
            }
        }
    }

    /// The hosts whose link to `name` is not cut. Releasing a cut link in turmoil would repair it.
    fn uncut_from(&self, name: &str) -> Vec<String> {
        let others = self.others(name).into_iter().chain(self.client_names());
        let is_whole =
            |other: &String| !self.links.cuts(name, other) && !self.links.cuts(other, name);
        others.filter(is_whole).collect()
    }
}
