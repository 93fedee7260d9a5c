//! Host name resolution that tolerates slow and failing DNS servers.
//!
//! A lookup takes five seconds while the first of two DNS servers is down, which is far longer than a TCP connect
//! may take. Lookups therefore have a time limit of their own, and their results outlive the caller that started them.
//!
//! Invariants:
//! - Callers share one lookup per address, which continues when they give up.
//! - Once an address has resolved, a caller waits at most [`REFRESH_WAIT`] for a newer result. If the lookup is
//!   slower or fails, the caller gets the last good result.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::net::BoxFuture;
use crate::{Connection, Listener, Net};

/// The lookup timeout. It covers glibc's default of two five-second attempts at each of three
/// servers.
const LOOKUP_LIMIT: Duration = Duration::from_secs(30);
/// How long a caller waits for a fresh result before it uses the cached one. A healthy DNS server
/// answers within this time, so an address change takes effect immediately.
const REFRESH_WAIT: Duration = Duration::from_millis(200);
/// A result is reused for this long, so that `resolve` and the `connect` after it need one lookup.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// A slower lookup is logged.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// The cache capacity. The least recently resolved address is evicted first.
const ADDRESSES_MAX: usize = 1024;

/// Resolves `host:port`, and blocks while it does.
type Lookup = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// A network wrapper that resolves host names and passes only IP addresses to the inner network.
pub struct ResolvingNet {
    inner: Arc<dyn Net>,
    lookup: Lookup,
    entries: Mutex<HashMap<String, watch::Sender<Entry>>>,
}

/// What is known about one `host:port`.
struct Entry {
    started: Instant,
    /// The time at which the latest lookup finished, or `None` while it is running.
    ended: Option<Instant>,
    last_good: Option<Vec<SocketAddr>>,
    /// The error of the last completed lookup, if it failed.
    failure: Option<String>,
    was_slow: bool,
}

impl ResolvingNet {
    /// Resolves with the operating system's resolver.
    #[must_use]
    pub fn system(inner: Arc<dyn Net>) -> Self {
        Self::new(inner, |addr| Ok(addr.to_socket_addrs()?.collect()))
    }

    /// Resolves `host:port` with `lookup`, which may block.
    pub fn new(
        inner: Arc<dyn Net>,
        lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Self {
        Self {
            inner,
            lookup: Arc::new(lookup),
            entries: Mutex::default(),
        }
    }

    async fn addresses(&self, addr: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = addr.parse() {
            return Ok(vec![literal]);
        }
        let mut entry = self.refresh(addr);
        let deadline = entry.borrow_and_update().deadline();
        if let Some(deadline) = deadline {
            // A timeout can be ignored, because the cache entry still holds the last successful result or the last
            // error.
            drop(timeout_at(deadline, entry.changed()).await);
        }
        let entry = entry.borrow();
        entry.last_good.clone().ok_or_else(|| {
            let limit_s = LOOKUP_LIMIT.as_secs();
            let timed_out = || format!("no answer within {limit_s} s");
            let cause = entry.failure.clone().unwrap_or_else(timed_out);
            io::Error::other(format!("DNS lookup failed: {cause}"))
        })
    }

    /// Starts a lookup unless one is running or has just succeeded.
    fn refresh(&self, addr: &str) -> watch::Receiver<Entry> {
        let now = Instant::now();
        let mut entries = self.entries.lock();
        let entry = match entries.get(addr) {
            Some(entry) if !entry.borrow().is_due(now) => return entry.subscribe(),
            Some(entry) => {
                entry.send_modify(|entry| (entry.started, entry.ended) = (now, None));
                entry.clone()
            }
            None => {
                evict_oldest_if_full(&mut entries);
                let entry = watch::Sender::new(Entry::new(now));
                entries.insert(addr.to_owned(), entry.clone());
                entry
            }
        };
        let receiver = entry.subscribe();
        let (lookup, addr) = (Arc::clone(&self.lookup), addr.to_owned());
        // The system's resolver cannot be cancelled, so the call is left to end by its own timeouts.
        drop(tokio::task::spawn_blocking(move || {
            let outcome = lookup(&addr);
            entry.send_modify(|entry| entry.record(&addr, now.elapsed(), outcome));
        }));
        receiver
    }
}

fn evict_oldest_if_full(entries: &mut HashMap<String, watch::Sender<Entry>>) {
    if entries.len() < ADDRESSES_MAX {
        return;
    }
    let oldest = entries
        .iter()
        .min_by_key(|(_, entry)| entry.borrow().started);
    if let Some(addr) = oldest.map(|(addr, _)| addr.clone()) {
        entries.remove(&addr);
    }
}

impl Entry {
    fn new(started: Instant) -> Self {
        Self {
            started,
            ended: None,
            last_good: None,
            failure: None,
            was_slow: false,
        }
    }

    /// Whether a new lookup should be started at `now`.
    fn is_due(&self, now: Instant) -> bool {
        match self.ended {
            None => now >= self.started + LOOKUP_LIMIT,
            Some(ended) => self.last_good.is_none() || now >= ended + FRESH_FOR,
        }
    }

    /// The deadline until which callers wait for the running lookup, if there is one.
    fn deadline(&self) -> Option<Instant> {
        let limit = match self.last_good {
            Some(_) => REFRESH_WAIT,
            None => LOOKUP_LIMIT,
        };
        self.ended.is_none().then(|| self.started + limit)
    }

    /// Stores the outcome of a DNS lookup. Only a change of outcome is logged, because nodes try to reconnect every
    /// second.
    fn record(&mut self, addr: &str, took: Duration, outcome: io::Result<Vec<SocketAddr>>) {
        self.ended = Some(Instant::now());
        let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        match outcome {
            Ok(addresses) => {
                let is_slow = took >= SLOW_AFTER;
                if is_slow && !self.was_slow {
                    tracing::warn!(%addr, took_ms, "a DNS lookup was slow; check this machine's DNS servers");
                }
                if self.failure.take().is_some() {
                    tracing::info!(%addr, "DNS lookups are succeeding again");
                }
                (self.last_good, self.was_slow) = (Some(addresses), is_slow);
            }
            Err(error) => {
                let failure = Some(error.to_string());
                if self.failure != failure {
                    let uses_last_address = self.last_good.is_some();
                    tracing::warn!(%addr, %error, took_ms, uses_last_address, "a DNS lookup failed");
                }
                self.failure = failure;
            }
        }
    }
}

impl Net for ResolvingNet {
    fn resolve<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { self.addresses(addr).await.map(drop) })
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let mut failure = io::Error::other("the host name has no address");
            for address in self.addresses(addr).await? {
                match self.inner.connect(&address.to_string()).await {
                    Ok(connection) => return Ok(connection),
                    Err(error) => failure = error,
                }
            }
            Err(failure)
        })
    }

    fn listen<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.inner.listen(addr)
    }

    fn listen_for_clients<'a>(
        &'a self,
        addr: &'a str,
    ) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.inner.listen_for_clients(addr)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::FutureExt as _;

    use super::*;
    use crate::RealNet;

    const NAME: &str = "db1.test:9292";

    /// A network whose lookups each block until the test sends an answer.
    fn scripted() -> (ResolvingNet, mpsc::SyncSender<io::Result<Vec<SocketAddr>>>) {
        let (answer, answers) = mpsc::sync_channel(4);
        let answers = Mutex::new(answers);
        let lookup = move |_: &str| answers.lock().recv().map_err(io::Error::other)?;
        (ResolvingNet::new(Arc::new(RealNet), lookup), answer)
    }

    fn at(last_byte: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, last_byte], 9292))]
    }

    /// Waits for the running lookup, and makes its result old enough to be refreshed.
    async fn finish_and_age(net: &ResolvingNet) {
        let entry = net.entries.lock()[NAME].clone();
        let mut changes = entry.subscribe();
        changes.wait_for(|one| one.ended.is_some()).await.unwrap();
        entry.send_modify(|one| one.ended = one.ended.map(|ended| ended - FRESH_FOR));
    }

    #[tokio::test]
    async fn callers_share_a_lookup_that_continues_after_they_give_up() {
        let (net, answer) = scripted();
        for _ in 0..3 {
            assert!(net.addresses(NAME).now_or_never().is_none());
        }
        // The network holds one reference, and so does each running lookup.
        assert_eq!(Arc::strong_count(&net.lookup), 2);
        answer.send(Ok(at(1))).unwrap();
        assert_eq!(net.addresses(NAME).await.unwrap(), at(1));
    }

    #[tokio::test]
    async fn the_last_good_address_is_used_while_dns_hangs_or_fails_and_then_replaced() {
        let (net, answer) = scripted();
        answer.send(Ok(at(1))).unwrap();
        assert_eq!(net.addresses(NAME).await.unwrap(), at(1));
        finish_and_age(&net).await;
        assert_eq!(net.addresses(NAME).await.unwrap(), at(1), "DNS hangs");
        answer.send(Err(io::Error::other("no server"))).unwrap();
        finish_and_age(&net).await;
        assert_eq!(net.addresses(NAME).await.unwrap(), at(1), "DNS failed");
        answer.send(Ok(at(2))).unwrap();
        finish_and_age(&net).await;
        assert_eq!(net.addresses(NAME).await.unwrap(), at(2), "the host moved");
    }

    #[tokio::test]
    async fn a_failure_names_its_cause_and_is_not_cached() {
        let (net, answer) = scripted();
        answer.send(Err(io::Error::other("unknown name"))).unwrap();
        let error = net.resolve(NAME).await.unwrap_err();
        assert_eq!(error.to_string(), "DNS lookup failed: unknown name");
        answer.send(Ok(at(1))).unwrap();
        net.resolve(NAME).await.unwrap();
    }

    #[tokio::test]
    async fn an_ip_address_needs_no_lookup() {
        let (net, _answer) = scripted();
        let found = net.addresses("127.0.0.1:9292").now_or_never();
        assert_eq!(found.unwrap().unwrap(), at(1));
    }
}
