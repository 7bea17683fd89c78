//! Members of groups, and their offsets.

use kafka_wire::Bytes;
use kafka_wire::protocol::*;

use super::Door;
use test_support::raw_kafka::groups::{Member, joining, offsets_of};
use test_support::raw_kafka::{TIMEOUT, frame_of, text};
use test_support::wait_until;

const METADATA: &[u8] = b"\xff not a subscription";

fn join(protocols: &[&str]) -> JoinGroupRequest {
    joining("g", protocols, &METADATA.into())
}

#[test]
fn a_new_member_is_given_its_id_first() {
    let (_door, mut client) = Door::open();
    let first = client.ask(4, &join(&["a"]));
    assert_eq!(ErrorCode(first.error_code), ErrorCode::MEMBER_ID_REQUIRED);
    let invented = client.ask(4, &join(&["a"]).with_member_id(text("invented")));
    assert_eq!(ErrorCode(invented.error_code), ErrorCode::UNKNOWN_MEMBER_ID);
    let joined = client.ask(4, &join(&["a"]).with_member_id(first.member_id.clone()));
    assert_eq!((joined.generation_id, joined.leader), (1, first.member_id));
    assert_eq!(joined.members[0].metadata, METADATA);
}

#[test]
fn a_join_that_does_not_fit_is_refused_and_disturbs_nobody() {
    let (_door, mut client) = Door::open();
    let member = client.join_alone("g", &Bytes::new());
    let cases = [
        (join(&["other"]), ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
        (
            join(&["a"]).with_protocol_type(text("other")),
            ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        ),
        (
            join(&["a"]).with_session_timeout_ms(1),
            ErrorCode::INVALID_SESSION_TIMEOUT,
        ),
        (
            join(&["a"]).with_session_timeout_ms(i32::MAX),
            ErrorCode::INVALID_SESSION_TIMEOUT,
        ),
        (
            join(&["a"]).with_group_id(text("")),
            ErrorCode::INVALID_GROUP_ID,
        ),
    ];
    for (request, code) in cases {
        assert_eq!(ErrorCode(client.ask(3, &request).error_code), code);
    }
    assert_eq!(client.heartbeat(&member), ErrorCode::NONE);
}

#[test]
fn a_second_member_makes_a_generation_with_the_protocol_that_both_have() {
    let (door, mut one) = Door::open();
    let old = Member::of("g", &one.ask(3, &join(&["a", "b"])));
    one.ask(3, &old.syncing(&[&old]));
    let mut two = door.client();
    two.send(3, &join(&["b"]));
    let is_told = || one.heartbeat(&old) == ErrorCode::REBALANCE_IN_PROGRESS;
    wait_until("the rebalance", TIMEOUT, is_told);
    // A member commits what it has read before it gives up its partitions.
    assert_eq!(one.commit(&old.committing("t", 1, "")), ErrorCode::NONE);

    let leads = one.ask(3, &join(&["a", "b"]).with_member_id(old.id.clone()));
    let follows = two.receive::<JoinGroupRequest>(3);
    assert_eq!((leads.members.len(), follows.members.len()), (2, 0));
    assert_eq!(follows.protocol_name, Some(text("b")));
    let (leader, follower) = (Member::of("g", &leads), Member::of("g", &follows));
    two.send(3, &follower.syncing(&[]));
    assert!(two.is_waiting(), "for the assignment of the leader");
    one.ask(3, &leader.syncing(&[&leader, &follower]));
    let assigned = two.receive::<SyncGroupRequest>(3).assignment;
    assert_eq!(assigned, follower.id.as_bytes());
    assert_eq!(one.heartbeat(&old), ErrorCode::ILLEGAL_GENERATION);
    assert_eq!(
        one.commit(&old.committing("t", 0, "")),
        ErrorCode::ILLEGAL_GENERATION
    );
}

#[test]
fn a_static_member_comes_back_without_a_rebalance_and_fences_its_past() {
    let (_door, mut client) = Door::open();
    let instance = Some(text("pump-1"));
    let request = join(&["a"]).with_group_instance_id(instance.clone());
    let old = Member::of("g", &client.ask(9, &request));
    client.ask(
        3,
        &old.syncing(&[&old])
            .with_group_instance_id(instance.clone()),
    );
    let new = Member::of("g", &client.ask(9, &request));
    assert_eq!(new.generation, old.generation);
    let synced = client.ask(
        3,
        &new.syncing(&[]).with_group_instance_id(instance.clone()),
    );
    assert_eq!(synced.assignment, old.id.as_bytes());
    let fenced = client.ask(4, &old.beating().with_group_instance_id(instance));
    assert_eq!(ErrorCode(fenced.error_code), ErrorCode::FENCED_INSTANCE_ID);
}

#[test]
fn a_tool_changes_a_group_only_while_it_is_empty() {
    let (_door, mut client) = Door::open();
    let member = client.join_alone("g", &Bytes::new());
    let reset = Member::outside("g").committing("t", 0, "");
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![text("g")]);
    assert_eq!(client.commit(&reset), ErrorCode::UNKNOWN_MEMBER_ID);
    let refused = client.ask(2, &delete).results[0].error_code;
    assert_eq!(ErrorCode(refused), ErrorCode::NON_EMPTY_GROUP);
    let leave = LeaveGroupRequest::default()
        .with_group_id(text("g"))
        .with_member_id(member.id);
    assert_eq!(client.ask(2, &leave).error_code, 0);
    assert_eq!(client.commit(&reset), ErrorCode::NONE);
    assert_eq!(client.ask(2, &delete).results[0].error_code, 0);
    assert_eq!(client.committed(&offsets_of("g", "t")).committed_offset, -1);
}

#[test]
fn an_offset_its_metadata_and_its_member_outlive_a_kill() {
    let (door, mut client) = Door::open();
    let member = client.join_alone("g", &Bytes::new());
    assert_eq!(
        client.commit(&member.committing("t", 7, "note")),
        ErrorCode::NONE
    );
    let long = member.committing("t", 8, &"m".repeat(4097));
    assert_eq!(client.commit(&long), ErrorCode::OFFSET_METADATA_TOO_LARGE);
    let (_door, mut client) = door.killed_and_started();
    // Monitoring tools ask for all topics.
    let stored = client.committed(&offsets_of("g", "t").with_topics(None));
    assert_eq!(
        (stored.committed_offset, stored.metadata),
        (7, Some(text("note")))
    );
    assert_eq!(client.heartbeat(&member), ErrorCode::NONE);
}

/// A consumer that committed after each record lost its group: its heartbeats stood behind a sync
/// for each commit.
#[test]
fn commits_that_a_client_does_not_wait_for_share_their_syncs() {
    let (door, mut client) = Door::open();
    let syncs = || door.gateway.status()["log"]["commits"].as_u64().unwrap();
    let (member, before) = (Member::outside("g"), syncs());
    let frames = (1..=200).map(|offset| frame_of(8, &member.committing("t", offset, "")));
    client.send_bytes(&frames.collect::<Vec<_>>().concat(), TIMEOUT);
    (0..200).for_each(|_| drop(client.frame(TIMEOUT).unwrap()));
    let stored = door.client().committed(&offsets_of("g", "t"));
    assert_eq!(stored.committed_offset, 200);
    assert!(syncs() - before < 180, "{}", syncs() - before);
}
