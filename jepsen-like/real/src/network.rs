//! The virtual network of a round: a bridge, and one network namespace per node, attached by a veth pair.
//!
//! Clients connect from the bridge itself. All traffic between nodes passes one nftables filter on the bridge,
//! which counts dropped packets. That count is the evidence that a cut took effect.
//!
//! Invariant: names and addresses depend only on the node number, and exist only in the round's namespace.

pub(crate) mod relay;

use serde_json::Value;

use crate::failure::Failure;
use crate::matrix::CutMatrix;
use crate::tool;

/// The bridge's filter rules. A link is identified by its incoming and outgoing interface.
const FILTER: &str = "
table bridge faults {
  set cut {
    type ifname . ifname
  }
  set deaf {
    type ifname
  }
  set lossy {
    type ifname
  }
  chain between {
    type filter hook forward priority 0; policy accept;
    iifname . oifname @cut counter drop
    iifname @lossy numgen random mod 100 < 25 counter drop
    oifname @lossy numgen random mod 100 < 25 counter drop
  }
  chain from_nodes {
    type filter hook input priority 0; policy accept;
    iifname @deaf counter drop
    iifname @lossy numgen random mod 100 < 25 counter drop
  }
  chain to_nodes {
    type filter hook output priority 0; policy accept;
    oifname @deaf counter drop
    oifname @lossy numgen random mod 100 < 25 counter drop
  }
}
";
/// Rules that answer every TCP packet arriving at a node with a reset, except resets and loopback traffic.
const REJECTION: &str = "
table inet resets {
  chain arriving {
    type filter hook input priority 0; policy accept;
    iifname lo accept
    tcp flags & rst == rst accept
    meta l4proto tcp counter reject with tcp reset
  }
}
";

/// The IP address of a node. Number 254 is the clients' address.
pub(crate) fn address(node: u32) -> String {
    format!("10.77.0.{node}")
}

/// The network of a round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Network {
    /// Whether there is a filter at the bridge.
    pub(crate) filters: bool,
}

impl Network {
    /// Creates the network for nodes `1..=nodes`, with or without the filter.
    pub(crate) async fn lay(nodes: u32, filters: bool) -> Result<Self, Failure> {
        tool::run("ip link set lo up").await?;
        tool::run("ip link add br0 type bridge").await?;
        tool::run("ip link set br0 up").await?;
        tool::run(&format!("ip addr add {}/24 dev br0", address(254))).await?;
        for node in 1..=nodes {
            let address = address(node);
            for line in [
                format!("ip netns add n{node}"),
                format!("ip link add v{node} type veth peer name eth0 netns n{node}"),
                format!("ip link set v{node} master br0 up"),
                format!("ip -n n{node} addr add {address}/24 dev eth0"),
                format!("ip -n n{node} link set eth0 up"),
                format!("ip -n n{node} link set lo up"),
            ] {
                tool::run(&line).await?;
            }
        }
        if filters {
            tool::fed("nft -f -", FILTER).await?;
        }
        Ok(Self { filters })
    }

    /// Cuts links, besides those that are cut.
    pub(crate) async fn cut(self, matrix: &CutMatrix) -> Result<(), Failure> {
        let links: Vec<_> = matrix
            .links()
            .map(|(from, to)| format!("\"v{from}\" . \"v{to}\""))
            .collect();
        if links.is_empty() {
            return Ok(());
        }
        self.add("cut", &links.join(", ")).await
    }

    /// Blocks all traffic between a node and the clients.
    pub(crate) async fn deafen(self, node: u32) -> Result<(), Failure> {
        self.add("deaf", &format!("\"v{node}\"")).await
    }

    /// Drops a quarter of the packets to and from a node.
    pub(crate) async fn make_lossy(self, node: u32) -> Result<(), Failure> {
        self.add("lossy", &format!("\"v{node}\"")).await
    }

    async fn add(self, set: &str, elements: &str) -> Result<(), Failure> {
        let line = format!("add element bridge faults {set} {{ {elements} }}");
        tool::fed("nft -f -", &line).await.map(drop)
    }

    /// Mends everything at the bridge.
    pub(crate) async fn mend(self) -> Result<(), Failure> {
        if !self.filters {
            return Ok(());
        }
        let sets = ["cut", "deaf", "lossy"];
        let lines: Vec<_> = sets
            .iter()
            .map(|set| format!("flush set bridge faults {set}"))
            .collect();
        tool::fed("nft -f -", &lines.join("\n")).await.map(drop)
    }

    /// Packets that the filter has dropped so far.
    pub(crate) async fn dropped(self) -> u64 {
        counted("nft -j list table bridge faults").await
    }

    /// Answers every TCP packet that arrives at a node with a reset.
    pub(crate) async fn reset(self, node: u32) -> Result<(), Failure> {
        let line = format!("{} nft -f -", inside(node));
        tool::fed(&line, REJECTION).await.map(drop)
    }

    /// Stops the resets, and returns how many packets were answered with one.
    pub(crate) async fn end_resets(self, node: u32) -> u64 {
        let inside = inside(node);
        let count = counted(&format!("{inside} nft -j list table inet resets")).await;
        drop(tool::run(&format!("{inside} nft delete table inet resets")).await);
        count
    }

    /// Applies a queueing discipline to a node's link, in both directions.
    pub(crate) async fn shape(self, node: u32, discipline: &str) -> Result<(), Failure> {
        let inside = inside(node);
        tool::run(&format!("tc qdisc add dev v{node} root {discipline}")).await?;
        tool::run(&format!("{inside} tc qdisc add dev eth0 root {discipline}")).await?;
        Ok(())
    }

    /// Removes the queueing discipline, and returns how many packets it delayed.
    pub(crate) async fn unshape(self, node: u32) -> u64 {
        let inside = inside(node);
        let (mut held, ends) = (
            0,
            [
                format!("tc -s qdisc show dev v{node}"),
                format!("{inside} tc -s qdisc show dev eth0"),
            ],
        );
        for line in ends {
            held += tool::run(&line).await.map_or(0, |said| packets_held(&said));
        }
        drop(tool::run(&format!("tc qdisc del dev v{node} root")).await);
        drop(tool::run(&format!("{inside} tc qdisc del dev eth0 root")).await);
        held
    }
}

/// A command prefix that runs a program in a node's network namespace, with the round's mounts.
pub(crate) fn inside(node: u32) -> String {
    format!("nsenter --net=/run/netns/n{node} --")
}

/// The sum of the packet counters in the output of an `nft` command.
async fn counted(line: &str) -> u64 {
    let said = tool::run(line).await.unwrap_or_default();
    serde_json::from_str(&said).map_or(0, |shown| packets(&shown))
}

fn packets(shown: &Value) -> u64 {
    match shown {
        Value::Array(all) => all.iter().map(packets).sum(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| match (name.as_str(), value) {
                ("packets", Value::Number(count)) => count.as_u64().unwrap_or(0),
                (_, value) => packets(value),
            })
            .sum(),
        _ => 0,
    }
}

/// Reads the `overlimits` counter of a rate-limiting queue from the output of `tc`.
fn packets_held(said: &str) -> u64 {
    let mut words = said.split_whitespace();
    let after = words.by_ref().find(|word| *word == "overlimits");
    after.map_or(0, |_| number(words.next()))
}

fn number(word: Option<&str>) -> u64 {
    word.and_then(|word| word.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counters_of_all_rules_are_added_up() {
        let shown = r#"{"nftables":[{"rule":{"expr":[{"counter":{"packets":5,"bytes":328}},{"drop":null}]}},
            {"rule":{"expr":[{"counter":{"packets":2,"bytes":9}}]}},{"set":{"name":"cut"}}]}"#;
        assert_eq!(packets(&serde_json::from_str(shown).unwrap()), 7);
    }

    #[test]
    fn a_thin_line_has_held_what_was_over_its_limit() {
        let thin = "qdisc tbf 8001: root refcnt 3 rate 1Mbit\n Sent 900 bytes 7 pkt (dropped 0, overlimits 4 requeues 0)";
        assert_eq!(packets_held(thin), 4);
        assert_eq!(packets_held("qdisc noqueue 0: root"), 0);
    }
}
