//! Collects the findings of all features in the order in which they are shown.
//!
//! The order matters because the console's headline is the first finding of the highest severity.

use floe_rpc::FindingReport;

/// What a finding is about. Findings of the same severity are shown in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// Who can log in, and what they may do.
    Access,
    TopicSettings,
    /// The disk, and the replicas that it has lost.
    Disk,
    /// Whether stored records are still readable.
    Integrity,
    /// Timestamps and offsets that clients have stored.
    ClientData,
    /// Why the node belongs to no cluster yet.
    Joining,
    /// The machine's network, memory and clock.
    Machine,
    /// How connections are protected.
    Connections,
    /// The recovery from an outdated disk.
    Restore,
    Other,
}

/// Findings by subject. Those of one subject keep the order in which they were added.
#[derive(Default)]
pub(crate) struct Findings(Vec<(Subject, FindingReport)>);

impl Findings {
    pub(crate) fn add(&mut self, subject: Subject, found: impl IntoIterator<Item = FindingReport>) {
        for finding in found {
            let place = self.0.partition_point(|(other, _)| *other <= subject);
            self.0.insert(place, (subject, finding));
        }
    }

    pub(crate) fn into_reports(self) -> impl Iterator<Item = FindingReport> {
        self.0.into_iter().map(|(_, finding)| finding)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::message::Message;

    #[test]
    fn findings_are_ordered_by_subject_and_then_by_arrival() {
        let named = |name| Message::new(String::new(), "").warning(name, None);
        let mut found = Findings::default();
        found.add(Subject::Other, [named("last")]);
        found.add(Subject::Disk, [named("second"), named("third")]);
        found.add(Subject::Access, [named("first")]);
        found.add(Subject::Disk, [named("fourth")]);
        let names: Vec<_> = found.into_reports().map(|one| one.name).collect();
        assert_eq!(names, ["first", "second", "third", "fourth", "last"]);
    }
}
