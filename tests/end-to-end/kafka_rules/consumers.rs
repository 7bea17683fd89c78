//! Groups with `group.protocol=consumer`: the part that the door has in them.

use kafka_wire::protocol::*;

use super::Door;
use test_support::raw_kafka::groups::subscribing;
use test_support::raw_kafka::{Client, text};

/// The next heartbeat of a member that has nothing new to say.
fn again(client: &mut Client, epoch: i32) -> ConsumerGroupHeartbeatResponse {
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text("g"))
        .with_member_id(text("m"))
        .with_member_epoch(epoch);
    client.ask(1, &request)
}

/// The topics of an answer, each with its partitions.
fn assigned(answer: &ConsumerGroupHeartbeatResponse) -> Vec<(KafkaUuid, Vec<i32>)> {
    assert_eq!(answer.error_code, 0, "{answer:?}");
    let topics = answer.assignment.iter().flat_map(|it| &it.topic_partitions);
    let topics = topics.map(|one| (one.topic_id, one.partitions.clone()));
    topics.collect()
}

#[test]
fn a_pattern_finds_a_new_topic_also_after_a_kill() {
    let (door, mut client) = Door::open();
    let joins = subscribing("g", "m", &[]).with_subscribed_topic_regex(Some(text(r"t\d|_.*")));
    let joined = client.ask(1, &joins);
    assert_eq!(assigned(&joined), []);
    let (_door, mut client) = door.killed_and_started();
    let id = client.create("t1", 2, &[]);
    client.create("t10", 1, &[]);
    let found = again(&mut client, joined.member_epoch);
    assert_eq!(assigned(&found), [(id, vec![0, 1])]);
    assert_eq!(again(&mut client, found.member_epoch).assignment, None);
}

#[test]
fn mistakes_of_a_member_have_their_codes_and_leave_no_group() {
    let (_door, mut client) = Door::open();
    let joins = || subscribing("g", "m", &["t"]);
    let pattern = joins().with_subscribed_topic_regex(Some(text("[")));
    let assignor = joins().with_server_assignor(Some(text("sticky")));
    for (request, code) in [
        (pattern, ErrorCode::INVALID_REGULAR_EXPRESSION),
        (assignor, ErrorCode::UNSUPPORTED_ASSIGNOR),
        (joins().with_member_id(text("")), ErrorCode::INVALID_REQUEST),
        (joins().with_member_epoch(-3), ErrorCode::INVALID_REQUEST),
        (joins().with_member_epoch(4), ErrorCode::UNKNOWN_MEMBER_ID),
    ] {
        assert_eq!(ErrorCode(client.ask(1, &request).error_code), code);
    }
    assert_eq!(client.ask(5, &ListGroupsRequest::default()).groups, []);
}

#[test]
fn version_0_gives_a_member_its_id() {
    let (door, mut client) = Door::open();
    let joined = client.ask(0, &subscribing("g", "", &["t", "none"]));
    assert_eq!(assigned(&joined), [(door.topic_id, vec![0])]);
    assert!(joined.member_id.is_some_and(|id| !id.is_empty()));
    let listed = &client.ask(5, &ListGroupsRequest::default()).groups[0];
    let kind = (listed.group_type.as_str(), listed.group_state.as_str());
    assert_eq!(kind, ("consumer", "Stable"));
}

#[test]
fn a_member_gets_and_sees_no_topic_that_it_has_no_right_to() {
    let (door, mut client) = Door::open();
    client.create("top-secret", 1, &[]);
    client.ask(1, &subscribing("spies", "m", &["top-secret"]));
    let rights = "--subscribe $kafka/topic/t --subscribe $kafka/group/*";
    let password = door.gateway.add_user("app", rights);
    let mut app = door.client().log_in("app", &password);

    let refused = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
    let by_name = app.ask(1, &subscribing("g", "m", &["t", "top-secret"]));
    assert_eq!(by_name.error_code, refused);
    let all = subscribing("g", "m", &[]).with_subscribed_topic_regex(Some(text(".*")));
    assert_eq!(assigned(&app.ask(1, &all)), [(door.topic_id, vec![0])]);
    let spies = ConsumerGroupDescribeRequest::default().with_group_ids(vec![text("spies")]);
    assert_eq!(app.ask(1, &spies).groups[0].error_code, refused);
}
