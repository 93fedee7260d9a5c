//! Seed addresses, through which a client discovers the cluster: `host:port[,host:port...]`.

use std::sync::Arc;

use floe_env::Env;
use floe_model::ordering::OrderBy as _;
use floe_rpc::ConnectError;
use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};

use crate::Error;
use crate::error::{Attempt, Cause};

/// Parses a comma-separated list of addresses. Keeps their order and removes duplicates.
pub(crate) fn parse(seeds: &str) -> Result<Vec<String>, Error> {
    let mut addrs = Vec::new();
    for seed in seeds.split(',').map(str::trim).filter(|s| !s.is_empty()) {
        let port = seed.rsplit_once(':').filter(|(host, _)| !host.is_empty());
        let is_valid = port.is_some_and(|(_, port)| port.parse::<u16>().is_ok_and(|p| p != 0));
        if !is_valid {
            return Err(Cause::Seed { seed: seed.into() }.into());
        }
        if !addrs.iter().any(|known| known == seed) {
            addrs.push(seed.to_owned());
        }
    }
    if addrs.is_empty() {
        return Err(Cause::NoSeeds.into());
    }
    Ok(addrs)
}

/// Looks up all seeds at once and waits until one of them resolves. The other lookups continue.
pub(crate) async fn resolve_any(env: &Env, seeds: &[String]) -> Result<(), Error> {
    let mut lookups = FuturesUnordered::new();
    for addr in seeds {
        lookups.push(env.net.resolve(addr).map(move |outcome| (addr, outcome)));
    }
    let mut attempts = Vec::new();
    while let Some((addr, outcome)) = lookups.next().await {
        let Err(error) = outcome else { return Ok(()) };
        let (addr, error) = (addr.clone(), Arc::new(ConnectError::Io(error)));
        attempts.push(Attempt { addr, error });
    }
    attempts.order_by_key(|attempt| seeds.iter().position(|seed| *seed == attempt.addr));
    Err(Cause::Unreachable { attempts }.into())
}

#[cfg(test)]
mod tests {
    use super::parse;
    use crate::ErrorKind;

    #[test]
    fn lists_are_split_trimmed_and_checked() {
        let seeds = parse("a:1, b:2,a:1,[::1]:9192,").expect("valid");
        assert_eq!(seeds, ["a:1", "b:2", "[::1]:9192"]);
        for bad in ["", " , ", "a", "a:", ":1", "a:0", "a:65536", "a:1,b"] {
            let error = parse(bad).expect_err(bad);
            assert_eq!(error.kind(), ErrorKind::InvalidInput, "{bad}");
        }
    }
}
