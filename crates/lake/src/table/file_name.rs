//! The names of a table's files.
//!
//! A name starts with a prefix, by which a sweep tells Floe's files from others, and the time of its creation. The name
//! of a data file ends with a fingerprint of its columns, so that a merge finds files with the same ones.
//!
//! Invariant: no name is used twice.

use floe_env::Env;

pub(crate) const DATA_FOLDER: &str = "data";
pub(crate) const METADATA_FOLDER: &str = "metadata";
const PREFIX: &str = "floe-";

fn unique(env: &Env) -> String {
    format!(
        "{PREFIX}{}-{:016x}",
        env.clock.wall_ms(),
        env.rng.next_u64()
    )
}

pub(crate) fn of_data(env: &Env, table_folder: &str, fingerprint: &str) -> String {
    let unique = unique(env);
    format!("{table_folder}/{DATA_FOLDER}/{unique}-{fingerprint}.parquet")
}

pub(crate) fn of_manifest(env: &Env, table_folder: &str) -> String {
    format!(
        "{table_folder}/{METADATA_FOLDER}/{}-manifest.avro",
        unique(env)
    )
}

pub(crate) fn of_manifest_list(env: &Env, table_folder: &str) -> String {
    format!("{table_folder}/{METADATA_FOLDER}/{}-list.avro", unique(env))
}

/// Whether Floe has named the file at this location.
pub(crate) fn is_own(location: &str) -> bool {
    let name = location.rsplit('/').next().unwrap_or_default();
    name.starts_with(PREFIX)
}

/// The end of a data file's name, which files with the same columns share.
pub(crate) fn fingerprint_of(location: &str) -> &str {
    let stem = location.trim_end_matches(".parquet");
    stem.rsplit('-').next().unwrap_or_default()
}
