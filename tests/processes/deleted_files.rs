//! A cleanup job that deletes the files of a running node.

use std::fs;

use floe_testkit::eventually_blocking;
use tempfile::TempDir;

use crate::process::{Node, refused};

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
    let file = journal.join("0000.seg");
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
