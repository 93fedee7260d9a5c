//! Notes the parts of a bundle that one subject, such as a node, did not provide.
//!
//! Invariant: a subject gets at most one gap, which names each reason once.

use std::collections::BTreeMap;

use floe_admin::gaps::{Gaps, Subject};

/// The missing parts, by their reason.
#[derive(Default)]
pub(super) struct Omissions(BTreeMap<String, Vec<&'static str>>);

impl Omissions {
    /// Returns the value of `part`, or notes why there is none.
    pub(super) fn keep<T>(&mut self, part: &'static str, value: Result<T, String>) -> Option<T> {
        value.map_err(|reason| self.add(part, reason)).ok()
    }

    pub(super) fn add(&mut self, part: &'static str, reason: String) {
        self.0.entry(reason).or_default().push(part);
    }

    /// Adds a gap for `subject`, unless nothing is missing.
    pub(super) fn report(&self, subject: Subject, gaps: &mut Gaps) {
        if self.0.is_empty() {
            return;
        }

        let mut sentences = Vec::new();
        for (reason, parts) in &self.0 {
            sentences.push(format!("could not collect {}: {reason}", parts.join(", ")));
        }
        gaps.add(subject, sentences.join("; "));
    }
}
