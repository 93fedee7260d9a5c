//! Three seed nodes that a test starts one by one, because they differ in their release or do not become ready at once.

use std::path::Path;

use floe_env::ReservedPort;
use tempfile::TempDir;

use crate::minority::get;
use crate::process::Node;

pub(crate) const IDS: [usize; 3] = [1, 2, 3];

/// What a node keeps across restarts.
struct Machine {
    home: TempDir,
    client: ReservedPort,
    peer: ReservedPort,
    http: ReservedPort,
}

pub(crate) struct Founders {
    machines: [Machine; 3],
}

impl Founders {
    pub(crate) fn new() -> Self {
        let machines = IDS.map(|_| Machine {
            home: TempDir::new().unwrap(),
            client: ReservedPort::any().unwrap(),
            peer: ReservedPort::any().unwrap(),
            http: ReservedPort::any().unwrap(),
        });
        Self { machines }
    }

    /// Starts a node with further settings, and waits until it has opened its listeners.
    pub(crate) fn start(&self, id: usize, build: &Path, more: &[&str]) -> Node {
        let own = &self.machines[id - 1];
        let seeds = IDS.map(|seed| format!("{seed}@{}", self.machines[seed - 1].peer.addr()));

        let mut settings = vec![
            format!("node.id={id}"),
            format!("cluster.seeds={}", seeds.join(",")),
            format!("listeners.client={}", own.client.addr()),
            format!("listeners.peer={}", own.peer.addr()),
            format!("listeners.http={}", own.http.addr()),
        ];
        settings.extend(more.iter().map(|&pair| pair.to_owned()));

        Node::start_of(build, own.home.path(), &settings)
    }

    /// Whether all nodes are ready. They must be running.
    pub(crate) fn are_ready(&self) -> bool {
        self.machines.iter().all(|machine| {
            let response = get(&machine.http.addr().to_string(), "/readyz");
            response.split(' ').nth(1) == Some("200")
        })
    }
}
