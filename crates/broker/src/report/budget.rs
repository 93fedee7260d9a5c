//! The description of a budget and of its usage. The node exports each as metrics, and reports one that is filling.

use parking_lot::Mutex;

/// A budget is reported from this usage on.
const USED_PERCENT_REPORTED: u128 = 80;

/// One kind of state that has a limit.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Budget {
    /// The value of the metrics' label `kind`, which must never change. It ends in its unit unless it is a count.
    pub(crate) kind: &'static str,
    /// What is limited, as it follows "its budget for".
    pub(crate) what: &'static str,
    /// Whether all nodes have the same state, so that the finding concerns the cluster and not one node.
    pub(crate) is_cluster_wide: bool,
    /// What happens at the limit, as it follows "at the limit,".
    pub(crate) at_limit: &'static str,
    /// What the operator can do.
    pub(crate) advice: &'static str,
}

/// How much of a budget is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BudgetUsage {
    pub(crate) budget: &'static Budget,
    pub(crate) used: u64,
    pub(crate) limit: u64,
}

impl Budget {
    pub(crate) fn usage(&'static self, used: u64, limit: u64) -> BudgetUsage {
        BudgetUsage {
            budget: self,
            used,
            limit,
        }
    }
}

impl BudgetUsage {
    pub(crate) fn used_percent(self) -> u128 {
        u128::from(self.used) * 100 / u128::from(self.limit.max(1))
    }

    /// Whether `floe doctor` warns about this budget.
    pub(crate) fn is_filling(self) -> bool {
        self.used_percent() >= USED_PERCENT_REPORTED
    }
}

/// Returns the usage and the limit of a budget.
type ReadUsage = Box<dyn Fn() -> (usize, usize) + Send>;

/// A budget that the Kafka gateway or the HTTP server enforces, and that the node reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GatewayBudget {
    /// The fetch sessions in use.
    FetchSessions,
    /// The partitions of those sessions.
    FetchSessionPartitions,
    /// The watches over HTTP.
    HttpWatches,
}

/// Reads the usage of one [`GatewayBudget`], once its gateway has started.
#[derive(Default)]
pub(crate) struct GatewayUsage(Mutex<Option<ReadUsage>>);

impl GatewayUsage {
    pub(crate) fn set(&self, read: ReadUsage) {
        *self.0.lock() = Some(read);
    }

    pub(crate) fn usage(&self, budget: &'static Budget) -> Option<BudgetUsage> {
        let (used, limit) = self.0.lock().as_ref().map(|read| read())?;
        Some(budget.usage(used as u64, limit as u64))
    }
}
