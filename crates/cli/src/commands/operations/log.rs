//! `floe log`: inspects and repairs the data directory of a stopped node.

mod accept_restore;
mod object;
mod repair;
pub(super) mod survive;

use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use floe_journal::offline::{EntryLocation, OfflineRaftGroup, OfflineStore};
use floe_journal::{LogKind, NodeIdentity, OpenError};
use floe_model::RaftGroupId;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::real_env;
use floe_process::stderr::say;
use floe_record::{ENTRY_HEADER_BYTES, Entry, EntryKind};
use floe_server::start_error::begin_empty;
use serde::Serialize;

use crate::arguments::{OutputArgs, OutputForm};
use crate::ui::output::Stdout;

/// Subcommands of `floe log`.
#[derive(Debug, Subcommand)]
pub(crate) enum LogCommand {
    /// Print the log entries, or the batches of an object from the bucket
    Dump(DumpArgs),
    /// Verify all checksums and the consistency of the files, without changing anything
    Verify(DirArgs),
    /// Discard the unreadable data of damaged Raft groups
    ///
    /// A partition keeps all readable records, and gets a gap in its offsets. Use this only if the node cannot
    /// restore the data from healthy replicas.
    Repair(repair::RepairArgs),
    /// Recover a cluster from this one disk
    ///
    /// Use this only after a majority of the disks is permanently lost.
    Survive(survive::SurviveArgs),
    /// Let the outdated replicas of a restored data directory vote again
    ///
    /// Use this only if the other replicas can never form a majority. Otherwise the node rebuilds itself.
    AcceptRestore(accept_restore::AcceptRestoreArgs),
}

/// Arguments of `floe log verify`.
#[derive(Args, Debug)]
pub(crate) struct DirArgs {
    /// Data directory of the stopped node
    dir: PathBuf,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe log dump`.
#[derive(Args, Debug)]
pub(crate) struct DumpArgs {
    /// Data directory of the stopped node, or the file of an object
    dir: PathBuf,
    /// Print only this Raft group
    #[arg(long, value_name = "ID")]
    group: Option<u64>,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct EntryRow {
    group: u64,
    term: u64,
    index: u64,
    kind: &'static str,
    base_offset: i64,
    records: u64,
    size_bytes: usize,
    appended_at_ms: i64,
    file: Option<String>,
    position: Option<u64>,
}

#[derive(Serialize)]
struct VerifyDocument {
    node_id: u32,
    cluster_id: Option<String>,
    /// A description of any damage to the journal that is not limited to one Raft group.
    journal_damage: Option<String>,
    damaged: usize,
    groups: Vec<RaftGroupRow>,
}

#[derive(Serialize)]
struct RaftGroupRow {
    group: u64,
    kind: &'static str,
    entries: u64,
    records: u64,
    file_bytes: u64,
    compacted_records: u64,
    compacted_bytes: u64,
    damage: Option<String>,
    damaged_file: Option<String>,
}

/// Runs `floe log`. This async function uses blocking file reads, which is acceptable because no other task is
/// running.
pub(crate) async fn run(command: LogCommand) -> Result<(), CommandError> {
    match command {
        LogCommand::Dump(args) => dump(&args),
        LogCommand::Verify(args) => verify(&args),
        LogCommand::Repair(args) => repair::repair(&args).await,
        LogCommand::Survive(args) => survive::survive(args).await,
        LogCommand::AcceptRestore(args) => accept_restore::accept_restore(args).await,
    }
}

fn open(dir: &Path) -> Result<OfflineStore, CommandError> {
    OfflineStore::open(real_env()?.vfs, dir).map_err(|error| explain(&error, dir))
}

/// Names the cluster of a data directory before an `action` that can lose records.
fn announce(identity: &NodeIdentity, action: &str) {
    let cluster = identity
        .cluster_id
        .map_or_else(|| "no cluster".to_owned(), |id| format!("cluster {id}"));
    say(format_args!(
        "node {} of {cluster}: about to {action}",
        identity.node_id
    ));
}

fn explain(error: &OpenError, dir: &Path) -> CommandError {
    match error {
        OpenError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound => {
            CommandError::new(
                ExitStatus::NotFound,
                format!("{} is not the data directory of a node", dir.display()),
            )
            .at("pass the directory that the node has as storage.data_dir")
            .next("see the node's settings:  floe config show")
        }
        OpenError::InUse { .. } => {
            CommandError::failed(error.to_string()).at("stop the node that uses it")
        }
        OpenError::NewerFormat { .. } => CommandError::failed(error.to_string())
            .at("it was written by a newer release; nothing was changed")
            .next("check this program's version:  floe --version"),
        OpenError::Damaged { .. } => begin_empty(CommandError::failed(error.to_string()), dir),
        _ => CommandError::failed(error.to_string()),
    }
}

fn dump(args: &DumpArgs) -> Result<(), CommandError> {
    if let Some(bytes) = object::read(&args.dir, &real_env()?) {
        return object::dump(&args.dir, &bytes, args.output.output);
    }
    let offline = open(&args.dir)?;
    let groups = match args.group.map(RaftGroupId) {
        None => offline.groups(),
        Some(group) if offline.groups().contains(&group) => vec![group],
        Some(group) => {
            let what = format!("group {group} is not in {}", args.dir.display());
            return Err(CommandError::new(ExitStatus::NotFound, what).next(format!(
                "list the Raft groups:  floe log verify {}",
                args.dir.display()
            )));
        }
    };
    let mut printer = DumpPrinter {
        form: args.output.output,
        out: Stdout::stream(),
        rows: 0,
        failure: None,
    };
    printer.begin()?;
    let mut damaged = 0;
    for id in groups {
        let read = offline.read_group(id, &mut |entry, found| printer.take(id, entry, found));
        let group = read.map_err(|error| explain(&error, &args.dir))?;
        if let Some(failure) = printer.failure.take() {
            return Err(failure);
        }
        if let Some((path, damage)) = group.and_then(|group| group.damage) {
            say(format_args!(
                "group {id} is damaged: {}: {damage}",
                path.display()
            ));
            damaged += 1;
        }
    }
    printer.end()?;
    let what = match offline.journal_damage() {
        Some(damage) => format!("entries are missing: the journal is damaged: {damage}"),
        None if damaged > 0 => format!("entries are missing; damaged groups: {damaged}"),
        None => return Ok(()),
    };
    let dir = args.dir.display();
    Err(CommandError::new(ExitStatus::Partial, what)
        .next(format!("see what to do:  floe log verify {dir}")))
}

/// Prints entries as they are read, because a log can be larger than memory.
struct DumpPrinter {
    form: OutputForm,
    out: Stdout,
    rows: u64,
    failure: Option<CommandError>,
}

impl DumpPrinter {
    fn begin(&mut self) -> Result<(), CommandError> {
        match self.form {
            OutputForm::Json => self.out.bytes(b"["),
            OutputForm::Table => self
                .out
                .line("GROUP  TERM  INDEX  KIND  BASE OFFSET  RECORDS  BYTES  WHERE"),
        }
    }

    fn take(&mut self, id: RaftGroupId, entry: &Entry, found: &EntryLocation) -> ControlFlow<()> {
        match self.print(&EntryRow::new(id, entry, found)) {
            Ok(()) => ControlFlow::Continue(()),
            Err(failure) => {
                self.failure = Some(failure);
                ControlFlow::Break(())
            }
        }
    }

    fn print(&mut self, row: &EntryRow) -> Result<(), CommandError> {
        self.rows += 1;
        match self.form {
            OutputForm::Json => {
                let comma: &[u8] = if self.rows > 1 { b"," } else { b"" };
                self.out.bytes(comma)?;
                self.out.json(row)
            }
            OutputForm::Table => {
                let place = match (&row.file, row.position) {
                    (Some(file), Some(position)) => format!("{file}:{position}"),
                    _ => "journal".to_owned(),
                };
                self.out.line(&format!(
                    "{}  {}  {}  {}  {}  {}  {}  {place}",
                    row.group,
                    row.term,
                    row.index,
                    row.kind,
                    row.base_offset,
                    row.records,
                    row.size_bytes
                ))
            }
        }
    }

    fn end(mut self) -> Result<(), CommandError> {
        if self.form == OutputForm::Json {
            self.out.line("]")?;
        }
        self.out.flush()
    }
}

impl EntryRow {
    fn new(group: RaftGroupId, entry: &Entry, found: &EntryLocation) -> Self {
        let (file, position) = match found {
            EntryLocation::Segment(path, position) | EntryLocation::Compacted(path, position) => {
                (Some(path.display().to_string()), Some(*position))
            }
            EntryLocation::Journal => (None, None),
        };
        let is_compacted = matches!(found, EntryLocation::Compacted(..));
        let counts = entry
            .batches()
            .iter()
            .map(|batch| batch.header().record_count);
        Self {
            group: group.0,
            term: entry.term.0,
            index: entry.index.0,
            kind: match entry.kind() {
                _ if entry.is_gap() => "gap",
                EntryKind::Blank => "blank",
                EntryKind::Membership => "membership",
                EntryKind::Data if is_compacted => "compacted",
                EntryKind::Data => "data",
                EntryKind::Control => "control",
            },
            base_offset: entry.base_offset.0,
            records: counts.map(|count| u64::from(count.unsigned_abs())).sum(),
            size_bytes: entry.encoded_len() - if is_compacted { ENTRY_HEADER_BYTES } else { 0 },
            appended_at_ms: entry.appended_at_ms,
            file,
            position,
        }
    }
}

fn verify(args: &DirArgs) -> Result<(), CommandError> {
    let offline = open(&args.dir)?;
    let ids = offline.groups();
    let bar = crate::ui::progress::bar("groups", Some(ids.len() as u64));
    let mut groups = Vec::new();
    for id in ids {
        let read = offline.read_group(id, &mut |_, _| ControlFlow::Continue(()));
        let read = read.map_err(|error| explain(&error, &args.dir))?;
        groups.extend(read.map(RaftGroupRow::new));
        bar.inc(1);
    }
    bar.finish_and_clear();
    let identity = offline.identity();
    let document = VerifyDocument {
        node_id: identity.node_id.0,
        cluster_id: identity.cluster_id.map(|id| id.to_string()),
        journal_damage: offline.journal_damage().map(|damage| damage.to_string()),
        damaged: groups.iter().filter(|group| group.damage.is_some()).count(),
        groups,
    };
    let mut out = Stdout::new();
    match args.output.output {
        OutputForm::Json => out.json(&document)?,
        OutputForm::Table => {
            let rows = document.groups.iter().map(RaftGroupRow::cells);
            out.table(
                &["GROUP", "KIND", "ENTRIES", "RECORDS", "BYTES", "DAMAGE"],
                rows,
            )?;
        }
    }
    out.flush()?;
    if offline.is_repair_unfinished() {
        let dir = args.dir.display();
        return Err(
            CommandError::failed("a repair was interrupted, so the node cannot start").next(
                format!("finish the repair:  floe log repair {dir} --accept-loss"),
            ),
        );
    }
    if let Some(damage) = &document.journal_damage {
        let what = format!("the journal is damaged, so the node cannot start: {damage}");
        let dir = args.dir.display();
        return Err(CommandError::failed(what)
            .at(format!(
                "in a cluster, start the node empty so that it restores its data from the other \
                 replicas:  mv {dir} {dir}.damaged"
            ))
            .next(format!(
                "on a single node, keep the readable data:  floe log repair {dir} --accept-loss"
            )));
    }
    match document.damaged {
        0 => Ok(()),
        damaged => Err(CommandError::failed(match damaged {
            1 => "1 group is damaged".to_owned(),
            _ => format!("{damaged} groups are damaged"),
        })
        .at(cluster_advice(&document.groups, &args.dir))
        .next(format!(
            "if there are no other replicas, keep the readable data:  floe log repair {} \
                     --accept-loss",
            args.dir.display()
        ))),
    }
}

/// How a node of a cluster gets its damaged groups back.
fn cluster_advice(groups: &[RaftGroupRow], dir: &Path) -> String {
    let is_metadata = |row: &&RaftGroupRow| row.group == RaftGroupId::METADATA.0;
    match groups
        .iter()
        .find(is_metadata)
        .is_some_and(|row| row.damage.is_some())
    {
        true => format!(
            "the metadata is among them, so in a cluster, start the node empty:  mv {0} {0}.damaged",
            dir.display()
        ),
        false => "when the node runs, it restores damaged groups from the replicas on other nodes"
            .to_owned(),
    }
}

impl RaftGroupRow {
    fn new(group: OfflineRaftGroup) -> Self {
        let (file, damage) = group.damage.unzip();
        Self {
            group: group.id.0,
            kind: match group.kind {
                LogKind::Data => "data",
                LogKind::State => "state",
            },
            entries: group.entries,
            records: group.records,
            file_bytes: group.file_bytes,
            compacted_records: group.compacted_records,
            compacted_bytes: group.compacted_bytes,
            damage: damage.map(|damage| damage.to_string()),
            damaged_file: file.map(|file| file.display().to_string()),
        }
    }

    fn cells(&self) -> Vec<String> {
        vec![
            self.group.to_string(),
            self.kind.to_owned(),
            self.entries.to_string(),
            (self.records + self.compacted_records).to_string(),
            (self.file_bytes + self.compacted_bytes).to_string(),
            self.damage.clone().unwrap_or_else(|| "none".to_owned()),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_of_a_newer_format_leads_to_the_version_of_this_program() {
        let dir = Path::new("/data");
        let error = OpenError::NewerFormat {
            path: dir.join("node.meta"),
            found: 9,
            supported: 1,
        };
        let text = explain(&error, dir).message().unwrap();
        assert!(text.ends_with("floe --version"), "{text}");
    }
}
