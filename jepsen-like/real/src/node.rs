//! One node of a round: `floe serve`, with its own network and filesystem if the machine allows that.
//!
//! The node runs with `chaos = true`, so it consists of a supervisor and its child. They form one process
//! group, which receives all signals.
//!
//! Invariant: at most one instance of a node runs at a time.

use std::fs::{File, OpenOptions};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use floe_env::ReservedPort;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tokio::process::{Child, Command};

use crate::failure::Failure;
use crate::network;
use crate::proxy::Proxy;
use crate::round_spec::RoundSpec;
use crate::tool;
use crate::volume::Volume;

const SIGKILL: i32 = 9;
/// The time limit for a killed node to exit. A process that is blocked in a write exits late.
const DEATH_LIMIT: Duration = Duration::from_secs(10);
/// The base port of a node that has its own network namespace.
const PORT: u32 = 9192;
/// The worker threads of a node. By default it would have only one on a machine with two cores.
const THREADS: u32 = 4;
/// On a shared network, a node has four ports of its own, followed by those of its proxy.
const PORTS_PER_NODE: u32 = 8;
const TO_PROXY: u32 = 4;
const CLIENT: u32 = 0;
const KAFKA: u32 = 1;
const HTTP: u32 = 2;
const PEER: u32 = 3;

/// The settings that all nodes of a round share.
#[derive(Clone, Debug)]
pub(crate) struct NodeTemplate {
    /// The program.
    pub(crate) binary: PathBuf,
    /// How many nodes there are.
    pub(crate) nodes: u32,
    /// Whether each node has its own network namespace.
    pub(crate) is_isolated: bool,
    /// Where logs go.
    pub(crate) logs: PathBuf,
    /// Whether the program has `node.threads`. Earlier releases refuse that key.
    has_threads_setting: bool,
    /// The ports of all nodes, if they share a network.
    shared_ports: Arc<Vec<ReservedPort>>,
}

impl NodeTemplate {
    /// Examines the program of a round, and reserves the ports of its nodes.
    pub(crate) async fn of(spec: &RoundSpec) -> Result<Self, Failure> {
        let mut shared_ports = Vec::new();
        if !spec.is_isolated {
            for _ in 0..spec.nodes * PORTS_PER_NODE {
                shared_ports.push(ReservedPort::any().map_err(Failure::NoPort)?);
            }
        }

        // An invalid `FLOE_` variable of the caller would make this command fail.
        let program = spec.binary.to_string_lossy();
        let settings = tool::run_words(&["env", "-i", &program, "config", "show"], "").await?;

        Ok(Self {
            binary: spec.binary.clone(),
            nodes: spec.nodes,
            is_isolated: spec.is_isolated,
            logs: spec.out.clone(),
            has_threads_setting: settings.contains("node.threads"),
            shared_ports: Arc::new(shared_ports),
        })
    }

    fn port(&self, node: u32, offset: u32) -> String {
        if self.is_isolated {
            return format!("{}:{}", network::address(node), PORT + offset);
        }

        let index = (node - 1) * PORTS_PER_NODE + offset;
        self.shared_ports[index as usize].addr().to_string()
    }

    /// Where others reach it.
    fn told(&self, node: u32, offset: u32) -> String {
        match self.is_isolated {
            true => self.port(node, offset),
            false => self.port(node, offset + TO_PROXY),
        }
    }

    /// Where native clients reach a node.
    pub(crate) fn client_addr(&self, node: u32) -> String {
        self.told(node, CLIENT)
    }

    /// Where it listens for them itself.
    pub(crate) fn own_client_addr(&self, node: u32) -> String {
        self.port(node, CLIENT)
    }

    /// Where it serves its metrics.
    pub(crate) fn http_addr(&self, node: u32) -> String {
        self.port(node, HTTP)
    }

    /// Where Kafka clients reach it.
    pub(crate) fn kafka_addr(&self, node: u32) -> String {
        self.told(node, KAFKA)
    }

    /// Starts the proxy in front of a node, if the node has no network namespace.
    pub(crate) async fn proxy(&self, node: u32) -> Result<Option<Proxy>, Failure> {
        if self.is_isolated {
            return Ok(None);
        }
        let pair = |offset| (self.told(node, offset), self.port(node, offset));
        let (clients, peers) = ([pair(CLIENT), pair(KAFKA)], [pair(PEER)]);
        Proxy::open(&clients, &peers).await.map(Some)
    }

    fn config(&self, node: u32, data_dir: &Path) -> String {
        let seeds: Vec<_> = (1..=self.nodes)
            .map(|other| format!("\"{other}@{}\"", self.told(other, PEER)))
            .collect();
        let mut text = String::from("chaos = true\n\n");
        let mut put = |line: String| {
            text.push_str(&line);
            text.push('\n');
        };
        put(format!("[node]\nid = {node}"));
        if self.has_threads_setting {
            put(format!("threads = {THREADS}"));
        }
        put(format!(
            "\n[cluster]\nname = \"real\"\nseeds = [{}]\n",
            seeds.join(", ")
        ));
        put("[listeners]".to_owned());
        for (offset, name) in [
            (CLIENT, "client"),
            (KAFKA, "kafka"),
            (HTTP, "http"),
            (PEER, "peer"),
        ] {
            put(format!("{name} = \"{}\"", self.port(node, offset)));
            if offset != HTTP {
                put(format!(
                    "{name}_advertised = \"{}\"",
                    self.told(node, offset)
                ));
            }
        }
        put(format!("\n[storage]\ndata_dir = {data_dir:?}"));
        // The journal is small, so that segments roll over and the filesystem can be filled.
        put("journal_size = \"64 MiB\"\njournal_segment_size = \"16 MiB\"".to_owned());
        put("partition_segment_size = \"1 MiB\"\ndisk_reserve = \"0 MiB\"".to_owned());
        // The nodes write almost all, some and almost none of their entries only to the segments.
        let threshold = ["256 KiB", "0 B", "512 B"][node as usize % 3];
        put(format!("write_through_size = \"{threshold}\""));
        put("\n[limits]\ntail_memory = \"64 MiB\"".to_owned());
        text
    }
}

/// One node.
pub(crate) struct Node {
    /// Its number, from 1.
    pub(crate) id: u32,
    /// The node's own filesystem, if it has one.
    pub(crate) volume: Option<Volume>,
    /// The proxy in front of the node, if the node has no network namespace.
    pub(crate) proxy: Option<Proxy>,
    template: NodeTemplate,
    config: PathBuf,
    process: Option<Child>,
}

impl Node {
    /// Prepares a node's files in `home` without starting it.
    pub(crate) async fn make(
        id: u32,
        home: &Path,
        has_volume: bool,
        template: &NodeTemplate,
    ) -> Result<Self, Failure> {
        let home = home.join(format!("node-{id}"));
        std::fs::create_dir_all(&home).map_err(Failure::of_file(&home))?;
        let volume = match has_volume {
            true => Some(Volume::make(&home).await?),
            false => None,
        };
        let data_dir = volume
            .as_ref()
            .map_or_else(|| home.join("data"), Volume::data_dir);
        let config = home.join("node.toml");
        std::fs::write(&config, template.config(id, &data_dir))
            .map_err(Failure::of_file(&config))?;
        let proxy = template.proxy(id).await?;
        let (template, process) = (template.clone(), None);
        Ok(Self {
            id,
            volume,
            proxy,
            template,
            config,
            process,
        })
    }

    /// Starts it, where it does not run.
    pub(crate) fn start(&mut self) -> Result<(), Failure> {
        if self.process.is_some() {
            return Ok(());
        }
        let binary = &self.template.binary;
        let mut command = match self.template.is_isolated {
            true => {
                let mut command = Command::new("nsenter");
                let netns = format!("--net=/run/netns/n{}", self.id);
                command.args([netns.as_str(), "--"]).arg(binary);
                command
            }
            false => Command::new(binary),
        };
        let log = self.log()?;
        let again = log.try_clone().map_err(Failure::of_file(&self.config))?;
        let child = command
            .args(["serve", "--config"])
            .arg(&self.config)
            // The caller's environment variables would override the configuration file.
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .envs(std::env::vars_os().filter(|(name, _)| name == floe_env::PLATFORM_VARIABLE))
            .env("RUST_BACKTRACE", "1")
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(again)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|source| Failure::NoTool {
                tool: binary.display().to_string(),
                source,
            })?;
        self.process = Some(child);
        Ok(())
    }

    fn log(&self) -> Result<File, Failure> {
        let path = self.template.logs.join(format!("node-{}.log", self.id));
        let opened = OpenOptions::new().create(true).append(true).open(&path);
        opened.map_err(Failure::of_file(path))
    }

    /// Whether the node was started and has not been killed since.
    pub(crate) fn is_started(&self) -> bool {
        self.process.is_some()
    }

    /// Returns the exit status if the node exited by itself, and then marks it as not started.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_mut()?.try_wait().ok()??;
        self.process = None;
        Some(status)
    }

    /// Sends SIGKILL to the process group. Returns whether the node was running and died of the signal.
    pub(crate) async fn kill(&mut self) -> bool {
        let signalled = self.signal(Signal::KILL);
        let Some(mut process) = self.process.take() else {
            return false;
        };
        let ended = tokio::time::timeout(DEATH_LIMIT, process.wait()).await;
        let died = matches!(ended, Ok(Ok(status)) if status.signal() == Some(SIGKILL));
        signalled && died
    }

    /// SIGSTOP. Whether it stands still.
    pub(crate) fn stop(&self) -> bool {
        self.signal(Signal::STOP)
    }

    /// SIGCONT.
    pub(crate) fn resume(&self) -> bool {
        self.signal(Signal::CONT)
    }

    /// Whether the supervisor process is in the stopped state.
    pub(crate) fn stands_still(&self) -> bool {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let is_stopped =
            |pid| matches!(waitid(WaitId::Pid(pid), options), Ok(Some(status)) if status.stopped());
        self.pid().is_some_and(is_stopped)
    }

    fn signal(&self, signal: Signal) -> bool {
        self.pid()
            .is_some_and(|pid| kill_process_group(pid, signal).is_ok())
    }

    fn pid(&self) -> Option<Pid> {
        let id = self.process.as_ref()?.id()?;
        Pid::from_raw(id.cast_signed())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Kill the whole group, because a stopped child would not notice that its supervisor has died.
        self.signal(Signal::KILL);
    }
}
