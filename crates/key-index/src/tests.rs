//! Compares the index with a plain scan of a model log, across flushes, merges, crashes and damage.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use floe_env::{CrashPlan, OpenMode, Rng, SimVfs, Vfs};
use floe_model::Offset;
use proptest::prelude::*;

use crate::{IndexError, KeyIndex, MergeBounds, Position, Scan, SummaryMemory};

const DIR: &str = "/keys/1";

type Entries = Vec<(Vec<u8>, Position)>;

/// A log, and an index that follows it.
struct Model {
    vfs: SimVfs,
    log: Entries,
    log_start: Offset,
    end: Offset,
    memory: SummaryMemory,
    index: KeyIndex,
}

impl Model {
    fn new(seed: u64) -> Self {
        Self::with_memory(seed, usize::MAX / 2)
    }

    fn with_memory(seed: u64, summary_bytes_max: usize) -> Self {
        let memory = SummaryMemory::new(summary_bytes_max);
        let vfs = SimVfs::new(Rng::from_seed(seed), 1 << 30);
        let index = KeyIndex::open(
            Arc::new(vfs.clone()),
            DIR.into(),
            &(Offset(0)..Offset(0)),
            memory.clone(),
        );
        Self {
            vfs,
            log: Vec::new(),
            log_start: Offset(0),
            end: Offset(0),
            memory,
            index: index.unwrap(),
        }
    }

    fn write(&mut self, key: &[u8], is_tombstone: bool) {
        let position = Position {
            offset: self.end,
            is_tombstone,
        };
        self.log.push((key.to_vec(), position));
        self.end = self.end + 1;
        self.index.append([(key, position)], self.end);
    }

    fn catch_up(&self) {
        let from = self.index.end();
        let missing = self.log.iter().filter(|(_, at)| at.offset >= from);
        let missing = missing.map(|(key, position)| (&key[..], *position));
        self.index.append(missing, self.end);
    }

    fn reopen(&mut self) {
        let (vfs, log) = (Arc::new(self.vfs.clone()), self.log_start..self.end);
        self.index = KeyIndex::open(vfs, DIR.into(), &log, self.memory.clone()).unwrap();
    }

    fn merge(&self, tombstones_before: Offset) {
        let bounds = MergeBounds {
            log_start: self.log_start,
            tombstones_before,
        };
        let mut merge = self.index.begin_merge(bounds).unwrap();
        while let Some(unfinished) = merge {
            merge = self.index.continue_merge(unfinished).unwrap();
        }
    }

    fn files(&self) -> Vec<PathBuf> {
        let entries = self.vfs.list(Path::new(DIR)).unwrap_or_default();
        let paths = entries.iter().map(|entry| Path::new(DIR).join(&entry.name));
        paths.collect()
    }

    fn bytes_of(&self, path: &Path) -> Vec<u8> {
        let file = self.vfs.open(path, OpenMode::READ).unwrap();
        let mut bytes = vec![0; file.len_bytes().unwrap() as usize];
        file.read_at(&mut bytes, 0).unwrap();
        bytes
    }

    fn overwrite(&self, path: &Path, bytes: &[u8]) {
        let file = self.vfs.open(path, OpenMode::CREATE).unwrap();
        file.set_len(0).unwrap();
        file.write_at(bytes, 0).unwrap();
    }

    fn scanned(&self, mut scan: Scan<'_>) -> Result<Entries, IndexError> {
        let (mut all, mut after) = (Vec::new(), None::<Vec<u8>>);
        scan.from = scan.from.max(self.log_start);
        loop {
            let page = self.index.scan(&Scan {
                after: after.as_deref(),
                ..scan
            })?;
            assert!(page.entries.len() <= scan.entries_max);
            all.extend(page.entries);
            match page.resume_after {
                Some(key) => after = Some(key),
                None => return Ok(all),
            }
        }
    }

    fn expected(&self, scan: Scan<'_>) -> Entries {
        let newest: BTreeMap<_, _> = self.log.iter().cloned().collect();
        let is_selected = |(key, position): &(Vec<u8>, Position)| {
            key.starts_with(scan.prefix)
                && position.offset >= scan.from.max(self.log_start)
                && (scan.includes_tombstones || !position.is_tombstone)
        };
        newest.into_iter().filter(is_selected).collect()
    }

    fn check(&self, scan: Scan<'_>) {
        assert_eq!(self.scanned(scan).unwrap(), self.expected(scan), "{scan:?}");
        if let Some(page) = self
            .index
            .scan_map(scan.prefix, scan.from.max(self.log_start))
        {
            let changes = Scan {
                includes_tombstones: true,
                ..scan
            };
            assert_eq!(page.entries, self.expected(changes), "{scan:?}");
        }
        let mut keys: Vec<_> = self.log.iter().map(|(key, _)| key.clone()).collect();
        keys.push(b"never written".to_vec());
        keys.sort();
        keys.dedup();
        let lookup = self.index.lookup(&keys, scan.from.max(self.log_start));
        let from = scan.from;
        assert_eq!(
            lookup.finish().unwrap(),
            self.expected(Scan { from, ..ALL })
        );
    }
}

const ALL: Scan<'static> = Scan {
    prefix: b"",
    after: None,
    from: Offset(0),
    includes_tombstones: true,
    entries_max: 1000,
};

#[derive(Clone, Debug)]
enum Step {
    Write(Vec<u8>, bool),
    Gap,
    Flush,
    Merge,
    Trim(i64),
    Restart,
    PowerCut,
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec(prop_oneof![Just(0), Just(b'a'), Just(255)], 0..4)
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        80 => (key(), proptest::bool::weighted(0.2)).prop_map(|(key, is)| Step::Write(key, is)),
        2 => Just(Step::Gap),
        40 => Just(Step::Flush),
        10 => Just(Step::Merge),
        2 => (0..6_i64).prop_map(Step::Trim),
        3 => Just(Step::Restart),
        1 => Just(Step::PowerCut),
    ]
}

proptest! {
    #[test]
    fn the_index_equals_a_scan_of_the_log(
        seed: u64,
        steps in proptest::collection::vec(step(), 0..200),
        prefix in key(),
        from in 0..100_i64,
        entries_max in 1..8_usize,
        includes_tombstones: bool,
    ) {
        // In half of the runs, no summary is kept in memory.
        let mut model = Model::with_memory(seed, (seed as usize % 2) << 30);
        for step in steps {
            match step {
                Step::Write(key, is_tombstone) => model.write(&key, is_tombstone),
                Step::Gap => model.end = model.end + 3,
                Step::Flush => model.index.flush().unwrap(),
                Step::Merge => model.merge(Offset(0)),
                Step::Trim(count) => {
                    model.log_start = model.end.min(model.log_start + count);
                    model.index.drop_expired(model.log_start);
                }
                Step::Restart => model.reopen(),
                Step::PowerCut => {
                    // Make the names durable, so that the crash leaves files with missing sectors.
                    for dir in ["/", "/keys", DIR] {
                        drop(model.vfs.sync_dir(Path::new(dir)));
                    }
                    model.vfs.crash(CrashPlan::KeepRandomSectors);
                    model.reopen();
                }
            }
            model.catch_up();
        }
        while model.scanned(ALL).is_err() {
            model.index.discard_damaged();
            model.catch_up();
        }
        model.check(Scan { entries_max, includes_tombstones, ..ALL });
        model.check(Scan { prefix: &prefix, from: Offset(from), entries_max, includes_tombstones, ..ALL });
    }
}

#[test]
fn a_key_file_has_these_bytes() {
    let mut model = Model::new(1);
    model.write(b"ab", false);
    model.write(b"ac", true);
    model.index.flush().unwrap();
    let path = Path::new(DIR).join("00000000000000000000.00000000000000000002.keys");
    let (block, summary) = ("000261620001016303", "00031f21f409ea912189");
    let footer = "464b455901000000000000000000000002000000000000000a00000000000000d59c7fad";
    let expected = [block, summary, footer].concat();
    assert_eq!(floe_model::to_hex(&model.bytes_of(&path)), expected);
}

#[test]
fn many_keys_take_few_files_and_little_memory() {
    let mut model = Model::new(1);
    for number in 0..70_000_u32 {
        let scattered = number.wrapping_mul(2_654_435_761);
        model.write(format!("key-{scattered:012}").as_bytes(), number % 50 == 0);
        if number % 1000 == 999 {
            model.index.flush().unwrap();
            model.merge(Offset(0));
        }
    }
    let usage = model.index.usage();
    assert!(usage.files < 16, "{usage:?}");
    assert!(usage.summary_bytes < 2 * 70_000, "{usage:?}");
    assert!(usage.disk_bytes < 20 * 70_000, "{usage:?}");
    assert_eq!(model.files().len(), usage.files);
    let read_before = model.vfs.bytes_read();
    model.reopen();
    assert_eq!(model.index.end(), model.end);
    assert!(model.vfs.bytes_read() - read_before < usage.disk_bytes / 5);
    assert_eq!(model.scanned(ALL).unwrap(), model.expected(ALL));
    let some: Vec<_> = model.expected(ALL).into_iter().step_by(97).collect();
    let keys: Vec<_> = some.iter().map(|(key, _)| key.clone()).collect();
    assert_eq!(model.index.lookup(&keys, Offset(0)).finish().unwrap(), some);
}

#[test]
fn long_keys_with_a_common_prefix_share_their_blocks() {
    let mut model = Model::new(0);
    for number in 0..1000 {
        model.write(format!("{number:08192}").as_bytes(), false);
    }
    model.index.flush().unwrap();
    let usage = model.index.usage();
    assert!(usage.summary_bytes < 20_000, "{usage:?}");
    assert!(usage.disk_bytes < 50_000, "{usage:?}");
}

#[test]
fn summaries_beyond_the_memory_limit_are_read_from_the_files() {
    const LIMIT_BYTES: usize = 100_000;
    // Neighbours differ so late that separators are long, and so early that each block has only two of them.
    let key_of = |number: usize| format!("{number:03000}{:04096}", 0).into_bytes();
    let mut model = Model::with_memory(0, LIMIT_BYTES);
    for file in 0..8 {
        for number in (file..800).step_by(8) {
            model.write(&key_of(2 * number), false);
        }
        model.index.flush().unwrap();
    }
    model.merge(Offset(0));
    assert_eq!(model.files().len(), 1, "the spilled summary is removed");
    for _ in 0..2 {
        let keys: Vec<_> = (0..1601).step_by(7).map(key_of).collect();
        let found = model.index.lookup(&keys, Offset(0)).finish().unwrap();
        let found: Vec<_> = found.into_iter().map(|(key, _)| key).collect();
        assert!(found == (0..1600).step_by(14).map(key_of).collect::<Vec<_>>());
        let usage = model.index.usage();
        assert!(usage.summary_wanted_bytes > 10 * LIMIT_BYTES, "{usage:?}");
        assert!(usage.summary_bytes < LIMIT_BYTES + 20_000, "{usage:?}");
        assert!(
            usage.summary_bytes > LIMIT_BYTES / 2,
            "the inputs' memory is reused"
        );
        model.index = Model::new(0).index;
        model.reopen();
    }
}

#[test]
fn damage_to_any_byte_is_detected_and_cured_by_indexing_again() {
    let mut model = Model::new(1);
    for round in 0..3_u8 {
        model.write(&[round], false);
        model.write(b"shared", round == 1);
        model.index.flush().unwrap();
    }
    let files = model.files();
    let intact: Vec<_> = files.iter().map(|path| model.bytes_of(path)).collect();
    for place in 0..intact[1].len() {
        let mut flipped = intact[1].clone();
        flipped[place] ^= 0x10;
        for damaged in [&flipped[..], &intact[1][..place]] {
            model.overwrite(&files[1], damaged);
            model.overwrite(&files[2], &intact[2]);
            model.reopen();
            if model.scanned(ALL).is_err() {
                assert!(model.index.is_damaged());
                model.index.discard_damaged();
            }
            assert_eq!(model.index.end(), Offset(2), "byte {place}");
            model.catch_up();
            model.check(ALL);
        }
    }
}

#[test]
fn a_check_finds_damage_to_any_byte_of_an_open_index() {
    let finds_damage = |index: &KeyIndex| {
        let mut check = index.begin_check();
        while index.continue_check(&mut check).is_some() {}
        index.is_damaged()
    };
    let mut model = eight_files();
    let path = model.files().remove(3);
    let intact = model.bytes_of(&path);
    for place in 0..intact.len() {
        model.overwrite(&path, &intact);
        model.reopen();
        assert!(!finds_damage(&model.index));
        let mut flipped = intact.clone();
        flipped[place] ^= 0x10;
        model.overwrite(&path, &flipped);
        assert!(finds_damage(&model.index), "byte {place}");
    }
}

fn eight_files() -> Model {
    let mut model = Model::new(1);
    for round in 0..8_u8 {
        model.write(&[round], false);
        model.write(b"deleted", round == 7);
        model.index.flush().unwrap();
    }
    model
}

#[test]
fn a_crash_during_a_merge_keeps_the_inputs_or_the_output() {
    let mut model = eight_files();
    let inputs = model.files();
    let contents: Vec<_> = inputs.iter().map(|path| model.bytes_of(path)).collect();
    model.merge(Offset(0));
    let output = model.files().remove(0);
    let merged = model.bytes_of(&output);
    for (written_bytes, files) in [(merged.len() - 1, 8), (merged.len(), 1)] {
        model.overwrite(&output, &merged[..written_bytes]);
        for (path, bytes) in inputs.iter().zip(&contents) {
            model.overwrite(path, bytes);
        }
        model.reopen();
        assert_eq!((model.index.end(), model.files().len()), (model.end, files));
        model.check(ALL);
    }
}

#[test]
fn a_merge_whose_input_has_left_the_index_has_no_effect() {
    let mut model = eight_files();
    let merge = model.index.begin_merge(MergeBounds::default()).unwrap();
    model.log_start = Offset(2);
    model.index.drop_expired(model.log_start);
    assert!(
        model
            .index
            .continue_merge(merge.unwrap())
            .unwrap()
            .is_none()
    );
    assert_eq!(model.files().len(), 7);
    model.check(ALL);
}

#[test]
fn an_old_tombstone_is_dropped_only_together_with_the_older_records() {
    let model = eight_files();
    model.merge(model.end);
    let lookup = model.index.lookup(&[b"deleted"], Offset(0));
    assert_eq!(lookup.finish().unwrap(), []);

    let mut model = Model::new(1);
    (0..=255_u8).for_each(|byte| model.write(&[byte], false));
    model.index.flush().unwrap();
    for byte in 0..8 {
        model.write(&[byte], true);
        model.index.flush().unwrap();
    }
    model.merge(model.end);
    assert_eq!(model.files().len(), 2);
    model.check(ALL);
}

#[test]
fn files_beyond_the_end_of_the_log_are_not_used() {
    let mut model = eight_files();
    model.end = Offset(5);
    model.reopen();
    assert_eq!((model.index.end(), model.files().len()), (Offset(4), 2));
}

#[test]
fn absent_keys_and_recent_changes_of_a_narrow_prefix_need_no_file() {
    let mut model = Model::new(1);
    let key = |number: i64| format!("k{number:04}").into_bytes();
    let position = |offset| Position {
        offset: Offset(offset),
        is_tombstone: false,
    };
    model.write(b"old", false);
    model.index.flush().unwrap();
    model
        .log
        .extend((1..=1000).map(|at| (key(at), position(at))));
    model.end = Offset(1001);
    model.catch_up();
    model.check(ALL);
    let needs_files = |key: &[u8]| model.index.lookup(&[key], Offset(0)).needs_files();
    assert!(needs_files(b"old") && !needs_files(b"absent"));
    let page = model.index.scan_map(b"k001", Offset(19)).unwrap();
    assert_eq!(page.entries, [(key(19), position(19))]);
    assert_eq!(page.end, Offset(1001));
    assert_eq!(model.index.scan_map(b"k001", Offset(0)), None);
    assert_eq!(model.index.scan_map(b"k", Offset(19)), None);
}
