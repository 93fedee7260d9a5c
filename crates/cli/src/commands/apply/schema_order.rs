//! Orders the `[[schema]]` entries of several files so that each follows the entries that it references.
//!
//! Invariants:
//! - The entries of one file keep their order.
//! - All entries of a subject are in one file, so the names of the files never decide which version is the latest.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use floe_process::failure::CommandError;

use super::schema_history::VersionKey;
use super::schemas::Version;

/// `versions` has the entries of one file after another.
pub(super) fn sorted(versions: Vec<Version>) -> Result<Vec<Version>, CommandError> {
    check_subjects(&versions)?;

    // The number of unplaced entries that a reference can mean.
    let mut unplaced = BTreeMap::<VersionKey, usize>::new();
    let mut files: Vec<VecDeque<Version>> = Vec::new();
    for version in versions {
        for key in version.keys() {
            *unplaced.entry(key).or_default() += 1;
        }
        match files.last_mut() {
            Some(file) if file[0].origin.is_in_file_of(&version.origin) => file.push_back(version),
            _ => files.push(VecDeque::from([version])),
        }
    }

    let mut ordered = Vec::new();
    let mut placed = vec![BTreeSet::new(); files.len()];
    loop {
        let count_before = ordered.len();
        let mut obstacle = None;

        for (file, earlier) in files.iter_mut().zip(&mut placed) {
            while let Some(version) = file.pop_front() {
                if let Some(key) = awaited(&version, earlier, &unplaced) {
                    obstacle.get_or_insert_with(|| misplaced(&version, &key));
                    file.push_front(version);
                    break;
                }

                for key in version.keys() {
                    *unplaced.entry(key.clone()).or_default() -= 1;
                    earlier.insert(key);
                }
                ordered.push(version);
            }
        }

        match obstacle {
            None => return Ok(ordered),
            Some(error) if ordered.len() == count_before => return Err(error),
            Some(_) => {}
        }
    }
}

/// A reference whose entry must come first. `earlier` has the placed entries of the same file.
fn awaited(
    version: &Version,
    earlier: &BTreeSet<VersionKey>,
    unplaced: &BTreeMap<VersionKey, usize>,
) -> Option<VersionKey> {
    let references = version.schema.references.iter();
    references
        .map(|it| VersionKey::new(&it.subject, it.version))
        .find(|key| !earlier.contains(key) && unplaced.get(key).is_some_and(|&count| count > 0))
}

fn misplaced(version: &Version, needed: &VersionKey) -> CommandError {
    version.origin.fault(
        "references",
        format!(
            "move the entry of '{}' above the entries that reference it, or into a file of its own",
            needed.subject
        ),
    )
}

fn check_subjects(versions: &[Version]) -> Result<(), CommandError> {
    let mut labels = BTreeMap::new();
    let mut firsts = BTreeMap::new();

    for version in versions {
        let Version {
            origin, subject, ..
        } = version;
        let first: &Version = firsts.entry(subject).or_insert(version);
        if !first.origin.is_in_file_of(origin) {
            return Err(origin.repeats(&first.origin, "subject"));
        }

        origin.check_unique(&mut labels, (subject, version.label), "subject and version")?;
        if first.compatibility != version.compatibility {
            return Err(origin.fault(
                "compatibility",
                format!("all entries of '{subject}' need the same compatibility"),
            ));
        }
    }
    Ok(())
}
