//! Seeds that start empty after `floe log survive` on a node that is no seed.

use std::fs;
use std::path::Path;

use floe_env::ReservedPort;
use floe_testkit::eventually_blocking;
use tempfile::TempDir;

use crate::process::{Node, floe, stdout};

const SEEDS: [usize; 2] = [1, 2];
const SURVIVOR: usize = 3;

struct Machines {
    homes: [TempDir; 3],
    peer_ports: [ReservedPort; 3],
}

impl Machines {
    /// Leaves empty seeds, and a stopped survivor that has the topic `t`.
    fn after_disaster() -> Self {
        let machines = Self {
            homes: std::array::from_fn(|_| TempDir::new().unwrap()),
            peer_ports: std::array::from_fn(|_| ReservedPort::any().unwrap()),
        };

        let seeds = SEEDS.map(|id| machines.start(id));
        let survivor = machines.start(SURVIVOR);
        until_success(
            &survivor,
            &["topic", "create", "t", "-r", "3", "--if-not-exists"],
        );
        survivor.signal("TERM");
        survivor.wait();
        drop(seeds);

        for id in SEEDS {
            fs::remove_dir_all(machines.home(id).join("data")).unwrap();
        }
        let data = machines.home(SURVIVOR).join("data");
        let survived = floe(
            "",
            &["log", "survive", data.to_str().unwrap(), "--accept-loss"],
            b"",
        );
        assert!(survived.status.success(), "{survived:?}");

        machines
    }

    fn home(&self, id: usize) -> &Path {
        self.homes[id - 1].path()
    }

    fn start(&self, id: usize) -> Node {
        let addr = |id: usize| self.peer_ports[id - 1].addr();
        let seeds = SEEDS.map(|seed| format!("{seed}@{}", addr(seed)));
        let settings = [
            format!("node.id={id}"),
            format!("cluster.seeds={}", seeds.join(",")),
            format!("listeners.peer={}", addr(id)),
        ];
        Node::start_set(self.home(id), &settings)
    }
}

fn until_success(node: &Node, arguments: &[&str]) {
    eventually_blocking(&arguments.join(" "), || {
        node.floe(arguments, b"").status.success()
    });
}

#[test]
fn empty_seeds_join_a_running_survivor() {
    let machines = Machines::after_disaster();
    let survivor = machines.start(SURVIVOR);
    until_success(&survivor, &["topic", "describe", "t"]);

    for seed in &SEEDS.map(|id| machines.start(id)) {
        until_success(seed, &["topic", "describe", "t"]);
    }
}

#[test]
fn a_new_cluster_reports_a_survivor_that_reaches_it_later() {
    let machines = Machines::after_disaster();
    let survivor = machines.start(SURVIVOR);
    until_success(
        &survivor,
        &["topic", "create", "ready", "-r", "1", "--if-not-exists"],
    );
    survivor.signal("STOP");

    let seeds = SEEDS.map(|id| machines.start(id));
    until_success(&seeds[0], &["topic", "create", "new", "--if-not-exists"]);
    survivor.signal("CONT");

    eventually_blocking("the seeds report the other cluster", || {
        stdout(&seeds[0].floe(&["doctor", "-o", "json"], b""))
            .contains("contacted_by_other_cluster")
    });
}
