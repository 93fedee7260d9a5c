//! Hand-made histories: for each anomaly some that have it and near misses that do not.
#![allow(clippy::unwrap_used)]

use floe_model::Offset;

use super::*;
use crate::story::*;
use crate::{
    Action, Anomaly, Batch, Doubt, Identity, Join, Key, Place, Protocol, Replica, SentValue, Stage,
    Step, TopicChange, Value, Watermarks,
};

mod assignments;
mod bounds;
mod cluster;
mod cycles;
mod doubts;
mod groups;
mod liveness;
mod logs;
mod loss;
mod order;
mod producers;
mod starts;
mod transactions;
mod whole_logs;
