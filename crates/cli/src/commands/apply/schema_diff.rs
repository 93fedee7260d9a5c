//! Compares two versions of a schema line by line, for the reviewer of a difference.
//!
//! Invariant: JSON is printed anew before the comparison, so a schema on one line shows only what changes in it.

use floe_client::schema::Schema;

use super::schema_history::is_provisional;

/// Enough unchanged lines around a change to show the name of its field.
const CONTEXT_LINES: usize = 2;
/// Beyond a table of this size (16 MB), all lines between the common start and end count as replaced.
const CELLS_MAX: usize = 4_000_000;

/// The changed lines with some context. Each starts with `-`, `+` or a space, and `...` stands for omitted lines.
pub(super) fn between(old: &Schema, new: &Schema) -> Vec<String> {
    let rows = compare(&lines(old), &lines(new));

    let mut shown = Vec::new();
    let mut last_shown = None;
    for (index, row) in rows.iter().enumerate() {
        let near = index.saturating_sub(CONTEXT_LINES)..rows.len().min(index + CONTEXT_LINES + 1);
        if rows[near].iter().all(|it| it.starts_with(' ')) {
            continue;
        }

        if last_shown.is_some_and(|last: usize| last + 1 < index) {
            shown.push("  ...".to_owned());
        }
        shown.push(row.clone());
        last_shown = Some(index);
    }
    shown
}

fn lines(schema: &Schema) -> Vec<String> {
    let mut lines = Vec::new();
    for reference in &schema.references {
        let version = if is_provisional(reference.version) {
            "the new version".to_owned()
        } else {
            format!("version {}", reference.version)
        };
        lines.push(format!(
            "imports '{}' from {version} of '{}'",
            reference.name, reference.subject
        ));
    }

    let text = match serde_json::from_str::<serde_json::Value>(&schema.text) {
        Ok(json) => format!("{json:#}"),
        Err(_) => schema.text.to_string(),
    };
    lines.extend(text.trim_end().lines().map(|it| it.trim_end().to_owned()));
    lines
}

/// All lines of both texts, each with its sign.
fn compare(old: &[String], new: &[String]) -> Vec<String> {
    let start = old.iter().zip(new).take_while(|(a, b)| a == b).count();
    let from_end = old[start..].iter().rev().zip(new[start..].iter().rev());
    let end = from_end.take_while(|(a, b)| a == b).count();

    let mut rows = signed(' ', &new[..start]);
    rows.extend(edits(
        &old[start..old.len() - end],
        &new[start..new.len() - end],
    ));
    rows.extend(signed(' ', &new[new.len() - end..]));
    rows
}

fn signed(sign: char, lines: &[String]) -> Vec<String> {
    lines.iter().map(|line| format!("{sign} {line}")).collect()
}

fn edits(old: &[String], new: &[String]) -> Vec<String> {
    if old.len().saturating_mul(new.len()) > CELLS_MAX {
        return [signed('-', old), signed('+', new)].concat();
    }

    // `common[i][j]` is the length of the longest common subsequence of `old[i..]` and `new[j..]`.
    let mut common = vec![vec![0_u32; new.len() + 1]; old.len() + 1];
    for (i, old_line) in old.iter().enumerate().rev() {
        for (j, new_line) in new.iter().enumerate().rev() {
            common[i][j] = if old_line == new_line {
                common[i + 1][j + 1] + 1
            } else {
                common[i + 1][j].max(common[i][j + 1])
            };
        }
    }

    let mut rows = Vec::new();
    let (mut i, mut j) = (0, 0);
    while i < old.len() && j < new.len() {
        if old[i] == new[j] {
            rows.push(format!("  {}", new[j]));
            i += 1;
            j += 1;
        } else if common[i + 1][j] >= common[i][j + 1] {
            rows.push(format!("- {}", old[i]));
            i += 1;
        } else {
            rows.push(format!("+ {}", new[j]));
            j += 1;
        }
    }

    rows.extend(signed('-', &old[i..]));
    rows.extend(signed('+', &new[j..]));
    rows
}

#[cfg(test)]
mod tests {
    use floe_client::schema::SchemaType;

    use super::*;

    fn diff(old: &str, new: &str) -> String {
        let schema = |text: &str| Schema {
            schema_type: SchemaType::Protobuf,
            text: text.replace('|', "\n").into(),
            references: Vec::new(),
        };
        between(&schema(old), &schema(new)).join("|")
    }

    #[test]
    fn only_changed_lines_and_their_neighbors_are_shown() {
        assert_eq!(
            diff("a|b|c|d|e|f|g|h|i|j", "a|B|c|d|e|f|g|h|i|new|j"),
            "  a|- b|+ B|  c|  d|  ...|  h|  i|+ new|  j"
        );
        assert_eq!(diff("a|a", "a"), "  a|- a");
    }

    #[test]
    fn line_endings_and_the_layout_of_json_are_no_change() {
        assert_eq!(diff("a\r|b\r|", "a|b"), "");
        assert_eq!(diff(r#"{"a":[1,2]}"#, r#"{ "a": [1,|2] }"#), "");
    }
}
