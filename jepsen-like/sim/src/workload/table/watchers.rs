//! Watches the table, and keeps a view of it as an application would.
//!
//! A watcher sometimes sleeps for longer than tombstones are kept. The watcher of the prefix also resumes from its
//! cursor in a new watch, and at the end from an early cursor, behind which compaction has removed tombstones.
//! After a recovery, it resumes only when the log may have grown past its cursor again.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_client::{Change, Offset, Table, Watch};
use floe_env::Rng;

use super::model::{Seen, Violation};
use super::{KEYS, RETRY, TableRun, key_of, name_of, partition_of, seen_in};
use crate::book::now;
use crate::signals::{Phase, Progress, Recovery};

/// The longest time for which a watcher does not poll its watch.
const SLEEP_MAX: Duration = Duration::from_secs(10);
/// How long a watch may take to arrive at the final state.
const FINAL_LIMIT: Duration = Duration::from_secs(40);

/// The time after the last write in which tombstones expire.
const EXPIRY: Duration = Duration::from_secs(3);

/// What a watcher watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Keys,
    Prefix,
}

struct Watcher<'a> {
    run: &'a TableRun<'a>,
    kind: Kind,
    watch: Watch,
    view: BTreeMap<u32, Seen>,
    /// The last record that was reported for each key since the last restart.
    highest: BTreeMap<u32, Seen>,
    /// Whether the watch has restarted since a recovery. Until then, its cursor can refer to lost offsets.
    has_restarted: bool,
}

/// Watches until the writer has stopped and the view equals the table.
pub async fn watch(run: &TableRun<'_>, table: &Table, kind: Kind, rng: &Rng) {
    let builder = || match kind {
        Kind::Keys => table.watch().keys((0..KEYS).map(name_of)),
        Kind::Prefix => table.watch().prefix("k"),
    };
    let mut watcher = Watcher {
        run,
        kind,
        watch: builder().start(),
        view: BTreeMap::new(),
        highest: BTreeMap::new(),
        has_restarted: false,
    };
    let mut early = None;
    while run.is_writing.get() {
        watcher.poll().await;
        if early.is_none() && watcher.view.len() > KEYS as usize / 3 {
            early = Some((
                watcher.watch.cursor().clone(),
                watcher.view.clone(),
                watcher.has_restarted,
            ));
        }
        if run.workload.signals.phase() == Phase::Faults && rng.chance(0.02) {
            let waking = run.workload.signals.until(Phase::Liveness);
            drop(tokio::time::timeout(rng.jitter(Duration::ZERO, SLEEP_MAX), waking).await);
        }
        if kind == Kind::Prefix && run.workload.signals.recovery() == Recovery::Underway {
            run.workload.signals.until_recovery(Recovery::Over).await;
            tokio::time::sleep(rng.jitter(Duration::ZERO, SLEEP_MAX / 2)).await;
            watcher.watch = builder().resume(watcher.watch.cursor().clone()).start();
            watcher.has_restarted = false;
        }
        if kind == Kind::Prefix && rng.chance(0.02) {
            watcher.watch = builder().resume(watcher.watch.cursor().clone()).start();
        }
    }
    watcher.converge(table, kind).await;
    if let Some((cursor, view, has_restarted)) = early.filter(|_| kind == Kind::Prefix) {
        tokio::time::sleep(EXPIRY).await;
        (watcher.watch, watcher.view) = (builder().resume(cursor).start(), view);
        watcher.has_restarted = has_restarted;
        watcher.converge(table, kind).await;
    }
}

impl Watcher<'_> {
    /// Polls until the view equals the table.
    async fn converge(&mut self, table: &Table, kind: Kind) {
        let deadline = now() + FINAL_LIMIT;
        loop {
            while self.poll().await && now() < deadline {}
            let state = self.run.get_all(table).await;
            if state.as_ref().is_ok_and(|state| *state == self.view) {
                return;
            }
            if now() >= deadline {
                let view = &self.view;
                let what =
                    format!("watch-stuck: the watch of {kind:?} has {view:?} instead of {state:?}");
                return self.run.workload.book.trouble(what);
            }
        }
    }

    /// Waits briefly for a change, and returns whether one came.
    async fn poll(&mut self) -> bool {
        let next = tokio::time::timeout(RETRY * 3, self.watch.next()).await;
        match &next {
            Ok(Some(Ok(change))) => self.apply(change),
            Ok(Some(Err(error))) if !error.is_retriable() => {
                let what = format!("watch-stuck: the watch has ended: {error}");
                self.run.workload.book.trouble(what);
            }
            Ok(None) => tokio::time::sleep(RETRY * 3).await,
            Ok(Some(Err(_))) | Err(_) => {}
        }
        self.check_cursor();
        matches!(next, Ok(Some(Ok(_))))
    }

    fn apply(&mut self, change: &Change) {
        let run = self.run;
        match change {
            Change::Record(message) => {
                let key = message.key.as_deref().and_then(key_of).unwrap_or(KEYS);
                let seen = seen_in(message);
                run.report(run.model.borrow_mut().check_record(key, seen));
                if let Some(highest) = self.highest.insert(key, seen)
                    && highest.offset > seen.offset
                    && !run.model.borrow().is_lost(key, highest)
                {
                    run.report(Err(Violation {
                        rule: "watch-backwards",
                        key,
                        evidence: format!("went from {highest:?} to {seen:?}"),
                    }));
                }
                self.view.insert(key, seen);
                // A watch of keys does not restart, but reports each key again.
                let must_restart = self.kind == Kind::Prefix && !self.has_restarted;
                if must_restart && run.model.borrow().is_after_recovery(seen.value) {
                    self.check_retracted(partition_of(key));
                }
                run.workload
                    .signals
                    .made(Progress::Watch(message.partition.0));
            }
            Change::Deleted(name) => drop(self.view.remove(&key_of(name).unwrap_or(KEYS))),
            _ => {
                self.view.clear();
                self.highest.clear();
                self.has_restarted = run.model.borrow().has_recovered();
            }
        }
    }

    fn check_retracted(&self, partition: u32) {
        let model = self.run.model.borrow();
        let mut view = self
            .view
            .iter()
            .filter(|(key, _)| partition_of(**key) == partition);
        if let Some((&key, seen)) = view.find(|(key, seen)| model.is_lost(**key, **seen)) {
            self.run.report(Err(Violation {
                rule: "watch-kept-lost",
                key,
                evidence: format!("is still {seen:?}"),
            }));
        }
    }

    fn check_cursor(&mut self) {
        let may_be_outdated = self.run.model.borrow().has_recovered() && !self.has_restarted;
        let cursor = self.watch.cursor().to_string();
        let position = |part: &str| {
            let (partition, offset) = part.split_once(':')?;
            // A position has a history once the watch has noticed the recovery.
            let offset = match offset.split_once('.') {
                Some((offset, _)) => offset,
                None if may_be_outdated => return None,
                None => offset,
            };
            Some((partition.parse().ok()?, Offset(offset.parse().ok()?)))
        };
        let offsets: BTreeMap<u32, Offset> = cursor.split('-').filter_map(position).collect();
        for key in 0..KEYS {
            if let Some(offset) = offsets.get(&partition_of(key)) {
                let view = self.view.get(&key).copied();
                self.run
                    .report(self.run.model.borrow().check_view(key, *offset, view));
            }
        }
    }
}
