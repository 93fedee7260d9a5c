//! Delays a node's traffic with a relay program between its veth pair and the bridge.
//!
//! The relay is needed because kernels without `netem` cannot delay packets.
//!
//! Invariant: removing the relay attaches the node directly to the bridge again, even if the program has
//! failed.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};

use super::inside;
use crate::failure::Failure;
use crate::tool;

/// Makes interfaces send plain frames.
pub(crate) const QUIET: &str = include_str!("quiet.pl");
/// Carries the frames.
pub(crate) const RELAY: &str = include_str!("relay.pl");
/// The time limit for the relay to exit after its stdin is closed.
const END_LIMIT: Duration = Duration::from_secs(5);

/// A relay that is at work.
pub(crate) struct Relay {
    node: u32,
    process: Child,
}

impl Relay {
    /// Puts one before the cable of `node`.
    pub(crate) async fn insert(node: u32, delay_ms: u64, more_ms: u64) -> Result<Self, Failure> {
        let (cable, near, far) = (format!("v{node}"), format!("w{node}"), format!("d{node}"));
        tool::run(&format!("ip link add {near} type veth peer name {far}")).await?;
        tool::run_words(&["perl", "-e", QUIET, &near, &far], "").await?;
        let inside = inside(node);
        let words: Vec<_> = inside.split_whitespace().collect();
        tool::run_words(&[&words, &["perl", "-e", QUIET, "eth0"][..]].concat(), "").await?;
        tool::run(&format!("ip link set {near} up")).await?;
        tool::run(&format!("ip link set {cable} nomaster")).await?;
        tool::run(&format!("ip link set {far} master br0 up")).await?;
        let process = Command::new("perl")
            .args(["-e", RELAY, &cable, &near])
            .args([delay_ms.to_string(), more_ms.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .map_err(|source| Failure::NoTool {
                tool: "perl".to_owned(),
                source,
            })?;
        Ok(Self { node, process })
    }

    /// Removes the relay, and returns how many frames it forwarded.
    pub(crate) async fn take_out(mut self) -> Result<u64, Failure> {
        drop(self.process.stdin.take());
        let mut said = String::new();
        if let Some(mut stdout) = self.process.stdout.take() {
            let reading = stdout.read_to_string(&mut said);
            // If the relay hangs, its frames are not counted.
            drop(tokio::time::timeout(END_LIMIT, reading).await);
        }
        drop(self.process.start_kill());
        drop(self.process.wait().await);
        let node = self.node;
        tool::run(&format!("ip link del d{node}")).await?;
        tool::run(&format!("ip link set v{node} master br0")).await?;
        Ok(said.trim().parse().unwrap_or(0))
    }
}
