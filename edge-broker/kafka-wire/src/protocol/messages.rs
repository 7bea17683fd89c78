//! The messages this project speaks, each request tied to its API number and its response.
//!
//! The structs inside a message are in the module of its name, for example
//! `join_group_request::JoinGroupRequestProtocol`: several messages use one name for different
//! structs.
//!
//! A field that a version lacks is left out where Kafka's schema calls it ignorable. Any other such
//! field must have its default, or `encode` fails.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use kacrab_protocol::generated as wire;

pub use super::fetch::{
    AbortedTransaction, CurrentLeader, FetchNodeEndpoint, FetchResponse, FetchableTopicResponse,
    PartitionData,
};
pub use super::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use super::{ApiKey, ProtocolError, layout};

/// A message body that can be written and read in any version the API has.
pub trait Message: Clone + Debug + Default + PartialEq {
    /// Bytes `encode` will write.
    ///
    /// # Errors
    /// For versions the API does not have and strings longer than their length field.
    fn encoded_len(&self, version: i16) -> Result<usize, ProtocolError>;

    /// Appends the body.
    ///
    /// # Errors
    /// For versions the API does not have and strings longer than their length field.
    fn encode(&self, to: &mut BytesMut, version: i16) -> Result<(), ProtocolError>;

    /// Reads the body; strings and byte fields are slices of `from`.
    ///
    /// # Errors
    /// When the bytes do not follow the schema.
    fn decode(from: &mut Bytes, version: i16) -> Result<Self, ProtocolError>;
}

/// A request: its API and the response it gets.
pub trait Request: Message {
    /// The API.
    const KEY: ApiKey;
    /// Versions this build can write and read, both ends included.
    const VERSIONS: (i16, i16);
    /// The response type.
    type Response: Message;
}

/// Above this size a generated request is refused before it is read.
///
/// A request without long lists, such as `Heartbeat`, is limited to 32 KiB. No request may have
/// more than 32,768 array elements, so none takes more than 8 MB when decoded. The `Produce`
/// request and the `Fetch` response have hand-written codecs and no byte limit.
pub const REQUEST_BYTES_MAX: usize = 512 << 10;
/// Above this size a generated response is refused before it is read. It is enough for 40,000
/// partitions in a `Metadata` response.
pub const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Work that is done for every kind of request in turn; see [`for_each_request`].
pub trait EachRequest {
    /// Visits the request type `R`.
    fn visit<R: Request>(&mut self);
}

/// Re-exports a generated module, and its message under Kafka's name.
macro_rules! message {
    ($(#[$attribute:meta])* $module:ident :: $data:ident as $name:ident, $check:expr) => {
        $(#[$attribute])*
        pub use wire::$module::{self, $data as $name};

        impl Message for $name {
            fn encoded_len(&self, version: i16) -> Result<usize, ProtocolError> {
                Ok(Self::encoded_len(self, version)?)
            }

            fn encode(&self, to: &mut BytesMut, version: i16) -> Result<(), ProtocolError> {
                Ok(Self::write(self, to, version)?)
            }

            fn decode(from: &mut Bytes, version: i16) -> Result<Self, ProtocolError> {
                $check(from, version)?;
                Ok(Self::read(from, version)?)
            }
        }
    };
}

fn check_request<R: Request>(body: &Bytes, version: i16) -> Result<(), ProtocolError> {
    let (first, last) = R::VERSIONS;
    if body.len() <= layout::UNCOUNTED_BYTES_MAX || !(first..=last).contains(&version) {
        return Ok(()); // the reader refuses an unknown version at once
    }
    let Some(layout) = layout::of(R::KEY) else {
        return check_size(body, layout::UNCOUNTED_BYTES_MAX);
    };
    check_size(body, REQUEST_BYTES_MAX)?;
    layout::walk(R::KEY, layout, version, &mut body.clone())
}

fn check_response(body: &Bytes, _version: i16) -> Result<(), ProtocolError> {
    check_size(body, RESPONSE_BYTES_MAX)
}

fn check_size(body: &[u8], frame_bytes_max: usize) -> Result<(), ProtocolError> {
    if body.len() <= frame_bytes_max {
        return Ok(());
    }
    Err(ProtocolError::FrameSize {
        size: body.len() as i64,
        frame_bytes_max,
    })
}

/// Ties a request to its API, versions and response.
macro_rules! request {
    ($request:ident = $key:ident $min:literal..=$max:literal => $response:ident) => {
        impl Request for $request {
            const KEY: ApiKey = ApiKey::$key;
            const VERSIONS: (i16, i16) = ($min, $max);
            type Response = $response;
        }
    };
}

/// The APIs whose request and response are both generated.
macro_rules! apis {
    ($($(#[$attribute:meta])* $key:ident $min:literal..=$max:literal:
        $request_module:ident :: $request_data:ident as $request:ident,
        $response_module:ident :: $response_data:ident as $response:ident;
    )*) => {
        $(
            message!($(#[$attribute])* $request_module::$request_data as $request,
                check_request::<$request>);
            message!($(#[$attribute])* $response_module::$response_data as $response,
                check_response);
            request!($request = $key $min..=$max => $response);
        )*

        /// Visits every kind of request, so that a test or a fuzzer leaves none out.
        pub fn for_each_request(each: &mut impl EachRequest) {
            each.visit::<ProduceRequest>();
            each.visit::<FetchRequest>();
            $(each.visit::<$request>();)*
        }
    };
}

message!(
    produce_response::ProduceResponseData as ProduceResponse,
    check_response
);
request!(ProduceRequest = Produce 3..=13 => ProduceResponse);
message!(
    fetch_request::FetchRequestData as FetchRequest,
    check_request::<FetchRequest>
);
request!(FetchRequest = Fetch 4..=18 => FetchResponse);

apis! {
    ListOffsets 1..=11:
        list_offsets_request::ListOffsetsRequestData as ListOffsetsRequest,
        list_offsets_response::ListOffsetsResponseData as ListOffsetsResponse;
    Metadata 0..=13:
        metadata_request::MetadataRequestData as MetadataRequest,
        metadata_response::MetadataResponseData as MetadataResponse;
    OffsetCommit 2..=10:
        offset_commit_request::OffsetCommitRequestData as OffsetCommitRequest,
        offset_commit_response::OffsetCommitResponseData as OffsetCommitResponse;
    OffsetFetch 1..=10:
        offset_fetch_request::OffsetFetchRequestData as OffsetFetchRequest,
        offset_fetch_response::OffsetFetchResponseData as OffsetFetchResponse;
    FindCoordinator 0..=6:
        find_coordinator_request::FindCoordinatorRequestData as FindCoordinatorRequest,
        find_coordinator_response::FindCoordinatorResponseData as FindCoordinatorResponse;
    JoinGroup 0..=9:
        join_group_request::JoinGroupRequestData as JoinGroupRequest,
        join_group_response::JoinGroupResponseData as JoinGroupResponse;
    Heartbeat 0..=4:
        heartbeat_request::HeartbeatRequestData as HeartbeatRequest,
        heartbeat_response::HeartbeatResponseData as HeartbeatResponse;
    LeaveGroup 0..=5:
        leave_group_request::LeaveGroupRequestData as LeaveGroupRequest,
        leave_group_response::LeaveGroupResponseData as LeaveGroupResponse;
    SyncGroup 0..=5:
        sync_group_request::SyncGroupRequestData as SyncGroupRequest,
        sync_group_response::SyncGroupResponseData as SyncGroupResponse;
    DescribeGroups 0..=6:
        describe_groups_request::DescribeGroupsRequestData as DescribeGroupsRequest,
        describe_groups_response::DescribeGroupsResponseData as DescribeGroupsResponse;
    ListGroups 0..=5:
        list_groups_request::ListGroupsRequestData as ListGroupsRequest,
        list_groups_response::ListGroupsResponseData as ListGroupsResponse;
    SaslHandshake 0..=1:
        sasl_handshake_request::SaslHandshakeRequestData as SaslHandshakeRequest,
        sasl_handshake_response::SaslHandshakeResponseData as SaslHandshakeResponse;
    ApiVersions 0..=4:
        api_versions_request::ApiVersionsRequestData as ApiVersionsRequest,
        api_versions_response::ApiVersionsResponseData as ApiVersionsResponse;
    CreateTopics 2..=7:
        create_topics_request::CreateTopicsRequestData as CreateTopicsRequest,
        create_topics_response::CreateTopicsResponseData as CreateTopicsResponse;
    DeleteTopics 1..=6:
        delete_topics_request::DeleteTopicsRequestData as DeleteTopicsRequest,
        delete_topics_response::DeleteTopicsResponseData as DeleteTopicsResponse;
    DeleteRecords 0..=2:
        delete_records_request::DeleteRecordsRequestData as DeleteRecordsRequest,
        delete_records_response::DeleteRecordsResponseData as DeleteRecordsResponse;
    InitProducerId 0..=6:
        init_producer_id_request::InitProducerIdRequestData as InitProducerIdRequest,
        init_producer_id_response::InitProducerIdResponseData as InitProducerIdResponse;
    OffsetForLeaderEpoch 2..=4:
        offset_for_leader_epoch_request::OffsetForLeaderEpochRequestData
            as OffsetForLeaderEpochRequest,
        offset_for_leader_epoch_response::OffsetForLeaderEpochResponseData
            as OffsetForLeaderEpochResponse;
    AddPartitionsToTxn 0..=5:
        add_partitions_to_txn_request::AddPartitionsToTxnRequestData as AddPartitionsToTxnRequest,
        add_partitions_to_txn_response::AddPartitionsToTxnResponseData
            as AddPartitionsToTxnResponse;
    AddOffsetsToTxn 0..=4:
        add_offsets_to_txn_request::AddOffsetsToTxnRequestData as AddOffsetsToTxnRequest,
        add_offsets_to_txn_response::AddOffsetsToTxnResponseData as AddOffsetsToTxnResponse;
    EndTxn 0..=5:
        end_txn_request::EndTxnRequestData as EndTxnRequest,
        end_txn_response::EndTxnResponseData as EndTxnResponse;
    TxnOffsetCommit 0..=5:
        txn_offset_commit_request::TxnOffsetCommitRequestData as TxnOffsetCommitRequest,
        txn_offset_commit_response::TxnOffsetCommitResponseData as TxnOffsetCommitResponse;
    DescribeAcls 1..=3:
        describe_acls_request::DescribeAclsRequestData as DescribeAclsRequest,
        describe_acls_response::DescribeAclsResponseData as DescribeAclsResponse;
    CreateAcls 1..=3:
        create_acls_request::CreateAclsRequestData as CreateAclsRequest,
        create_acls_response::CreateAclsResponseData as CreateAclsResponse;
    DeleteAcls 1..=3:
        delete_acls_request::DeleteAclsRequestData as DeleteAclsRequest,
        delete_acls_response::DeleteAclsResponseData as DeleteAclsResponse;
    DescribeConfigs 1..=4:
        describe_configs_request::DescribeConfigsRequestData as DescribeConfigsRequest,
        describe_configs_response::DescribeConfigsResponseData as DescribeConfigsResponse;
    AlterConfigs 0..=2:
        alter_configs_request::AlterConfigsRequestData as AlterConfigsRequest,
        alter_configs_response::AlterConfigsResponseData as AlterConfigsResponse;
    DescribeLogDirs 1..=5:
        describe_log_dirs_request::DescribeLogDirsRequestData as DescribeLogDirsRequest,
        describe_log_dirs_response::DescribeLogDirsResponseData as DescribeLogDirsResponse;
    SaslAuthenticate 0..=2:
        sasl_authenticate_request::SaslAuthenticateRequestData as SaslAuthenticateRequest,
        sasl_authenticate_response::SaslAuthenticateResponseData as SaslAuthenticateResponse;
    CreatePartitions 0..=3:
        create_partitions_request::CreatePartitionsRequestData as CreatePartitionsRequest,
        create_partitions_response::CreatePartitionsResponseData as CreatePartitionsResponse;
    DeleteGroups 0..=2:
        delete_groups_request::DeleteGroupsRequestData as DeleteGroupsRequest,
        delete_groups_response::DeleteGroupsResponseData as DeleteGroupsResponse;
    IncrementalAlterConfigs 0..=1:
        incremental_alter_configs_request::IncrementalAlterConfigsRequestData
            as IncrementalAlterConfigsRequest,
        incremental_alter_configs_response::IncrementalAlterConfigsResponseData
            as IncrementalAlterConfigsResponse;
    AlterPartitionReassignments 0..=1:
        alter_partition_reassignments_request::AlterPartitionReassignmentsRequestData
            as AlterPartitionReassignmentsRequest,
        alter_partition_reassignments_response::AlterPartitionReassignmentsResponseData
            as AlterPartitionReassignmentsResponse;
    ListPartitionReassignments 0..=0:
        list_partition_reassignments_request::ListPartitionReassignmentsRequestData
            as ListPartitionReassignmentsRequest,
        list_partition_reassignments_response::ListPartitionReassignmentsResponseData
            as ListPartitionReassignmentsResponse;
    OffsetDelete 0..=0:
        offset_delete_request::OffsetDeleteRequestData as OffsetDeleteRequest,
        offset_delete_response::OffsetDeleteResponseData as OffsetDeleteResponse;
    DescribeClientQuotas 0..=1:
        describe_client_quotas_request::DescribeClientQuotasRequestData
            as DescribeClientQuotasRequest,
        describe_client_quotas_response::DescribeClientQuotasResponseData
            as DescribeClientQuotasResponse;
    AlterClientQuotas 0..=1:
        alter_client_quotas_request::AlterClientQuotasRequestData as AlterClientQuotasRequest,
        alter_client_quotas_response::AlterClientQuotasResponseData as AlterClientQuotasResponse;
    DescribeUserScramCredentials 0..=0:
        describe_user_scram_credentials_request::DescribeUserScramCredentialsRequestData
            as DescribeUserScramCredentialsRequest,
        describe_user_scram_credentials_response::DescribeUserScramCredentialsResponseData
            as DescribeUserScramCredentialsResponse;
    DescribeCluster 0..=2:
        describe_cluster_request::DescribeClusterRequestData as DescribeClusterRequest,
        describe_cluster_response::DescribeClusterResponseData as DescribeClusterResponse;
    DescribeProducers 0..=0:
        describe_producers_request::DescribeProducersRequestData as DescribeProducersRequest,
        describe_producers_response::DescribeProducersResponseData as DescribeProducersResponse;
    DescribeTransactions 0..=0:
        describe_transactions_request::DescribeTransactionsRequestData
            as DescribeTransactionsRequest,
        describe_transactions_response::DescribeTransactionsResponseData
            as DescribeTransactionsResponse;
    ListTransactions 0..=2:
        list_transactions_request::ListTransactionsRequestData as ListTransactionsRequest,
        list_transactions_response::ListTransactionsResponseData as ListTransactionsResponse;
    ConsumerGroupHeartbeat 0..=1:
        consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequestData
            as ConsumerGroupHeartbeatRequest,
        consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponseData
            as ConsumerGroupHeartbeatResponse;
    ConsumerGroupDescribe 0..=1:
        consumer_group_describe_request::ConsumerGroupDescribeRequestData
            as ConsumerGroupDescribeRequest,
        consumer_group_describe_response::ConsumerGroupDescribeResponseData
            as ConsumerGroupDescribeResponse;
}

pub use wire::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
pub use wire::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
pub use wire::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
pub use wire::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
pub use wire::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
pub use wire::describe_configs_request::DescribeConfigsResource;
pub use wire::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
pub use wire::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
pub use wire::find_coordinator_response::Coordinator;
pub use wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
pub use wire::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
pub use wire::metadata_request::MetadataRequestTopic;
pub use wire::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
pub use wire::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    TopicProduceResponse,
};

#[cfg(test)]
mod tests;
