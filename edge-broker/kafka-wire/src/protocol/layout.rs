//! Counts the elements of a large request before a generated reader gets it.
//!
//! A generated reader turns a three-byte element into a structure of 100 bytes. Where tagged fields
//! are announced, it reserves 40 bytes for each remaining byte of input. A request of 512 KiB could
//! therefore take 20 MB or more. This module walks the request first, without allocating for its
//! contents. It refuses a request with more than [`ELEMENTS_MAX`](super::primitives::ELEMENTS_MAX)
//! elements, or with a count that exceeds the data.
//!
//! A layout is Kafka's schema without the names:
//!
//! ```text
//! 4          a field of 4 bytes          [ 4 ]      an array of plain values
//! s, b       a string, bytes             { s 4 }    an array of structures
//! 4@7-       from version 7 on           {@-7 s }   up to version 7
//! ```

use std::str::SplitAsciiWhitespace;

use bytes::Bytes;
use kacrab_protocol::version::request_header_version;

use super::primitives::Reader;
use super::{ApiKey, ProtocolError};

/// A request up to this size is decoded without being walked first. It cannot contain an overlong
/// string, and takes less than 4 MB when decoded.
pub(super) const UNCOUNTED_BYTES_MAX: usize = 32 << 10;

/// The layout of a request; none for those that are always small.
pub(super) fn of(key: ApiKey) -> Option<&'static str> {
    let row = LAYOUTS.iter().find(|(known, _)| *known == key);
    row.map(|(_, layout)| *layout)
}

/// Walks the body of a request and checks its element counts and lengths.
pub(super) fn walk(
    key: ApiKey,
    layout: &str,
    version: i16,
    body: &mut Bytes,
) -> Result<(), ProtocolError> {
    let mut fields = parse(&mut layout.split_ascii_whitespace(), version);
    fields.push(Field::Tags);
    let flexible = request_header_version(key as i16, version) >= 2;
    skip_fields(&fields, &mut Reader::new(body, flexible))
}

enum Field {
    Fixed(usize),
    String,
    Bytes,
    Array(Vec<Field>),
    Tags,
}

/// Parses a layout up to the closing bracket, and returns the fields that exist in `version`.
fn parse(words: &mut SplitAsciiWhitespace<'_>, version: i16) -> Vec<Field> {
    let mut fields = Vec::new();
    while let Some(word) = words.next() {
        let (kind, versions) = word.split_once('@').unwrap_or((word, "-"));
        let field = match kind {
            "]" => break,
            "}" => {
                fields.push(Field::Tags);
                break;
            }
            "[" | "{" => Field::Array(parse(words, version)),
            "s" => Field::String,
            "b" => Field::Bytes,
            bytes => Field::Fixed(bytes.parse().expect("tests walk every layout")),
        };
        let (first, last) = versions.split_once('-').expect("tests walk every layout");
        if (first.parse().unwrap_or(0)..=last.parse().unwrap_or(i16::MAX)).contains(&version) {
            fields.push(field);
        }
    }
    fields
}

/// Skips `fields` in the input, counting their elements towards the reader's limit.
fn skip_fields(fields: &[Field], from: &mut Reader<'_>) -> Result<(), ProtocolError> {
    fields.iter().try_for_each(|field| match field {
        Field::Fixed(bytes) => from.skip(*bytes),
        Field::String => from.nullable_string().map(drop),
        Field::Bytes => from.nullable_bytes().map(drop),
        Field::Array(element) => from.array(|from| skip_fields(element, from)).map(drop),
        // A tagged field may hold elements, at most one in each byte.
        Field::Tags => from.tags(|_, inside| inside.count(TAG_ELEMENTS + inside.bytes_left())),
    })
}

/// The first tagged field of a structure takes as much memory as two elements.
const TAG_ELEMENTS: usize = 2;

#[rustfmt::skip]
const LAYOUTS: [(ApiKey, &str); 33] = [
    (ApiKey::Fetch, "4@-14 4 4 4 1 4@7- 4@7- { s@-12 16@13- { 4 4@9- 8 4@12- 8@5- 4 } } \
                     {@7- s@-12 16@13- [ 4 ] } s@11-"),
    (ApiKey::ListOffsets, "4 1@2- { s { 4 4@4- 8 } } 4@10-"),
    (ApiKey::Metadata, "{ 16@10- s } 1@4- 1@8-10 1@8-"),
    (ApiKey::OffsetCommit, "s 4 s s@7- 8@-4 { s@-9 16@10- { 4 8 4@6- s } }"),
    (ApiKey::OffsetFetch, "s@-7 {@-7 s [ 4 ] } {@8- s s@9- 4@9- { s@-9 16@10- [ 4 ] } } 1@7-"),
    (ApiKey::FindCoordinator, "s@-3 1@1- [@4- s ]"),
    (ApiKey::JoinGroup, "s 4 4@1- s s@5- s { s b } s@8-"),
    (ApiKey::LeaveGroup, "s s@-2 {@3- s s s@5- }"),
    (ApiKey::SyncGroup, "s 4 s s@3- s@5- s@5- { s b }"),
    (ApiKey::DescribeGroups, "[ s ] 1@3-"),
    (ApiKey::CreateTopics, "{ s 4 2 { 4 [ 4 ] } { s s } } 4 1"),
    (ApiKey::DeleteTopics, "{@6- s 16 } [@-5 s ] 4"),
    (ApiKey::DeleteRecords, "{ s { 4 8 } } 4"),
    (ApiKey::OffsetForLeaderEpoch, "4@3- { s { 4 4 4 } }"),
    (ApiKey::AddPartitionsToTxn, "{@4- s 8 2 1 { s [ 4 ] } } s@-3 8@-3 2@-3 {@-3 s [ 4 ] }"),
    (ApiKey::TxnOffsetCommit, "s s 8 2 4@3- s@3- s@3- { s { 4 8 4@2- s } }"),
    (ApiKey::CreateAcls, "{ 1 s 1 s s 1 1 }"),
    (ApiKey::DeleteAcls, "{ 1 s 1 s s 1 1 }"),
    (ApiKey::DescribeConfigs, "{ 1 s [ s ] } 1 1@3-"),
    (ApiKey::AlterConfigs, "{ 1 s { s s } } 1"),
    (ApiKey::DescribeLogDirs, "{ s [ 4 ] }"),
    (ApiKey::CreatePartitions, "{ s 4 { [ 4 ] } } 4 1"),
    (ApiKey::DeleteGroups, "[ s ]"),
    (ApiKey::IncrementalAlterConfigs, "{ 1 s { s 1 s } } 1"),
    (ApiKey::AlterPartitionReassignments, "4 1@1- { s { 4 [ 4 ] } }"),
    (ApiKey::ListPartitionReassignments, "4 { s [ 4 ] }"),
    (ApiKey::OffsetDelete, "s { s { 4 } }"),
    (ApiKey::AlterClientQuotas, "{ { s s } { s 8 1 } } 1"),
    (ApiKey::DescribeUserScramCredentials, "{ s }"),
    (ApiKey::DescribeProducers, "{ s [ 4 ] }"),
    (ApiKey::DescribeTransactions, "[ s ]"),
    (ApiKey::ConsumerGroupHeartbeat, "s s 4 s s 4 [ s ] s@1- s { 16 [ 4 ] }"),
    (ApiKey::ConsumerGroupDescribe, "[ s ] 1"),
];
