//! DescribeClientQuotas and AlterClientQuotas: the byte rates of `edge-broker user set`.
//!
//! Kafka's default user is the group `default`, and its user `ANONYMOUS` the group `anonymous`.

use door::accounts::{ANONYMOUS, DEFAULT};
use door::quota::{Holder, Limit, Quota, QuotaChange};
use kafka_wire::protocol::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, ErrorCode, KafkaString, alter_client_quotas_request as asked,
    alter_client_quotas_response as altered, describe_client_quotas_response as described,
};

use super::{Client, text};
use crate::client::rights::Resource;
use crate::error::ApiError;

const USER: &str = "user";
const KAFKA_ANONYMOUS: &str = "ANONYMOUS";

const KEYS: [(&str, Limit); 2] = [
    ("producer_byte_rate", Limit::PublishBytesPerS),
    ("consumer_byte_rate", Limit::FetchBytesPerS),
];

/// The rate that means unlimited in Kafka, which does not accept 0.
const UNLIMITED: f64 = i64::MAX as f64;

/// The ways in which a filter matches a name.
const EXACT: i8 = 0;
const DEFAULT_ENTITY: i8 = 1;
const ANY_NAME: i8 = 2;

fn invalid(message: impl std::fmt::Display) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

/// The Kafka entity name for a quota holder. It is `Some(None)` for the default user, and `None`
/// for a group that has no Kafka equivalent.
fn entity_name(holder: Holder<'_>) -> Option<Option<&str>> {
    match holder {
        Holder::User(name) => Some(Some(name)),
        Holder::Group(ANONYMOUS) => Some(Some(KAFKA_ANONYMOUS)),
        Holder::Group(DEFAULT) => Some(None),
        Holder::Group(_) => None,
    }
}

pub async fn describe(
    client: &Client,
    _: i16,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let found = find(client, &request);
    let entries = found.as_ref().ok().cloned();
    let (error_code, error_message) = ApiError::of(found);
    DescribeClientQuotasResponse {
        error_code,
        error_message,
        entries,
        ..Default::default()
    }
}

fn find(
    client: &Client,
    request: &DescribeClientQuotasRequest,
) -> Result<Vec<described::EntryData>, ApiError> {
    client.check(Resource::Cluster)?;
    let (match_type, wanted) = match request.components.as_slice() {
        [] if !request.strict => (ANY_NAME, None),
        [only] if only.entity_type.as_str() == USER => (only.match_type, only.r#match.as_ref()),
        // Client ids and addresses never have quotas, so an empty result is correct.
        _ => return Ok(Vec::new()),
    };
    let wanted = wanted.map(KafkaString::as_str);
    let is_wanted = match (match_type, wanted) {
        (EXACT, Some(_)) | (DEFAULT_ENTITY, None) => |name, wanted| name == wanted,
        (ANY_NAME, None) => |_: Option<&str>, _: Option<&str>| true,
        _ => return Err(invalid("the filter's match type does not go with its name")),
    };
    let quotas = client.door.accounts.tables().quotas;
    let entries = quotas.iter().filter_map(|(key, quota)| {
        let name = entity_name(Holder::parse(key)?).filter(|name| is_wanted(*name, wanted))?;
        Some(entry(name, **quota)).filter(|entry| !entry.values.is_empty())
    });
    Ok(entries.collect())
}

fn entry(name: Option<&str>, quota: Quota) -> described::EntryData {
    let entity = described::EntityData {
        entity_type: text(USER),
        entity_name: name.map(text),
        ..Default::default()
    };
    let values = KEYS.iter().filter_map(|(key, limit)| {
        let rate = quota.get(*limit)?;
        Some(described::ValueData {
            key: text(key),
            value: if rate == 0 { UNLIMITED } else { rate as f64 },
            ..Default::default()
        })
    });
    described::EntryData {
        entity: vec![entity],
        values: values.collect(),
        ..Default::default()
    }
}

pub async fn alter(
    client: &Client,
    _: i16,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let mut response = AlterClientQuotasResponse::default();
    for entry in request.entries {
        let outcome = alter_one(client, &entry, request.validate_only).await;
        let (error_code, error_message) = ApiError::of(outcome);
        let entity = entry.entity.into_iter().map(|it| altered::EntityData {
            entity_type: it.entity_type,
            entity_name: it.entity_name,
            ..Default::default()
        });
        response.entries.push(altered::EntryData {
            error_code,
            error_message,
            entity: entity.collect(),
            ..Default::default()
        });
    }
    response
}

async fn alter_one(
    client: &Client,
    entry: &asked::EntryData,
    validate_only: bool,
) -> Result<(), ApiError> {
    client.check(Resource::Cluster)?;
    let holder = match entry.entity.as_slice() {
        [only] if only.entity_type.as_str() == USER => {
            match only.entity_name.as_ref().map(KafkaString::as_str) {
                None => Holder::Group(DEFAULT),
                Some(KAFKA_ANONYMOUS) => Holder::Group(ANONYMOUS),
                Some(name) => Holder::User(name),
            }
        }
        _ => {
            return Err(invalid(
                "only users have quotas here: use --entity-type users alone",
            ));
        }
    };
    let change = entry.ops.iter().map(change_of);
    let change = change.collect::<Result<QuotaChange, _>>()?;
    if let Holder::User(name) = holder
        && change.iter().any(|(_, value)| value.is_some())
        && !client.door.accounts.tables().has_user(name)
    {
        return Err(invalid(format_args!(
            "there is no user {name:.64?}: add it first, by edge-broker user add"
        )));
    }
    if validate_only {
        return Ok(());
    }
    let stored = (client.door.config.get().set_quota)(holder.key(), change);
    (stored.await).map_err(|why| ApiError::new(ErrorCode::KAFKA_STORAGE_ERROR, why))
}

fn change_of(op: &asked::OpData) -> Result<(Limit, Option<u64>), ApiError> {
    let name = op.key.as_str();
    let Some(&(_, limit)) = KEYS.iter().find(|(key, _)| *key == name) else {
        return Err(invalid(format_args!(
            "a quota has only producer_byte_rate and consumer_byte_rate here: {name:.64?}"
        )));
    };
    let rate = op.value as u64;
    match op.value {
        _ if op.remove => Ok((limit, None)),
        UNLIMITED => Ok((limit, Some(0))),
        value if value == rate as f64 && (1..=limit.value_max()).contains(&rate) => {
            Ok((limit, Some(rate)))
        }
        value => Err(invalid(format_args!(
            "{name} is a whole number from 1 to {}: {value}",
            limit.value_max()
        ))),
    }
}
