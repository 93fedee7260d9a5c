//! The CPU time of the benchmark itself, and whether it limited the result.

use std::time::Duration;

use serde::Serialize;

use super::clients::Clients;

/// A thread that is busy for this share of a run hardly waited for the cluster. The rest allows for the start and the end.
const SATURATED_SHARE: f64 = 0.9;

/// The counters of this process at one moment.
pub(super) struct ClientCounters {
    cpu_time: Option<Duration>,
    busy_times: Vec<Duration>,
}

impl ClientCounters {
    pub(super) fn read(clients: &Clients) -> Self {
        let usage = clients.env.spawn.process_usage();
        Self {
            cpu_time: usage.map(|usage| usage.cpu_time),
            busy_times: clients.busy_times(),
        }
    }
}

/// The resources that this process used during the benchmark.
#[derive(Debug, Default, Serialize)]
pub(super) struct ClientCost {
    /// `None` if the operating system does not report it.
    cpu_s: Option<f64>,
    available_cores: usize,
    threads: usize,
    busiest_thread_share: f64,
    was_limit: bool,
}

impl ClientCost {
    pub(super) fn new(
        before: &ClientCounters,
        after: &ClientCounters,
        seconds: f64,
        available_cores: usize,
    ) -> Self {
        let cpu_times = before.cpu_time.zip(after.cpu_time);
        let cpu_time = cpu_times.map(|(then, now)| now.saturating_sub(then));

        let busy_times = before.busy_times.iter().zip(&after.busy_times);
        let busy_times = busy_times.map(|(then, now)| now.saturating_sub(*then));
        let busiest = busy_times.max().unwrap_or_default();
        let busiest_thread_share = (busiest.as_secs_f64() / seconds).min(1.0);

        Self {
            cpu_s: cpu_time.map(|time| time.as_secs_f64()),
            available_cores,
            threads: after.busy_times.len(),
            busiest_thread_share,
            was_limit: busiest_thread_share >= SATURATED_SHARE,
        }
    }

    /// The lines of the report. `more_flag` adds producers, consumers or readers.
    pub(super) fn lines(&self, seconds: f64, more_flag: &str) -> Vec<(&'static str, String)> {
        let cpu = match self.cpu_s {
            Some(cpu_s) => format!(
                "{cpu_s:.2} CPU s, {:.2} of {} cores",
                cpu_s / seconds,
                self.available_cores
            ),
            None => "unknown CPU time".to_owned(),
        };
        let percent = 100.0 * self.busiest_thread_share;
        let text = format!("{cpu}, busiest thread {percent:.0}% busy");
        let mut lines = vec![("client", text)];

        if self.was_limit {
            let advice = if self.threads < self.available_cores {
                format!("raise {more_flag} to use more cores")
            } else {
                "use a client machine with more free cores, or several machines".to_owned()
            };
            let text = format!("the client was the limit, so the cluster may be faster; {advice}");
            lines.push(("warning", text));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(busy_s: &[u64], cores: usize) -> Option<String> {
        // Every thread was busy for a long time before the measurement.
        let counters = |busy_s: &[u64]| ClientCounters {
            cpu_time: Some(Duration::from_secs(busy_s.iter().sum())),
            busy_times: busy_s.iter().map(|s| Duration::from_secs(50 + s)).collect(),
        };
        let before = counters(&vec![0; busy_s.len()]);
        let cost = ClientCost::new(&before, &counters(busy_s), 10.0, cores);

        let line = cost.lines(10.0, "--producers").into_iter().nth(1);
        line.map(|(_, text)| text)
    }

    #[test]
    fn one_saturated_thread_is_the_limit_even_beside_idle_cores() {
        assert!(warning(&[1, 10], 16).unwrap().contains("--producers"));
        assert!(warning(&[9, 9], 2).unwrap().contains("more free cores"));
        assert_eq!(warning(&[8, 8], 2), None);
    }
}
