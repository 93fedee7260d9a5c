//! The demo's cluster: three `floe serve` processes on free loopback ports.
//!
//! The nodes are configured through environment variables, and exit whenever the demo does. They run in their
//! own process groups, so that Ctrl-C reaches only the demo, which still needs them to verify the results.
//! Their data is removed unless the demo itself is killed.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use floe_env::{Env, ReservedPort};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStderr, Command};
use tokio::task::JoinSet;

/// Number of nodes.
pub(crate) const NODES: usize = 3;
/// The journal size of each node. It is small because three nodes share one disk.
const JOURNAL_SIZE: &str = "512 MiB";
/// How long to wait for a killed node to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the cluster could not be run.
#[derive(Debug, thiserror::Error)]
pub enum NodesError {
    /// No free port or no directory.
    #[error("cannot prepare {what}")]
    Prepare {
        /// What was to be prepared.
        what: &'static str,
        /// The error from the operating system.
        source: std::io::Error,
    },
    /// The address for a console cannot be bound.
    #[error("cannot serve a web console on {addr}")]
    Console {
        /// The address.
        addr: SocketAddr,
        /// The error from the operating system.
        source: std::io::Error,
    },
    /// The process could not be started.
    #[error("cannot start {}", program.display())]
    Start {
        /// The binary.
        program: PathBuf,
        /// The error from the operating system.
        source: std::io::Error,
    },
    /// A node ended by itself.
    #[error("node {id} of the demo exited: {said}")]
    Ended {
        /// The node.
        id: u32,
        /// The reason that the node gave for exiting.
        said: String,
    },
}

/// Three node processes.
pub(crate) struct Nodes {
    program: PathBuf,
    dir: PathBuf,
    env: Env,
    nodes: Vec<Node>,
    /// Keeps the nodes' ports reserved. Otherwise, while a killed node is down, the operating system could assign
    /// that node's port as the source port of a reconnecting client.
    _ports: Vec<ReservedPort>,
}

struct Node {
    id: u32,
    client_addr: String,
    peer_addr: String,
    http_listen: String,
    http_addr: String,
    kafka_addr: String,
    process: Option<Child>,
    /// The task that reads the process's stderr.
    said: JoinSet<String>,
}

impl Nodes {
    /// Starts the process of every node, without waiting for the nodes to accept requests.
    pub(crate) async fn start(
        program: &Path,
        console: Option<SocketAddr>,
        env: &Env,
    ) -> Result<Self, NodesError> {
        let name = format!("floe-demo-{:016x}", env.rng.next_u64());
        let dir = std::env::temp_dir().join(name);
        env.vfs
            .create_dir_all(&dir)
            .map_err(|source| NodesError::Prepare {
                what: "a data directory",
                source,
            })?;
        let ports: Result<Vec<_>, _> = (0..NODES * 4).map(|_| ReservedPort::any()).collect();
        let ports = ports.map_err(|source| NodesError::Prepare {
            what: "a port",
            source,
        })?;
        let addr = |port: &ReservedPort| port.addr().to_string();
        let (node_ports, _) = ports.as_chunks::<4>();
        let nodes = node_ports.iter().zip(1..).map(|(own, id)| Node {
            id,
            client_addr: addr(&own[0]),
            peer_addr: addr(&own[1]),
            http_listen: addr(&own[2]),
            http_addr: addr(&own[2]),
            kafka_addr: addr(&own[3]),
            process: None,
            said: JoinSet::new(),
        });
        let nodes: Vec<Node> = nodes.collect();
        let mut started = Self {
            program: program.to_owned(),
            dir,
            env: env.clone(),
            nodes,
            _ports: ports,
        };

        if let Some(first) = console {
            started.move_consoles(first).await?;
        }

        for place in 0..NODES {
            started.launch(place)?;
        }
        Ok(started)
    }

    /// Gives the consoles consecutive ports. Each is bound once, so that a conflict is reported before any node starts.
    async fn move_consoles(&mut self, first: SocketAddr) -> Result<(), NodesError> {
        for (node, port) in self.nodes.iter_mut().zip(first.port()..=u16::MAX) {
            let addr = SocketAddr::new(first.ip(), port);
            node.http_listen = addr.to_string();

            let listener = self.env.net.listen(&node.http_listen).await;
            let listener = listener.map_err(|source| NodesError::Console { addr, source })?;
            node.http_addr = crate::map::local_addr(&*listener).to_string();
        }

        Ok(())
    }

    /// The ids of all nodes, ascending.
    pub(crate) fn ids(&self) -> impl Iterator<Item = u32> + use<> {
        1..=u32::try_from(NODES).unwrap_or(u32::MAX)
    }

    /// Client addresses of all nodes, comma separated.
    pub(crate) fn seeds(&self) -> String {
        self.nodes
            .iter()
            .map(|node| node.client_addr.as_str())
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Where clients reach a node.
    pub(crate) fn client_addr(&self, id: u32) -> String {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.map_or_else(String::new, |node| node.client_addr.clone())
    }

    /// Where browsers reach a node.
    pub(crate) fn http_addr(&self, id: u32) -> String {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.map_or_else(String::new, |node| node.http_addr.clone())
    }

    /// Kills a node immediately with SIGKILL. Returns `false` if the node was not running.
    pub(crate) async fn kill(&mut self, id: u32) -> bool {
        let Some(node) = self.nodes.iter_mut().find(|node| node.id == id) else {
            return false;
        };
        let Some(mut process) = node.process.take() else {
            return false;
        };
        let running = matches!(process.try_wait(), Ok(None));
        running && process.kill().await.is_ok()
    }

    /// Restarts a killed node with its existing data directory.
    pub(crate) fn restart(&mut self, id: u32) -> Result<(), NodesError> {
        match self
            .nodes
            .iter()
            .position(|node| node.id == id && node.process.is_none())
        {
            Some(place) => self.launch(place),
            None => Ok(()),
        }
    }

    /// Fails with the error message of the first node that has exited unexpectedly.
    pub(crate) async fn check(&mut self) -> Result<(), NodesError> {
        for node in &mut self.nodes {
            let process = node.process.as_mut();
            if process.is_some_and(|process| matches!(process.try_wait(), Ok(Some(_)))) {
                let said = node.said.join_next().await.and_then(Result::ok);
                let (id, said) = (node.id, said.unwrap_or_default());
                return Err(NodesError::Ended { id, said });
            }
        }
        Ok(())
    }

    /// Whether the process of a node runs.
    pub(crate) fn is_running(&mut self, id: u32) -> bool {
        let node = self.nodes.iter_mut().find(|node| node.id == id);
        let process = node.and_then(|node| node.process.as_mut());
        process.is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    /// Stops all nodes and removes their data.
    pub(crate) async fn stop(mut self) {
        for node in &mut self.nodes {
            if let Some(process) = &mut node.process {
                // The data is discarded, so a clean shutdown is unnecessary.
                if process.start_kill().is_ok() {
                    drop(tokio::time::timeout(STOP_TIMEOUT, process.wait()).await);
                }
            }
        }
    }

    fn launch(&mut self, place: usize) -> Result<(), NodesError> {
        let seeds: Vec<String> = self
            .nodes
            .iter()
            .map(|node| format!("{}@{}", node.id, node.peer_addr))
            .collect();
        let node = &mut self.nodes[place];
        let mut command = Command::new(&self.program);
        // Do not inherit the user's `FLOE_` variables, which are meant for other nodes.
        for (name, _) in std::env::vars_os() {
            let describes_machine =
                name == floe_env::PLATFORM_VARIABLE || name == "FLOE_NODE__THREADS";
            if name.as_encoded_bytes().starts_with(b"FLOE_") && !describes_machine {
                command.env_remove(name);
            }
        }
        let mut process = command
            .arg("serve")
            .arg("--only-seeds")
            .arg("--ends-with")
            .arg(std::process::id().to_string())
            .process_group(0)
            .env("FLOE_NODE__ID", node.id.to_string())
            .env("FLOE_CLUSTER__NAME", "demo")
            .env("FLOE_CLUSTER__SEEDS", seeds.join(","))
            .env(
                "FLOE_STORAGE__DATA_DIR",
                self.dir.join(format!("node-{}", node.id)),
            )
            .env("FLOE_STORAGE__JOURNAL_SIZE", JOURNAL_SIZE)
            .env("FLOE_HTTP__RECORDS", "true")
            .env("FLOE_HTTP__CHANGES", "true")
            .env("FLOE_LISTENERS__CLIENT", &node.client_addr)
            .env("FLOE_LISTENERS__PEER", &node.peer_addr)
            .env("FLOE_LISTENERS__HTTP", &node.http_listen)
            .env("FLOE_LISTENERS__HTTP_ADVERTISED", &node.http_addr)
            .env("FLOE_LISTENERS__KAFKA", &node.kafka_addr)
            // The data is temporary, so it is safe to allow `floe chaos`.
            .env("FLOE_CHAOS", "true")
            .env("FLOE_LOG", "warn")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|source| NodesError::Start {
                program: self.program.clone(),
                source,
            })?;
        node.said.abort_all();
        if let Some(stderr) = process.stderr.take() {
            node.said = JoinSet::new();
            node.said.spawn(read_said(stderr));
        }
        node.process = Some(process);
        Ok(())
    }
}

/// Reads a node's stderr to the end, so that the node never blocks on a full pipe. Returns the node's fatal error
/// message, which is the last unindented line that is not a log record.
async fn read_said(stderr: ChildStderr) -> String {
    let mut lines = BufReader::new(stderr).lines();
    let mut said = String::new();
    while let Ok(Some(line)) = lines.next_line().await {
        if !line.starts_with(['{', ' ']) {
            said = line.trim_start_matches("error: ").to_owned();
        }
    }
    said
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            node.process = None;
        }
        // Ignore a failure to remove the directory, which then stays in the system's temporary directory.
        drop(self.env.vfs.remove_dir_all(&self.dir));
    }
}
