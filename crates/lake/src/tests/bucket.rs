//! A bucket in memory, whose requests take time, and can fail before or after they take effect.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{Bucket, BucketError, Creation, Listing, Rng};
use futures::future::BoxFuture;
use parking_lot::Mutex;

type Objects = BTreeMap<String, Bytes>;

#[derive(Debug)]
pub(super) struct MemoryBucket {
    pub(super) objects: Mutex<Objects>,
    /// The chance that a request is lost, and the same again for its response.
    pub(super) loss_chance: Mutex<f64>,
    /// Writes fail if their name ends with this.
    pub(super) refused_suffix: Mutex<Option<&'static str>>,
    rng: Rng,
}

impl MemoryBucket {
    pub(super) fn new(rng: Rng) -> Self {
        Self {
            objects: Mutex::default(),
            loss_chance: Mutex::default(),
            refused_suffix: Mutex::default(),
            rng,
        }
    }

    fn request<'a, T: Send + 'a>(
        &'a self,
        effect: impl FnOnce(&mut Objects) -> Result<T, BucketError> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, BucketError>> {
        let transmit = move || async move {
            tokio::time::sleep(Duration::from_millis(self.rng.below(100))).await;
            if self.rng.chance(*self.loss_chance.lock()) {
                return Err(BucketError::Failed("the connection was reset".to_owned()));
            }
            Ok(())
        };

        Box::pin(async move {
            transmit().await?;
            let outcome = effect(&mut self.objects.lock());
            transmit().await?;
            outcome
        })
    }
}

impl fmt::Display for MemoryBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("s3://lake/floe")
    }
}

impl Bucket for MemoryBucket {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), BucketError>> {
        let name = name.to_owned();
        let is_refused = self
            .refused_suffix
            .lock()
            .is_some_and(|it| name.ends_with(it));

        self.request(move |objects| {
            if is_refused {
                return Err(BucketError::Refused("access denied".to_owned()));
            }
            objects.insert(name, parts.concat().into());
            Ok(())
        })
    }

    fn create(&self, name: &str, body: Bytes) -> BoxFuture<'_, Result<Creation, BucketError>> {
        let name = name.to_owned();

        self.request(move |objects| {
            if objects.contains_key(&name) {
                return Ok(Creation::Exists);
            }
            objects.insert(name, body);
            Ok(Creation::Created)
        })
    }

    fn get(&self, name: &str, _: Option<Range<u64>>) -> BoxFuture<'_, Result<Bytes, BucketError>> {
        let name = name.to_owned();
        self.request(move |objects| objects.get(&name).cloned().ok_or(BucketError::NotFound))
    }

    fn list(&self, folder: &str) -> BoxFuture<'_, Result<Listing, BucketError>> {
        let prefix = format!("{folder}/").trim_start_matches('/').to_owned();

        self.request(move |objects| {
            let mut listing = Listing::default();
            let mut folders = BTreeSet::new();
            for name in objects.keys().filter_map(|it| it.strip_prefix(&prefix)) {
                match name.split_once('/') {
                    Some((folder, _)) => drop(folders.insert(folder.to_owned())),
                    None => listing.objects.push(name.to_owned()),
                }
            }

            listing.folders.extend(folders);
            Ok(listing)
        })
    }

    fn delete(&self, names: Vec<String>) -> BoxFuture<'_, Result<(), BucketError>> {
        self.request(move |objects| {
            for name in &names {
                objects.remove(name);
            }
            Ok(())
        })
    }
}
