//! The supported Kafka APIs. This table is the only place that defines API keys and version ranges.
//!
//! Every version from `min` to `max` is supported. The gateway advertises this table, with
//! `advertised_min` in place of `min`.

use crate::message::{Message, Request};
use crate::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse, AlterClientQuotasRequest, AlterClientQuotasResponse,
    AlterConfigsRequest, AlterConfigsResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ApiVersionsRequest,
    ApiVersionsResponse, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, CreateAclsRequest,
    CreateAclsResponse, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
    DeleteAclsRequest, DeleteAclsResponse, DeleteGroupsRequest, DeleteGroupsResponse,
    DeleteRecordsRequest, DeleteRecordsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    DescribeAclsRequest, DescribeAclsResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribeClusterRequest, DescribeClusterResponse,
    DescribeConfigsRequest, DescribeConfigsResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeProducersRequest,
    DescribeProducersResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, DescribeTransactionsRequest,
    DescribeTransactionsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, ElectLeadersRequest, ElectLeadersResponse, EndTxnRequest,
    EndTxnResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse, FetchRequest,
    FetchResponse, FindCoordinatorRequest, FindCoordinatorResponse, HeartbeatRequest,
    HeartbeatResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    InitProducerIdRequest, InitProducerIdResponse, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, LeaveGroupResponse, ListConfigResourcesRequest, ListConfigResourcesResponse,
    ListGroupsRequest, ListGroupsResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, ListTransactionsRequest,
    ListTransactionsResponse, MetadataRequest, MetadataResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest,
    OffsetFetchResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, ProduceRequest,
    ProduceResponse, RenewDelegationTokenRequest, RenewDelegationTokenResponse,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, SyncGroupRequest, SyncGroupResponse, TxnOffsetCommitRequest,
    TxnOffsetCommitResponse, UnregisterBrokerRequest, UnregisterBrokerResponse,
    UpdateFeaturesRequest, UpdateFeaturesResponse,
};

/// The supported versions of one API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServedApi {
    /// The API.
    pub key: ApiKey,
    /// The first version served.
    pub min: i16,
    /// The last version served.
    pub max: i16,
    /// The first version with compact lengths and tagged fields, if there is one.
    pub flexible_from: Option<i16>,
    /// The lowest version that the `ApiVersions` response advertises. This is lower than `min` if some clients
    /// require an older version to be listed.
    pub advertised_min: i16,
}

impl ServedApi {
    /// Whether `version` can be decoded and encoded.
    #[must_use]
    pub fn serves(&self, version: i16) -> bool {
        (self.min..=self.max).contains(&version)
    }

    /// Whether `version` uses compact lengths and tagged fields. This also works for unsupported
    /// versions.
    #[must_use]
    pub fn is_flexible(&self, version: i16) -> bool {
        self.flexible_from.is_some_and(|from| version >= from)
    }
}

/// Invokes the macro `$callback!` with one row per API. A row has the API key, name, request type, response
/// type, supported versions and first flexible version. If the lowest advertised version differs from the
/// lowest supported version, the row ends with that advertised version.
macro_rules! for_each_api {
    ($callback:ident) => {
        $callback! {
            // librdkafka switches compression off unless Produce 0 is advertised.
            0 Produce ProduceRequest ProduceResponse 3..=12 flexible 9 advertised 0;
            1 Fetch FetchRequest FetchResponse 4..=17 flexible 12;
            2 ListOffsets ListOffsetsRequest ListOffsetsResponse 1..=11 flexible 6;
            3 Metadata MetadataRequest MetadataResponse 0..=13 flexible 9;
            8 OffsetCommit OffsetCommitRequest OffsetCommitResponse 1..=9 flexible 8;
            9 OffsetFetch OffsetFetchRequest OffsetFetchResponse 1..=9 flexible 6;
            10 FindCoordinator FindCoordinatorRequest FindCoordinatorResponse 0..=6 flexible 3;
            11 JoinGroup JoinGroupRequest JoinGroupResponse 0..=9 flexible 6;
            12 Heartbeat HeartbeatRequest HeartbeatResponse 0..=4 flexible 4;
            13 LeaveGroup LeaveGroupRequest LeaveGroupResponse 0..=5 flexible 4;
            14 SyncGroup SyncGroupRequest SyncGroupResponse 0..=5 flexible 4;
            15 DescribeGroups DescribeGroupsRequest DescribeGroupsResponse 0..=6 flexible 5;
            16 ListGroups ListGroupsRequest ListGroupsResponse 0..=5 flexible 3;
            17 SaslHandshake SaslHandshakeRequest SaslHandshakeResponse 0..=1;
            18 ApiVersions ApiVersionsRequest ApiVersionsResponse 0..=5 flexible 3;
            19 CreateTopics CreateTopicsRequest CreateTopicsResponse 0..=7 flexible 5;
            20 DeleteTopics DeleteTopicsRequest DeleteTopicsResponse 0..=6 flexible 4;
            21 DeleteRecords DeleteRecordsRequest DeleteRecordsResponse 0..=2 flexible 2;
            22 InitProducerId InitProducerIdRequest InitProducerIdResponse 0..=5 flexible 2;
            23 OffsetForLeaderEpoch OffsetForLeaderEpochRequest OffsetForLeaderEpochResponse
                2..=4 flexible 4;
            24 AddPartitionsToTxn AddPartitionsToTxnRequest AddPartitionsToTxnResponse
                0..=5 flexible 3;
            25 AddOffsetsToTxn AddOffsetsToTxnRequest AddOffsetsToTxnResponse 0..=4 flexible 3;
            26 EndTxn EndTxnRequest EndTxnResponse 0..=5 flexible 3;
            28 TxnOffsetCommit TxnOffsetCommitRequest TxnOffsetCommitResponse 0..=5 flexible 3;
            29 DescribeAcls DescribeAclsRequest DescribeAclsResponse 0..=3 flexible 2;
            30 CreateAcls CreateAclsRequest CreateAclsResponse 0..=3 flexible 2;
            31 DeleteAcls DeleteAclsRequest DeleteAclsResponse 0..=3 flexible 2;
            32 DescribeConfigs DescribeConfigsRequest DescribeConfigsResponse 0..=4 flexible 4;
            33 AlterConfigs AlterConfigsRequest AlterConfigsResponse 0..=2 flexible 2;
            34 AlterReplicaLogDirs AlterReplicaLogDirsRequest AlterReplicaLogDirsResponse
                1..=2 flexible 2;
            35 DescribeLogDirs DescribeLogDirsRequest DescribeLogDirsResponse 0..=4 flexible 2;
            36 SaslAuthenticate SaslAuthenticateRequest SaslAuthenticateResponse 0..=2 flexible 2;
            37 CreatePartitions CreatePartitionsRequest CreatePartitionsResponse 0..=3 flexible 2;
            38 CreateDelegationToken CreateDelegationTokenRequest CreateDelegationTokenResponse
                1..=3 flexible 2;
            39 RenewDelegationToken RenewDelegationTokenRequest RenewDelegationTokenResponse
                1..=2 flexible 2;
            40 ExpireDelegationToken ExpireDelegationTokenRequest ExpireDelegationTokenResponse
                1..=2 flexible 2;
            41 DescribeDelegationToken DescribeDelegationTokenRequest DescribeDelegationTokenResponse
                1..=3 flexible 2;
            42 DeleteGroups DeleteGroupsRequest DeleteGroupsResponse 0..=2 flexible 2;
            43 ElectLeaders ElectLeadersRequest ElectLeadersResponse 0..=2 flexible 2;
            44 IncrementalAlterConfigs IncrementalAlterConfigsRequest
                IncrementalAlterConfigsResponse 0..=1 flexible 1;
            45 AlterPartitionReassignments AlterPartitionReassignmentsRequest
                AlterPartitionReassignmentsResponse 0..=1 flexible 0;
            46 ListPartitionReassignments ListPartitionReassignmentsRequest
                ListPartitionReassignmentsResponse 0..=0 flexible 0;
            47 OffsetDelete OffsetDeleteRequest OffsetDeleteResponse 0..=0;
            48 DescribeClientQuotas DescribeClientQuotasRequest DescribeClientQuotasResponse
                0..=1 flexible 1;
            49 AlterClientQuotas AlterClientQuotasRequest AlterClientQuotasResponse
                0..=1 flexible 1;
            50 DescribeUserScramCredentials DescribeUserScramCredentialsRequest
                DescribeUserScramCredentialsResponse 0..=0 flexible 0;
            51 AlterUserScramCredentials AlterUserScramCredentialsRequest
                AlterUserScramCredentialsResponse 0..=0 flexible 0;
            55 DescribeQuorum DescribeQuorumRequest DescribeQuorumResponse 0..=2 flexible 0;
            57 UpdateFeatures UpdateFeaturesRequest UpdateFeaturesResponse
                0..=2 flexible 0;
            60 DescribeCluster DescribeClusterRequest DescribeClusterResponse 0..=2 flexible 0;
            61 DescribeProducers DescribeProducersRequest DescribeProducersResponse
                0..=0 flexible 0;
            64 UnregisterBroker UnregisterBrokerRequest UnregisterBrokerResponse 0..=0 flexible 0;
            65 DescribeTransactions DescribeTransactionsRequest DescribeTransactionsResponse
                0..=0 flexible 0;
            66 ListTransactions ListTransactionsRequest ListTransactionsResponse
                0..=2 flexible 0;
            68 ConsumerGroupHeartbeat ConsumerGroupHeartbeatRequest ConsumerGroupHeartbeatResponse
                0..=1 flexible 0;
            69 ConsumerGroupDescribe ConsumerGroupDescribeRequest ConsumerGroupDescribeResponse
                0..=1 flexible 0;
            74 ListConfigResources ListConfigResourcesRequest ListConfigResourcesResponse
                0..=1 flexible 0;
            75 DescribeTopicPartitions DescribeTopicPartitionsRequest
                DescribeTopicPartitionsResponse 0..=0 flexible 0;
            76 ShareGroupHeartbeat ShareGroupHeartbeatRequest ShareGroupHeartbeatResponse
                1..=1 flexible 0;
            77 ShareGroupDescribe ShareGroupDescribeRequest ShareGroupDescribeResponse
                1..=1 flexible 0;
            78 ShareFetch ShareFetchRequest ShareFetchResponse
                1..=2 flexible 0;
            79 ShareAcknowledge ShareAcknowledgeRequest ShareAcknowledgeResponse
                1..=2 flexible 0;
            90 DescribeShareGroupOffsets DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse
                0..=1 flexible 0;
            91 AlterShareGroupOffsets AlterShareGroupOffsetsRequest AlterShareGroupOffsetsResponse
                0..=0 flexible 0;
            92 DeleteShareGroupOffsets DeleteShareGroupOffsetsRequest DeleteShareGroupOffsetsResponse
                0..=0 flexible 0;
        }
    };
}

macro_rules! define_apis {
    ($(
        $key:literal $name:ident $request:ident $response:ident $min:literal..=$max:literal
        $(flexible $flexible:literal)? $(advertised $advertised:literal)?;
    )*) => {
        /// The APIs served, by Kafka's names.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ApiKey {
            $(
                #[doc = concat!("Key ", $key, ".")]
                $name = $key,
            )*
        }

        impl ApiKey {
            /// Returns the API with this key, if it is supported.
            #[must_use]
            pub fn from_number(number: i16) -> Option<Self> {
                match number {
                    $($key => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// Returns the supported versions of this API.
            #[must_use]
            pub const fn versions(self) -> ServedApi {
                match self {
                    $(Self::$name => ServedApi {
                        key: self,
                        min: $min,
                        max: $max,
                        flexible_from: first([$(Some($flexible),)? None]),
                        advertised_min: first([$($advertised,)? $min]),
                    },)*
                }
            }
        }

        /// The supported APIs, in ascending key order.
        pub const APIS: &[ServedApi] = &[$(ApiKey::$name.versions(),)*];

        $(
            impl Message for $request {
                const API: ApiKey = ApiKey::$name;
            }

            impl Message for $response {
                const API: ApiKey = ApiKey::$name;
            }

            impl Request for $request {
                type Response = $response;
            }
        )*
    };
}

/// Returns the first element of the array. The macro above passes an optional argument followed by a default,
/// so the result is the argument if it was given, and otherwise the default.
const fn first<T: Copy, const N: usize>(stated_and_fallback: [T; N]) -> T {
    stated_and_fallback[0]
}

for_each_api!(define_apis);

#[cfg(test)]
pub(crate) use for_each_api;

impl ApiKey {
    /// The number on the wire.
    #[must_use]
    pub fn number(self) -> i16 {
        self as i16
    }
}
