//! Every request in every version that the door advertises gets an answer that can be read.
//!
//! The requests name a topic, a group and a transaction that exist. So the answers are filled, and
//! a field that an old version lacks is noticed.

use std::collections::BTreeMap;

use kafka_wire::Bytes;
use kafka_wire::protocol::*;

use super::Door;
use test_support::proved;
use test_support::raw_kafka::groups::{Member, initing, joining, offsets_of, subscribing};
use test_support::raw_kafka::text;
use test_support::raw_kafka::topics::*;

/// The advertised ranges that were not asked yet.
struct Tour {
    door: Door,
    left: BTreeMap<i16, (i16, i16)>,
    asked: usize,
}

#[test]
fn every_advertised_version_is_answered() {
    let (door, mut client) = Door::open();
    client.produce("t", &batch(&["v"])).unwrap();
    let apis = client.ask(0, &ApiVersionsRequest::default()).api_keys;
    let range = |api: &ApiVersion| (api.api_key, (api.min_version, api.max_version));
    let mut tour = Tour {
        door,
        left: apis.iter().map(range).collect(),
        asked: 0,
    };
    tour.records();
    tour.topics();
    tour.configs();
    tour.members();
    tour.offsets();
    tour.transactions();
    tour.cluster();
    tour.logins_and_rights();
    tour.quotas();
    assert_eq!(tour.left, BTreeMap::new(), "advertised, and not asked here");
    let (asked, apis) = (tour.asked, apis.len());
    proved!("{asked} versions of {apis} Kafka requests were answered");
}

impl Tour {
    /// No error may be in any answer.
    fn each<R: Request>(&mut self, request: impl FnMut(i16) -> R) {
        self.each_or(ErrorCode::NONE, request);
    }

    /// This error may be in the answers.
    fn each_or<R: Request>(&mut self, allowed: ErrorCode, mut request: impl FnMut(i16) -> R) {
        let Some((first, last)) = self.left.remove(&(R::KEY as i16)) else {
            return;
        };
        // `Produce` 0 to 2 are advertised and not served, as in Kafka.
        for version in first.max(R::VERSIONS.0)..=last {
            let answer = format!("{:?}", self.door.client().ask(version, &request(version)));
            for rest in answer.split("error_code: ").skip(1) {
                let code = ErrorCode(rest.split([',', ' ']).next().unwrap().parse().unwrap());
                assert!(
                    !code.is_error() || code == allowed,
                    "v{version}: {code}: {answer}"
                );
            }
            self.asked += 1;
        }
    }

    fn records(&mut self) {
        use offset_for_leader_epoch_request::OffsetForLeaderTopic;
        let id = self.door.topic_id;
        self.each(|_| producing("t", batch(&["v"]).into_bytes()));
        self.each(|_| {
            let mut request = fetching("t", 0);
            request.topics[0].topic_id = id;
            request
        });
        self.each(|_| offset_at("t", 0));
        let topic = OffsetForLeaderTopic::default()
            .with_topic(text("t"))
            .with_partitions(vec![Default::default()]);
        self.each(|_| OffsetForLeaderEpochRequest::default().with_topics(vec![topic.clone()]));
        self.each(|_| deleting_records("t", 1));
    }

    fn topics(&mut self) {
        use create_partitions_request::CreatePartitionsTopic;
        use delete_topics_request::DeleteTopicState;
        self.each(|v| metadata_of("t").with_include_topic_authorized_operations(v >= 8));
        self.each(|v| {
            creating(vec![new_topic(
                &format!("new-{v}"),
                1,
                &[("retention.ms", "9000")],
            )])
        });
        self.each(|v| {
            let topic = CreatePartitionsTopic::default()
                .with_name(text("new-2"))
                .with_count(2 + i32::from(v))
                .with_assignments(None);
            CreatePartitionsRequest::default()
                .with_topics(vec![topic])
                .with_timeout_ms(9000)
        });
        self.each(|v| {
            let name = text(&format!("new-{}", v + 1));
            let request = DeleteTopicsRequest::default().with_timeout_ms(9000);
            match v {
                ..6 => request.with_topic_names(vec![name]),
                _ => request.with_topics(vec![DeleteTopicState::default().with_name(Some(name))]),
            }
        });
    }

    fn configs(&mut self) {
        self.each(|v| {
            configs_of("t")
                .with_include_synonyms(true)
                .with_include_documentation(v >= 3)
        });
        self.each(|_| super::topics::replacing("retention.ms", "60000000"));
        self.each(|_| super::topics::altering("retention.ms", 0, "70000000"));
    }

    fn members(&mut self) {
        use leave_group_request::MemberIdentity;
        let (mut client, metadata) = (self.door.client(), Bytes::from("m"));
        self.each(|v| match v {
            ..4 => FindCoordinatorRequest::default().with_key(text("g")),
            _ => FindCoordinatorRequest::default().with_coordinator_keys(vec![text("g")]),
        });
        self.each(|v| {
            let request = joining(&format!("joined-{v}"), &["a"], &metadata);
            let id = (v >= 4).then(|| client.ask(v, &request).member_id);
            request.with_member_id(id.unwrap_or_default())
        });
        let member = client.join_alone("g", &metadata);
        self.each(|_| {
            member
                .syncing(&[&member])
                .with_protocol_type(Some(text("opaque")))
                .with_protocol_name(Some(text("a")))
        });
        self.each(|_| member.beating());
        self.each(|v| {
            DescribeGroupsRequest::default()
                .with_groups(vec![text("g")])
                .with_include_authorized_operations(v >= 3)
        });
        self.each(|_| ListGroupsRequest::default());
        self.each(|v| {
            let Member { group, id, .. } = client.join_alone(&format!("left-{v}"), &metadata);
            let request = LeaveGroupRequest::default().with_group_id(group);
            match v {
                ..3 => request.with_member_id(id),
                _ => request.with_members(vec![MemberIdentity::default().with_member_id(id)]),
            }
        });
        self.each(|_| subscribing("new", "m", &["t"]));
        self.each(|_| ConsumerGroupDescribeRequest::default().with_group_ids(vec![text("new")]));
    }

    fn offsets(&mut self) {
        use offset_delete_request::OffsetDeleteRequestTopic;
        use offset_fetch_request::OffsetFetchRequestGroup;
        self.each(|v| Member::outside(&format!("o-{v}")).committing("t", 1, "m"));
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(text("o-2"))
            .with_topics(None);
        self.each(|v| match v {
            ..8 => offsets_of("o-2", "t"),
            _ => OffsetFetchRequest::default().with_groups(vec![group.clone()]),
        });
        let topic = OffsetDeleteRequestTopic::default()
            .with_name(text("t"))
            .with_partitions(vec![Default::default()]);
        self.each(|_| {
            OffsetDeleteRequest::default()
                .with_group_id(text("o-2"))
                .with_topics(vec![topic.clone()])
        });
        self.each(|v| {
            DeleteGroupsRequest::default().with_groups_names(vec![text(&format!("o-{}", v + 3))])
        });
    }

    fn transactions(&mut self) {
        use describe_producers_request::TopicRequest;
        let mut client = self.door.client();
        self.each(|v| initing(Some(&format!("init-{v}"))));
        let producer = client.transactor("x");
        self.each(|_| producer.adding("t"));
        client
            .produced(&producer.producing("t", batch(&["v"]), 0))
            .unwrap();
        self.each(|_| producer.adding_group("tx"));
        self.each(|_| producer.committing("tx", "t", 1));
        self.each(|_| {
            DescribeTransactionsRequest::default().with_transactional_ids(vec![text("x")])
        });
        self.each(|_| ListTransactionsRequest::default());
        let topic = TopicRequest::default()
            .with_name(text("t"))
            .with_partition_indexes(vec![0]);
        self.each(|_| DescribeProducersRequest::default().with_topics(vec![topic.clone()]));
        self.each(|v| {
            let producer = client.transactor(&format!("end-{v}"));
            assert_eq!(client.add(&producer, "t"), ErrorCode::NONE);
            producer.ending(true)
        });
    }

    fn cluster(&mut self) {
        let software = ApiVersionsRequest::default()
            .with_client_software_name(text("raw"))
            .with_client_software_version(text("1.0"));
        self.each(|_| software.clone());
        self.each(|_| {
            DescribeClusterRequest::default().with_include_cluster_authorized_operations(true)
        });
        self.each(|_| DescribeLogDirsRequest::default().with_topics(None));
        self.each_or(ErrorCode::INVALID_REPLICA_ASSIGNMENT, |_| {
            AlterPartitionReassignmentsRequest::default()
        });
        self.each(|_| ListPartitionReassignmentsRequest::default());
    }

    fn quotas(&mut self) {
        use alter_client_quotas_request::{EntityData, EntryData, OpData};
        let default_user = EntityData::default()
            .with_entity_type(text("user"))
            .with_entity_name(None);
        let rate = OpData::default()
            .with_key(text("producer_byte_rate"))
            .with_value(1e9);
        let entry = EntryData::default()
            .with_entity(vec![default_user])
            .with_ops(vec![rate]);
        self.each(|_| AlterClientQuotasRequest::default().with_entries(vec![entry.clone()]));
        self.each(|_| DescribeClientQuotasRequest::default());
        self.each(|_| DescribeUserScramCredentialsRequest::default());
    }

    fn logins_and_rights(&mut self) {
        self.each(|_| SaslHandshakeRequest::default().with_mechanism(text("PLAIN")));
        // No handshake came before it on its connection.
        self.each_or(ErrorCode::ILLEGAL_SASL_STATE, |_| {
            SaslAuthenticateRequest::default()
        });
        let disabled = ErrorCode::SECURITY_DISABLED;
        self.each_or(disabled, |_| DescribeAclsRequest::default());
        self.each_or(disabled, |_| {
            CreateAclsRequest::default().with_creations(vec![Default::default()])
        });
        self.each_or(disabled, |_| {
            DeleteAclsRequest::default().with_filters(vec![Default::default()])
        });
    }
}
