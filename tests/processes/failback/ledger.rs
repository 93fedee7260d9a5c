//! An application with two consumer groups and a queue, and the ledger of what the clusters have acknowledged to it.
//!
//! Each group turns every record of `orders` into one of `invoices`. The queue `mailer` works on `jobs`.

use std::collections::{BTreeMap, BTreeSet};

use floe_testkit::eventually_blocking;

use super::sites::{Site, said};

/// `invoices` has more partitions than a table of the status shows.
pub(super) const TOPICS: [(&str, usize); 3] = [("orders", 2), ("invoices", 4), ("jobs", 2)];
/// A topic of one partition, which the first cluster creates while its standby is down.
pub(super) const MISSED: &str = "returns";
pub(super) const GROUPS: [&str; 2] = ["billing", "late"];

#[derive(Default)]
pub(super) struct Ledger {
    /// Every acknowledged value. Each ends with a number that makes it unique.
    acknowledged: BTreeSet<String>,
    finished_jobs: BTreeSet<String>,
    /// The values that the operator has exported from the ranges that the commands reported.
    pub(super) exported: Vec<String>,
}

impl Ledger {
    /// Spreads one record for each of the `subjects` over all partitions.
    fn write(&mut self, site: &Site, topic: &str, subjects: &[String]) {
        let mut topics = TOPICS.into_iter().chain([(MISSED, 1)]);
        let (_, partitions) = topics.find(|(name, _)| *name == topic).unwrap();

        for partition in 0..partitions {
            let mut input = String::new();
            for subject in subjects.iter().skip(partition).step_by(partitions) {
                let value = format!("{subject}#{}", self.acknowledged.len());
                input.push_str(&value);
                input.push('\n');
                self.acknowledged.insert(value);
            }

            let line = format!("produce {topic} --partition {partition}");
            let output = site.attempt_as("admin", &line, &input);
            assert!(output.status.success(), "{}", said(&output));
        }
    }

    pub(super) fn produce(&mut self, site: &Site, topic: &str) {
        self.write(site, topic, &vec![topic.to_owned(); 8]);
    }

    pub(super) fn bill(&mut self, site: &Site, group: &str) {
        let orders = site.lines(&format!("consume orders --group {group} --until-end"));
        let invoices = Vec::from_iter(orders.iter().map(|order| format!("{group}:{order}")));
        self.write(site, "invoices", &invoices);
    }

    /// Finishes the jobs of the queue, of which there must be some.
    pub(super) fn work(&mut self, site: &Site) {
        let lag = || site.json("queue describe mailer")["lag"].as_u64();
        let mut count = None;
        eventually_blocking("jobs", || {
            count = lag();
            count > Some(0)
        });

        let line = format!("queue work mailer -n {} -- awk 1", count.unwrap());
        self.finished_jobs.extend(site.lines(&line));
        eventually_blocking("an empty queue", || lag() == Some(0));
    }

    /// Checks the cluster that is active at the end.
    pub(super) fn verify(&self, site: &Site) {
        let [orders, invoices, jobs] =
            TOPICS.map(|(topic, _)| site.lines(&format!("consume {topic} --until-end")));
        let missed = site.lines(&format!("consume {MISSED} --until-end"));

        let mut counts = BTreeMap::<&String, usize>::new();
        for value in [&orders, &invoices, &jobs, &missed, &self.exported]
            .into_iter()
            .flatten()
        {
            *counts.entry(value).or_default() += 1;
        }
        let expected = BTreeMap::from_iter(self.acknowledged.iter().map(|value| (value, 1)));
        assert_eq!(counts, expected);

        for group in GROUPS {
            for order in &orders {
                let start = format!("{group}:{order}#");
                let is_billed = invoices.iter().any(|invoice| invoice.starts_with(&start));
                assert!(is_billed, "{group} has skipped {order}");
            }
        }
        for job in &jobs {
            assert!(self.finished_jobs.contains(job), "{job} was skipped");
        }
    }
}
