//! A cluster of real processes, driven through `scripts/cluster` as a user would.
//!
//! Each has a directory and a range of ports of its own and is taken down when dropped.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

use crate::launcher::{self, Timeouts};
use crate::ports::PortBlock;
use crate::signal;

/// From SIGKILL to the end of a process that may be in the middle of a write.
const END_LIMIT: Duration = Duration::from_secs(60);
/// From the readiness of a new cluster until all its coordinators have leaders.
const ELECTION_LIMIT: Duration = Duration::from_secs(60);

pub(crate) struct Cluster {
    dir: TempDir,
    ports: PortBlock,
    nodes: u16,
    /// Whether its nodes suffer faults on request.
    allows_chaos: bool,
    /// What nodes run that start from now on.
    build: PathBuf,
    timeouts: Timeouts,
    /// Further settings of the nodes that start from now on.
    settings: Vec<String>,
}

impl Cluster {
    /// Starts `nodes` nodes and waits until all of them serve.
    pub(crate) fn up(nodes: u16) -> Self {
        Self::up_with(nodes, false, &binary(), Timeouts::Generous)
    }

    /// The same with nodes that accept injected faults.
    pub(crate) fn up_breakable(nodes: u16) -> Self {
        Self::up_with(nodes, true, &binary(), Timeouts::Generous)
    }

    /// The same with further settings, each as `section.key=value`.
    pub(crate) fn up_set(nodes: u16, settings: &[String]) -> Self {
        let mut cluster = Self::new(nodes, false, &binary(), Timeouts::Generous);
        cluster.set(settings);
        cluster.up_again();
        cluster
    }

    /// The same with nodes of another build.
    pub(crate) fn up_of(build: &Path, nodes: u16) -> Self {
        Self::up_with(nodes, false, build, Timeouts::Generous)
    }

    /// Like `up`, with production's Raft timeouts.
    pub(crate) fn up_for_failover(nodes: u16) -> Self {
        Self::up_with(nodes, false, &binary(), Timeouts::Production)
    }

    /// Like `up_breakable`, with production's Raft timeouts, so that short faults cause elections.
    pub(crate) fn up_breakable_for_failover(nodes: u16) -> Self {
        Self::up_with(nodes, true, &binary(), Timeouts::Production)
    }

    /// Like `up`, with the nodes assigned in turn to `rack-1`, `rack-2` and so on.
    pub(crate) fn up_in_racks(nodes: u16, racks: u16) -> Self {
        Self::up_in_racks_set(nodes, racks, &[])
    }

    /// The same with further settings, each as `section.key=value`.
    pub(crate) fn up_in_racks_set(nodes: u16, racks: u16, settings: &[String]) -> Self {
        let mut cluster = Self::new(nodes, false, &binary(), Timeouts::Generous);
        cluster.set(settings);
        let [nodes, racks, port] = [nodes, racks, cluster.ports.base()].map(|it| it.to_string());
        cluster.script(&[
            "up",
            "--nodes",
            &nodes,
            "--racks",
            &racks,
            "--base-port",
            &port,
        ]);
        cluster.await_coordinators();
        cluster
    }

    /// Nodes that start from now on also have these settings, each as `section.key=value`.
    pub(crate) fn set(&mut self, settings: &[String]) {
        self.settings = settings.to_vec();
    }

    /// Nodes that start from now on are of this build.
    pub(crate) fn start_builds_from(&mut self, build: &Path) {
        build.clone_into(&mut self.build);
    }

    fn up_with(nodes: u16, allows_chaos: bool, build: &Path, timeouts: Timeouts) -> Self {
        let cluster = Self::new(nodes, allows_chaos, build, timeouts);
        cluster.up_again();
        cluster.await_coordinators();
        cluster
    }

    /// Readiness does not wait for the first elections of the group coordinators, but many commands report them.
    fn await_coordinators(&self) {
        let began = Instant::now();
        loop {
            let findings = self.floe(&["doctor", "-o", "json"]).stdout;
            let findings = String::from_utf8_lossy(&findings);
            if !findings.contains("without_leader") {
                return;
            }

            assert!(began.elapsed() < ELECTION_LIMIT, "{findings}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn new(nodes: u16, allows_chaos: bool, build: &Path, timeouts: Timeouts) -> Self {
        Self {
            dir: TempDir::new().unwrap(),
            ports: PortBlock::reserve(nodes),
            nodes,
            allows_chaos,
            build: build.to_owned(),
            timeouts,
            settings: Vec::new(),
        }
    }

    pub(crate) fn kill(&self, node: u32) {
        self.script(&["kill", &node.to_string()]);
    }

    pub(crate) fn start(&self, node: u32) {
        self.script(&["start", &node.to_string()]);
    }

    pub(crate) fn stop(&self, node: u32) {
        self.script(&["stop", &node.to_string()]);
    }

    pub(crate) fn pause(&self, node: u32) {
        self.script(&["pause", &node.to_string()]);
    }

    pub(crate) fn resume(&self, node: u32) {
        self.script(&["resume", &node.to_string()]);
    }

    /// What `scripts/cluster status -o json` prints.
    pub(crate) fn status(&self) -> Value {
        let output = self.script(&["status", "-o", "json"]);
        serde_json::from_slice(&output.stdout).expect("status prints one JSON document")
    }

    /// Node ids, from 1.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = u32> + use<> {
        1..=u32::from(self.nodes)
    }

    /// The client addresses of all nodes, for `--server` and `Client::connect`.
    pub(crate) fn servers(&self) -> String {
        let port = |node: u32| u32::from(self.ports.base()) + 10 * (node - 1);
        self.nodes()
            .map(|node| format!("127.0.0.1:{}", port(node)))
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Where Kafka clients reach a node.
    pub(crate) fn kafka_addr(&self, node: u32) -> String {
        let port = u32::from(self.ports.base()) + 10 * (node - 1) + 1;
        format!("127.0.0.1:{port}")
    }

    /// Where a node answers over HTTP.
    pub(crate) fn http_addr(&self, node: u32) -> String {
        let port = u32::from(self.ports.base()) + 10 * (node - 1) + 2;
        format!("127.0.0.1:{port}")
    }

    /// Where a node listens for the others.
    pub(crate) fn peer_addr(&self, node: u32) -> String {
        let port = u32::from(self.ports.base()) + 10 * (node - 1) + 3;
        format!("127.0.0.1:{port}")
    }

    /// The node that leads most partitions.
    pub(crate) fn busiest(&self) -> u32 {
        let status = self.status();
        let nodes = status["nodes"].as_array().unwrap();
        let busiest = nodes
            .iter()
            .max_by_key(|node| node["leaders"].as_u64().unwrap_or(0));
        u32::try_from(busiest.unwrap()["id"].as_u64().unwrap()).unwrap()
    }

    /// Runs `floe` against this cluster.
    pub(crate) fn floe(&self, arguments: &[&str]) -> Output {
        launcher::floe()
            .args(arguments)
            .env("FLOE_SERVER", self.servers())
            .output()
            .expect("the binary runs")
    }

    pub(crate) fn down(&self) {
        self.script(&["down"]);
    }

    /// Starts everything that is down, as the first `up` did.
    pub(crate) fn up_again(&self) {
        let (nodes, port) = (self.nodes.to_string(), self.ports.base().to_string());
        let mut arguments = vec!["up", "--nodes", &nodes, "--base-port", &port];
        if self.allows_chaos {
            arguments.push("--chaos");
        }
        self.script(&arguments);
    }

    /// Where a node keeps its data.
    pub(crate) fn data_dir(&self, node: u32) -> PathBuf {
        self.home(node).join("data")
    }

    /// Where the script keeps a node's configuration, log and process id.
    pub(crate) fn home(&self, node: u32) -> PathBuf {
        self.dir.path().join(format!("node-{node}"))
    }

    /// The process of a node.
    pub(crate) fn pid(&self, node: u32) -> String {
        let text = std::fs::read_to_string(self.home(node).join("pid")).unwrap();
        text.trim().to_owned()
    }

    /// SIGKILL to all nodes in one breath, as by a power failure of the rack.
    pub(crate) fn kill_all(&self) {
        let pids: Vec<String> = self.nodes().map(|node| self.pid(node)).collect();
        signal::send("KILL", &pids.join(" "));
    }

    /// SIGKILL and, as soon as its ports allow it, the same node again. Returns how long there
    /// was no process.
    pub(crate) fn kill_and_start_at_once(&self, node: u32) -> Duration {
        let pid = self.pid(node);
        signal::send("KILL", &pid);
        let began = Instant::now();
        while holds_sockets(&pid) {
            assert!(began.elapsed() < END_LIMIT, "process {pid} does not end");
            std::thread::yield_now();
        }
        self.start_with(node, &[]);
        began.elapsed()
    }

    /// Starts a stopped node with more arguments for `floe serve`, and does not wait until it is ready.
    pub(crate) fn start_with(&self, node: u32, arguments: &[&str]) {
        let home = self.home(node);
        let log = std::fs::File::options().append(true).open(home.join("log"));
        let mut child = launcher::command(&self.build)
            .args(["serve", "--config"])
            .arg(home.join("node.toml"))
            .args(self.node_flags())
            .args(arguments)
            .current_dir(&home)
            .stdout(Stdio::null())
            .stderr(log.unwrap())
            .spawn()
            .unwrap();
        std::fs::write(home.join("pid"), format!("{}\n", child.id())).unwrap();
        // Takes note of its end, or it would stay as a process that is dead and there.
        std::thread::spawn(move || child.wait());
    }

    /// Runs the cluster script; a failure fails the test with what the script said.
    fn script(&self, arguments: &[&str]) -> Output {
        let output = self.try_script(arguments);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success(),
            "scripts/cluster {arguments:?}: {said}"
        );
        output
    }

    pub(crate) fn try_script(&self, arguments: &[&str]) -> Output {
        self.script_command(root().join("scripts/cluster"))
            .args(arguments)
            .arg("--dir")
            .arg(self.dir.path())
            .output()
            .expect("the script runs")
    }

    /// A command for the cluster script, or for a program that executes it.
    pub(crate) fn script_command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = launcher::command(program);
        command
            .env("FLOE_BIN", root().join("tests/processes/launcher/node.sh"))
            .env("TEST_NODE_BIN", &self.build)
            .env("TEST_NODE_FLAGS", self.node_flags().join("\n"));
        command
    }

    fn node_flags(&self) -> Vec<String> {
        let mut settings = self.settings.clone();
        for (key, value) in launcher::node_settings(&self.build, self.timeouts) {
            settings.push(format!("{key}={value}"));
        }

        settings
            .iter()
            .map(|pair| format!("--set={pair}"))
            .collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in self.nodes() {
                let logs = self.try_script(&["logs", &node.to_string()]);
                let text = String::from_utf8_lossy(&logs.stdout);
                let tail: Vec<&str> = text.lines().rev().take(30).collect();
                eprintln!("node {node}, last lines of its log:");
                tail.iter().rev().for_each(|line| eprintln!("  {line}"));
            }
        }
        self.try_script(&["down"]);
    }
}

/// The threads of a killed process hold its sockets until the last of them is gone, and the first one
/// is listed as long as it was not waited for.
fn holds_sockets(pid: &str) -> bool {
    if !cfg!(target_os = "linux") {
        let state = launcher::command("ps")
            .args(["-o", "state=", "-p", pid])
            .output()
            .unwrap()
            .stdout;
        return !state.is_empty() && !state.starts_with(b"Z");
    }

    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = stat.rsplit(") ").next().unwrap_or_default();
    let is_gone = state.is_empty() || state.starts_with(['Z', 'X']);
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"));
    !is_gone || threads.is_ok_and(|threads| threads.count() > 1)
}

/// The binary under test.
pub(crate) fn binary() -> PathBuf {
    let given = std::env::var_os("FLOE_BIN").map(PathBuf::from);
    let binary = given.unwrap_or_else(|| root().join("target/release/floe"));
    assert!(
        binary.exists(),
        "{} is missing: run scripts/test",
        binary.display()
    );
    std::path::absolute(binary).unwrap()
}

pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}
