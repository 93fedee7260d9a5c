//! The status that connected nodes regularly report to each other.
//!
//! Each field is a number (u16), a length (u16, big-endian) and a value. A decoder skips unknown
//! fields and uses defaults for missing ones, so any two releases can read each other's facts. The
//! meaning of a field number must never change.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, BytesMut};
use floe_access::{Fingerprint, ScramRecord, TokenSettings};
use floe_model::Level;

use crate::Payload;

/// The status that a node reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeFacts {
    /// The newest feature level that the node's release supports.
    pub level_newest: Level,
    /// The feature level recorded in the node's data directory. The node may have stored data in the formats of
    /// this level, but not of a higher one.
    pub level_sealed: Level,
    /// Its build: release and commit.
    pub build: String,
    /// The node's wall clock when it sent these facts, in milliseconds since the Unix epoch.
    pub wall_ms: i64,
    /// The size of the file system that holds the data directory.
    pub disk_size_bytes: u64,
    /// The free space on that file system.
    pub disk_free_bytes: u64,
    /// Whether the free space is below the node's `storage.disk_reserve`.
    pub is_disk_full: bool,
    /// The current speed of the disk.
    pub disk_speed: DiskSpeed,
    /// Whether the node is fit to lead: it accepts writes and is not being drained or stopped.
    pub is_fit: bool,
    /// Whether the node can be the controller although it is not fit to lead partitions, because its disk is full or
    /// it is being drained.
    pub is_fallback_controller: bool,
    /// For how long its process has run.
    pub running_ms: u64,
    /// Whether the feature level is raised only on an operator's request.
    pub is_upgrade_manual: bool,
    /// How the node's peer port is protected.
    pub peer_guard: PeerGuard,
    /// The SCRAM-SHA-256 credentials of this node's web console. Other nodes use them to verify the secret with
    /// which the console authenticates.
    pub console_record: Option<ScramRecord>,
    /// The node's single sign-on state, or `None` if its release does not report it.
    pub tokens: Option<TokenFacts>,
    /// The version of the users and ACLs that the node enforces, or 0 if it enforces none.
    pub enforced_access_version: u64,
    /// How much of its budgets for partition state the node uses.
    pub partition_state: PartitionStateUsage,
    /// How long ago the node last reached the cluster's bucket, if it has.
    pub bucket_worked_ago: Option<Duration>,
    /// The traffic of the last minute in the partitions that the node leads, or `None` if its release does not report it.
    pub led_bytes_per_s: Option<u64>,
}

/// What the partition replicas of a node hold, and may hold. A release without these budgets reports zeros.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionStateUsage {
    /// The number of replicas.
    pub replicas: u64,
    /// The number of producers, summed over the replicas.
    pub producers: u64,
    /// The limit on `producers`.
    pub producers_max: u64,
    /// The number of aborted transactions, summed over the replicas.
    pub aborts: u64,
    /// The limit on `aborts`.
    pub aborts_max: u64,
}

/// What a node reports about single sign-on. A node without an identity provider reports the default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenFacts {
    /// Whether the node has keys with which it can verify tokens.
    pub has_keys: bool,
    /// The settings that decide which tokens it accepts.
    pub settings: TokenSettings,
}

impl TokenFacts {
    /// One byte for `has_keys`, and for each setting its fingerprint, the length of its name (u8) and the name.
    fn encode(&self) -> Vec<u8> {
        let mut out = vec![u8::from(self.has_keys)];
        for (name, fingerprint) in &self.settings {
            out.extend(fingerprint.0);
            out.push(name.len() as u8);
            out.extend(name.as_bytes());
        }
        out
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (&has_keys, mut rest) = value.split_first()?;
        let mut settings = TokenSettings::new();
        while let Some((&fingerprint, [length, next @ ..])) = rest.split_first_chunk() {
            let (name, next) = next.split_at_checked(usize::from(*length))?;
            let name = String::from_utf8_lossy(name).into_owned();
            settings.insert(name, Fingerprint(fingerprint));
            rest = next;
        }
        Some(Self {
            has_keys: has_keys != 0,
            settings,
        })
    }
}

/// A node's latest measurement of its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpeed {
    /// The latency of a journal write, if the journal was written recently.
    pub write_latency: Option<Duration>,
    /// The time that writing one MiB to partition segments takes, if enough was written recently.
    pub segment_time_per_mib: Option<Duration>,
    /// Whether segment writes are so far behind that producers must wait.
    pub is_behind: bool,
    /// Whether the node avoids leading, because its disk is much slower than those of other nodes or was so recently.
    pub is_slow: bool,
}

/// How the peer port is protected. This matters because every caller on that port has full rights.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerGuard {
    /// The port is not protected.
    #[default]
    Nothing,
    /// Peers must present a node certificate.
    Certificates,
    /// Only other nodes can reach the port over the network.
    Network,
}

const LEVEL_NEWEST: u16 = 1;
const LEVEL_SEALED: u16 = 2;
const BUILD: u16 = 3;
const WALL_MS: u16 = 4;
const DISK_SIZE_BYTES: u16 = 5;
const DISK_FREE_BYTES: u16 = 6;
const IS_FIT: u16 = 7;
const RUNNING_MS: u16 = 8;
const IS_UPGRADE_MANUAL: u16 = 9;
const PEER_GUARD: u16 = 10;
const IS_FALLBACK_CONTROLLER: u16 = 11;
const CONSOLE_RECORD: u16 = 20;
const IS_DISK_FULL: u16 = 21;
const WRITE_LATENCY_US: u16 = 30;
const SEGMENT_US_PER_MIB: u16 = 31;
const IS_DISK_BEHIND: u16 = 32;
const IS_DISK_SLOW: u16 = 33;
const TOKENS: u16 = 40;
const ENFORCED_ACCESS_VERSION: u16 = 41;
const REPLICAS: u16 = 60;
const PRODUCERS: u16 = 61;
const PRODUCERS_MAX: u16 = 62;
const ABORTS: u16 = 63;
const ABORTS_MAX: u16 = 64;
const BUCKET_WORKED_US_AGO: u16 = 70;
const LED_BYTES_PER_S: u16 = 80;

/// Longest text in a field, bytes.
const TEXT_BYTES_MAX: usize = 256;

impl NodeFacts {
    /// The facts as bytes.
    #[must_use]
    pub fn encode(&self) -> Payload {
        let mut out = BytesMut::new();
        let numbers = [
            (LEVEL_NEWEST, u64::from(self.level_newest.0)),
            (LEVEL_SEALED, u64::from(self.level_sealed.0)),
            (WALL_MS, self.wall_ms.cast_unsigned()),
            (DISK_SIZE_BYTES, self.disk_size_bytes),
            (DISK_FREE_BYTES, self.disk_free_bytes),
            (IS_DISK_FULL, u64::from(self.is_disk_full)),
            (REPLICAS, self.partition_state.replicas),
            (PRODUCERS, self.partition_state.producers),
            (PRODUCERS_MAX, self.partition_state.producers_max),
            (ABORTS, self.partition_state.aborts),
            (ABORTS_MAX, self.partition_state.aborts_max),
            (IS_FIT, u64::from(self.is_fit)),
            (
                IS_FALLBACK_CONTROLLER,
                u64::from(self.is_fallback_controller),
            ),
            (RUNNING_MS, self.running_ms),
            (IS_UPGRADE_MANUAL, u64::from(self.is_upgrade_manual)),
            (PEER_GUARD, self.peer_guard as u64),
            (ENFORCED_ACCESS_VERSION, self.enforced_access_version),
            (IS_DISK_BEHIND, u64::from(self.disk_speed.is_behind)),
            (IS_DISK_SLOW, u64::from(self.disk_speed.is_slow)),
        ];
        let times = [
            (WRITE_LATENCY_US, self.disk_speed.write_latency),
            (SEGMENT_US_PER_MIB, self.disk_speed.segment_time_per_mib),
            (BUCKET_WORKED_US_AGO, self.bucket_worked_ago),
        ];
        let times = times
            .into_iter()
            .filter_map(|(number, time)| Some((number, u64::try_from(time?.as_micros()).ok()?)));
        let traffic = self.led_bytes_per_s.map(|rate| (LED_BYTES_PER_S, rate));
        for (number, value) in numbers.into_iter().chain(times).chain(traffic) {
            out.put_u16(number);
            out.put_u16(8);
            out.put_u64(value);
        }
        if let Some(record) = &self.console_record {
            let iterations = record.iterations.to_be_bytes();
            let keys = (&record.stored_key, &record.server_key);
            let value = [&iterations[..], keys.0, keys.1, &record.salt].concat();
            out.put_u16(CONSOLE_RECORD);
            out.put_u16(value.len() as u16);
            out.put_slice(&value);
        }
        if let Some(value) = self.tokens.as_ref().map(TokenFacts::encode) {
            out.put_u16(TOKENS);
            out.put_u16(value.len() as u16);
            out.put_slice(&value);
        }
        let build = &self.build.as_bytes()[..self.build.len().min(TEXT_BYTES_MAX)];
        out.put_u16(BUILD);
        out.put_u16(build.len() as u16);
        out.put_slice(build);
        Payload(out.freeze())
    }

    /// Decodes a node's status, whichever release encoded it. Unknown fields are skipped.
    #[must_use]
    pub fn decode(facts: &Payload) -> Self {
        let mut found = Self::default();
        let mut rest = &facts.0[..];
        while rest.remaining() >= 4 {
            let (number, length) = (rest.get_u16(), usize::from(rest.get_u16()));
            let Some((mut value, next)) = rest.split_at_checked(length) else {
                break;
            };
            rest = next;
            if number == BUILD {
                found.build = String::from_utf8_lossy(value).into_owned();
                continue;
            }
            if number == CONSOLE_RECORD {
                found.console_record = scram_record(value);
                continue;
            }
            if number == TOKENS {
                found.tokens = TokenFacts::decode(value);
                continue;
            }
            let Ok(value) = value.try_get_u64() else {
                continue;
            };
            let level = Level(u32::try_from(value).unwrap_or(u32::MAX));
            let time = Some(Duration::from_micros(value));
            match number {
                LEVEL_NEWEST => found.level_newest = level,
                LEVEL_SEALED => found.level_sealed = level,
                WALL_MS => found.wall_ms = value.cast_signed(),
                DISK_SIZE_BYTES => found.disk_size_bytes = value,
                DISK_FREE_BYTES => found.disk_free_bytes = value,
                IS_DISK_FULL => found.is_disk_full = value != 0,
                WRITE_LATENCY_US => found.disk_speed.write_latency = time,
                SEGMENT_US_PER_MIB => found.disk_speed.segment_time_per_mib = time,
                IS_DISK_BEHIND => found.disk_speed.is_behind = value != 0,
                IS_DISK_SLOW => found.disk_speed.is_slow = value != 0,
                BUCKET_WORKED_US_AGO => found.bucket_worked_ago = time,
                LED_BYTES_PER_S => found.led_bytes_per_s = Some(value),
                REPLICAS => found.partition_state.replicas = value,
                PRODUCERS => found.partition_state.producers = value,
                PRODUCERS_MAX => found.partition_state.producers_max = value,
                ABORTS => found.partition_state.aborts = value,
                ABORTS_MAX => found.partition_state.aborts_max = value,
                IS_FIT => found.is_fit = value != 0,
                IS_FALLBACK_CONTROLLER => found.is_fallback_controller = value != 0,
                ENFORCED_ACCESS_VERSION => found.enforced_access_version = value,
                RUNNING_MS => found.running_ms = value,
                IS_UPGRADE_MANUAL => found.is_upgrade_manual = value != 0,
                PEER_GUARD => {
                    found.peer_guard = match value {
                        1 => PeerGuard::Certificates,
                        2 => PeerGuard::Network,
                        _ => PeerGuard::Nothing,
                    }
                }
                _ => {}
            }
        }
        found
    }
}

/// Decodes stored SCRAM credentials: the iteration count, two SHA-256 keys and the salt.
fn scram_record(value: &[u8]) -> Option<ScramRecord> {
    let (iterations, rest) = value.split_first_chunk()?;
    let (stored_key, rest) = rest.split_first_chunk::<32>()?;
    let (server_key, salt) = rest.split_first_chunk::<32>()?;
    Some(ScramRecord {
        salt: salt.to_vec(),
        iterations: u32::from_be_bytes(*iterations),
        stored_key: stored_key.to_vec(),
        server_key: server_key.to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts() -> NodeFacts {
        NodeFacts {
            level_newest: Level(2),
            level_sealed: Level(1),
            build: "0.1.0 abc".to_owned(),
            wall_ms: -5,
            disk_size_bytes: 1 << 40,
            disk_free_bytes: 7,
            is_disk_full: true,
            disk_speed: DiskSpeed {
                write_latency: Some(Duration::from_millis(300)),
                segment_time_per_mib: Some(Duration::from_micros(7)),
                is_behind: true,
                is_slow: true,
            },
            bucket_worked_ago: Some(Duration::from_secs(3)),
            led_bytes_per_s: Some(0),
            is_fit: true,
            is_fallback_controller: true,
            running_ms: 60_000,
            is_upgrade_manual: true,
            peer_guard: PeerGuard::Network,
            enforced_access_version: 9,
            partition_state: PartitionStateUsage {
                replicas: 1,
                producers: 2,
                producers_max: 3,
                aborts: 4,
                aborts_max: 5,
            },
            console_record: Some(ScramRecord {
                salt: vec![1; 16],
                iterations: 4096,
                stored_key: vec![2; 32],
                server_key: vec![3; 32],
            }),
            tokens: Some(TokenFacts {
                has_keys: true,
                settings: [("a".to_owned(), Fingerprint::of(["b"]))].into(),
            }),
        }
    }

    #[test]
    fn token_facts_have_fixed_bytes() {
        let bytes = floe_model::to_hex(&facts().encode().0);
        assert!(bytes.contains("0028000b011e57b933b0a782030161"), "{bytes}");
    }

    #[test]
    fn facts_read_back_and_unknown_ones_are_skipped() {
        let bytes = facts().encode();
        assert_eq!(NodeFacts::decode(&bytes), facts());
        let mut newer = vec![0, 99, 0, 3, 1, 2, 3];
        newer.extend(&bytes.0[..]);
        assert_eq!(NodeFacts::decode(&Payload::from(newer)), facts());
    }

    #[test]
    fn what_is_missing_or_cut_off_has_its_default() {
        let bytes = facts().encode();
        for length in 0..bytes.0.len() {
            let cut = NodeFacts::decode(&Payload(bytes.0.slice(..length)));
            assert!(cut.build.is_empty());
        }
        assert_eq!(NodeFacts::decode(&Payload::default()), NodeFacts::default());
    }
}
