//! Encodes the values of many requests in one job of the parser process.
//!
//! Invariant: a value that does not match, or that breaks the parser, fails only its own request.

use bytes::Bytes;
use floe_model::schema::JobError;
use floe_web::StatusCode;

use super::writer::Submission;
use crate::refusal::Refusal;
use crate::{EncodedValues, ValueEncoder};

/// Returns the submissions whose values are now encoded, in order, and refuses the others.
pub(super) async fn encode(
    encoder: &dyn ValueEncoder,
    submissions: Vec<Submission>,
) -> Vec<Submission> {
    let joint_result = encoder.encode(documents_of(&submissions)).await;
    let mut joint_values = joint_result.map(Vec::into_iter);
    let is_shared = submissions.len() > 1;

    let mut encoded = Vec::with_capacity(submissions.len());
    for mut submission in submissions {
        let count = values_of(&submission).count();
        let values = match &mut joint_values {
            Ok(values) => Ok(values.take(count).collect()),
            Err(JobError::Aborted(_)) if is_shared => {
                // Any of the requests may have broken the parser, so each is tried again alone.
                let documents = documents_of(std::slice::from_ref(&submission));
                encoder.encode(documents).await
            }
            Err(error) => Err(error.clone()),
        };

        let replaced = match values {
            Ok(values) => replace_values(&mut submission, values),
            Err(error) => Err(refusal_of(&error)),
        };
        match replaced {
            Ok(()) => encoded.push(submission),
            Err(refusal) => submission.refuse(refusal),
        }
    }
    encoded
}

fn values_of(submission: &Submission) -> impl Iterator<Item = &Bytes> {
    submission
        .records
        .iter()
        .filter_map(|record| record.value.as_ref())
}

/// Bytes that are not UTF-8 become an empty document, which is no JSON either.
fn documents_of(submissions: &[Submission]) -> Vec<String> {
    let values = submissions.iter().flat_map(values_of);
    values
        .map(|value| str::from_utf8(value).unwrap_or_default().to_owned())
        .collect()
}

fn replace_values(submission: &mut Submission, encoded: EncodedValues) -> Result<(), Refusal> {
    debug_assert_eq!(values_of(submission).count(), encoded.len());
    let values = submission
        .records
        .iter_mut()
        .filter_map(|record| record.value.as_mut());

    for (value, encoded) in values.zip(encoded) {
        str::from_utf8(value).map_err(|_| mismatch("it is not UTF-8"))?;
        *value = encoded.map_err(|why| mismatch(&why))?.into();
    }
    Ok(())
}

fn mismatch(why: &str) -> Refusal {
    let reason = format!("a value does not match the topic's schema: {why}");
    Refusal::new(StatusCode::UNPROCESSABLE_ENTITY, "schema_mismatch", reason)
}

pub(super) fn refusal_of(error: &JobError) -> Refusal {
    tracing::debug!(%error, "values could not be encoded");

    match error {
        JobError::Aborted(why) => mismatch(why),
        JobError::Invalid(_) => Refusal::by_topic(
            "the server cannot use the topic's subject; 'floe apps serve --check' gives the reason",
        ),
        JobError::Unavailable(_) => Refusal::unavailable("the topic's schema"),
    }
}
