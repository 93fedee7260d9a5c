//! Measures the rates of clients on this node, and computes the throttle time of those that exceed a quota.
//!
//! As in Kafka, a rate is measured over the last eleven one-second samples. A client above its quota is
//! delayed until its rate would be back at the quota.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_access::{QuotaKey, QuotaRate, QuotaShare};
use parking_lot::Mutex;

const SAMPLES: usize = 11;
/// The maximum number of rate meters (which measure clients' usage against their quotas) per node. Once the limit is
/// reached, all further clients share one meter.
const METERS_MAX: usize = 10_000;
/// Clients whose ids agree in this many bytes share a meter, so that long ids cannot fill the memory.
const CLIENT_ID_BYTES_MAX: usize = 256;
/// The limit on a single throttle time. Clients time out if they are delayed for much longer.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The key of a meter: the kind of quota, and the clients that share it.
type QuotaUse = (QuotaKey, QuotaShare);

/// The meters of a node.
#[derive(Debug, Default)]
pub(crate) struct QuotaMeters {
    meters: Mutex<BTreeMap<QuotaUse, Meter>>,
}

#[derive(Debug, Default)]
struct Meter {
    /// The usage in each of the most recent seconds, as a ring buffer.
    amounts: [f64; SAMPLES],
    newest_s: u64,
}

impl Meter {
    /// Adds `amount` to the client's measured usage, and returns how long the client must wait until its rate is back
    /// at `quota`.
    fn count(&mut self, amount: f64, quota: f64, now: Duration) -> Duration {
        let now_s = now.as_secs();
        let passed = now_s.saturating_sub(self.newest_s).min(SAMPLES as u64);
        for second in 0..passed {
            self.amounts[((now_s - second) % SAMPLES as u64) as usize] = 0.0;
        }
        self.newest_s = self.newest_s.max(now_s);
        self.amounts[(self.newest_s % SAMPLES as u64) as usize] += amount;
        let window_s = (SAMPLES - 1) as f64 + f64::from(now.subsec_millis()) / 1000.0;
        let rate = self.amounts.iter().sum::<f64>() / window_s;
        let excess = (rate - quota).max(0.0) / quota;
        Duration::try_from_secs_f64(excess * window_s).unwrap_or(WAIT_MAX)
    }
}

impl QuotaMeters {
    pub(crate) fn count(
        &self,
        mut metered: QuotaUse,
        amount: f64,
        quota: QuotaRate,
        now: Duration,
    ) -> Duration {
        if let Some(id) = &mut metered.1.client_id
            && id.len() > CLIENT_ID_BYTES_MAX
        {
            let fits = |&(at, one): &(usize, char)| at + one.len_utf8() <= CLIENT_ID_BYTES_MAX;
            *id = id
                .char_indices()
                .take_while(fits)
                .map(|(_, one)| one)
                .collect();
        }
        let mut meters = self.meters.lock();
        if meters.len() >= METERS_MAX && !meters.contains_key(&metered) {
            let is_in_use =
                |meter: &Meter| now.as_secs().saturating_sub(meter.newest_s) < SAMPLES as u64;
            meters.retain(|_, meter| is_in_use(meter));
        }
        let metered = match meters.len() >= METERS_MAX && !meters.contains_key(&metered) {
            true => (metered.0, QuotaShare::default()),
            false => metered,
        };
        let meter = meters.entry(metered).or_default();
        meter.count(amount, quota.get(), now).min(WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const KEY: QuotaKey = QuotaKey::ProducerByteRate;

    fn share(user: &str) -> QuotaShare {
        QuotaShare {
            user: Some(user.to_owned()),
            client_id: None,
        }
    }

    #[test]
    fn a_client_at_its_rate_never_waits_and_one_above_it_comes_back_to_it() {
        let meters = QuotaMeters::default();
        let quota = QuotaRate::new(1000.0).unwrap();
        for second in 0..60 {
            let now = Duration::from_secs(second);
            let wait = meters.count((KEY, share("steady")), 900.0, quota, now);
            assert_eq!(wait, Duration::ZERO, "{second}");
        }
        // The client would send at ten times its quota if it were not throttled.
        let (mut now, mut sent) = (Duration::from_secs(100), 0.0);
        while now < Duration::from_secs(400) {
            let wait = meters.count((KEY, share("fast")), 1_000.0, quota, now);
            sent += 1_000.0;
            now += wait + Duration::from_millis(100);
        }
        let rate = sent / 300.0;
        assert!((800.0..1200.0).contains(&rate), "{rate}");
    }

    #[test]
    fn one_large_amount_passes_and_is_waited_for_a_while() {
        let meters = QuotaMeters::default();
        let quota = QuotaRate::new(10_000.0).unwrap();
        let count = |amount, second| {
            let now = Duration::from_secs(second);
            meters.count((KEY, share("u")), amount, quota, now)
        };
        assert_eq!(count(1e6, 0), WAIT_MAX);
        assert_eq!(count(0.0, 5), WAIT_MAX);
        assert_eq!(count(0.0, 11), Duration::ZERO);
    }

    #[test]
    fn a_meter_keeps_only_the_start_of_a_long_client_id() {
        let meters = QuotaMeters::default();
        let client_id = Some("€".repeat(10_000));
        let metered = (
            KEY,
            QuotaShare {
                user: None,
                client_id,
            },
        );
        meters.count(metered, 1.0, QuotaRate::new(1.0).unwrap(), Duration::ZERO);
        let (kept, _) = meters.meters.lock().pop_first().unwrap();
        assert_eq!(kept.1.client_id, Some("€".repeat(85)));
    }

    #[test]
    fn clients_that_make_names_up_do_not_fill_the_memory() {
        let meters = QuotaMeters::default();
        let quota = QuotaRate::new(1.0).unwrap();
        let count = |number: usize, now| {
            let metered = (KEY, share(&number.to_string()));
            meters.count(metered, 5.0, quota, Duration::from_secs(now))
        };
        for number in 0..2 * METERS_MAX {
            count(number, 0);
        }
        assert_eq!(meters.meters.lock().len(), METERS_MAX + 1);
        assert!(count(3 * METERS_MAX, 0) > Duration::ZERO, "they share one");
        count(0, 60);
        count(4 * METERS_MAX, 60);
        assert!(meters.meters.lock().len() < 10, "who is gone makes room");
    }
}
