//! Runs exporters in virtual time, against a topic and a bucket in memory. `tests/lake` has real nodes, stores and readers.

mod bucket;
mod commits;
mod formats;
mod history;
mod maintenance;
mod topic;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_env::{Env, RealNet, Rng, SimClock, SimVfs, Spawn};
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::record::Field;

use self::bucket::MemoryBucket;
use self::topic::{MemoryTopic, PrefixDecoder};
use crate::table::catalog::Table;
use crate::table::manifest::DataFile;
use crate::{Access, Destination, ExportSettings, Exporter, Health, LakeError, Store};

const TABLE: &str = "positions";
const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);
/// Midnight of a day in 2027.
const START_MS: i64 = 1_799_020_800_000;

/// A row's identity, and the number that its record had.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    generation: i32,
    partition: u32,
    offset: i64,
    number: i64,
}

struct World {
    env: Env,
    topic: MemoryTopic,
    bucket: Arc<MemoryBucket>,
    settings: ExportSettings,
}

impl World {
    fn new(seed: u64) -> Self {
        let rng = Rng::from_seed(seed);
        let env = Env {
            net: Arc::new(RealNet),
            vfs: Arc::new(SimVfs::new(rng.fork(), 0)),
            clock: Arc::new(SimClock::new(START_MS)),
            spawn: Spawn::sim(rng.fork(), Duration::ZERO),
            rng,
        };
        let settings = ExportSettings {
            patterns: vec![TABLE.to_owned()],
            plain_subjects: BTreeMap::new(),
            group: "floe-lake".to_owned(),
            interval: 5 * MINUTE,
            retention: None,
            memory_bytes: 512 << 20,
        };

        Self {
            topic: MemoryTopic::new(&env, 2),
            bucket: Arc::new(MemoryBucket::new(env.rng.fork())),
            env,
            settings,
        }
    }

    fn destination(&self) -> Destination {
        let store = Store::new(self.bucket.clone());
        Destination::without_catalog(store, Access::Write, &self.env)
    }

    fn exporter(&self) -> Exporter {
        Exporter::new(
            Box::new(self.topic.clone()),
            Box::new(PrefixDecoder),
            self.destination(),
            self.settings.clone(),
            Health::default(),
        )
    }

    /// Runs a new exporter until the table is current.
    async fn export(&self) -> Result<(), LakeError> {
        let mut results = self.exporter().run_once().await?;
        results.remove(0).error.map_or(Ok(()), Err)
    }

    async fn table(&self) -> Table {
        self.destination().load_existing(TABLE).await.unwrap()
    }

    async fn files(&self) -> Vec<DataFile> {
        let destination = self.destination();
        let manifests = destination.current_manifests(&self.table().await).await;

        let mut files = Vec::new();
        for manifest in manifests.unwrap() {
            let entries = destination.entries(&manifest).await.unwrap();
            files.extend(entries.into_iter().map(|it| it.file));
        }
        files
    }

    /// The cells of each row, by the names of their columns.
    async fn cells(&self) -> Vec<BTreeMap<String, Field>> {
        let store = self.destination().store;
        let mut rows = Vec::new();

        for file in self.files().await {
            let bytes = store.get_located(file.location()).await.unwrap();
            let reader = SerializedFileReader::new(bytes).unwrap();
            let read = reader.get_row_iter(None).unwrap();
            rows.extend(read.map(|row| BTreeMap::from_iter(row.unwrap().into_columns())));
        }
        rows
    }

    async fn rows(&self) -> Vec<Row> {
        let cells = self.cells().await;
        let mut rows = Vec::from_iter(cells.iter().map(|cells| {
            let integer = |name: &str| match cells[name] {
                Field::Int(value) => i64::from(value),
                Field::Long(value) => value,
                ref other => panic!("{name} is {other:?}"),
            };

            Row {
                generation: integer("floe_generation") as i32,
                partition: integer("floe_partition") as u32,
                offset: integer("floe_offset"),
                number: integer("number"),
            }
        }));

        rows.sort();
        rows
    }
}
