//! ConsumerGroupDescribe: the members of groups with `group.protocol=consumer`.
//!
//! A classic group is reported as not found, and tools then fall back to DescribeGroups.

use edge_site::coordinator::GroupCall;
use edge_site::state::{Consumers, Partitions};
use kafka_wire::protocol::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use kafka_wire::protocol::{
    ConsumerGroupDescribeRequest as Request, ConsumerGroupDescribeResponse as Response, ErrorCode,
    KafkaString,
};

use super::{Client, by_topic, text, unique_by};
use crate::client::rights::Action;

/// The type of a member that speaks this protocol.
const CONSUMER: i8 = 1;

pub async fn answer(client: &mut Client, version: i16, request: Request) -> Response {
    let (mut response, ids) = (
        Response::default(),
        unique_by(request.group_ids, KafkaString::to_string),
    );
    let names = ids.iter().map(KafkaString::to_string).collect();
    client
        .reserve_for_groups(names, |group| group.consumers.bytes())
        .await;
    for id in ids {
        let group = client.call_group(&id, GroupCall::DescribeConsumers).await;
        let group = group.and_then(|group| described(client, version, &group));
        let group = group.unwrap_or_else(|code| DescribedGroup::default().with_error_code(code.0));
        response.groups.push(group.with_group_id(id));
    }
    response
}

fn described(
    client: &Client,
    version: i16,
    group: &Consumers,
) -> Result<DescribedGroup, ErrorCode> {
    let members = group.members.iter().map(|(id, member)| {
        let (names, pattern) = (&member.subscription.names, &member.subscription.pattern);
        Ok(Member {
            member_id: text(id),
            instance_id: member.instance.as_deref().map(text),
            member_epoch: member.epoch,
            client_id: text(&member.client_id),
            client_host: text(&member.host),
            subscribed_topic_names: names.iter().map(|name| text(name)).collect(),
            subscribed_topic_regex: (!pattern.is_empty()).then(|| text(pattern)),
            assignment: assignment(client, &member.assigned())?,
            target_assignment: assignment(client, group.target(id))?,
            member_type: if version >= 1 { CONSUMER } else { -1 },
            ..Member::default()
        })
    });
    Ok(DescribedGroup {
        group_state: text(group.phase().as_str()),
        group_epoch: group.epoch,
        assignment_epoch: group.epoch,
        assignor_name: text(group.assignor().as_str()),
        members: members.collect::<Result<_, ErrorCode>>()?,
        ..DescribedGroup::default()
    })
}

/// Converts an assignment, omitting deleted topics. Fails unless the client may describe all
/// remaining topics.
fn assignment(client: &Client, partitions: &Partitions) -> Result<Assignment, ErrorCode> {
    let mut assignment = Assignment::default();
    for (id, partitions) in by_topic(partitions) {
        let topic = match client.topic_by_id(id, Action::Describe) {
            Err(ErrorCode::UNKNOWN_TOPIC_ID) => continue,
            topic => topic?,
        };
        assignment.topic_partitions.push(TopicPartitions {
            topic_id: id.into(),
            topic_name: text(&topic.name),
            partitions,
            ..TopicPartitions::default()
        });
    }
    Ok(assignment)
}
