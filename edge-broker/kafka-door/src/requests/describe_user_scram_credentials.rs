//! DescribeUserScramCredentials, which `kafka-configs` sends whenever it describes a user.

use door::accounts::User;
use kafka_wire::protocol::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult as UserResult,
};
use kafka_wire::protocol::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, ErrorCode,
};

use super::{Client, code, text};
use crate::client::rights::Resource;

/// Kafka's numbers for the mechanisms.
const SCRAM_SHA_256: i8 = 1;
const SCRAM_SHA_512: i8 = 2;

pub async fn answer(
    client: &Client,
    _: i16,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let allowed = client.check(Resource::Cluster);
    // A client that has not logged in must not learn which users there are.
    let users = match client.access.as_ref().and_then(|access| access.user()) {
        Some(_) => client.door.accounts.tables().users,
        None => Default::default(),
    };
    let named = request.users.unwrap_or_default();
    let results = match allowed {
        Err(_) => Vec::new(),
        Ok(()) if named.is_empty() => {
            let all = users.iter().map(|(name, user)| result(name, Some(user)));
            all.filter(|it| it.error_code == 0).collect()
        }
        Ok(()) => {
            let names = named.iter().map(|it| it.name.as_str());
            let results = names.map(|name| result(name, users.get(name).map(|user| &**user)));
            results.collect()
        }
    };
    DescribeUserScramCredentialsResponse {
        error_code: code(&allowed),
        results,
        ..Default::default()
    }
}

fn result(name: &str, user: Option<&User>) -> UserResult {
    let verifiers = user.map(|it| {
        [
            (SCRAM_SHA_256, &it.scram),
            (SCRAM_SHA_512, &it.scram_sha512),
        ]
    });
    let infos = verifiers
        .into_iter()
        .flatten()
        .filter_map(|(mechanism, verifier)| {
            Some(CredentialInfo {
                mechanism,
                iterations: verifier.as_ref()?.iterations.get().cast_signed(),
                ..Default::default()
            })
        });
    let credential_infos: Vec<_> = infos.collect();
    let found = credential_infos
        .first()
        .ok_or(ErrorCode::RESOURCE_NOT_FOUND);
    UserResult {
        user: text(name),
        error_code: code(&found),
        credential_infos,
        ..Default::default()
    }
}
