//! DescribeAcls, CreateAcls and DeleteAcls, which are always refused because rights are managed
//! with `edge-broker user`.

use kafka_wire::protocol::create_acls_response::AclCreationResult;
use kafka_wire::protocol::delete_acls_response::DeleteAclsFilterResult;
use kafka_wire::protocol::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse, ErrorCode,
};

use super::{Client, text};

const CODE: i16 = ErrorCode::SECURITY_DISABLED.0;
const MESSAGE: &str = "rights are set on the gateway: edge-broker user set";

pub async fn describe(_: &Client, _: i16, _: DescribeAclsRequest) -> DescribeAclsResponse {
    let response = DescribeAclsResponse::default().with_error_code(CODE);
    response.with_error_message(Some(text(MESSAGE)))
}

pub async fn create(_: &Client, _: i16, request: CreateAclsRequest) -> CreateAclsResponse {
    let result = AclCreationResult::default().with_error_code(CODE);
    let result = result.with_error_message(Some(text(MESSAGE)));
    CreateAclsResponse::default().with_results(vec![result; request.creations.len()])
}

pub async fn delete(_: &Client, _: i16, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let result = DeleteAclsFilterResult::default().with_error_code(CODE);
    let result = result.with_error_message(Some(text(MESSAGE)));
    DeleteAclsResponse::default().with_filter_results(vec![result; request.filters.len()])
}
