//! ApiVersions: lists the supported requests and their versions.

use bytes::BytesMut;
use kafka_wire::protocol::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, ErrorCode, KafkaString, response_frame,
};

use super::{APIS, Client, Closed};

/// Substrings that identify the Java client, franz-go, and librdkafka with its wrappers. These can
/// return to their bootstrap servers, so they need no list of the other gateways.
const FAIL_OVER_THEMSELVES: [&str; 4] = ["apache-kafka-java", "kgo", "rdkafka", "confluent-kafka"];

pub async fn answer(
    client: &mut Client,
    version: i16,
    request: ApiVersionsRequest,
) -> ApiVersionsResponse {
    let library = request.client_software_name.as_str();
    client.fails_over_itself = FAIL_OVER_THEMSELVES
        .iter()
        .any(|name| library.contains(name));
    let names = [
        request.client_software_name,
        request.client_software_version,
    ];
    match version < 3 || names.iter().all(is_name) {
        true => table(ErrorCode::NONE),
        false => ApiVersionsResponse::default().with_error_code(ErrorCode::INVALID_REQUEST.0),
    }
}

/// Answers an unsupported version of ApiVersions. The response uses version 0, which every client
/// can read (KIP-511).
pub(super) fn too_new(correlation_id: i32) -> Result<BytesMut, Closed> {
    let response = table(ErrorCode::UNSUPPORTED_VERSION);
    Ok(response_frame::<ApiVersionsRequest>(
        0,
        correlation_id,
        &response,
    )?)
}

fn table(code: ErrorCode) -> ApiVersionsResponse {
    let rows = APIS.iter().map(|api| ApiVersion {
        api_key: api.key as i16,
        min_version: *api.versions.start(),
        max_version: *api.versions.end(),
        ..Default::default()
    });
    ApiVersionsResponse {
        error_code: code.0,
        api_keys: rows.collect(),
        ..Default::default()
    }
}

/// Whether a software name or version is valid. It may have letters and digits, with `-` and `.`
/// between them.
fn is_name(name: &KafkaString) -> bool {
    let name = name.as_bytes();
    let is_legal = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    let ends = [name.first(), name.last()];
    name.iter().all(is_legal)
        && ends
            .iter()
            .all(|end| end.is_some_and(u8::is_ascii_alphanumeric))
}
