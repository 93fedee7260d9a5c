//! The partitions that the default partitioners of common Kafka clients choose for a key.
//!
//! A search for a key in every partition reads only these if the topic has too many partitions.

use floe_client::{PartitionIndex, partition_for_key};

/// Returns the partitions that Kafka's Java client, librdkafka and Sarama choose for `key`, in this order.
pub(crate) fn default_partitions(key: &[u8], partition_count: u32) -> [PartitionIndex; 3] {
    let count = partition_count.max(1);
    let java = partition_for_key(key, count);
    let librdkafka = crc32(key) % count;
    let sarama = fnv1a(key).cast_signed().unsigned_abs() % count;
    [java, librdkafka, sarama].map(PartitionIndex)
}

/// The CRC-32 of zlib, which differs from the CRC-32C of record batches.
fn crc32(bytes: &[u8]) -> u32 {
    let mut crc = u32::MAX;
    for &byte in bytes {
        crc ^= u32::from(byte);
        for _ in 0..8 {
            crc = (crc >> 1) ^ ((crc & 1) * 0xedb8_8320);
        }
    }
    !crc
}

fn fnv1a(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5_u32, |hash, &byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_have_their_published_check_values() {
        assert_eq!(crc32(b"123456789"), 0xcbf4_3926);
        assert_eq!(fnv1a(b"foobar"), 0xbf9c_f968);
    }

    #[test]
    fn sarama_takes_the_absolute_value_of_a_signed_hash() {
        let [_, _, sarama] = default_partitions(b"foobar", 1000);
        assert_eq!(sarama, PartitionIndex(576));
    }
}
