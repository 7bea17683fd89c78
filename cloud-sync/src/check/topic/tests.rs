//! Topics as central may describe them, and what the user is told.

use edge_site::TopicConfig;

use super::*;

/// A topic with Kafka's defaults, two partitions and every right.
fn usual() -> CentralTopic {
    let settings = [
        ("cleanup.policy", "delete"),
        ("max.message.bytes", "1048588"),
        ("min.insync.replicas", "2"),
        ("retention.ms", "604800000"),
    ];
    CentralTopic {
        partitions: [(0, (1, 3)), (1, (2, 2))].into(),
        replicas: 3,
        operations: Some(0xdf8),
        settings: settings
            .map(|(key, value)| (key.into(), value.into()))
            .into(),
        ..CentralTopic::default()
    }
}

/// The worst step for a local topic with two partitions, as one line.
fn worst(change: impl FnOnce(&mut CentralTopic), creation: Option<ErrorCode>) -> String {
    let (config, label, mut central) = (CentralConfig::default(), Label::central(), usual());
    change(&mut central);
    let grants = Grants {
        address: "k:9092".into(),
        user: Some("o'neil".into()),
        has_certificate: false,
        is_edge_broker: false,
        is_before_3_7: true,
    };
    let local = CheckedTopic::new("t", 2, TopicConfig::default());
    let mut check = TopicCheck::new(&config, &label, &grants, &local, "s.t");
    let creation = creation.map(|code| CreateAnswer {
        name: "s.t".into(),
        error_code: code.0,
        error_message: None,
    });
    check.judge(&central, creation.as_ref());
    let step = check.steps.iter().max_by_key(|it| it.outcome).unwrap();
    format!(
        "{:?}: {}; {}",
        step.outcome,
        step.detail,
        step.fixes.join("; ")
    )
}

#[track_caller]
fn expect(line: &str, outcome: &str, words: &str) {
    assert!(line.starts_with(outcome) && line.contains(words), "{line}");
}

#[test]
fn a_good_topic_is_one_line() {
    let all = "2 partitions, up to 1048588 bytes, kept 7 d, rights Write Read DescribeConfigs";
    expect(&worst(|_| {}, None), "Ok", all);
}

#[test]
fn a_missing_right_comes_with_the_command_that_grants_it() {
    let without =
        |right: Operation| worst(|it| it.operations = Some(0xdf8 ^ 1 << right as i32), None);
    let grant = r#"--add --allow-principal "User:o'neil" --operation Write --topic s.t"#;
    expect(&without(Operation::Write), "Failed", grant);
    expect(
        &without(Operation::Read),
        "Warning",
        "--operation Read --topic",
    );
    expect(
        &worst(|it| it.operations = None, None),
        "Warning",
        "unchecked",
    );
}

#[test]
fn partitions_that_take_nothing_fail() {
    let with = |partition| worst(|it| it.partitions.extend([(1, partition)]), None);
    expect(&with((-1, 0)), "Failed", "partition 1 has no leader");
    expect(&with((2, 1)), "Failed", "1 of 2 replicas");
    let fewer = worst(|it| it.partitions = [(0, (1, 3))].into(), None);
    expect(&fewer, "Failed", "--alter --topic s.t --partitions 2");
    let more = worst(|it| it.partitions.extend([(2, (-1, 0))]), None);
    expect(&more, "Warning", "only to the first 2 partitions");
    expect(&worst(|it| it.replicas = 1, None), "Failed", "before 3.7");
}

#[test]
fn settings_that_lose_messages_are_warnings() {
    let with = |key: &str, value: &str| {
        worst(
            |it| drop(it.settings.insert(key.into(), value.into())),
            None,
        )
    };
    expect(
        &with("max.message.bytes", "1000"),
        "Warning",
        "max.message.bytes=1048588",
    );
    expect(
        &with("retention.ms", "3600000"),
        "Warning",
        "the 1 h that central keeps",
    );
    expect(&with("retention.ms", "-1"), "Ok", "kept for ever");
    expect(
        &with("cleanup.policy", "compact"),
        "Warning",
        "cleanup.policy=delete",
    );
}

#[test]
fn an_absent_topic_passes_only_if_central_would_create_it() {
    let absent = |creation| worst(|it| it.error_code = 3, creation);
    expect(
        &absent(Some(ErrorCode::NONE)),
        "Ok",
        "will be created with 2 partitions",
    );
    let refused = absent(Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    expect(&refused, "Failed", "--operation Create");
    expect(
        &absent(Some(ErrorCode::POLICY_VIOLATION)),
        "Failed",
        "POLICY_VIOLATION",
    );
    expect(
        &absent(None),
        "Failed",
        "--create --topic s.t --partitions 2",
    );
}
