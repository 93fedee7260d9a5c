//! A cleanup job that deletes the files of a running node.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use floe_testkit::eventually_blocking;
use tempfile::TempDir;

use crate::process::{Node, refused};

/// The journal file that has a header. Its number varies, because the node preallocates files of zeros at the same time.
fn written_file(journal: &Path) -> PathBuf {
    let has_header = |path: &PathBuf| {
        let mut start = [0; 8];
        let read = fs::File::open(path).and_then(|mut file| file.read_exact(&mut start));
        read.is_ok() && start != [0; 8]
    };

    let mut paths = fs::read_dir(journal)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths.find(has_header).unwrap()
}

#[test]
fn a_journal_that_is_deleted_again_while_it_is_copied_back_loses_nothing() {
    let home = TempDir::new().unwrap();
    let node = Node::start_set(home.path(), &[]);
    refused(
        &node.floe(&["topic", "create", "t", "--partitions=1"], b""),
        0,
        &[],
    );
    refused(&node.floe(&["produce", "t"], b"before"), 0, &[]);

    let journal = home.path().join("data/journal");
    let file = written_file(&journal);
    eventually_blocking("a deletion during the copy", || {
        let is_copying = file.with_extension("new").exists();
        let is_deleted = (is_copying || file.exists()) && fs::remove_dir_all(&journal).is_ok();
        is_copying && is_deleted
    });
    eventually_blocking("the next copy", || file.exists());

    refused(&node.floe(&["produce", "t"], b"after"), 0, &[]);
    node.signal("KILL");
    node.wait();

    let node = Node::start_set(home.path(), &[]);
    let consumed = node.floe(&["consume", "t", "--until-end"], b"");
    assert_eq!(consumed.stdout, b"before\nafter\n");
}
