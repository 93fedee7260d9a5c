//! Tests password files with byte order marks and blank lines.

use std::fs;

use super::ClosedNode;
use crate::process::refused;
use crate::tls::ca;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_editors_additions_are_not_part_of_a_new_password_and_an_old_password_still_works() {
    let closed = ClosedNode::start(&[]);
    let (ca, file) = (
        ca(closed.secrets.path()),
        closed.secrets.path().join("of-ann"),
    );
    let log_in = |content: &str| {
        fs::write(&file, content).unwrap();
        let login = ["--user", "ann", "--password-file", file.to_str().unwrap()];
        let arguments = [&["topic", "list", "--ca", &ca][..], &login].concat();
        closed.node.floe(&arguments, b"")
    };
    let edited = "\u{feff}pencil\r\n\r\n";
    closed.as_root("user create ann --new-password-file -", edited.as_bytes());
    for content in ["pencil", edited] {
        refused(&log_in(content), 0, &[]);
    }
    refused(&log_in("\u{feff}pen\n\n"), 1, &["password is wrong"]);

    // Earlier releases stored everything but the last line ending.
    let admin = closed.native_login().await.admin();
    let edits = admin
        .password_edits("ann", "\u{feff}pencil\r\n".as_bytes())
        .await;
    admin.alter_access(edits.unwrap()).await.unwrap();
    refused(&log_in(edited), 0, &[]);

    let edits = admin
        .password_edits("\u{feff}bob", "pencil".as_bytes())
        .await;
    let error = admin.alter_access(edits.unwrap()).await.unwrap_err();
    assert!(error.to_string().contains("byte order mark"), "{error}");
}
