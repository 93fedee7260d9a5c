//! Checks that the shell commands in Markdown files can be pasted into a terminal.
//!
//! An interactive zsh, the default shell of macOS, passes `#` and the words after it as arguments.

use std::fs;

use crate::tidy::{files, root};

/// The numbers of the lines that are in a shell block and have a comment.
fn commented_lines(page: &str) -> Vec<usize> {
    let mut numbers = Vec::new();
    let mut in_shell = false;

    for (index, line) in page.lines().enumerate() {
        if let Some(info) = line.trim_start().strip_prefix("```") {
            in_shell = matches!(info.split(' ').next(), Some("sh" | "bash"));
        } else if in_shell && line.split_whitespace().any(|word| word.starts_with('#')) {
            numbers.push(index + 1);
        }
    }

    numbers
}

#[test]
fn shell_blocks_have_no_comments() {
    let mut wrong = Vec::new();
    for file in files() {
        if file.extension().is_some_and(|end| end == "md") {
            let page = fs::read_to_string(root().join(&file)).unwrap();
            for number in commented_lines(&page) {
                wrong.push(format!("{}:{number}", file.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "move comments into the text: {wrong:#?}");
}

#[test]
fn only_comments_in_shell_blocks_are_reported() {
    let page = "```sh tutorial\nls # a\n# b\nls a#b\n```\n# Title\n```toml\n# c\n```\n";
    assert_eq!(commented_lines(page), [2, 3]);
}
