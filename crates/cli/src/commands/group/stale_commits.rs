//! Names the members that can undo a rewind of their group (ADR 80).
//!
//! kafka-go hands out buffered records after it has lost its membership, and commits them as a member of the next generation.
//! No broker can tell such a commit from progress. The reader continues at the new offset, but would skip to the commit
//! after a restart or a rebalance.
//!
//! Invariant: a rewind that has removed a recognizable kafka-go reader is never reported as a success.

use floe_client::GroupDescription;
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use super::moves::MoveRow;

/// A member id begins with the client id, and kafka-go's default one has this after the program and the host.
const KAFKA_GO_MARK: &str = " (github.com/segmentio";

/// Fails if the offsets were moved back while kafka-go readers were members. A dry run only warns.
pub(super) fn check(
    before: Option<&GroupDescription>,
    rows: &[MoveRow],
    is_dry_run: bool,
) -> Result<(), CommandError> {
    let is_rewind = rows
        .iter()
        .any(|row| row.previous_offset.is_none_or(|old| row.new.offset < old));
    let members = before.iter().flat_map(|group| &group.members);
    let mut readers = members.filter(|member| member.member_id.contains(KAFKA_GO_MARK));
    let Some(first) = readers.next().filter(|_| is_rewind) else {
        return Ok(());
    };

    let what = format!(
        "the group's kafka-go readers ({}) can commit their old positions again, and then skip records",
        1 + readers.count()
    );
    if is_dry_run {
        say(format_args!("warning: {what}; stop them first"));
        return Ok(());
    }

    Err(
        CommandError::failed(format!("the offsets were stored, but {what}"))
            .at(format!("member '{}'", first.member_id.escape_debug()))
            .next("stop these readers, repeat the command with the same offsets, and start them again"),
    )
}
