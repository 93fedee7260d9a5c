//! Implements `Net` on turmoil's simulated hosts, and tracks which links are cut.
//!
//! Turmoil refuses a connection attempt over a cut link, and lets an attempt to a dead process wait. Real
//! networks do the opposite, and Floe relies on that: a refused connection proves that the process is gone.
//! [`Links`] records cuts and dead processes, so that connection attempts behave as on a real network.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use floe_env::{Connection, Gate, Listener, Net, Rng};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use turmoil::net::{TcpListener, TcpStream};

mod breakable;
mod dialling;
mod route;

use breakable::BreakableStream;
use dialling::DialAttempt;
pub use dialling::Dials;
pub use route::Impairment;
use route::Route;

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The interval between SYN retransmissions. It is shorter than Linux's one second, so that short cuts matter.
const SYN_RETRY: Duration = Duration::from_millis(200);

/// The active network faults. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Links {
    broken: Arc<Mutex<Breakage>>,
    dials: Dials,
}

#[derive(Debug, Default)]
struct Breakage {
    /// How many faults cut this direction.
    cuts: BTreeMap<(String, String), u32>,
    /// Hosts that are up, but whose process has exited.
    processes_down: BTreeSet<String>,
    /// Hosts that cannot accept connections, each with the number of faults that cause this.
    full: BTreeMap<String, u32>,
    /// For each host, a token that resets its current connections.
    resets: BTreeMap<String, CancellationToken>,
    /// How often each host's connections were reset.
    reset_counts: BTreeMap<String, u32>,
    /// For each host, a gate through which the other ends of its current connections read.
    deliveries: BTreeMap<String, Gate>,
    /// The maximum message latency of each slowed host.
    latencies: BTreeMap<String, Duration>,
    /// Hosts whose messages are held back.
    held: BTreeSet<String>,
    /// The packet loss or latency spikes of each affected host.
    impairment: BTreeMap<String, Impairment>,
    /// Hosts whose writes are briefly delayed, each with the number of reasons for it.
    stalled: BTreeMap<String, u32>,
}

impl Links {
    /// Cuts one direction of a link. Returns `true` if it was not cut before.
    pub fn cut(&self, from: &str, to: &str) -> bool {
        let mut broken = self.broken.lock();
        let count = broken
            .cuts
            .entry((from.to_owned(), to.to_owned()))
            .or_default();
        *count += 1;
        *count == 1
    }

    /// Undoes one cut. Returns `true` if the direction works again.
    pub fn mend(&self, from: &str, to: &str) -> bool {
        let mut broken = self.broken.lock();
        let direction = (from.to_owned(), to.to_owned());
        match broken.cuts.get_mut(&direction) {
            Some(count) if *count > 1 => {
                *count -= 1;
                false
            }
            Some(_) => broken.cuts.remove(&direction).is_some(),
            None => false,
        }
    }

    /// Says whether a host's process runs.
    pub fn set_process_down(&self, host: &str, down: bool) {
        let mut broken = self.broken.lock();
        if down {
            broken.processes_down.insert(host.to_owned());
        } else {
            broken.processes_down.remove(host);
        }
    }

    /// Sets whether a host is unable to accept connections.
    pub fn set_full(&self, host: &str, full: bool) {
        let mut broken = self.broken.lock();
        let faults = broken.full.entry(host.to_owned()).or_default();
        *faults = if full {
            *faults + 1
        } else {
            faults.saturating_sub(1)
        };
    }

    /// Breaks all connections of a host.
    pub fn reset(&self, host: &str) {
        let mut broken = self.broken.lock();
        if let Some(connections) = broken.resets.remove(host) {
            *broken.reset_counts.entry(host.to_owned()).or_default() += 1;
            drop(broken);
            connections.cancel();
        }
    }

    /// Delays what a host sends on its current connections until the returned gate opens. Later connections work.
    pub fn delay_deliveries(&self, host: &str) -> Option<Gate> {
        let gate = self.broken.lock().deliveries.remove(host)?;
        gate.shut();
        Some(gate)
    }

    /// Notes how long a host's messages take.
    pub fn note_latency(&self, host: &str, latency: Duration) {
        let mut broken = self.broken.lock();
        broken.latencies.insert(host.to_owned(), latency);
    }

    /// Notes whether a host's messages are held back.
    pub fn note_held(&self, host: &str, held: bool) {
        let mut broken = self.broken.lock();
        if held {
            broken.held.insert(host.to_owned());
        } else {
            broken.held.remove(host);
        }
    }

    /// Whether a host's messages are held back.
    pub fn is_held(&self, host: &str) -> bool {
        self.broken.lock().held.contains(host)
    }

    /// Sets or clears the packet loss or latency spikes of a host.
    pub fn set_impairment(&self, host: &str, impairment: Option<Impairment>) {
        let mut broken = self.broken.lock();
        match impairment {
            Some(impairment) => broken.impairment.insert(host.to_owned(), impairment),
            None => broken.impairment.remove(host),
        };
    }

    /// The impairment at both ends.
    fn impairments_between(&self, one: &str, other: &str) -> [Option<Impairment>; 2] {
        let broken = self.broken.lock();
        [one, other].map(|host| broken.impairment.get(host).copied())
    }

    /// Everything that is broken, as text.
    pub fn fingerprint(&self) -> String {
        format!("{:?}", self.broken.lock())
    }

    /// Who has connected to whom.
    pub fn dials(&self) -> &Dials {
        &self.dials
    }

    /// Whether a direction is cut now.
    pub fn cuts(&self, from: &str, to: &str) -> bool {
        let direction = (from.to_owned(), to.to_owned());
        self.broken.lock().cuts.contains_key(&direction)
    }

    /// Whether a host cannot accept connections.
    pub fn is_full(&self, host: &str) -> bool {
        let broken = self.broken.lock();
        broken.full.get(host).is_some_and(|faults| *faults > 0)
    }

    /// Cancelled when the connections that `host` has now are reset.
    fn reset_of(&self, host: &str) -> CancellationToken {
        let mut broken = self.broken.lock();
        broken.resets.entry(host.to_owned()).or_default().clone()
    }

    /// Shut while the connections that `host` has now deliver nothing from it.
    fn delivery_from(&self, host: &str) -> Gate {
        let mut broken = self.broken.lock();
        broken
            .deliveries
            .entry(host.to_owned())
            .or_default()
            .clone()
    }

    fn is_cut(&self, one: &str, other: &str) -> bool {
        let broken = self.broken.lock();
        let cut =
            |from: &str, to: &str| broken.cuts.contains_key(&(from.to_owned(), to.to_owned()));
        cut(one, other) || cut(other, one)
    }

    fn is_process_down(&self, host: &str) -> bool {
        self.broken.lock().processes_down.contains(host)
    }
}

/// TCP of one simulated process; names resolve in the simulation's DNS.
#[derive(Clone, Debug)]
pub struct SimNet {
    host: String,
    links: Links,
    rng: Rng,
    gate: Gate,
}

impl SimNet {
    /// The network of a process on `host`. It works only while `gate` is open.
    pub fn new(host: impl Into<String>, links: Links, rng: Rng, gate: Gate) -> Self {
        Self {
            host: host.into(),
            links,
            rng,
            gate,
        }
    }

    fn route(&self, to: String) -> Route {
        Route {
            from: self.host.clone(),
            to,
            links: self.links.clone(),
            rng: self.rng.fork(),
        }
    }

    fn breakable(
        &self,
        stream: TcpStream,
        route: Route,
        dialled: Option<DialAttempt>,
    ) -> BreakableStream {
        let reset = self.links.reset_of(&self.host);
        BreakableStream::new(stream, reset, route, self.gate.clone(), dialled)
    }

    async fn connect_stream(&self, addr: &str, route: &Route) -> io::Result<TcpStream> {
        let target = route.to.as_str();
        if let Some(delay) = route.delay() {
            tokio::time::sleep(delay).await;
        }
        loop {
            self.gate.pass().await;
            if self.links.is_cut(&self.host, target) {
                tokio::time::sleep(SYN_RETRY).await;
                continue;
            }
            if self.links.is_process_down(target) {
                tokio::time::sleep(Duration::from_millis(1)).await;
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            match TcpStream::connect(addr).await {
                // The link was cut during the attempt, so retry.
                Err(_) if self.links.is_cut(&self.host, target) => {}
                outcome => return outcome,
            }
        }
    }
}

impl Net for SimNet {
    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let (target, _port) = addr.rsplit_once(':').unwrap_or((addr, ""));
            let route = self.route(target.to_owned());
            let dialling = self.links.dials.begin(&self.host, target);
            let stream = self.connect_stream(addr, &route).await?;
            let peer_addr = stream.peer_addr()?;
            let stream = self.breakable(stream, route, Some(dialling));
            Ok(Connection {
                stream: Box::new(stream),
                peer_addr,
            })
        })
    }

    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = TcpListener::bind(addr).await?;
            let local_addr = listener.local_addr()?;
            Ok(Box::new(SimListener {
                listener,
                local_addr,
                net: self.clone(),
            }) as Box<dyn Listener>)
        })
    }
}

struct SimListener {
    listener: TcpListener,
    local_addr: SocketAddr,
    net: SimNet,
}

impl Listener for SimListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            let (stream, peer_addr) = self.listener.accept().await?;
            self.net.gate.pass().await;
            if self.net.links.is_full(&self.net.host) {
                // EMFILE. A real kernel would keep the connection queued, but here it is dropped.
                return Err(io::Error::from_raw_os_error(24));
            }
            let from = turmoil::reverse_lookup(peer_addr.ip()).unwrap_or_default();
            let route = self.net.route(from);
            let stream = self.net.breakable(stream, route, None);
            Ok(Connection {
                stream: Box::new(stream),
                peer_addr,
            })
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }
}
