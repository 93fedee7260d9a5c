//! Users, rules and quotas.

use std::sync::Arc;

use floe_access::AccessEdit;

use super::{Change, Reach};
use crate::{MetadataEffect, State};

pub(super) fn alter(state: &mut State, edits: Vec<AccessEdit>, seed: [u8; 32]) -> Change {
    state.access = Arc::new(state.access.edited(edits, seed)?);
    Ok((MetadataEffect::Done, Reach::Facts))
}
