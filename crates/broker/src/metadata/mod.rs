//! The cluster's metadata on this node: the replicated state, and the way to change it.

mod confirmer;
mod controller_client;
mod machine;
mod sessions;
mod view;

use std::time::Duration;

pub(crate) use confirmer::Confirmer;
pub(crate) use controller_client::{ControllerClient, ProposalError};
pub(crate) use machine::{MetadataMachine, skip_or_stop};
pub(crate) use sessions::TrackedSession;
pub(crate) use view::{MetadataPublisher, MetadataWatch, publisher};

/// How long the node itself waits for a metadata change before it tries anew.
pub(crate) const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
