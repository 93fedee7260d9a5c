//! A client that does its work beside hostile ones, and what they may cost.

use std::time::{Duration, Instant};

use floe_kafka_codec::KafkaError;

use crate::server::{Client, Server, batch, fetch_request};

/// Nobody else's requests may keep an ordinary client waiting for longer; a hang does.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// What all hostile requests together may add to the memory of the process.
const MEMORY_LIMIT_BYTES: u64 = 96 << 20;

/// An ordinary client with a connection that stays.
pub(crate) struct Bystander {
    client: Client,
    written: i64,
    memory_before_bytes: u64,
}

impl Bystander {
    pub(crate) async fn new(server: &Server) -> Self {
        server.topic("bystander", 1, &[]).await;
        let mut bystander = Self {
            client: server.connect().await,
            written: 0,
            memory_before_bytes: 0,
        };
        bystander.works().await;
        bystander.memory_before_bytes = begin_measurement();
        bystander
    }

    /// Writes a record and reads it, on the same connection as always.
    pub(crate) async fn works(&mut self) {
        let began = Instant::now();
        let answer = self.client.produce("bystander", batch(&["v"])).await;
        assert_eq!(answer, (KafkaError::NONE, self.written));
        let fetched = self
            .client
            .call(12, &fetch_request("bystander", self.written))
            .await;
        let partition = &fetched.responses[0].partitions[0];
        assert_eq!(partition.error_code, KafkaError::NONE);
        self.written += 1;
        assert_eq!(partition.high_watermark, self.written);
        assert!(began.elapsed() < ANSWER_LIMIT, "{:?}", began.elapsed());
    }

    /// Works still, in a process that has not grown.
    pub(crate) async fn ends_well(mut self) {
        self.works().await;
        self.check_memory("all requests");
    }

    /// Fails if the process has grown by too much since the previous check. What the allocator keeps does not add up.
    pub(crate) fn check_memory(&mut self, after: &str) {
        let grown = peak_bytes().saturating_sub(self.memory_before_bytes);
        assert!(
            grown < MEMORY_LIMIT_BYTES,
            "{} MiB more after {after}",
            grown >> 20
        );
        self.memory_before_bytes = begin_measurement();
    }
}

/// Forgets the earlier peak, which would otherwise count toward the next step, and returns the present size.
fn begin_measurement() -> u64 {
    // A kernel without this file keeps the peak, which only makes the check stricter.
    drop(std::fs::write("/proc/self/clear_refs", "5"));
    resident_bytes()
}

fn resident_bytes() -> u64 {
    let usage = floe_env::ProcessUsage::of(std::process::id());
    usage.unwrap().resident_bytes
}

/// Other systems than Linux report only the present size.
fn peak_bytes() -> u64 {
    if floe_env::is_portable_platform() {
        return resident_bytes();
    }

    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
}
