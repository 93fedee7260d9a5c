//! Answers the requests with which other nodes probe this seed, register and propose metadata commands.

use floe_metadata::{Command, NodeRegistration};
use floe_model::{LogIndex, RaftGroupId};
use floe_raft::Voter;
use floe_rpc::{ClusterReply, Founder, FoundingRecord, Payload, PeerIdentity, SeedState};

use super::{Lifecycle, replacement};
use crate::error::Error;
use crate::metadata::METADATA_TIMEOUT;

/// Proposes a metadata command that a peer sent. A peer that has not registered yet, or has a restored disk, may not
/// know which node is the controller, so this node forwards the commands of such a peer to the controller.
pub(crate) async fn propose(
    lifecycle: &Lifecycle,
    from: &PeerIdentity,
    command: Payload,
) -> Result<ClusterReply, Error> {
    let core = &lifecycle.core;
    let state = core.metadata.state();
    let known = state.node(from.node_id).map(|node| &node.registration);
    let known = known.filter(|known| known.node_uuid == from.node_uuid);
    if known.is_none()
        && !state.is_retired(&from.node_uuid)
        && matches!(
            floe_metadata::decode(&command.0),
            Ok((_, Command::RegisterNode { .. }))
        )
        && let Some(refusal) = replacement::refusal(core, &state, from.node_id).await
    {
        // The command has no entry, and the sender of a registration does not wait for one.
        return Ok(ClusterReply::Proposed {
            index: LogIndex(0),
            outcome: floe_metadata::encode_outcome(&Err(refusal)).into(),
        });
    }

    let is_local = core.controller.is_local();
    if let Some(known) = known.filter(|_| !is_local) {
        note_address(lifecycle, known, &command);
    }
    let is_restored = || {
        matches!(
            floe_metadata::decode(&command.0),
            Ok((_, Command::ReportRestored { .. }))
        )
    };
    if is_local || (known.is_some() && !is_restored()) {
        let (index, outcome) = core.controller.propose_locally(command.0).await?;
        return Ok(ClusterReply::Proposed {
            index,
            outcome: outcome.into(),
        });
    }
    let passed_on = core.controller.propose_bytes(&command.0);
    let timed_out = |_| Err(Error::Timeout);
    let (index, outcome) = tokio::time::timeout(METADATA_TIMEOUT, passed_on)
        .await
        .unwrap_or_else(timed_out)?;
    Ok(ClusterReply::Proposed {
        index,
        outcome: outcome.into(),
    })
}

/// Records a peer's new address from its registration command. The command cannot be committed without a
/// controller, and electing one may require this node to reach the peer at the new address.
fn note_address(lifecycle: &Lifecycle, known: &NodeRegistration, command: &Payload) {
    if let Ok((_, Command::RegisterNode { node, .. } | Command::ReportRestored { node, .. })) =
        floe_metadata::decode(&command.0)
        && lifecycle.replicas.relocations.note(known, node)
    {
        lifecycle.replicas.changed.notify_one();
    }
}

pub(crate) fn seed_state(
    lifecycle: &Lifecycle,
    asked_seeds: &[(floe_model::NodeId, String)],
) -> SeedState {
    let core = &lifecycle.core;
    let command = Command::RegisterNode {
        node: core.process.registration.clone(),
        at_ms: core.env.clock.wall_ms(),
    };
    SeedState {
        cluster_name: core.config.cluster_name.clone(),
        seeds_agree: core.process.seeds == asked_seeds,
        node_uuid: core.process.identity.node_uuid,
        registration: floe_metadata::encode(&command).into(),
        founding: founding(lifecycle),
    }
}

/// Returns the record that describes how this node's cluster was created. The record is taken from memory, from the
/// metadata, or from the metadata replica on disk. It must be available even while this node is restarting, so that
/// another seed node does not create a second cluster.
pub(crate) fn founding(lifecycle: &Lifecycle) -> Option<FoundingRecord> {
    let core = &lifecycle.core;
    let told = lifecycle.founding.lock().clone();
    if told.is_some() {
        return told;
    }
    let cluster_id = core.journal.identity().cluster_id?;
    let state = core.metadata.state();
    let founders = match state.replica_set(RaftGroupId::METADATA) {
        Some(set) if !set.founding.is_empty() => set
            .founding
            .iter()
            .map(|replica| Founder {
                replica_id: replica.replica_id,
                node_id: replica.node_id,
                node_uuid: replica.node_uuid,
            })
            .collect(),
        Some(_) | None => {
            let voters = match core.controller.group() {
                Some(group) => group.voters(),
                None => core.raft.stored_spec(RaftGroupId::METADATA)?.founders,
            };
            let founder = |voter: Voter| Founder {
                replica_id: voter.replica_id,
                node_id: voter.node_id,
                node_uuid: voter.node_uuid,
            };
            voters.into_iter().map(founder).collect()
        }
    };
    Some(FoundingRecord {
        cluster_id,
        founders,
    })
}
