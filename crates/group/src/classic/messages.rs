//! The requests and responses of JoinGroup and SyncGroup.

use floe_model::{Generation, MemberId};
use serde::{Deserialize, Serialize};

use crate::{Claim, Client};

/// An assignment protocol that a member supports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protocol {
    /// Its name.
    pub name: String,
    /// The member's opaque metadata for this protocol, which is passed to the leader.
    #[serde(with = "crate::versioned::whole_bytes")]
    pub metadata: Vec<u8>,
}

/// A JoinGroup request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// The member's id, or `None` for a new member.
    pub member_id: Option<MemberId>,
    /// A unique id to assign if the member is new.
    pub new_member_id: MemberId,
    /// The client's identity and timeouts.
    pub client: Client,
    /// The protocol type, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// The supported assignment protocols, in order of preference.
    pub protocols: Vec<Protocol>,
    /// Whether a new dynamic member must first obtain an id and then join again with it. This keeps
    /// a retried join from creating a duplicate member.
    pub is_id_required: bool,
    /// Understands `skips_assignment`.
    pub may_skip_assignment: bool,
}

/// A JoinGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinReply {
    /// The generation.
    pub generation: Generation,
    /// The group's protocol type.
    pub protocol_type: String,
    /// The protocol that most members prefer.
    pub protocol: String,
    /// The member that computes the assignment, or `None` in a KIP-848 group, where the broker does.
    pub leader: Option<MemberId>,
    /// The id of the member that receives this response.
    pub member_id: MemberId,
    /// All members of the group if this response goes to the group leader. Empty for any other member.
    pub members: Vec<MemberMetadata>,
    /// Tells the leader to keep the current assignment instead of computing a new one.
    pub skips_assignment: bool,
}

/// A member's entry in the leader's JoinGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberMetadata {
    /// The member.
    pub member_id: MemberId,
    /// The instance id of a static member.
    pub instance_id: Option<String>,
    /// The member's metadata for the selected protocol.
    pub metadata: Vec<u8>,
}

/// A SyncGroup request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sync {
    /// The identity of the sender.
    pub claim: Claim,
    /// The protocol type that the member expects, if it sent one.
    pub protocol_type: Option<String>,
    /// The protocol that the member expects, if it sent one.
    pub protocol: Option<String>,
    /// The assignment of each member. Only the leader sends this.
    pub assignments: Vec<(MemberId, Vec<u8>)>,
}

/// A SyncGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncReply {
    /// The group's protocol type.
    pub protocol_type: String,
    /// The chosen protocol.
    pub protocol: String,
    /// The assignment that the group leader computed for this member. Empty if the leader omitted the member.
    pub assignment: Vec<u8>,
}
