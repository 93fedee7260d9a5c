//! JoinGroup and SyncGroup: what members bring and what they get.

use floe_model::{Generation, MemberId};
use serde::{Deserialize, Serialize};

use crate::{Claim, Client};

/// One way to assign that a member supports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protocol {
    /// Its name.
    pub name: String,
    /// What the member tells the leader under it, opaque.
    pub metadata: Vec<u8>,
}

/// A membership asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    /// The id the member has; none when it is new.
    pub member_id: Option<MemberId>,
    /// The id it gets if it is new: never used before.
    pub new_member_id: MemberId,
    /// Who it is.
    pub client: Client,
    /// What the group is for.
    pub protocol_type: String,
    /// Ways to assign, the preferred one first.
    pub protocols: Vec<Protocol>,
    /// A new dynamic member first gets its id and asks again, so that a join that is repeated
    /// leaves no phantom.
    pub is_id_required: bool,
    /// Understands `skips_assignment`.
    pub may_skip_assignment: bool,
}

/// A membership in a generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinReply {
    /// The generation.
    pub generation: Generation,
    /// What the group is for.
    pub protocol_type: String,
    /// The protocol that most members prefer.
    pub protocol: String,
    /// Who assigns.
    pub leader: MemberId,
    /// Who is answered.
    pub member_id: MemberId,
    /// For the leader: everybody.
    pub members: Vec<MemberMetadata>,
    /// The leader's assignment stands; it only looks at the members.
    pub skips_assignment: bool,
}

/// A member as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberMetadata {
    /// The member.
    pub member_id: MemberId,
    /// Its name that outlives restarts.
    pub instance_id: Option<String>,
    /// What it said under the chosen protocol.
    pub metadata: Vec<u8>,
}

/// An assignment asked for, or brought.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sync {
    /// Who asks.
    pub claim: Claim,
    /// The type the member believes in, if it says so.
    pub protocol_type: Option<String>,
    /// The protocol the member believes in, if it says so.
    pub protocol: Option<String>,
    /// From the leader: bytes per member.
    pub assignments: Vec<(MemberId, Vec<u8>)>,
}

/// An assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncReply {
    /// What the group is for.
    pub protocol_type: String,
    /// The chosen protocol.
    pub protocol: String,
    /// The leader's bytes; none if it named nothing.
    pub assignment: Vec<u8>,
}
