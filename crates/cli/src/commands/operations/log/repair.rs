//! `floe log repair`: gives up the unreadable data of a stopped node, and reports what is lost.

use std::path::{Path, PathBuf};

use clap::Args;
use floe_broker::{Repair, RepairError, RepairedGroup, SurvivalError};
use floe_journal::OpenError;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_server::start_error::begin_empty;
use serde::Serialize;

use super::survive::{report_hidden, report_resets};
use super::{explain, open};
use crate::arguments::OutputArgs;
use crate::file_owner::offline_env;
use crate::ui::output::Stdout;

/// Arguments of `floe log repair`.
#[derive(Args, Debug)]
pub(crate) struct RepairArgs {
    /// Data directory of the stopped node
    dir: PathBuf,
    /// Confirm that unreadable records are discarded
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct RepairRow {
    group: u64,
    damage: String,
    from_index: u64,
    repaired: bool,
    topic: Option<String>,
    partition: Option<u32>,
    gaps: Vec<OffsetRange>,
    /// The log end offset, if the log may have been longer.
    lost_from_offset: Option<i64>,
    aborted_transactions: Vec<AbortedRow>,
}

/// Both offsets are inclusive.
#[derive(Serialize)]
struct OffsetRange {
    first_offset: i64,
    last_offset: i64,
}

#[derive(Serialize)]
struct AbortedRow {
    producer_id: i64,
    first_offset: i64,
    last_offset: i64,
}

/// Runs `floe log repair`.
pub(super) async fn repair(args: &RepairArgs) -> Result<(), CommandError> {
    let dir = args.dir.display();
    if !args.accept_loss {
        return Err(CommandError::usage("a repair discards every record that is unreadable")
            .at("no repair is needed if healthy replicas exist: the node restores the data from them")
            .next(format!("to accept the loss:  floe log repair {dir} --accept-loss")));
    }
    // Open the data directory only to check it, so that a directory that is missing or in use is refused before the
    // repair writes anything.
    super::announce(&open(&args.dir)?.identity(), "discard unreadable records");
    let env = offline_env(&args.dir)?;
    let began = env.clock.now();
    let repaired = Box::pin(floe_broker::begin_repair(&args.dir, &env)).await;
    let repair = repaired.map_err(|error| match error {
        RepairError::Storage(floe_journal::repair::RepairError::Open(error))
        | RepairError::Reconciliation(SurvivalError::Open(error)) => match error {
            OpenError::DiskFull { .. } | OpenError::DiskTooSmall { .. } => unfinished(CommandError::failed(error.to_string()), &args.dir),
            _ => explain(&error, &args.dir),
        },
        RepairError::LevelTooLow(..) => CommandError::failed(error.to_string())
            .at("nothing was changed; start the node, upgrade all nodes and raise the level, then repair again")
            .next("raise the feature level:  floe cluster upgrade"),
        RepairError::PeersForgotten => begin_empty(CommandError::failed(error.to_string()), &args.dir),
        RepairError::Storage(_) | RepairError::Reconciliation(_) | RepairError::KeyFiles(_) => {
            unfinished(CommandError::failed(error.to_string()), &args.dir)
        }
    })?;
    let rows: Vec<_> = repair.groups.iter().map(RepairRow::new).collect();
    if rows.is_empty() {
        say(format_args!("nothing in {dir} is damaged"));
    }
    let header = [
        "GROUP",
        "LOST FROM INDEX",
        "REPAIRED",
        "PARTITION",
        "LOST OFFSETS",
        "DAMAGE",
    ];
    let printed = Stdout::new().rows(args.output.output, &rows, &header, RepairRow::cells);
    printed.map_err(|error| unfinished(error, &args.dir))?;
    if !rows.is_empty() {
        report_consequences(&repair);
    }
    let left = (began + repair.duration_min()).saturating_sub(env.clock.now());
    if !left.is_zero() {
        say(format_args!(
            "the repair finishes in {:.0} s, after which no open transaction can commit without the lost records",
            left.as_secs_f64().ceil()
        ));
        tokio::time::sleep(left).await;
    }
    let finished = repair.finish(&args.dir, &env).await;
    finished.map_err(|error| unfinished(CommandError::failed(error.to_string()), &args.dir))?;
    match rows.iter().filter(|row| !row.repaired).count() {
        0 => Ok(()),
        left => Err(CommandError::failed(format!(
            "{left} groups cannot be repaired"
        ))),
    }
}

fn unfinished(cause: CommandError, dir: &Path) -> CommandError {
    cause
        .at("if the repair has changed anything, the node does not start until a repair has succeeded")
        .next(format!(
            "remove the cause, then repeat it:  floe log repair {} --accept-loss",
            dir.display()
        ))
}

fn report_consequences(repair: &Repair) {
    for group in &repair.groups {
        let name = group
            .partition
            .as_ref()
            .map(|(topic, partition)| format!("{topic}/{partition}"));
        for hidden in &group.hidden {
            report_hidden(name.as_deref().unwrap_or("-"), hidden);
        }
    }
    report_resets(&repair.reset_offsets);
    if repair.has_raised_format {
        say("the directory now has format 10, because older releases cannot read gaps");
    }
    say(match repair.has_peers {
        true => {
            "a repaired replica first fetches what its other replicas have of the lost data, if there are any; \
                 if records stay lost, the transactions that are open in their partition will abort"
        }
        false => {
            "consumer groups have lost their members, open transactions are aborted and their producers are \
                  fenced; restart those producers, and check after the node has started:  floe doctor"
        }
    });
    let is_metadata = |it: &RepairedGroup| it.group == floe_model::RaftGroupId::METADATA;
    if !repair.has_peers && repair.groups.iter().any(is_metadata) {
        say(
            "the newest schemas may be lost; to bring them back from an export:  floe schema import",
        );
    }
}

impl RepairRow {
    fn new(group: &RepairedGroup) -> Self {
        let gaps = group.gaps.iter().map(|gap| OffsetRange {
            first_offset: gap.start.0,
            last_offset: gap.end.0 - 1,
        });
        let aborted = group.hidden.iter().map(|hidden| AbortedRow {
            producer_id: hidden.producer_id.0,
            first_offset: hidden.offsets.start.0,
            last_offset: hidden.offsets.end.0 - 1,
        });
        Self {
            group: group.group.0,
            damage: group.damage.to_string(),
            from_index: group.from_index.0,
            repaired: group.is_repaired,
            topic: group.partition.as_ref().map(|(topic, _)| topic.to_string()),
            partition: group.partition.as_ref().map(|(_, partition)| partition.0),
            gaps: gaps.collect(),
            lost_from_offset: group.lost_from.map(|offset| offset.0),
            aborted_transactions: aborted.collect(),
        }
    }

    fn cells(&self) -> Vec<String> {
        let gaps = self
            .gaps
            .iter()
            .map(|gap| format!("{}-{}", gap.first_offset, gap.last_offset));
        let lost: Vec<_> = gaps
            .chain(self.lost_from_offset.map(|offset| format!("from {offset}")))
            .collect();
        let name = self.topic.as_ref().zip(self.partition);
        vec![
            self.group.to_string(),
            self.from_index.to_string(),
            if self.repaired { "yes" } else { "no" }.to_owned(),
            name.map_or_else(
                || "-".to_owned(),
                |(topic, partition)| format!("{topic}/{partition}"),
            ),
            if lost.is_empty() {
                "-".to_owned()
            } else {
                lost.join(", ")
            },
            self.damage.clone(),
        ]
    }
}
