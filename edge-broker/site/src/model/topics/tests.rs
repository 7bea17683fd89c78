//! Names and settings.

use super::*;

#[test]
fn names_are_kafkas() {
    for good in ["a", "a.b_c-D9", "_retained", &"x".repeat(249)] {
        assert_eq!(check_topic_name(good), Ok(()));
    }
    for bad in ["", ".", "..", "a/b", "ä", "a b", &"x".repeat(250)] {
        assert!(check_topic_name(bad).is_err(), "{bad}");
    }
}

#[test]
fn names_that_differ_in_dots_and_underscores_alone_collide() {
    for (one, other) in [("a.b", "a_b"), ("a_b.c", "a.b_c")] {
        assert!(names_collide(one, other) && names_collide(other, one));
    }
    for (one, other) in [
        ("a.b", "a.b"),
        ("a.b", "a-b"),
        ("a_b", "a_b_"),
        ("a_b", "a_c"),
    ] {
        assert!(!names_collide(one, other), "{one} {other}");
    }
}

#[test]
fn settings_go_in_and_out_by_name() {
    let mut config = TopicConfig::default();
    for (name, value) in config.clone().to_map() {
        config.set(name, &value).unwrap();
    }
    assert_eq!(config.to_map(), TopicConfig::default().to_map());
    config.set("retention.ms", "-1").unwrap();
    config.set("edge.priority", "high").unwrap();
    assert_eq!((config.retention_ms, config.priority), (-1, Priority::High));
}

#[test]
fn a_wrong_setting_says_what_is_allowed_and_changes_nothing() {
    let mut config = TopicConfig::default();
    let settings = [("retention.ms", "5"), ("max.message.bytes", "0")];
    let settings = settings.map(|(k, v)| (k.to_owned(), v.to_owned())).into();
    let error = config.set_all(&settings).unwrap_err().to_string();
    assert_eq!(
        error,
        "setting max.message.bytes must be 1024 to 8388608 bytes: \"0\""
    );
    assert_eq!(config, TopicConfig::default());
    let error = config.set("retention", "1").unwrap_err().to_string();
    assert!(error.contains("retention.ms"), "{error}");
}

#[test]
fn kafkas_other_settings_are_checked_kept_and_taken_back() {
    let (mut config, defaults) = (TopicConfig::default(), TopicConfig::default());
    let is_taken_back = |one: &&TopicSetting| one.name != FORWARD_DEFAULT;
    for setting in TOPIC_SETTINGS.iter().filter(is_taken_back) {
        config.set(setting.name, &defaults.get(setting)).unwrap();
        config.reset(setting.name, &defaults).unwrap();
    }
    assert_eq!(config, defaults);
    config.set("delete.retention.ms", " 5").unwrap();
    config.set("cleanup.policy", "delete, compact").unwrap();
    assert_eq!(config.delete_retention_ms(), 5);
    assert_eq!(config.to_map()["cleanup.policy"], "compact,delete");
    assert!(config.set("segment.bytes", "1").is_err());
    assert!(config.set("message.timestamp.type", "Now").is_err());
}
