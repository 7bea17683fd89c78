//! The rules of the session, each in the simulated world.

mod blame;
mod resend;
mod retained;

use edge_site::LossCause;
use mqtt_door::codec::packet::{Publish, PublishProperties, QoS, Version};
use uplink::TopicState;

use super::simulation::{INCOMING_BYTES_MAX, World, text};
use crate::{InConfig, MqttVersion, OutConfig, Profile, UpstreamConfig};

fn world() -> World {
    World::new(1, |_| {})
}

fn both_ways(config: &mut UpstreamConfig) {
    (config.out, config.r#in) = (vec![OutConfig::default()], vec![InConfig::default()]);
}

fn taking(filters: &[&str]) -> Vec<InConfig> {
    let line = |filter: &&str| InConfig {
        filter: (*filter).into(),
        ..InConfig::default()
    };
    filters.iter().map(line).collect()
}

fn sending_t_and_taking(filters: &[&str]) -> World {
    World::new(1, |config| {
        config.out = vec![OutConfig {
            filter: "t".into(),
            ..OutConfig::default()
        }];
        config.r#in = taking(filters);
    })
}

impl World {
    fn publish_all(&mut self, payloads: &[&str]) {
        for payload in payloads {
            self.publish(0, "t", payload.to_string());
        }
    }

    fn publish_many(&mut self, count: usize) {
        (0..count).for_each(|n| _ = self.publish(0, "t", format!("m{n}")));
    }

    fn state(&self) -> TopicState {
        self.report()
            .topics
            .iter()
            .find(|it| it.topic == "mqtt")
            .unwrap()
            .state
    }

    /// A warning that was just logged may not be logged again.
    fn has_warned(&mut self, kind: &'static str) -> bool {
        !self.session.recent_warnings.may_say(self.now, b"", kind)
    }

    fn letter_payloads(&self) -> Vec<&str> {
        self.letters.keys().map(String::as_str).collect()
    }
}

#[test]
fn a_backlog_drains_with_a_full_window_and_no_more_than_the_broker_allows() {
    let mut world = world();
    (world.broker.receive_maximum, world.delay_ms) = (Some(10), 50);
    world.publish_many(1000);
    world.run(100 + 100 * 100 + 100);
    assert!(world.is_drained());
    assert_eq!(
        (
            world.in_flight_max,
            world.dials.len(),
            world.broker.got.len()
        ),
        (10, 1, 1000)
    );
}

#[test]
fn memory_does_not_grow_with_the_backlog() {
    let (mut world, payload) = (world(), bytes::Bytes::from(vec![0; 10_000]));
    world.broker.receive_maximum = Some(5);
    (0..30_000).for_each(|n| _ = world.publish(n % 3, "t", payload.clone()));
    world.run(2000);
    assert!(
        world.marks[2] > 0 && world.held_bytes_max < 3 << 20,
        "{}",
        world.held_bytes_max
    );
}

#[test]
fn a_topic_of_high_priority_overtakes_a_backlog() {
    let mut world = world();
    world.publish_many(5000);
    world.run(100);
    world.publish(2, "alarm", "fire");
    world.run(60);
    assert!(world.broker.payloads().contains(&"fire".into()) && world.marks[0] < 2000);
}

#[test]
fn a_silent_cut_is_noticed_and_blames_nobody() {
    let mut world = world();
    world.run(100);
    for _ in 0..4 {
        world.cut_silently();
        world.publish_all(&["a"]);
        world.run(35_050);
        assert_eq!(world.report().failure.unwrap().code, "central.unreachable");
        world.run(1000);
    }
    assert!(world.is_drained() && world.letters.is_empty() && world.alarms().is_empty());
}

#[test]
fn a_link_whose_bytes_still_move_is_not_given_up() {
    let mut world = world();
    world.run(100);
    world.cut_silently();
    world.publish_all(&["large"]);
    for _ in 0..10 {
        world.run(20_000);
        world.session.handle_tcp_progress(world.now);
    }
    assert_eq!(world.dials.len(), 1);
    world.run(32_000);
    assert_eq!(world.dials.len(), 2);
}

#[test]
fn a_connection_is_renewed_before_its_token_ends_and_repeats_nothing() {
    let mut world = world();
    world.renew_after_ms = Some(300);
    world.publish_many(3000);
    world.run(3000);
    assert!(world.is_drained() && world.dials.len() > 2);
    assert_eq!((world.broker.got.len(), world.alarms()), (3000, vec![]));
}

#[test]
fn a_log_that_cannot_be_read_is_reported_and_tried_again() {
    let mut world = world();
    world.is_log_unreadable = true;
    world.publish_all(&["a"]);
    world.run(5000);
    assert!(world.report().alarms[0].message.ends_with("the disk fails"));
    world.is_log_unreadable = false;
    world.run(2000);
    assert!(world.is_drained() && world.alarms().is_empty());
}

#[test]
fn a_message_that_breaks_a_limit_of_the_profile_is_a_dead_letter_and_never_sent() {
    let mut world = World::new(1, |config| config.profile = Profile::AwsIot);
    world.publish(0, "1/2/3/4/5/6/7/8/9", "deep");
    world.publish(0, &"x".repeat(257), "long");
    world.publish(0, "t", "l".repeat(128 << 10));
    world.publish(0, "1/2/3/4/5/6/7/8", "fits");
    world.run(1000);
    assert_eq!(
        (world.broker.payloads(), world.letters.len()),
        (vec!["fits".into()], 3)
    );
    assert_eq!(
        world.letters["deep"],
        "topic too deep: it has 9 levels, uplink.up.topic_levels_max is 8"
    );
    assert!(world.is_drained() && world.dials.len() == 1);
}

#[test]
fn no_second_has_more_messages_than_the_limit() {
    let mut world = World::new(1, |config| config.profile = Profile::AwsIot);
    world.publish_many(500);
    let mut counts = vec![0];
    for _ in 0..540 {
        world.run(10);
        counts.push(world.broker.got.len());
    }
    assert!(
        counts
            .windows(101)
            .all(|second| second[100] - second[0] <= 100)
    );
    assert!(world.is_drained());
}

#[test]
fn a_refused_message_is_one_dead_letter_also_at_the_end_of_the_log() {
    let mut world = world();
    world.publish_all(&["a", "deny 1", "b", "deny 2"]);
    world.run(1000);
    assert_eq!(world.letter_payloads(), ["deny 1", "deny 2"]);
    assert_eq!(
        world.letters["deny 1"],
        "the broker refuses it: not authorized (0x87)"
    );
    assert!(world.is_drained() && world.dials.len() == 1);
}

#[test]
fn a_hundred_refusals_in_a_row_park_the_topic_and_lose_nothing() {
    let mut world = world();
    world.broker.denies_all = true;
    world.publish_many(300);
    world.run(200_000);
    assert_eq!(
        (world.state(), world.letters.len(), world.marks[0]),
        (TopicState::Parked, 0, 0)
    );
    world.broker.denies_all = false;
    world.publish(2, "other", "goes on");
    world.run(100);
    assert_eq!(world.broker.payloads(), ["goes on"]);
    assert!(
        world.session.handle_retry("mqtt", world.now)
            && !world.session.handle_retry("x", world.now)
    );
    world.run(1000);
    assert_eq!(
        (world.state(), world.broker.got.len()),
        (TopicState::Idle, 301)
    );
}

#[test]
fn a_message_that_keeps_ending_connections_is_a_dead_letter_only_if_the_next_two_pass() {
    let mut world = world();
    world.publish_all(&["a", "close"]);
    world.run(15_000);
    assert_eq!(
        (world.state(), world.dials.len(), world.marks[0]),
        (TopicState::HeldUp, 6, 1)
    );
    assert!(world.letters.is_empty());
    assert_eq!(world.alarms(), ["central.degraded"]);
    world.publish_all(&["b"]);
    world.run(20_000);
    assert!(world.letters.is_empty());
    assert_eq!(world.broker.payloads(), ["a", "b"]);
    world.publish_all(&["c"]);
    world.run(60_000);
    assert_eq!(world.letter_payloads(), ["close"]);
    assert_eq!(world.broker.payloads(), ["a", "b", "c"]);
    assert!(world.is_drained() && world.alarms().is_empty());
}

#[test]
fn a_broker_that_closes_for_every_message_makes_no_dead_letters() {
    let mut world = world();
    world.broker.closes_for_all = true;
    world.publish_many(50);
    world.run(15_000);
    assert_eq!(world.state(), TopicState::Parked);
    world.broker.closes_for_all = false;
    world.run(30_000);
    assert_eq!((world.letters.len(), world.broker.got.len()), (0, 50));
}

#[test]
fn a_quota_halves_the_rate_until_messages_pass_again() {
    let mut world = World::new(1, |config| config.messages_per_s_max = Some(200));
    world.publish_many(5000);
    world.run(2000);
    world.broker.throttles = 3;
    world.run(1000);
    let before = world.broker.got.len();
    world.run(1000);
    assert!((90..=100).contains(&(world.broker.got.len() - before)));
    assert_eq!(
        (world.dials.len(), world.alarms()),
        (1, vec!["central.quota"])
    );
    world.run(70_000);
    assert!(world.is_drained() && world.letters.is_empty() && world.alarms().is_empty());
}

#[test]
fn a_message_that_is_never_acknowledged_does_not_hold_its_partition_for_ever() {
    let mut world = world();
    world.publish_all(&["ignore", "a"]);
    world.run(29_000);
    assert_eq!(world.dials.len(), 1);
    world.run(70_000);
    world.publish_all(&["b", "c"]);
    world.run(3_600_000);
    assert_eq!(world.letter_payloads(), ["ignore"]);
    assert_eq!(world.broker.payloads(), ["a", "b", "c"]);
}

#[test]
fn expiry_counts_on_and_expired_messages_go_to_the_ledger() {
    let mut world = world();
    world.down = vec![0];
    for expiry_s in [5, 100] {
        let properties = PublishProperties {
            expiry_s: Some(expiry_s),
            ..Default::default()
        };
        world.publish(0, "t", expiry_s.to_string()).properties = Some(Box::new(properties));
    }
    world.run(20_000);
    world.down.clear();
    world.run(6000);
    assert_eq!(
        (world.broker.payloads(), &world.dropped[..]),
        (vec!["100".into()], &[(LossCause::Expired, 1)][..])
    );
    let left_s = world.broker.got[0]
        .properties
        .as_ref()
        .unwrap()
        .expiry_s
        .unwrap();
    assert!(
        (75..=80).contains(&left_s) && world.is_drained(),
        "{left_s}"
    );
}

#[test]
fn the_best_dialect_that_the_broker_takes_is_used() {
    for (refuses, is_silent, version, is_bridge) in [
        (&[5][..], false, Version::V4, true),
        (&[5], true, Version::V4, true),
        (&[5, 0x84], true, Version::V4, false),
    ] {
        let mut world = World::new(1, both_ways);
        (world.broker.refuses, world.broker.refuses_silently) = (refuses.to_vec(), is_silent);
        world.publish_all(&["a"]);
        world.run(1000);
        let last = world.broker.connects.last().unwrap();
        assert_eq!(
            (last.version, last.is_bridge, last.clean),
            (version, is_bridge, false)
        );
        assert!(world.is_drained() && world.report().notes[0].contains("3.1.1"));
        // Plain 3.1.1 would echo.
        assert_eq!(world.broker.filters.is_empty(), !is_bridge);
        assert_eq!(world.alarms().contains(&"uplink.loop"), !is_bridge);
    }
}

#[test]
fn broken_handshakes_do_not_cost_mqtt_5() {
    let mut world = world();
    for breaks in [2, 9] {
        world.broker.closes_for_v5 = breaks;
        world.cut();
        world.publish_all(&["a"]);
        world.run(2000);
        assert_eq!(world.broker.connects.last().unwrap().version, Version::V5);
        assert!(world.is_drained());
    }
}

#[test]
fn addresses_are_tried_in_turn_and_only_the_failure_of_all_is_reported() {
    let mut world = World::new(1, |config| config.mqtt.push("mqtt://other".into()));
    world.down = vec![0];
    world.run(100);
    assert_eq!(
        (&world.dials[..], world.report().failure),
        (&[0, 1][..], None)
    );
    world.down.push(1);
    world.cut();
    world.run(1000);
    let message = world.report().failure.unwrap().message;
    assert!(
        message.contains("address 0") && message.contains("address 1"),
        "{message}"
    );
}

#[test]
fn being_thrown_out_again_and_again_raises_an_alarm_until_a_connection_lasts() {
    let mut world = world();
    for round in 0..3 {
        world.run(2000);
        assert!(world.alarms().is_empty(), "{round}");
        world.session.handle_bytes(&[0xe0, 1, 0x8e], world.now);
    }
    world.run(10_000);
    assert_eq!(world.alarms(), ["uplink.taken"]);
    world.run(60_000);
    assert!(world.alarms().is_empty());
}

#[test]
fn a_shared_client_id_is_blamed_on_the_name_of_the_site() {
    let hint = |client_id: &'static str| {
        let mut world = World::new(1, |config| config.client_id = client_id.into());
        for _ in 0..3 {
            world.run(2000);
            world.session.handle_bytes(&[0xe0, 1, 0x8e], world.now);
        }
        world.run(10_000);
        format!("{:?}", world.report().alarms)
    };
    let by_default = hint("{site}");
    assert!(by_default.contains("its own site.name"), "{by_default}");
    assert!(!by_default.contains("client_id"), "{by_default}");
    let fixed = hint("gateway");
    assert!(fixed.contains("its own site.name"), "{fixed}");
    assert!(fixed.contains("client_id"), "{fixed}");
}

fn retained(topic: &str, payload: &str) -> Publish {
    let (topic, payload) = (topic.to_owned().into(), payload.to_owned().into());
    Publish {
        topic,
        payload,
        retain: true,
        ..Publish::default()
    }
}

#[test]
fn retained_messages_go_once_and_all_of_them_only_to_a_broker_without_a_session() {
    let mut world = world();
    world.keep(retained("old", "old"), Default::default());
    world.retain(0, "new", "new");
    world.run(1000);
    world.cut();
    world.run(1000);
    world.restart();
    world.run(1000);
    assert_eq!(world.broker.payloads(), ["new", "old"]);
    world.broker.has_session = false;
    world.cut();
    world.run(1000);
    assert_eq!(world.broker.payloads(), ["new", "old", "old", "new"]);
    assert!(world.broker.got.iter().all(|publish| publish.retain));
}

#[test]
fn the_retained_messages_stay_due_over_a_crash() {
    let mut world = World::new(1, |config| config.in_flight_max = Some(1));
    world.keep(retained("old", "old"), Default::default());
    world.publish_many(20);
    world.run(200);
    world.restart();
    world.run(2000);
    assert_eq!(world.broker.payloads().last().unwrap(), "old");
}

#[test]
fn the_state_topic_follows_the_connection_on_both_sides() {
    let mut world = World::new(1, |config| config.state_topic = "state/{site}".into());
    world.run(1000);
    world.session.handle_stop(world.now);
    world.run(100);
    assert!(world.session.is_stopped());
    let will = &world.broker.connects[0].will.as_ref().unwrap().publish;
    assert_eq!(
        *will,
        Publish {
            qos: QoS::AtLeastOnce,
            ..retained("state/north", "0")
        }
    );
    assert_eq!(world.broker.payloads(), ["1", "0"]);
    assert_eq!(
        world
            .stored
            .iter()
            .map(|it| text(&it.payload))
            .collect::<Vec<_>>(),
        ["0", "1", "0"]
    );
}

#[test]
fn subscriptions_come_before_messages() {
    let mut world = sending_t_and_taking(&["a/#", "b/#"]);
    world.publish_all(&["a"]);
    world.run(1000);
    assert_eq!(
        world.broker.history,
        [
            "subscribe a/# Always",
            "subscribe b/# Always",
            "subscribe a/# Never",
            "subscribe b/# Never",
            "publish t"
        ]
    );
    let mut filters = world.broker.filters.values();
    assert!(filters.all(|it| it.no_local && it.retain_as_published));
}

#[test]
fn a_removed_filter_is_unsubscribed_and_the_others_keep_what_waited() {
    let mut world = sending_t_and_taking(&["a/#", "b/#"]);
    world.run(1000);
    world.config.r#in = taking(&["b/#", "deny"]);
    world.restart();
    world.broker.enqueue("a/1", "unwanted");
    world.broker.enqueue("b/1", "kept");
    world.run(1000);
    assert!(world.broker.filters.keys().eq(["b/#", "deny"]));
    assert_eq!(world.stored.len(), 1);
    assert_eq!(world.dropped, [(LossCause::Unsubscribed, 1)]);
    assert_eq!(world.alarms(), ["uplink.subscription"]);
}

#[test]
fn the_brokers_retained_messages_are_asked_for_only_behind_a_clearing_that_waited() {
    for version in [MqttVersion::V5, MqttVersion::V311] {
        let mut world = World::new(1, both_ways);
        world.config.version = Some(version);
        world.restart();
        world.publish(0, "light", "").retain = true;
        if version == MqttVersion::V311 {
            world.broker.enqueue("light", "stale").retain = true;
        }
        world.run(1000);
        assert_eq!(
            world.broker.history[1..3],
            ["publish light", "subscribe # Always"]
        );
        assert_eq!(
            world.broker.history[0].ends_with("Never"),
            version == MqttVersion::V5
        );
        assert!(world.stored.iter().all(|publish| !publish.retain));
    }
}

#[test]
fn a_subscription_is_sent_again_until_the_broker_has_confirmed_it() {
    let moments = || (0..500).step_by(10);
    let ends: [fn(&mut World); 2] = [World::cut, World::restart];
    for (ms, end) in moments().flat_map(|ms| ends.map(|end| (ms, end))) {
        for version in [MqttVersion::V5, MqttVersion::V311] {
            let mut world = World::new(1, both_ways);
            (world.config.version, world.delay_ms) = (Some(version), 50);
            world.restart();
            world.publish_all(&["a"]);
            world.run(ms);
            end(&mut world);
            world.run(10_000);
            let history = &world.broker.history;
            assert!(history[0].starts_with("subscribe"), "{ms} {history:?}");
            let has_retained = history.iter().any(|it| it == "subscribe # Always");
            assert!(
                has_retained || version != MqttVersion::V5,
                "{ms} {history:?}"
            );
            assert!(!world.session.checkpoint.is_unconfirmed);
        }
    }
}

#[test]
fn a_message_that_is_too_large_is_read_past_acknowledged_and_counted() {
    let mut world = World::new(1, |config| config.r#in = taking(&["#"]));
    world
        .broker
        .enqueue("big", vec![0; 30 * INCOMING_BYTES_MAX]);
    world.broker.enqueue("small", "x");
    world.run(1000);
    assert_eq!(
        (world.stored.len(), &world.dropped[..]),
        (1, &[(LossCause::TooLarge, 1)][..])
    );
    assert!(world.broker.queue.is_empty() && world.dials.len() == 1);
}

#[test]
fn a_store_that_takes_nothing_stops_acknowledgements_but_not_the_way_out() {
    let mut world = sending_t_and_taking(&["down"]);
    world.is_disk_stuck = true;
    (0..100).for_each(|n| _ = world.broker.enqueue("down", vec![n; 90_000]));
    world.publish_many(500);
    world.run(20_000);
    assert!(world.is_drained() && world.held_bytes_max < 3 << 20);
    assert_eq!((world.broker.queue.len(), world.dials.len()), (100, 1));
    world.is_disk_stuck = false;
    world.run(5000);
    assert_eq!(
        world
            .stored
            .iter()
            .map(|it| it.payload[0])
            .collect::<Vec<_>>(),
        (0..100).collect::<Vec<_>>()
    );
    assert!(world.broker.queue.is_empty() && world.dropped.is_empty());
}

#[test]
fn an_echo_is_dropped_also_if_the_broker_ignores_no_local() {
    let mut world = World::new(1, both_ways);
    world.publish_all(&["mine"]);
    world.run(1000);
    world.broker.enqueue("t", "mine").properties = world.broker.got[0].properties.clone();
    world.broker.enqueue("t", "mine");
    world.run(1000);
    assert_eq!((world.stored.len(), world.broker.queue.len()), (1, 0));
    assert!(world.has_warned("echo"));
}

#[test]
fn a_lost_session_is_a_warning_unless_none_was_to_be_kept() {
    for (is_lost, is_clean) in [(false, false), (true, false), (true, true)] {
        let mut world = World::new(1, |config| config.clean_session = is_clean);
        world.run(1000);
        assert!(
            !world.has_warned("session"),
            "the first connection has none"
        );
        world.broker.has_session = !is_lost;
        world.restart();
        world.run(1000);
        assert_eq!(world.has_warned("session"), is_lost && !is_clean);
    }
}

#[test]
fn a_quiet_connection_is_never_silent_for_the_minute_that_a_proxy_allows() {
    let mut world = world();
    for _ in 0..300 {
        world.run(1000);
        assert!(world.now - world.broker.heard_at < 50_000);
    }
}
