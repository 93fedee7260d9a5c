//! Reserves ports for `--base-port`, which needs them at fixed distances. For a single port, use `ReservedPort`.
//!
//! Invariants:
//! - A block has one owner on the machine, even while its nodes are down and other test runs are in progress.
//! - On Linux, the kernel does not hand out a reserved port as an ephemeral one, whatever its range for those is.

use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::net::TcpSocket;

/// Where to look for a free block. This is below the usual ephemeral ports.
const CANDIDATES: Range<u16> = 12_000..21_000;
const BLOCK_SIZE: u16 = 60;
const NODE_DISTANCE: u16 = 10;
const PORTS_PER_NODE: u16 = 4;

/// The ports of one cluster, which stay reserved until this value is dropped.
pub(crate) struct PortBlock {
    /// The UDP port with the number of the base port. Only one socket can bind it, and nodes do not need it.
    lock: UdpSocket,
    _bound: Vec<TcpSocket>,
}

impl PortBlock {
    pub(crate) fn reserve(nodes: u16) -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        assert!(nodes * NODE_DISTANCE <= BLOCK_SIZE);

        // Take the blocks in turn, because the clients of a finished test may still be reconnecting.
        let mut bases: Vec<u16> = CANDIDATES.step_by(BLOCK_SIZE.into()).collect();
        let turn = std::process::id() as usize + NEXT.fetch_add(1, Ordering::Relaxed);
        let first = turn % bases.len();
        bases.rotate_left(first);

        let block = bases.into_iter().find_map(|base| Self::at(base, nodes));
        block.expect("some ports are free")
    }

    pub(crate) fn base(&self) -> u16 {
        self.lock.local_addr().unwrap().port()
    }

    fn at(base: u16, nodes: u16) -> Option<Self> {
        let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, base)).ok()?;

        let mut bound = Vec::new();
        let firsts = (0..nodes).map(|index| base + index * NODE_DISTANCE);
        for port in firsts.flat_map(|first| first..first + PORTS_PER_NODE) {
            let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            if cfg!(target_os = "linux") {
                // A node can bind the same port, because this socket never listens.
                let socket = TcpSocket::new_v4().unwrap();
                socket.set_reuseaddr(true).unwrap();
                socket.bind(addr).ok()?;
                bound.push(socket);
            } else if TcpStream::connect(addr).is_ok() {
                return None;
            }
        }

        Some(Self {
            lock,
            _bound: bound,
        })
    }
}

#[test]
fn a_block_without_running_nodes_cannot_be_reserved_again() {
    let block = PortBlock::reserve(1);
    assert!(PortBlock::at(block.base(), 1).is_none());
}
