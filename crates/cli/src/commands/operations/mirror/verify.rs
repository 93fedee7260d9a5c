//! `floe mirror verify`: makes the leaders compare their partitions with the source, and collects the results.

use std::collections::BTreeMap;

use clap::Args;
use floe_client::{MirrorAction, MirrorTopic, MirrorVerification, TopicName};
use floe_process::failure::CommandError;
use serde::Serialize;

use super::cutover::require_all_topics;
use super::{Mirror, POLL, Selection, Target, counted, warn};
use crate::arguments::OutputArgs;
use crate::ui::output::Stdout;

/// How often in a row a partition's leader may fail to respond.
const SILENT_POLLS_MAX: u32 = 60;

/// Arguments of `floe mirror verify`.
#[derive(Args, Debug)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct Row {
    topic: TopicName,
    /// `equal`, `different` or `failed`.
    result: &'static str,
    equal_records: u64,
    /// The offsets that the source has and that were not copied yet, and so were not compared.
    lag: Option<u64>,
    partition: Option<usize>,
    offset: Option<i64>,
    detail: Option<String>,
}

type Results = BTreeMap<(TopicName, usize), MirrorVerification>;

/// Runs a verification to its end. Returns the result of each partition, and the last status with its time.
async fn verify(
    mirror: &Mirror,
    topics: Vec<TopicName>,
) -> Result<(Results, Vec<MirrorTopic>, i64), CommandError> {
    let id = floe_process::real_env()?.rng.next_u64();
    let (mut results, mut silent_polls) = (BTreeMap::new(), 0);
    loop {
        mirror
            .change(MirrorAction::Verify {
                topics: topics.clone(),
                id,
            })
            .await?;
        let ((status, at_ms), mut is_done, mut is_silent) =
            (mirror.topics(&topics).await?, true, false);
        for topic in &status {
            for (index, progress) in topic.partitions.iter().enumerate() {
                let key = (topic.name.clone(), index);
                match progress.as_ref().map(|it| {
                    it.verification
                        .clone()
                        .filter(|it| it.0 == id)
                        .map(|it| it.1)
                }) {
                    _ if results.contains_key(&key) => {}
                    None if silent_polls == SILENT_POLLS_MAX => drop(results.insert(
                        key,
                        MirrorVerification::Failed("it has no leader".to_owned()),
                    )),
                    None => (is_done, is_silent) = (false, true),
                    Some(None | Some(MirrorVerification::Running)) => is_done = false,
                    Some(Some(result)) => drop(results.insert(key, result)),
                }
            }
        }
        if is_done {
            return Ok((results, status, at_ms));
        }
        silent_polls = if is_silent { silent_polls + 1 } else { 0 };
        tokio::time::sleep(POLL * 5).await;
    }
}

pub(super) async fn run(args: VerifyArgs) -> Result<(), CommandError> {
    let mirror = Mirror::open(&args.target).await?;
    // The mirrored topics are verified even if others are missing.
    let mut completeness = Ok(Vec::new());
    if args.selection.all {
        completeness = require_all_topics(&mirror, "not all selected topics are mirrored").await;
    }
    for warning in completeness.iter().flatten() {
        warn(warning);
    }

    let (results, status, at_ms) = verify(&mirror, mirror.select(&args.selection).await?).await?;
    let row = |topic: &MirrorTopic| {
        let lag = floe_admin::cluster::MirrorTopicRow::new(topic, at_ms).lag;
        let mut row = Row {
            topic: topic.name.clone(),
            result: "equal",
            equal_records: 0,
            lag,
            partition: None,
            offset: None,
            detail: None,
        };
        for ((_, index), result) in
            results.range((topic.name.clone(), 0)..=(topic.name.clone(), usize::MAX))
        {
            match result.clone() {
                MirrorVerification::Equal(count) => row.equal_records += count,
                MirrorVerification::Different(offset, how) if row.result != "different" => {
                    (row.result, row.partition, row.offset, row.detail) =
                        ("different", Some(*index), Some(offset.0), Some(how));
                }
                MirrorVerification::Failed(why) if row.result == "equal" => {
                    (row.result, row.partition, row.detail) = ("failed", Some(*index), Some(why))
                }
                _ => {}
            }
        }
        row
    };
    let rows: Vec<_> = status.iter().map(row).collect();
    Stdout::new().rows(
        args.output.output,
        &rows,
        &["TOPIC", "RESULT", "EQUAL RECORDS", "LAG", "DETAIL"],
        Row::cells,
    )?;
    match rows.iter().filter(|it| it.result != "equal").count() {
        0 => completeness.map(drop),
        count => Err(CommandError::failed(format!(
            "the verification has failed for {}",
            counted(count, "topic")
        ))),
    }
}

impl Row {
    fn cells(&self) -> Vec<String> {
        let offset = self
            .offset
            .map(|it| format!(", offset {it}"))
            .unwrap_or_default();
        let detail = self
            .partition
            .zip(self.detail.as_ref())
            .map(|(index, why)| format!("partition {index}{offset}: {why}"));
        let lag = self.lag.map_or_else(|| "-".to_owned(), |it| it.to_string());
        vec![
            self.topic.to_string(),
            self.result.to_owned(),
            self.equal_records.to_string(),
            lag,
            detail.unwrap_or_default(),
        ]
    }
}
