//! Chooses the ports of `floe dev`. They must be known before the nodes start, because each node lists its peers.
//!
//! Invariant: a free port stays reserved while the plan exists, so clusters that start together never collide.

use floe_env::ReservedPort;
use floe_process::failure::CommandError;

/// The distance between the fixed ports of consecutive nodes.
const PORT_STEP: u16 = 10;

/// The ports of one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ports {
    pub(super) client: u16,
    pub(super) kafka: u16,
    pub(super) http: u16,
    pub(super) peer: u16,
}

/// The ports of all nodes.
pub(super) struct PortPlan {
    pub(super) nodes: Vec<Ports>,
    _reserved: Vec<ReservedPort>,
}

impl PortPlan {
    /// The default ports, or consecutive ports from `base`.
    pub(super) fn fixed(count: u16, base: Option<u16>) -> Result<Self, CommandError> {
        let of_node = |index: u16| {
            let at = |default: u16, place: u16| {
                let first = base.map_or(Some(default), |base| base.checked_add(place))?;
                first.checked_add(index * PORT_STEP)
            };
            Some(Ports {
                client: at(9192, 0)?,
                kafka: at(9092, 1)?,
                http: at(9392, 2)?,
                peer: at(9292, 3)?,
            })
        };
        let nodes: Option<Vec<_>> = (0..count).map(of_node).collect();
        let too_high = || CommandError::usage("--base-port is too high for the ports of all nodes");
        Ok(Self {
            nodes: nodes.ok_or_else(too_high)?,
            _reserved: Vec::new(),
        })
    }

    /// Ports that the operating system chooses.
    pub(super) fn free(count: u16) -> Result<Self, CommandError> {
        let (mut nodes, mut reserved) = (Vec::new(), Vec::new());
        let mut next = || {
            let port = ReservedPort::any().map_err(|error| {
                CommandError::failed(format!("cannot find a free port: {error}"))
            })?;
            let number = port.addr().port();
            reserved.push(port);
            Ok::<_, CommandError>(number)
        };
        for _ in 0..count {
            nodes.push(Ports {
                client: next()?,
                kafka: next()?,
                http: next()?,
                peer: next()?,
            });
        }
        Ok(Self {
            nodes,
            _reserved: reserved,
        })
    }

    /// The value of `cluster.seeds`. A single node has none, because a lone seed first waits for other nodes.
    pub(super) fn seeds(&self) -> String {
        if self.nodes.len() == 1 {
            return String::new();
        }
        let seed = |(id, ports): (u32, &Ports)| format!("{id}@127.0.0.1:{}", ports.peer);
        (1..)
            .zip(&self.nodes)
            .map(seed)
            .collect::<Vec<_>>()
            .join(",")
    }
}
