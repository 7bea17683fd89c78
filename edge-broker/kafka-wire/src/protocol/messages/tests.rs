//! Every message in every version, byte for byte against `kafka-protocol`: what it writes we read
//! as the same fields, and write again as the same bytes. Damaged copies of each request follow.

mod any_request;
mod inventing;
mod limits;
mod samples;

use kafka_protocol::messages as theirs;
use kafka_protocol::protocol::{Decodable, Encodable, Message as TheirMessage};

use super::*;
use inventing::{Invented, invent};
use samples::{Sample, Sampler};

const SEEDS: u64 = 20;
const MUTATIONS: usize = 20;

/// Messages of the other library, in each version that both have.
fn invented<Theirs>(versions: (i16, i16)) -> Vec<Invented>
where
    Theirs: TheirMessage + Encodable + Decodable + Debug,
{
    let (first, last) = (versions.0, versions.1.min(Theirs::VERSIONS.max));
    // It follows Kafka 4.1, and so lacks at most the newest version.
    assert!(Theirs::VERSIONS.min <= first && last >= versions.1 - 1);
    let of_version = |version| (0..SEEDS).map(move |seed| invent::<Theirs>(version, seed));
    (first..=last).flat_map(of_version).collect()
}

fn same_fields_and_bytes<M: Message>(theirs: &Invented) {
    let mut rest = theirs.bytes.clone();
    let ours = M::decode(&mut rest, theirs.version).unwrap();
    assert!(rest.is_empty(), "we leave {rest:?} of {theirs:?}");
    theirs.assert_fields_in(&format!("{ours:?}"));
    assert_eq!(written(&ours, theirs.version), theirs.bytes, "{theirs:?}");
}

fn written(message: &impl Message, version: i16) -> Bytes {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes, version).unwrap();
    assert_eq!(message.encoded_len(version), Ok(bytes.len()));
    bytes.freeze()
}

/// Reads a request with some of its bytes changed, put in or cut off.
fn mutations_are_read_or_refused<R: Request>(request: &Invented) {
    let mut rng = fastrand::Rng::with_seed(request.seed);
    for _ in 0..MUTATIONS {
        let mut bytes = request.bytes.to_vec();
        for _ in 0..rng.usize(1..4) {
            let at = rng.usize(..=bytes.len());
            let byte = rng.choice([0, 1, 2, 0x7f, 0x80, 0xff]).unwrap();
            match rng.u8(..8) {
                0 => bytes.truncate(at),
                1 => drop(bytes.splice(at..at, [0xff, 0xff, 0xff, 0xff, 0x07])),
                2..7 if at < bytes.len() => bytes[at] = byte,
                _ => bytes.insert(at, byte),
            }
        }
        any_request::check::<R>(request.version, &bytes);
    }
}

fn generated_request_agrees<R: Request>(requests: &[Invented]) {
    for request in requests {
        same_fields_and_bytes::<R>(request);
        mutations_are_read_or_refused::<R>(request);
        layout_ends_with::<R>(request.version, request.bytes.clone());
        // The newest version is ours alone.
        let ours = R::decode(&mut request.bytes.clone(), request.version).unwrap();
        if ours.encoded_len(R::VERSIONS.1).is_ok() {
            layout_ends_with::<R>(R::VERSIONS.1, written(&ours, R::VERSIONS.1));
        }
    }
}

fn layout_ends_with<R: Request>(version: i16, mut body: Bytes) {
    if let Some(layout) = layout::of(R::KEY) {
        let walked = layout::walk(R::KEY, layout, version, &mut body);
        assert_eq!((walked, body.len()), (Ok(()), 0), "version {version}");
    }
}

/// A message written by hand drops unknown tags, so its own samples make the round.
fn round_trip<Ours: Message + Sample, Theirs: Encodable + Decodable>(versions: (i16, i16)) {
    for version in versions.0..=versions.1 {
        for seed in 0..SEEDS {
            let ours = Ours::sample(&mut Sampler::new(version, seed));
            let bytes = written(&ours, version);
            let theirs = Theirs::decode(&mut bytes.clone(), version).unwrap();
            let mut again = BytesMut::new();
            theirs.encode(&mut again, version).unwrap();
            assert_eq!(again, bytes, "version {version} {ours:?}");
            assert_eq!(Ours::decode(&mut again.freeze(), version), Ok(ours));
        }
    }
}

fn is_read_to_its_end<M: Message>(theirs: &Invented) {
    let mut rest = theirs.bytes.clone();
    M::decode(&mut rest, theirs.version).unwrap();
    assert!(rest.is_empty(), "we leave {rest:?} of {theirs:?}");
}

#[test]
fn produce() {
    let versions = ProduceRequest::VERSIONS;
    round_trip::<ProduceRequest, theirs::ProduceRequest>(versions);
    for request in invented::<theirs::ProduceRequest>(versions) {
        is_read_to_its_end::<ProduceRequest>(&request);
        mutations_are_read_or_refused::<ProduceRequest>(&request);
    }
    let responses = invented::<theirs::ProduceResponse>(versions);
    responses
        .iter()
        .for_each(same_fields_and_bytes::<ProduceResponse>);
}

#[test]
fn fetch() {
    let versions = FetchRequest::VERSIONS;
    generated_request_agrees::<FetchRequest>(&invented::<theirs::FetchRequest>(versions));
    round_trip::<FetchResponse, theirs::FetchResponse>(versions);
    let responses = invented::<theirs::FetchResponse>(versions);
    responses
        .iter()
        .for_each(is_read_to_its_end::<FetchResponse>);
}

/// One test for each API, and the list of them.
macro_rules! agreement {
    ($($api:ident: $request:ident, $response:ident;)*) => {
        $(
            #[test]
            fn $api() {
                let versions = $request::VERSIONS;
                generated_request_agrees::<$request>(&invented::<theirs::$request>(versions));
                let responses = invented::<theirs::$response>(versions);
                responses.iter().for_each(same_fields_and_bytes::<$response>);
            }
        )*

        const COMPARED: &[ApiKey] = &[ApiKey::Produce, ApiKey::Fetch, $($request::KEY),*];
    };
}

agreement! {
    list_offsets: ListOffsetsRequest, ListOffsetsResponse;
    metadata: MetadataRequest, MetadataResponse;
    offset_commit: OffsetCommitRequest, OffsetCommitResponse;
    offset_fetch: OffsetFetchRequest, OffsetFetchResponse;
    find_coordinator: FindCoordinatorRequest, FindCoordinatorResponse;
    join_group: JoinGroupRequest, JoinGroupResponse;
    heartbeat: HeartbeatRequest, HeartbeatResponse;
    leave_group: LeaveGroupRequest, LeaveGroupResponse;
    sync_group: SyncGroupRequest, SyncGroupResponse;
    describe_groups: DescribeGroupsRequest, DescribeGroupsResponse;
    list_groups: ListGroupsRequest, ListGroupsResponse;
    sasl_handshake: SaslHandshakeRequest, SaslHandshakeResponse;
    api_versions: ApiVersionsRequest, ApiVersionsResponse;
    create_topics: CreateTopicsRequest, CreateTopicsResponse;
    delete_topics: DeleteTopicsRequest, DeleteTopicsResponse;
    delete_records: DeleteRecordsRequest, DeleteRecordsResponse;
    init_producer_id: InitProducerIdRequest, InitProducerIdResponse;
    offset_for_leader_epoch: OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse;
    add_partitions_to_txn: AddPartitionsToTxnRequest, AddPartitionsToTxnResponse;
    add_offsets_to_txn: AddOffsetsToTxnRequest, AddOffsetsToTxnResponse;
    end_txn: EndTxnRequest, EndTxnResponse;
    txn_offset_commit: TxnOffsetCommitRequest, TxnOffsetCommitResponse;
    describe_acls: DescribeAclsRequest, DescribeAclsResponse;
    create_acls: CreateAclsRequest, CreateAclsResponse;
    delete_acls: DeleteAclsRequest, DeleteAclsResponse;
    describe_configs: DescribeConfigsRequest, DescribeConfigsResponse;
    alter_configs: AlterConfigsRequest, AlterConfigsResponse;
    describe_log_dirs: DescribeLogDirsRequest, DescribeLogDirsResponse;
    sasl_authenticate: SaslAuthenticateRequest, SaslAuthenticateResponse;
    create_partitions: CreatePartitionsRequest, CreatePartitionsResponse;
    delete_groups: DeleteGroupsRequest, DeleteGroupsResponse;
    incremental_alter_configs:
        IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse;
    alter_partition_reassignments:
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse;
    list_partition_reassignments:
        ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse;
    offset_delete: OffsetDeleteRequest, OffsetDeleteResponse;
    describe_client_quotas: DescribeClientQuotasRequest, DescribeClientQuotasResponse;
    alter_client_quotas: AlterClientQuotasRequest, AlterClientQuotasResponse;
    describe_user_scram_credentials:
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse;
    describe_cluster: DescribeClusterRequest, DescribeClusterResponse;
    describe_producers: DescribeProducersRequest, DescribeProducersResponse;
    describe_transactions: DescribeTransactionsRequest, DescribeTransactionsResponse;
    list_transactions: ListTransactionsRequest, ListTransactionsResponse;
    consumer_group_heartbeat:
        ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse;
    consumer_group_describe: ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse;
}

#[test]
fn every_request_is_compared_and_has_the_versions_of_the_codec() {
    struct Check;
    impl EachRequest for Check {
        fn visit<R: Request>(&mut self) {
            let info = wire::client_api_info(R::KEY);
            let versions = (info.min_version, info.max_version);
            assert_eq!(versions, R::VERSIONS, "{:?}", R::KEY);
            assert!(COMPARED.contains(&R::KEY), "{:?}", R::KEY);
        }
    }
    for_each_request(&mut Check);
}
