//! This node's replica of the cluster metadata, the client that sends changes to the controller, and the budgets of
//! replicated state.

mod admission;
mod budget;
mod confirmer;
mod controller_client;
mod limits;
mod machine;
pub(crate) mod reported_voters;
mod sessions;
mod view;

use std::time::Duration;

pub(crate) use admission::Admission;
pub(crate) use budget::{Budget, Grower, Reservation};
pub use budget::{OverBudget, StateKind};
pub(crate) use confirmer::Confirmer;
pub(crate) use controller_client::{ControllerClient, ProposalError};
pub use limits::StateLimits;
pub(crate) use machine::{MetadataMachine, skip_or_stop};
pub(crate) use sessions::TrackedSession;
pub(crate) use view::{MetadataPublisher, MetadataView, MetadataWatch, publisher};

/// The timeout of a metadata change that the node proposes on its own behalf.
pub(crate) const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
