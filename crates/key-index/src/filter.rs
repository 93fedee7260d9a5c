//! The Bloom filter of one block, which lets most lookups of an absent key skip the disk.
//!
//! Invariant: the hash function and the number of probes are part of the file format.

const BITS_PER_KEY: usize = 10;
const PROBES: u64 = 7;

/// The hash of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyHash(u64);

impl KeyHash {
    pub(crate) fn of(key: &[u8]) -> Self {
        // A CRC is linear, so similar keys would set related bits without the multiplications.
        const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
        let mixed = (u64::from(crc32c::crc32c(key)) + 1).wrapping_mul(ODD);
        let mixed = (mixed ^ (mixed >> 32)).wrapping_mul(ODD);
        Self(mixed ^ (mixed >> 32))
    }

    /// The byte index and the bit mask of each probe in a filter of `len_bytes`, which must not be 0.
    fn probes(self, len_bytes: usize) -> impl Iterator<Item = (usize, u8)> {
        let (first, step) = (self.0 & 0xffff_ffff, (self.0 >> 32) | 1);
        let bits = len_bytes as u64 * 8;
        let probes = (0..PROBES).map(move |probe| (first + probe * step) % bits);
        probes.map(|bit| ((bit / 8) as usize, 1 << (bit % 8)))
    }
}

pub(crate) fn build(hashes: &[KeyHash]) -> Box<[u8]> {
    let len_bytes = (hashes.len() * BITS_PER_KEY).div_ceil(8).max(1);
    let mut filter = vec![0; len_bytes];
    for (byte, mask) in hashes.iter().flat_map(|hash| hash.probes(len_bytes)) {
        filter[byte] |= mask;
    }
    filter.into()
}

/// Returns false only if the key is certainly not in the block.
pub(crate) fn may_contain(filter: &[u8], hash: KeyHash) -> bool {
    let is_set = |(byte, mask): (usize, u8)| filter[byte] & mask != 0;
    filter.is_empty() || hash.probes(filter.len()).all(is_set)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_has_all_its_keys_and_few_others() {
        let hash = |number: u32| KeyHash::of(format!("courier-{number}").as_bytes());
        let hashes: Vec<_> = (0..400).map(hash).collect();
        let filter = build(&hashes);
        assert!(hashes.iter().all(|hash| may_contain(&filter, *hash)));
        let others = (400..20_400).filter(|number| may_contain(&filter, hash(*number)));
        let false_positives = others.count();
        assert!(false_positives < 400, "{false_positives} of 20,000");
    }
}
