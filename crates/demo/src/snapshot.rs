//! The current state of a demo run, and its rendering for a terminal.

use std::fmt::Write as _;
use std::time::Duration;

use serde::Serialize;

use crate::QueueFigures;

/// Where a run stands.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Snapshot {
    /// Where browsers find the map.
    pub map: String,
    /// Since the start of sending.
    #[serde(skip)]
    pub elapsed: Duration,
    /// Positions sent.
    pub produced: u64,
    /// Positions acknowledged.
    pub acked: u64,
    /// Positions given up.
    pub failed: u64,
    /// By group.
    pub groups: Vec<GroupLine>,
    /// The queue that sends the notifications.
    pub queue: QueueFigures,
    /// By node.
    pub nodes: Vec<NodeLine>,
    /// The most recent failover, in which a node lost all its partition leaderships.
    pub last_failover: Option<Failover>,
}

/// One group.
#[derive(Clone, Debug, Serialize)]
pub struct GroupLine {
    /// Its name.
    pub name: &'static str,
    /// Positions received.
    pub received: u64,
    /// Effects produced.
    pub effects: u64,
    /// Committed positions not yet received.
    pub lag_records: u64,
    /// While the group lags, the age in milliseconds of the last record that the group processed.
    pub lag_ms: i64,
    /// Whether the consumer group is paused, and so reads no records.
    pub paused: bool,
}

/// One node.
#[derive(Clone, Debug, Serialize)]
pub struct NodeLine {
    /// Its id.
    pub id: u32,
    /// Where clients reach it.
    pub client_addr: String,
    /// Where browsers reach it.
    pub http_addr: String,
    /// Partitions of the story it leads.
    pub leaders: u32,
    /// Whether its process runs.
    pub running: bool,
    /// Whether the cluster considers this node alive. It is safe to kill another node only while this node is alive.
    pub serving: bool,
    /// The time until a killed node is restarted, in milliseconds.
    pub returns_in_ms: Option<u64>,
}

/// A failover and what it cost.
#[derive(Clone, Debug, Serialize)]
pub struct Failover {
    /// The node that led before.
    pub node: u32,
    /// Whether the demo killed it.
    pub killed: bool,
    /// The start of the failover in milliseconds, on the time axis of the map's latency chart.
    pub at_ms: u64,
    /// The highest produce latency since the failover, in milliseconds.
    pub unavailable_ms: u64,
}

impl Snapshot {
    /// Renders the state as text. `rate` is the acknowledged positions per second since the last rendering.
    #[must_use]
    pub fn render(&self, rate: f64) -> String {
        let mut text = String::new();
        let mut line = |arguments: std::fmt::Arguments<'_>| {
            writeln!(text, "{arguments}").expect("writing to a string cannot fail");
        };
        line(format_args!(
            "Helsinki Eats  {:>5.1} s   {:>8} sent  {:>8} acknowledged  {:>7.0}/s",
            self.elapsed.as_secs_f64(),
            self.produced,
            self.acked,
            rate
        ));
        line(format_args!("\n  map  {}\n", self.map));
        line(format_args!(
            "  {:<14} {:>9} {:>9} {:>13} {:>9}",
            "group", "received", "results", "lag, records", "lag, s"
        ));
        for group in &self.groups {
            let lag_s = Duration::from_millis(group.lag_ms.max(0).unsigned_abs()).as_secs_f64();
            line(format_args!(
                "  {:<14} {:>9} {:>9} {:>13} {:>9.1}",
                group.name, group.received, group.effects, group.lag_records, lag_s
            ));
        }
        let QueueFigures {
            workers,
            sent,
            retries,
            dead_letters,
            ..
        } = self.queue;
        line(format_args!(
            "\n  queue: {workers} workers, {sent} notifications sent, {retries} retries, {dead_letters} dead letters\n"
        ));
        for node in &self.nodes {
            let state = if node.running { "running" } else { "killed" };
            line(format_args!(
                "  node {}  {:<21} {:<8} leads {:>2} of 12",
                node.id, node.client_addr, state, node.leaders
            ));
        }
        match &self.last_failover {
            Some(failover) => line(format_args!(
                "\n  last failover: from node {}, highest produce latency {} ms",
                failover.node, failover.unavailable_ms
            )),
            None => line(format_args!("\n  last failover: none yet")),
        }
        line(format_args!(
            "  streets (c) OpenStreetMap contributors, ODbL 1.0; couriers are simulated"
        ));
        text
    }
}
