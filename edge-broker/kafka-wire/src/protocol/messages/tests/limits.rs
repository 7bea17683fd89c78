//! The sizes and versions that are refused, and the large requests that are not.

use super::*;
use crate::protocol::KafkaString;
use crate::protocol::primitives::ELEMENTS_MAX;

fn read_again<R: Request>(request: &R) -> Result<R, ProtocolError> {
    R::decode(&mut written(request, R::VERSIONS.1), R::VERSIONS.1)
}

fn name(bytes: usize) -> KafkaString {
    "n".repeat(bytes).into()
}

#[test]
fn a_version_an_api_does_not_have_is_named() {
    let unsupported = |version| ProtocolError::UnsupportedVersion {
        api_key: 3,
        version,
    };
    let refused = Message::encoded_len(&MetadataRequest::default(), 14);
    assert_eq!(refused, Err(unsupported(14)));
    let refused = MetadataRequest::decode(&mut Bytes::new(), -1);
    assert_eq!(refused, Err(unsupported(-1)));
}

#[test]
fn a_generated_message_above_its_limit_is_refused_unread() {
    let mut body = Bytes::from(vec![0; REQUEST_BYTES_MAX + 1]);
    let refused = MetadataRequest::decode(&mut body, 0);
    assert!(matches!(refused, Err(ProtocolError::FrameSize { .. })));
    assert_eq!(body.len(), REQUEST_BYTES_MAX + 1);
}

#[test]
fn a_request_without_lists_is_small() {
    let heartbeat = |bytes| HeartbeatRequest::default().with_group_id(name(bytes));
    assert!(read_again(&heartbeat(30_000)).is_ok());
    let refused = read_again(&heartbeat(33_000));
    assert!(matches!(refused, Err(ProtocolError::FrameSize { .. })));
}

#[test]
fn a_fetch_of_ten_thousand_partitions_is_read() {
    let topic = FetchTopic::default().with_partitions(vec![FetchPartition::default(); 10]);
    let fetch = FetchRequest::default().with_topics(vec![topic; 1000]);
    assert!(read_again(&fetch) == Ok(fetch));
}

#[test]
fn a_request_has_a_limited_number_of_elements() {
    let groups = |count| DeleteGroupsRequest::default().with_groups_names(vec![name(1); count]);
    assert!(read_again(&groups(ELEMENTS_MAX)).is_ok());
    assert!(read_again(&groups(ELEMENTS_MAX + 1)).is_err());
}

#[test]
fn a_compact_string_is_no_longer_than_an_old_one() {
    let join = |bytes| JoinGroupRequest::default().with_group_id(name(bytes));
    assert!(read_again(&join(32_767)).is_ok());
    assert!(read_again(&join(32_768)).is_err());
}
