//! Creates topics at central, with the settings needed for it to accept their records.
//!
//! A dry run shows which settings a topic would inherit from the cluster's defaults. Only defaults
//! that would reject records are overridden, so more generous ones stay.

use std::collections::BTreeMap;

use kafka_wire::protocol::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse, ErrorCode,
};
use uplink::ConnectError;

use crate::{
    connection::Connection,
    forwarder::{
        outcome::{INVALID_CONFIG, INVALID_REQUEST, POLICY_VIOLATION},
        types::{Accepts, BATCH_BYTES_DEFAULT, CreateAnswer, NewTopic},
    },
};

const VERSION_MAX: i16 = 7;
const TIMEOUT_MS: i32 = 20_000;
/// Selects the cluster's default replication factor. Supported from Kafka 2.4 on.
const DEFAULT_REPLICATION: i16 = -1;
/// From this version on, the response includes the settings of each topic.
const VERSION_WITH_SETTINGS: i16 = 5;

/// Settings of a topic by their names.
type Settings = BTreeMap<String, String>;

/// The smaller sizes to ask for if central refuses the larger ones, by topic and setting.
type SecondChoices = BTreeMap<(String, String), CreatableTopicConfig>;

/// Creates the topics. `brokers` is the size of the cluster.
pub(super) async fn create(
    connection: &mut Connection,
    topics: &[NewTopic],
    brokers: usize,
) -> Result<Vec<CreateAnswer>, ConnectError> {
    let version = connection.version::<CreateTopicsRequest>(VERSION_MAX)?;
    let mut defaults = BTreeMap::new();
    if version >= VERSION_WITH_SETTINGS && topics.iter().any(|topic| topic.accepts.is_some()) {
        defaults = settings_in(dry_run(connection, version, topics, brokers).await?);
    }
    let mut wanted = Vec::new();
    let mut second_choices = SecondChoices::new();
    for topic in topics {
        let defaults = defaults.remove(&topic.name).unwrap_or_default();
        let mut optional = overrides(topic, &defaults, |it| it.grown_bytes);
        for setting in overrides(topic, &defaults, |it| it.bytes) {
            if !optional.contains(&setting) {
                second_choices.insert((topic.name.clone(), setting.0.to_owned()), config(setting));
            }
        }
        optional.extend(topic.settings.iter().map(|it| (it.0, it.1.to_owned())));
        let mut creatable = base_topic(topic, replication(topic, version, brokers));
        let mandatory = creatable.configs.len();
        creatable.configs.extend(optional.into_iter().map(config));
        wanted.push((creatable, mandatory));
    }
    let all = wanted.iter().map(|it| it.0.clone()).collect();
    let mut answers = answers_in(call(connection, version, all, false).await?);
    wanted.retain(|(topic, mandatory)| {
        topic.configs.len() > *mandatory && refusal(&answers, topic).is_some()
    });
    if !wanted.is_empty() {
        answers.retain(|it| !wanted.iter().any(|one| one.0.name.as_str() == it.name));
        let allowed = without_refused(connection, version, wanted, second_choices).await?;
        answers.extend(answers_in(call(connection, version, allowed, false).await?));
    }
    Ok(answers)
}

/// Checks whether central would create the topics. Returns an empty list if it does not support
/// CreateTopics.
pub(crate) async fn validate(
    connection: &mut Connection,
    topics: &[NewTopic],
    brokers: usize,
) -> Result<Vec<CreateAnswer>, ConnectError> {
    let Some(version) = connection.versions.pick::<CreateTopicsRequest>(VERSION_MAX) else {
        return Ok(Vec::new());
    };
    Ok(answers_in(
        dry_run(connection, version, topics, brokers).await?,
    ))
}

async fn dry_run(
    connection: &mut Connection,
    version: i16,
    topics: &[NewTopic],
    brokers: usize,
) -> Result<CreateTopicsResponse, ConnectError> {
    let base_topic = |topic| base_topic(topic, replication(topic, version, brokers));
    call(
        connection,
        version,
        topics.iter().map(base_topic).collect(),
        true,
    )
    .await
}

/// Removes the optional settings that central refuses, testing one at a time in dry runs. Each
/// topic is paired with the number of its leading settings that are mandatory.
async fn without_refused(
    connection: &mut Connection,
    version: i16,
    mut topics: Vec<(CreatableTopic, usize)>,
    mut second_choices: SecondChoices,
) -> Result<Vec<CreatableTopic>, ConnectError> {
    loop {
        let mut trials = Vec::new();
        for (topic, accepted) in topics.iter().filter(|it| it.0.configs.len() > it.1) {
            let mut trial = topic.clone();
            trial.configs.truncate(accepted + 1);
            trials.push(trial);
        }
        if trials.is_empty() {
            return Ok(topics.into_iter().map(|it| it.0).collect());
        }
        let answers = answers_in(call(connection, version, trials, true).await?);
        for (topic, accepted) in topics.iter_mut().filter(|it| it.0.configs.len() > it.1) {
            let Some(answer) = refusal(&answers, topic) else {
                *accepted += 1;
                continue;
            };
            let refused = (
                answer.name.clone(),
                topic.configs[*accepted].name.to_string(),
            );
            if let Some(smaller) = second_choices.remove(&refused) {
                topic.configs[*accepted] = smaller;
                continue;
            }
            log::warn!(
                "central refuses the setting {} for {}: {} ({}); the cluster's default applies",
                topic.configs.remove(*accepted).name.as_str(),
                answer.name,
                ErrorCode(answer.error_code),
                answer.error_message.as_deref().unwrap_or("no reason given"),
            );
        }
    }
}

/// Returns the result for a topic if it is an error that the topic's settings may have caused.
fn refusal<'a>(answers: &'a [CreateAnswer], topic: &CreatableTopic) -> Option<&'a CreateAnswer> {
    let answer = answers.iter().find(|it| it.name == topic.name.as_str());
    answer.filter(|it| [INVALID_CONFIG, INVALID_REQUEST, POLICY_VIOLATION].contains(&it.error_code))
}

async fn call(
    connection: &mut Connection,
    version: i16,
    topics: Vec<CreatableTopic>,
    is_dry_run: bool,
) -> Result<CreateTopicsResponse, ConnectError> {
    let request = CreateTopicsRequest::default()
        .with_topics(topics)
        .with_timeout_ms(TIMEOUT_MS)
        .with_validate_only(is_dry_run);
    let answer = connection.call(version, &request).await?;
    connection.throttled(answer.throttle_time_ms);
    Ok(answer)
}

fn answers_in(answer: CreateTopicsResponse) -> Vec<CreateAnswer> {
    let results = answer.topics.into_iter().map(|topic| CreateAnswer {
        name: topic.name.to_string(),
        error_code: topic.error_code,
        error_message: topic.error_message.map(|text| text.to_string()),
    });
    results.collect()
}

/// The settings of each topic. They are missing if the user lacks DescribeConfigs.
fn settings_in(answer: CreateTopicsResponse) -> BTreeMap<String, Settings> {
    let topics = answer.topics.into_iter().map(|topic| {
        let configs = topic.configs.into_iter().flatten();
        let settings = configs.filter_map(|it| Some((it.name.to_string(), it.value?.to_string())));
        (topic.name.to_string(), settings.collect())
    });
    topics.collect()
}

fn replication(topic: &NewTopic, version: i16, brokers: usize) -> i16 {
    match topic.copies {
        Some(copies) => copies.min(brokers.max(1) as i16),
        None if version >= 4 => DEFAULT_REPLICATION,
        // Before version 4 the cluster's default cannot be asked for.
        None => brokers.clamp(1, 3) as i16,
    }
}

/// Builds a topic with the cluster's defaults, except that a locally compacted topic is also
/// compacted at central.
fn base_topic(topic: &NewTopic, replication: i16) -> CreatableTopic {
    let policy = Some(topic.cleanup_policy).filter(|policy| policy.compacts());
    let policy = policy.map(|policy| config(("cleanup.policy", policy.to_string())));
    CreatableTopic::default()
        .with_name(topic.name.clone().into())
        .with_num_partitions(topic.partitions as i32)
        .with_replication_factor(replication)
        .with_configs(policy.into_iter().collect())
}

fn config((name, value): (&str, String)) -> CreatableTopicConfig {
    CreatableTopicConfig::default()
        .with_name(name.to_owned().into())
        .with_value(Some(value.into()))
}

/// Returns overrides for the defaults that would reject records which the local topic accepts.
/// `size` chooses between the topic's present size limit and the one that it can grow to.
fn overrides(
    topic: &NewTopic,
    defaults: &Settings,
    size: fn(Accepts) -> i64,
) -> Vec<(&'static str, String)> {
    let Some(accepts) = topic.accepts else {
        return Vec::new();
    };
    let bytes = size(accepts);
    let ahead_ms = accepts.ahead_ms;
    let reported = |key: &str| defaults.get(key).and_then(|text| text.parse::<i64>().ok());
    // Each entry has the key, the required value, and the value assumed if central reports none. A
    // backlog can be arbitrarily old, so past timestamps must not be limited at all.
    let needs = [
        ("max.message.bytes", bytes, BATCH_BYTES_DEFAULT as i64),
        ("segment.bytes", bytes, i64::MAX),
        ("message.timestamp.before.max.ms", i64::MAX, i64::MAX),
        ("message.timestamp.difference.max.ms", i64::MAX, i64::MAX),
        ("message.timestamp.after.max.ms", ahead_ms.unwrap_or(0), 0),
    ];
    let raised = needs
        .into_iter()
        .filter(|&(key, needed, assumed)| reported(key).unwrap_or(assumed) < needed)
        .map(|(key, needed, _)| (key, needed.to_string()));
    // A compacted topic refuses records without a key.
    let policy = defaults.get("cleanup.policy");
    let compacts = policy.is_some_and(|it| it.contains("compact"));
    let policy = (compacts && !topic.cleanup_policy.compacts()).then(|| "delete".to_owned());
    raised
        .chain(policy.map(|it| ("cleanup.policy", it)))
        .collect()
}

#[cfg(test)]
mod tests {
    use edge_site::CleanupPolicy;

    use super::*;

    fn topic(cleanup_policy: CleanupPolicy, bytes: i64, ahead_ms: Option<i64>) -> NewTopic {
        NewTopic {
            name: "states".into(),
            partitions: 3,
            cleanup_policy,
            accepts: Some(Accepts {
                bytes,
                grown_bytes: bytes,
                ahead_ms,
            }),
            copies: None,
            settings: &[],
        }
    }

    fn overridden(topic: &NewTopic, defaults: &[(&str, &str)]) -> String {
        let defaults = defaults.iter().map(|(k, v)| ((*k).into(), (*v).into()));
        let all = overrides(topic, &defaults.collect(), |it| it.bytes).into_iter();
        let all: Vec<_> = all.map(|(key, value)| format!("{key}={value}")).collect();
        all.join(" ")
    }

    /// A null value must delete its key at central, as it does locally.
    #[test]
    fn a_topic_that_is_compacted_here_is_created_compacted() {
        let policy = |policy| {
            let mut configs = base_topic(&topic(policy, 1, None), 1).configs;
            Some(configs.pop()?.value?.to_string())
        };
        assert_eq!(policy(CleanupPolicy::Compact).unwrap(), "compact");
        let both = policy(CleanupPolicy::CompactDelete);
        assert_eq!(both.unwrap(), "compact,delete");
        assert_eq!(policy(CleanupPolicy::Delete), None);
    }

    #[test]
    fn local_limits_raise_those_at_central_but_never_lower_them() {
        let usual = topic(CleanupPolicy::Delete, 1_048_588, None);
        assert_eq!(overridden(&usual, &[]), "");
        let raised = topic(CleanupPolicy::Delete, 4_000_000, Some(86_400_000));
        assert_eq!(
            overridden(&raised, &[]),
            "max.message.bytes=4000000 message.timestamp.after.max.ms=86400000"
        );
        let generous = [
            ("max.message.bytes", "8000000"),
            ("message.timestamp.after.max.ms", "9223372036854775807"),
        ];
        assert_eq!(overridden(&raised, &generous), "");
    }

    #[test]
    fn strict_defaults_of_the_cluster_are_overridden() {
        let strict = [
            ("max.message.bytes", "100000"),
            ("cleanup.policy", "compact"),
            ("message.timestamp.before.max.ms", "3600000"),
            // This default stays, so central rejects timestamps from a fast clock until they are
            // corrected.
            ("message.timestamp.after.max.ms", "3600000"),
        ];
        assert_eq!(
            overridden(&topic(CleanupPolicy::Delete, 1_048_588, None), &strict),
            "max.message.bytes=1048588 message.timestamp.before.max.ms=9223372036854775807 \
             cleanup.policy=delete"
        );
    }
}
