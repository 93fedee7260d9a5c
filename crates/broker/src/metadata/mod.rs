//! This node's replica of the cluster metadata, the client that sends changes to the controller, and the budgets of
//! replicated state.

mod admission;
mod budget;
pub(crate) mod closing_fence;
mod confirmer;
mod controller_client;
mod machine;
pub(crate) mod reported_voters;
mod sessions;
pub(crate) mod terms;
mod view;

use std::time::Duration;

pub(crate) use self::admission::Admission;
pub(crate) use self::budget::{Budget, Grower, Reservation};
pub(crate) use self::confirmer::Confirmer;
pub(crate) use self::controller_client::{ControllerClient, ProposalError};
pub(crate) use self::machine::{MetadataMachine, skip_or_stop};
pub(crate) use self::sessions::TrackedSession;
pub(crate) use self::view::{MetadataPublisher, MetadataWatch, publisher};

/// The timeout of a metadata change that the node proposes on its own behalf.
pub(crate) const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
