//! Metadata, the creation of topics, and their configuration.

use kafka_wire::protocol::*;

use super::Door;
use test_support::raw_kafka::topics::*;
use test_support::raw_kafka::{Client, TIMEOUT, text};
use test_support::{assert_contains_all, wait_until};

/// One operation on a key of `t`: 0 sets, 1 deletes, 2 appends, 3 subtracts.
pub fn altering(key: &str, operation: i8, value: &str) -> IncrementalAlterConfigsRequest {
    use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let config = AlterableConfig::default()
        .with_name(text(key))
        .with_config_operation(operation)
        .with_value(Some(text(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text("t"))
        .with_configs(vec![config]);
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}

/// The whole configuration of `t`, as older tools send it.
pub fn replacing(key: &str, value: &str) -> AlterConfigsRequest {
    use alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let config = AlterableConfig::default()
        .with_name(text(key))
        .with_value(Some(text(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text("t"))
        .with_configs(vec![config]);
    AlterConfigsRequest::default().with_resources(vec![resource])
}

fn alter(client: &mut Client, key: &str, operation: i8, value: &str) -> ErrorCode {
    ErrorCode(client.ask(1, &altering(key, operation, value)).responses[0].error_code)
}

/// Value and source of a key of `t`; source 1 is the topic itself.
fn config(client: &mut Client, key: &str) -> (String, i8) {
    let configs = client.ask(4, &configs_of("t")).results.remove(0).configs;
    let found = configs
        .iter()
        .find(|config| config.name.as_str() == key)
        .expect(key);
    (
        found.value.clone().unwrap().to_string(),
        found.config_source,
    )
}

fn exists(client: &mut Client, topic: &str) -> bool {
    let request = metadata_of(topic).with_allow_auto_topic_creation(false);
    match ErrorCode(client.ask(12, &request).topics[0].error_code) {
        ErrorCode::NONE => true,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => false,
        other => panic!("{other}"),
    }
}

#[test]
fn an_empty_list_means_all_topics_only_in_metadata_0() {
    let (_door, mut client) = Door::open();
    let mut lists_t = |version, topics| {
        let answer = client.ask(version, &MetadataRequest::default().with_topics(topics));
        answer
            .topics
            .iter()
            .any(|topic| topic.name == Some(text("t")))
    };
    assert!(lists_t(0, Some(Vec::new())) && lists_t(1, None));
    assert!(!lists_t(1, Some(Vec::new())));
}

#[test]
fn the_broker_is_the_address_that_was_reached_and_ids_outlive_a_kill() {
    let (door, mut client) = Door::open();
    let before = client.ask(12, &metadata_of("t"));
    let broker = &before.brokers[0];
    let reached = door.gateway.kafka_address();
    assert_eq!(
        (broker.host.to_string(), broker.port),
        (reached.ip().to_string(), reached.port().into())
    );
    assert_eq!(before.controller_id, broker.node_id);
    assert_eq!(before.topics[0].partitions[0].leader_id, broker.node_id);
    assert_eq!(before.cluster_id.as_ref().map(KafkaString::len), Some(22));
    assert_ne!(door.topic_id, KafkaUuid::ZERO);
    let (door, mut client) = door.killed_and_started();
    let after = client.ask(12, &metadata_of("t"));
    assert_eq!(
        (after.cluster_id, after.topics[0].topic_id),
        (before.cluster_id, door.topic_id)
    );
}

#[test]
fn a_topic_that_is_made_again_has_another_id_and_no_records() {
    let (door, mut client) = Door::open();
    client.produce("t", &batch(&["v"])).unwrap();
    assert_eq!(client.ask(5, &deleting("t")).responses[0].error_code, 0);
    assert_ne!(client.create("t", 1, &[]), door.topic_id);
    assert_eq!(client.listed(&offset_at("t", -1)).0, 0);
    let mut by_old_id = fetching("t", 0);
    by_old_id.topics[0].topic_id = door.topic_id;
    let code = client.ask(13, &by_old_id).responses[0].partitions[0].error_code;
    assert_eq!(ErrorCode(code), ErrorCode::UNKNOWN_TOPIC_ID);
}

#[test]
fn metadata_creates_a_topic_only_if_the_client_allows_it() {
    let (_door, mut client) = Door::open();
    assert!(!exists(&mut client, "auto") && !exists(&mut client, "auto"));
    let first = ErrorCode(client.ask(12, &metadata_of("auto")).topics[0].error_code);
    assert!(
        [ErrorCode::NONE, ErrorCode::LEADER_NOT_AVAILABLE].contains(&first),
        "{first}"
    );
    wait_until("the topic", TIMEOUT, || exists(&mut client, "auto"));
    let invalid = client.ask(12, &metadata_of("a/b")).topics[0].error_code;
    assert_eq!(ErrorCode(invalid), ErrorCode::INVALID_TOPIC_EXCEPTION);
}

#[test]
fn create_topics_refuses_with_kafkas_codes() {
    let (_door, mut client) = Door::open();
    let plain = |name: &str| new_topic(name, 1, &[]);
    let cases = [
        (vec![plain("t")], ErrorCode::TOPIC_ALREADY_EXISTS),
        (
            vec![plain("twice"), plain("twice")],
            ErrorCode::INVALID_REQUEST,
        ),
        (vec![plain("..")], ErrorCode::INVALID_TOPIC_EXCEPTION),
        (
            vec![plain(&"n".repeat(250))],
            ErrorCode::INVALID_TOPIC_EXCEPTION,
        ),
        (vec![new_topic("a", 0, &[])], ErrorCode::INVALID_PARTITIONS),
        (
            vec![plain("b").with_replication_factor(0)],
            ErrorCode::INVALID_REPLICATION_FACTOR,
        ),
        (
            vec![new_topic("c", 1, &[("no.such", "1")])],
            ErrorCode::INVALID_CONFIG,
        ),
        (
            vec![new_topic("d", 1, &[("retention.ms", "x")])],
            ErrorCode::INVALID_CONFIG,
        ),
        // KafkaJS sends -1 for "the default" in versions that do not have it yet.
        (vec![new_topic("e", -1, &[])], ErrorCode::NONE),
        (vec![plain("f").with_replication_factor(3)], ErrorCode::NONE),
    ];
    for (topics, code) in cases {
        let answer = &client.ask(3, &creating(topics)).topics[0];
        assert_eq!(ErrorCode(answer.error_code), code, "{answer:?}");
    }
}

#[test]
fn validate_only_answers_in_full_and_changes_nothing() {
    let (_door, mut client) = Door::open();
    let request = creating(vec![new_topic("dry", 3, &[])]).with_validate_only(true);
    let answer = client.ask(5, &request).topics.remove(0);
    assert_eq!((answer.error_code, answer.num_partitions), (0, 3));
    assert!(answer.configs.is_some_and(|configs| !configs.is_empty()));
    assert!(!exists(&mut client, "dry"));
    client.ask(
        1,
        &altering("retention.ms", 0, "9000").with_validate_only(true),
    );
    assert_ne!(config(&mut client, "retention.ms").1, 1);
}

#[test]
fn partitions_can_only_become_more() {
    let (_door, mut client) = Door::open();
    let mut grow = |count| {
        let topic = create_partitions_request::CreatePartitionsTopic::default()
            .with_name(text("t"))
            .with_count(count)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(9000);
        ErrorCode(client.ask(3, &request).results[0].error_code)
    };
    assert_eq!(
        [3, 3, 2].map(&mut grow),
        [
            ErrorCode::NONE,
            ErrorCode::INVALID_PARTITIONS,
            ErrorCode::INVALID_PARTITIONS
        ]
    );
    assert_eq!(
        client.ask(12, &metadata_of("t")).topics[0].partitions.len(),
        3
    );
}

/// Tools read the configuration, change one key and write all of it back.
#[test]
fn every_described_key_has_a_type_and_a_sentence_and_can_be_written_back() {
    let (_door, mut client) = Door::open();
    let request = configs_of("t").with_include_documentation(true);
    let configs = client.ask(4, &request).results.remove(0).configs;
    for key in [
        "cleanup.policy",
        "retention.bytes",
        "segment.bytes",
        "min.insync.replicas",
    ] {
        assert!(
            configs.iter().any(|config| config.name.as_str() == key),
            "{key}"
        );
    }
    for config in configs.iter().filter(|config| !config.read_only) {
        assert!(
            config.config_type > 0 && config.config_source > 1,
            "{config:?}"
        );
        assert!(
            config
                .documentation
                .as_ref()
                .is_some_and(|text| !text.is_empty())
        );
        let value = config.value.clone().unwrap_or_default();
        let code = alter(&mut client, config.name.as_str(), 0, value.as_str());
        assert_eq!(code, ErrorCode::NONE, "{config:?}");
    }
}

#[test]
fn a_list_is_appended_to_and_subtracted_from() {
    let (_door, mut client) = Door::open();
    let key = "cleanup.policy";
    assert_eq!(alter(&mut client, key, 2, "compact"), ErrorCode::NONE);
    let both = config(&mut client, key).0;
    assert_contains_all(&both, &["compact", "delete"]);
    assert_eq!(alter(&mut client, key, 3, "delete"), ErrorCode::NONE);
    assert_eq!(config(&mut client, key), ("compact".to_owned(), 1));
    assert_eq!(alter(&mut client, key, 1, ""), ErrorCode::NONE);
    assert_eq!(config(&mut client, key).0, "delete");
    assert_eq!(
        alter(&mut client, "retention.ms", 2, "1"),
        ErrorCode::INVALID_CONFIG
    );
    assert_eq!(
        alter(&mut client, key, 0, "shred"),
        ErrorCode::INVALID_CONFIG
    );
}

#[test]
fn the_old_alter_configs_replaces_all_keys() {
    let (_door, mut client) = Door::open();
    let default = config(&mut client, "retention.ms");
    assert_eq!(
        alter(&mut client, "retention.ms", 0, "9000"),
        ErrorCode::NONE
    );
    assert_eq!(
        client.ask(1, &replacing("segment.ms", "8000")).responses[0].error_code,
        0
    );
    assert_eq!(config(&mut client, "segment.ms"), ("8000".to_owned(), 1));
    assert_eq!(config(&mut client, "retention.ms"), default);
}

#[test]
fn kafkas_internal_topics_are_not_created_and_take_no_records() {
    let (_door, mut client) = Door::open();
    let invalid = ErrorCode::INVALID_TOPIC_EXCEPTION;
    for name in ["__consumer_offsets", "__transaction_state"] {
        let request = metadata_of(name).with_allow_auto_topic_creation(true);
        assert_eq!(client.ask(12, &request).topics[0].error_code, invalid.0);
        let request = creating(vec![new_topic(name, 1, &[])]);
        assert_eq!(client.ask(7, &request).topics[0].error_code, invalid.0);
        assert_eq!(client.produce(name, &batch(&["v"])), Err(invalid));
        assert!(!exists(&mut client, name));
    }
    client.create("__debezium-heartbeat.plant", 1, &[]);
}

/// MirrorMaker 2 leaves out the settings that are read-only or come from the broker's file.
#[test]
fn mirror_maker_finds_no_setting_to_copy_that_kafka_does_not_know() {
    let (_door, mut client) = Door::open();
    for (key, value) in [("edge.priority", "high"), ("retention.ms", "9000")] {
        assert_eq!(alter(&mut client, key, 0, value), ErrorCode::NONE);
        assert_eq!(config(&mut client, key), (value.to_owned(), 1));
    }
    let mut copied = client.ask(4, &configs_of("t")).results.remove(0).configs;
    copied.retain(|one| !one.read_only && one.config_source != 4);
    let names: Vec<&str> = copied.iter().map(|one| one.name.as_str()).collect();
    assert!(names.contains(&"retention.ms"));
    assert!(!names.iter().any(|it| it.starts_with("edge.")), "{names:?}");
}

#[test]
fn topics_that_metadata_creates_stay_within_the_limit_of_partitions() {
    let setup = test_support::gateway::Setup::fresh();
    let gateway = setup.config("[topics]\npartitions = 990").start();
    let mut client = gateway.kafka();
    let mut create = |name: &str| {
        let request = metadata_of(name).with_allow_auto_topic_creation(true);
        test_support::eventually("a final answer", TIMEOUT, || {
            let code = ErrorCode(client.ask(9, &request).topics[0].error_code);
            (code != ErrorCode::LEADER_NOT_AVAILABLE).then_some(code)
        })
    };
    // The topic mqtt is the tenth.
    for number in 0..9 {
        assert_eq!(create(&format!("t{number}")), ErrorCode(0));
    }
    assert_eq!(create("more"), ErrorCode::POLICY_VIOLATION);
    assert_eq!(create("t0"), ErrorCode(0));
    gateway.refusal(&["topic", "describe", "more"]);
}

#[test]
fn clients_that_leave_without_an_answer_stay_within_the_limit_of_partitions() {
    let gateway = test_support::gateway::Setup::fresh().start();
    // The gateway finds each request together with the end of its connection.
    gateway.signal(rustix::process::Signal::STOP);
    for number in 0..40 {
        let topic = new_topic(&format!("t{number}"), 1000, &[]);
        gateway.kafka().send(4, &creating(vec![topic]));
    }
    gateway.signal(rustix::process::Signal::CONT);
    let partitions = || {
        let status = gateway.status();
        let topics = status["topics"].as_array().unwrap().iter();
        let counts = topics.map(|it| it["partitions"].as_array().unwrap().len());
        counts.sum::<usize>()
    };
    wait_until("topics are created", TIMEOUT, || partitions() > 1000);
    // This is committed behind all that was asked for before.
    gateway.command("topic create last --partitions 1");
    assert!(partitions() <= 10_000, "{}", partitions());
}

#[test]
fn a_reassignment_is_offered_and_refused_in_words() {
    let (_door, mut client) = Door::open();
    let offered = client.ask(0, &ApiVersionsRequest::default()).api_keys;
    assert!(offered.iter().any(|api| api.api_key == 45));
    let topic = alter_partition_reassignments_request::ReassignableTopic::default()
        .with_name(text("t"))
        .with_partitions(vec![Default::default()]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    let answer = client.ask(0, &request);
    assert_eq!(
        answer.responses[0].partitions[0].error_code,
        answer.error_code
    );
    assert_eq!(answer.error_code, ErrorCode::INVALID_REPLICA_ASSIGNMENT.0);
    let words = ["each gateway", "replication factor to 1"];
    assert_contains_all(answer.error_message.unwrap().as_str(), &words);
}
