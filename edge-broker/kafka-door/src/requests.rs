//! The table of supported Kafka requests, with their versions and handlers. Each handler has its
//! own file.
//!
//! The answer to ApiVersions and the list in `docs/kafka-clients.md` are made from this table.

mod acls;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_configs;
mod alter_partition_reassignments;
mod api_versions;
mod client_quotas;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod create_partitions;
mod create_topics;
mod delete_groups;
mod delete_records;
mod delete_topics;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_transactions;
mod describe_user_scram_credentials;
mod end_txn;
mod fetch;
mod find_coordinator;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod sasl;
mod sync_group;
mod txn_offset_commit;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use door::quota::Flow;
use edge_site::TopicId;
use edge_site::coordinator::Who;
use edge_site::state::Partitions;
use kafka_wire::protocol::{self, ApiKey, ErrorCode, KafkaString, parse_request_header};

use super::client::Client;
use crate::client::{Answer, Closed};
use crate::socket::Body;

/// A request that the door serves.
struct Api {
    key: ApiKey,
    versions: RangeInclusive<i16>,
    /// How this API differs from Apache Kafka's, or an empty string if it does not.
    #[cfg_attr(not(test), expect(dead_code, reason = "only the page is made from it"))]
    differs: &'static str,
    /// The handler, which takes the version, the correlation id and the request body.
    serve: for<'c> fn(&'c mut Client, i16, i32, Bytes) -> Serving<'c>,
}

type Serving<'c> = Pin<Box<dyn Future<Output = Result<Answer, Closed>> + Send + 'c>>;

/// A row of the table for a request whose handler is `async fn(client, version, request)`.
macro_rules! api {
    ($request:ident, $versions:expr, $answer:path $(, $differs:literal)?) => {
        Api {
            key: <protocol::$request as protocol::Request>::KEY,
            versions: $versions,
            differs: concat!($($differs)?),
            serve: |client, version, correlation_id, mut body| {
                use protocol::{Message, response_frame, $request};
                Box::pin(async move {
                    let request = <$request>::decode(&mut body, version)?;
                    drop(body);
                    let response = $answer(client, version, request).await;
                    let frame = response_frame::<$request>(version, correlation_id, &response)?;
                    Ok(Answer::Now(frame))
                })
            },
        }
    };
}

/// All APIs, by their keys.
#[rustfmt::skip]
static APIS: [Api; 46] = [
    produce::API,
    fetch::API,
    api! { ListOffsetsRequest, 1..=10, list_offsets::answer,
        "no leader epoch is told" },
    api! { MetadataRequest, 0..=12, metadata::answer,
        "the gateway that is asked is the leader and only replica; authorized operations of topics \
         only" },
    offset_commit::API,
    api! { OffsetFetchRequest, 1..=9, offset_fetch::answer },
    api! { FindCoordinatorRequest, 0..=4, find_coordinator::answer,
        "always the gateway that is asked" },
    api! { JoinGroupRequest, 0..=9, join_group::answer,
        "the first rebalance has no delay; a group has 1,000 members at most" },
    api! { HeartbeatRequest, 0..=4, heartbeat::answer },
    api! { LeaveGroupRequest, 0..=5, leave_group::answer },
    api! { SyncGroupRequest, 0..=5, sync_group::answer },
    api! { DescribeGroupsRequest, 0..=5, describe_groups::answer },
    api! { ListGroupsRequest, 0..=5, list_groups::answer },
    api! { SaslHandshakeRequest, 0..=1, sasl::handshake,
        "every listener takes PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512" },
    api! { ApiVersionsRequest, 0..=4, api_versions::answer },
    api! { CreateTopicsRequest, 2..=7, create_topics::answer,
        "each gateway of the site has a copy, whatever the replication factor; 1,000 partitions at \
         most" },
    api! { DeleteTopicsRequest, 1..=6, delete_topics::answer,
        "records that central still lacks are counted in the ledger" },
    api! { DeleteRecordsRequest, 0..=2, delete_records::answer,
        "records that central still lacks are counted in the ledger" },
    api! { InitProducerIdRequest, 0..=5, init_producer_id::answer,
        "producer ids are random" },
    api! { OffsetForLeaderEpochRequest, 2..=4, offset_for_leader_epoch::answer,
        "every epoch ends at the end of the partition: no record that was served is ever \
         overwritten" },
    api! { AddPartitionsToTxnRequest, 0..=3, add_partitions_to_txn::answer },
    api! { AddOffsetsToTxnRequest, 0..=3, add_offsets_to_txn::answer },
    api! { EndTxnRequest, 0..=3, end_txn::answer,
        "answered after the markers are written, so there is no CONCURRENT_TRANSACTIONS" },
    api! { TxnOffsetCommitRequest, 0..=3, txn_offset_commit::answer },
    api! { DescribeAclsRequest, 1..=3, acls::describe,
        "answers SECURITY_DISABLED: rights are set by `edge-broker user`" },
    api! { CreateAclsRequest, 1..=3, acls::create,
        "the same" },
    api! { DeleteAclsRequest, 1..=3, acls::delete,
        "the same" },
    api! { DescribeConfigsRequest, 1..=4, describe_configs::answer,
        "topics have `edge.*` settings, too; a broker has the few that tools ask for, to read \
         only" },
    api! { AlterConfigsRequest, 0..=2, alter_configs::answer,
        "of topics only; `edge.*` settings that it does not name stay" },
    api! { DescribeLogDirsRequest, 1..=4, describe_log_dirs::answer,
        "one folder named `log`, whose size is `storage.bytes_max`" },
    api! { SaslAuthenticateRequest, 0..=2, sasl::authenticate,
        "a login lasts until its user is removed, locked or gets another password" },
    api! { CreatePartitionsRequest, 0..=3, create_partitions::answer },
    api! { DeleteGroupsRequest, 0..=2, delete_groups::answer },
    api! { IncrementalAlterConfigsRequest, 0..=1, incremental_alter_configs::answer,
        "of topics only; a setting that a route fixes is refused" },
    api! { AlterPartitionReassignmentsRequest, 0..=0, alter_partition_reassignments::answer,
        "always refused; give tools such as Terraform a replication factor of 1" },
    api! { ListPartitionReassignmentsRequest, 0..=0, list_partition_reassignments::answer,
        "there are never any" },
    api! { OffsetDeleteRequest, 0..=0, offset_delete::answer },
    api! { DescribeClientQuotasRequest, 0..=1, client_quotas::describe,
        "only users have quotas, and only `producer_byte_rate` and `consumer_byte_rate`" },
    api! { AlterClientQuotasRequest, 0..=1, client_quotas::alter,
        "the same" },
    api! { DescribeUserScramCredentialsRequest, 0..=0, describe_user_scram_credentials::answer,
        "a client without a user name is told of no user" },
    api! { DescribeClusterRequest, 0..=2, describe_cluster::answer,
        "the cluster id changes once, when a gateway founds or joins a site" },
    api! { DescribeProducersRequest, 0..=0, describe_producers::answer,
        "the time of a producer's last record is not told" },
    api! { DescribeTransactionsRequest, 0..=0, describe_transactions::answer },
    api! { ListTransactionsRequest, 0..=1, list_transactions::answer },
    api! { ConsumerGroupHeartbeatRequest, 0..=1, consumer_group_heartbeat::answer,
        "classic members cannot be in the group at the same time; racks do not count" },
    api! { ConsumerGroupDescribeRequest, 0..=1, consumer_group_describe::answer },
];

/// Requests that a client may make before its login.
const PRE_LOGIN_APIS: [ApiKey; 3] = [
    ApiKey::ApiVersions,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
];

/// Answers a request, given without its size prefix. An unknown request ends the connection, as in
/// Kafka.
pub(super) async fn answer(client: &mut Client, mut frame: Bytes) -> Result<Answer, Closed> {
    if client.expects_bare_sasl() {
        return Ok(Answer::Now(answer_bare_sasl(client, &frame).await));
    }
    let (key, version, id) = read_header(client, &mut frame)?;
    let api = match find_api(key, version) {
        Err(_) if key == ApiKey::ApiVersions as i16 => {
            return api_versions::too_new(id).map(Answer::Now);
        }
        found => found?,
    };
    if !PRE_LOGIN_APIS.contains(&api.key) {
        client.admit().await?;
    }
    (api.serve)(client, version, id, frame).await
}

/// Answers a Produce of which only the beginning was read.
pub(super) async fn answer_streamed(
    client: &mut Client,
    mut body: Body<'_>,
) -> Result<Answer, Closed> {
    let size = body.bytes_left();
    let (key, version, id) = read_header(client, &mut body.read)?;
    find_api(key, version)?;
    client.admit().await?;
    produce::serve_streamed(client, (version, id), size, body).await
}

/// Makes a Produce wait for its user's quota before it reserves any memory, logging the client in
/// first if necessary. Returns the time waited, if there was a wait and the client expects a
/// response.
pub(super) async fn await_produce_turn(
    client: &mut Client,
    head: &[u8],
) -> Result<Option<Duration>, Closed> {
    if client.access.is_some() && client.wait(Flow::Publish).is_zero() {
        return Ok(None);
    }
    let mut head = Bytes::copy_from_slice(head);
    let (key, version, _) = read_header(client, &mut head)?;
    find_api(key, version)?;
    client.admit().await?;
    let (wait, wait_max) = (
        client.wait(Flow::Publish),
        produce::wait_max(version, &head),
    );
    client
        .await_turn(Flow::Publish, wait_max.unwrap_or(Duration::MAX))
        .await;
    Ok(wait_max.filter(|_| !wait.is_zero()).map(|it| it.min(wait)))
}

/// The key, the version and the correlation id of a request.
fn read_header(client: &mut Client, frame: &mut Bytes) -> Result<(i16, i16, i32), Closed> {
    let header = parse_request_header(frame)?;
    client.note_id(header.client_id.as_ref());
    Ok((header.api_key, header.api_version, header.correlation_id))
}

/// Finds the table entry for a request, or explains why the request is unsupported.
fn find_api(key: i16, version: i16) -> Result<&'static Api, Closed> {
    let Some(api) = APIS.iter().find(|api| api.key as i16 == key) else {
        let what = "its request is not one of those that ApiVersions names";
        let name = ApiKey::from_i16(key).map_or(format!("key {key}"), |key| format!("{key:?}"));
        return Err(Closed::ByGateway(
            what,
            format!("{name}, version {version}"),
        ));
    };
    let (oldest, newest) = match api.key {
        ApiKey::Produce => (produce::OLDEST_VERSION, *api.versions.end()),
        _ => api.versions.clone().into_inner(),
    };
    let what = match version {
        _ if version < oldest => {
            "it is too old; update its library to one for Kafka 2.1 or later, or raise the broker \
             version that it is set to (api_version in kafka-python, Version in Sarama)"
        }
        _ if version > newest => {
            "it is set to a newer broker than this one; let it ask for the versions, or set it to \
             Kafka 3.7 or earlier"
        }
        _ => return Ok(api),
    };
    let name = api.key;
    let sent = format!("it sends {name:?} version {version}, and needs {oldest} to {newest}");
    Err(Closed::ByGateway(what, sent))
}

/// Answers a SASL message that has no Kafka header. The response is empty if the login fails.
async fn answer_bare_sasl(client: &mut Client, message: &[u8]) -> BytesMut {
    let mut frame = BytesMut::new();
    if let Ok(reply) = client.authenticate(message).await {
        frame.put_u32(reply.len() as u32);
        frame.put_slice(&reply);
    }
    frame
}

fn text(text: &str) -> KafkaString {
    text.to_owned().into()
}

/// The error code of a result, which is 0 on success.
fn code<T>(outcome: &Result<T, ErrorCode>) -> i16 {
    outcome.as_ref().err().map_or(0, |code| code.0)
}

/// Removes duplicate entries from a request, so that a short request cannot cause a huge response
/// by repeating one name thousands of times.
fn unique_by<T, K: Ord>(parts: Vec<T>, name: impl Fn(&T) -> K) -> Vec<T> {
    let mut seen = BTreeSet::new();
    let is_new = |part: &T| seen.insert(name(part));
    parts.into_iter().filter(is_new).collect()
}

/// Groups partition indexes by topic.
fn by_topic(partitions: &Partitions) -> impl Iterator<Item = (TopicId, Vec<i32>)> + use<> {
    let mut topics = BTreeMap::<TopicId, Vec<i32>>::new();
    for tp in partitions {
        let numbers = topics.entry(tp.topic).or_default();
        numbers.push(tp.partition.cast_signed());
    }
    topics.into_iter()
}

/// Identifies the group member that sent a request.
fn who(member: &KafkaString, instance: Option<&KafkaString>, generation: i32) -> Who {
    Who {
        member: member.to_string(),
        instance: instance.map(KafkaString::to_string),
        generation,
    }
}

#[cfg(test)]
mod tests {
    use super::APIS;

    #[test]
    fn the_page_lists_the_requests_of_the_table() {
        let rows = APIS.iter().map(|api| {
            let (key, (least, most)) = (api.key, api.versions.clone().into_inner());
            format!(
                "| {} | {key:?} | {least}–{most} | {} |\n",
                key as i16, api.differs
            )
        });
        let table = format!("|---|---|---|---|\n{}\n", rows.collect::<String>());
        let page = concat!(include_str!("../../../docs/kafka-clients.md"), "\n");
        assert!(page.contains(&table), "the page must have:\n{table}");
    }
}
