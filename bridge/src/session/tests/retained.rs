//! Both sides end with the same retained messages, and nobody gets one needlessly.

use super::*;

/// Connected worlds that take `#` in, in both versions, with and without sending it.
fn worlds() -> impl Iterator<Item = World> {
    let versions = [MqttVersion::V5, MqttVersion::V311].into_iter();
    versions.flat_map(|version| {
        ["#", "$none"].map(|filter| {
            let mut world = World::new(1, |config| {
                both_ways(config);
                config.out[0].filter = filter.into();
                config.version = Some(version);
            });
            world.run(1000);
            world
        })
    })
}

fn stored(world: &World) -> Vec<String> {
    world.stored.iter().map(|it| text(&it.payload)).collect()
}

#[test]
fn a_value_that_changed_at_qos_0_during_an_outage_comes_in_and_no_other() {
    for mut world in worlds() {
        world.broker.retain("same", "same", true);
        world.broker.retain("goal", "old", true);
        world.run(1000);
        world.during_outage(|world| world.broker.retain("goal", "new", false));
        world.run(5000);
        assert_eq!(stored(&world), ["same", "old", "new"]);
    }
}

#[test]
fn a_value_that_is_published_three_times_arrives_three_times() {
    let thrice = |world: &mut World| (0..3).for_each(|_| world.broker.retain("light", "ON", true));
    for mut world in worlds() {
        thrice(&mut world);
        world.run(1000);
        assert_eq!(stored(&world), ["ON"; 3]);
        world.during_outage(thrice);
        world.run(2000);
        assert_eq!(stored(&world), ["ON"; 6]);
        thrice(&mut world);
        world.run(1000);
        assert_eq!(stored(&world), ["ON"; 9]);
    }
}

#[test]
fn an_older_value_in_another_partition_does_not_replace_the_newer_one() {
    for read_ms in [0, 100] {
        let mut world = World::new(1, |config| config.in_flight_max = Some(1));
        world.publish_many(20);
        world.retain(0, "light", "off");
        world.retain(0, "door", "open");
        world.run(read_ms);
        world.retain(2, "light", "ON");
        world.retain(2, "door", "");
        world.run(2000);
        assert_eq!(world.retained_on_both_sides(), [["light ON"]; 2]);
        assert_eq!(world.broker.got.len(), 24);
    }
}

#[test]
fn a_new_out_line_sends_its_retained_messages_once_and_no_others() {
    let mut world = sending_t_and_taking(&[]);
    world.retain(0, "t", "sent");
    world.retain(0, "new", "exists");
    world.run(1000);
    world.config.out.push(OutConfig::default());
    // They stay due over a start without a connection.
    world.during_outage(|world| {
        world.restart();
        world.run(1000);
    });
    for _ in 0..2 {
        world.restart();
        world.run(1000);
        assert_eq!(world.broker.payloads(), ["sent", "exists"]);
    }
}

#[test]
fn a_broker_that_never_keeps_a_session_gets_the_retained_messages_once() {
    let mut world = world();
    world.broker.keeps_no_session = true;
    world.retain(0, "alarm", "fire");
    for end in [World::cut, World::restart, World::restart, World::cut] {
        world.run(2000);
        end(&mut world);
    }
    world.run(2000);
    assert_eq!(world.broker.payloads(), ["fire"]);
    assert!(!world.has_warned("session") && world.dials.len() == 6);
    world.config.mqtt = vec!["mqtt://another".into()];
    world.restart();
    world.run(2000);
    assert_eq!(world.broker.payloads(), ["fire"; 2]);
}

#[test]
fn a_limit_for_the_retained_messages_of_a_topic_does_not_slow_the_others() {
    let mut world = World::new(1, |config| config.profile = Profile::AwsIot);
    world.broker.retained_pause_ms = 1000;
    (0..20).for_each(|n| world.retain(0, "state", &n.to_string()));
    world.publish_many(500);
    world.run(6000);
    assert!(world.is_drained());
    for n in 0..50 {
        world.retain(0, "state", &n.to_string());
        world.publish_many(5);
        world.run(100);
    }
    world.run(1300);
    assert!(world.is_drained() && world.alarms().is_empty());
    assert_eq!(world.retained_on_both_sides(), [["state 49"]; 2]);
}

#[test]
fn a_session_that_is_shorter_than_asked_for_is_named() {
    let mut world = sending_t_and_taking(&["down"]);
    world.broker.session_expiry_s = Some(3600);
    world.run(1000);
    let notes = world.report().notes.concat();
    assert!(
        notes.contains("3600 s, although uplink.up.session_expiry_s is 604800"),
        "{notes}"
    );
}

/// mosquitto#1510: the state of a bridge that is connected ends at 0.
#[test]
fn a_replay_of_the_uplinks_will_does_not_change_its_state_here() {
    let mut world = World::new(1, |config| {
        config.r#in = taking(&["#"]);
        config.state_topic = "state".into();
    });
    world.run(1000);
    world.broker.enqueue("state", "0").retain = true;
    world.run(1000);
    assert_eq!(world.retained_on_both_sides(), [["state 1"]; 2]);
}

#[test]
fn a_checkpoint_of_an_older_version_keeps_its_filters_and_sends_nothing_again() {
    let mut world = sending_t_and_taking(&["gone"]);
    world.retain(0, "t", "once");
    world.run(1000);
    world.checkpoint = b"\x04gone\0"[..].into();
    world.config.r#in.clear();
    world.restart();
    world.run(1000);
    assert_eq!(world.broker.payloads(), ["once"]);
    assert!(world.broker.filters.is_empty());
}

/// A cut and a crash at each moment of a connection's first round trips.
fn interruptions() -> impl Iterator<Item = impl Fn(&mut World)> {
    (0..700).step_by(7).flat_map(|ms| {
        [World::cut, World::restart].map(|end| {
            move |world: &mut World| {
                world.delay_ms = 50;
                world.run_until_connect();
                world.run(ms);
                end(world);
            }
        })
    })
}

#[test]
fn a_waiting_change_wins_over_a_cut_or_a_crash_also_if_one_side_clears() {
    for interrupt in interruptions() {
        for version in [MqttVersion::V5, MqttVersion::V311] {
            let mut world = World::new(1, both_ways);
            world.config.version = Some(version);
            world.restart();
            world.run(1000);
            world.broker.window = Some(2);
            world.during_outage(|world| {
                world.retain(0, "set", "own");
                world.broker.retain("set", "", true);
                world.retain(0, "cleared", "");
                for other in ["1", "2", "3"] {
                    world.broker.retain("cleared", other, true);
                }
            });
            interrupt(&mut world);
            world.run(20_000);
            assert_eq!(world.retained_on_both_sides(), [["set own"]; 2]);
        }
    }
}

#[test]
fn a_value_that_follows_a_clearing_stays_also_without_a_replay() {
    for interrupt in interruptions() {
        let mut world = World::new(1, both_ways);
        world.broker.hides_retained = true;
        world.run(1000);
        world.during_outage(|world| {
            world.retain(0, "light", "");
            world.broker.retain("light", "ON", true);
        });
        interrupt(&mut world);
        if world.is_drained() {
            world.broker.retain("light", "ON", true);
            world.run(20_000);
            assert_eq!(world.retained_on_both_sides(), [["light ON"]; 2]);
        }
    }
}

/// A connected world whose broker has got two retained messages, and is known to keep sessions.
fn with_two_values(change: fn(&mut UpstreamConfig)) -> World {
    let mut world = World::new(1, change);
    world.retain(0, "a", "1");
    world.retain(0, "b", "2");
    world.run(1000);
    world.cut();
    world.run(1000);
    world
}

#[test]
fn a_replaced_broker_gets_the_retained_messages_also_if_its_first_connack_is_lost() {
    for interrupt in interruptions() {
        for mut world in [with_two_values(|_| {}), with_two_values(both_ways)] {
            world.during_outage(|world| world.broker.replace());
            interrupt(&mut world);
            world.run(20_000);
            assert_eq!(world.retained_on_both_sides(), [["a 1", "b 2"]; 2]);
        }
    }
}

#[test]
fn a_lost_connack_repeats_the_retained_messages_only_if_the_broker_does_not_show_them() {
    for (hides_retained, count) in [(false, 2), (true, 4)] {
        for mut world in [with_two_values(|_| {}), with_two_values(both_ways)] {
            world.broker.hides_retained = hides_retained;
            world.cut();
            world.run_until_connect();
            world.cut();
            world.run(20_000);
            assert_eq!(world.broker.got.len(), count);
            assert_eq!(world.broker.filters.len(), world.config.r#in.len());
            assert!(world.stored.is_empty() && world.dropped.is_empty());
        }
    }
}

#[test]
fn a_lost_session_puts_no_old_value_over_a_newer_one_that_is_replayed_late() {
    let mut world = with_two_values(both_ways);
    world.broker.window = Some(1);
    world.during_outage(|world| {
        world.broker.has_session = false;
        (0..100).for_each(|n| world.broker.retain(&format!("a/{n}"), "x", false));
        world.broker.retain("b", "newer", false);
    });
    world.run(20_000);
    for side in world.retained_on_both_sides() {
        assert_eq!(side.last().unwrap(), "b newer");
    }
}

#[test]
fn a_clearing_comes_in_while_the_first_backlog_drains_in_mqtt_3() {
    let mut world = World::new(1, both_ways);
    world.config.version = Some(MqttVersion::V311);
    world.restart();
    world.retain(0, "light", "ON");
    world.publish_many(2000);
    world.run(200);
    world.broker.retain("light", "", true);
    world.run(20_000);
    assert_eq!(world.retained_on_both_sides(), [[""; 0]; 2]);
}

#[test]
fn steady_retained_messages_do_not_make_a_later_repeat_count_as_replayed() {
    for mut world in worlds() {
        world.broker.hides_retained = true;
        world.broker.retain("light", "ON", true);
        world.run(1000);
        world.cut();
        for n in 0..130 {
            world.broker.retain("level", &n.to_string(), true);
            world.run(5000);
        }
        world.broker.retain("light", "ON", true);
        world.run(1000);
        assert_eq!(stored(&world).last().unwrap(), "ON");
    }
}

/// Reconnects to a broker that has lost the value `ON` of `light`, which the gateway still has.
fn reconnect_without_the_light(world: &mut World) {
    world.broker.retain("light", "ON", true);
    world.run(1000);
    world.during_outage(|world| world.broker.retained.clear());
    world.run(2000);
    assert!(world.session.is_connected());
}

fn count_stored(world: &World, payload: &str) -> usize {
    stored(world).iter().filter(|it| *it == payload).count()
}

#[test]
fn in_mqtt_5_an_unchanged_value_comes_in_right_after_connecting_although_none_was_replayed() {
    for mut world in worlds().take(2) {
        reconnect_without_the_light(&mut world);
        world.broker.retain("light", "ON", true);
        world.run(1000);
        assert_eq!(stored(&world), ["ON"; 2]);
    }
}

#[test]
fn in_mqtt_5_an_unchanged_value_that_has_waited_comes_in_although_none_is_replayed() {
    for mut world in worlds().take(2) {
        world.broker.hides_retained = true;
        world.broker.retain("light", "ON", true);
        world.run(1000);
        world.during_outage(|world| world.broker.retain("light", "ON", true));
        world.run(2000);
        assert_eq!(stored(&world), ["ON"; 2]);
    }
}

#[test]
fn retained_messages_that_cannot_be_replays_do_not_prolong_the_replay() {
    for mut world in worlds().skip(2) {
        reconnect_without_the_light(&mut world);
        for n in 0..12 {
            world.broker.retain("level", &n.to_string(), true);
            world.run(1000);
        }
        world.broker.retain("light", "ON", true);
        world.run(1000);
        assert_eq!(count_stored(&world, "ON"), 2);
    }
}

#[test]
fn a_wildcard_at_aws_replays_nothing_so_an_unchanged_value_comes_in() {
    let mut world = World::new(1, |config| {
        config.profile = Profile::AwsIot;
        config.version = Some(MqttVersion::V5);
        config.r#in = taking(&["#"]);
    });
    world.broker.has_no_subscription_ids = true;
    world.run(1000);
    reconnect_without_the_light(&mut world);
    world.broker.retain("light", "ON", true);
    world.run(1000);
    assert_eq!(stored(&world), ["ON"; 2]);
}

#[test]
fn a_filter_of_the_brokers_own_is_subscribed_to_once_and_repeats_no_value() {
    let mut world = sending_t_and_taking(&["$own"]);
    world.broker.retain("$own", "ON", true);
    for _ in 0..2 {
        world.run(2000);
        world.cut();
    }
    assert_eq!(stored(&world), ["ON"]);
    assert_eq!(world.broker.history, ["subscribe $own Always"; 2]);
}

#[test]
fn a_broker_that_closes_for_a_subscription_identifier_is_then_asked_without_one() {
    for mut world in [sending_t_and_taking(&["light"]), World::new(1, both_ways)] {
        world.broker.closes_for_subscription_ids = true;
        world.broker.retain("light", "ON", true);
        for _ in 0..2 {
            world.publish_many(3);
            world.run(20_000);
            assert!(world.session.is_connected() && world.is_drained());
            world.cut();
        }
        assert_eq!(stored(&world), ["ON"]);
        assert!(world.letters.is_empty());
    }
}

#[test]
fn a_broker_without_subscription_identifiers_is_sent_none_and_repeats_no_value() {
    let mut world = sending_t_and_taking(&["light"]);
    world.broker.has_no_subscription_ids = true;
    world.broker.retain("light", "ON", true);
    for _ in 0..2 {
        world.run(2000);
        world.cut();
    }
    assert_eq!(stored(&world), ["ON"]);
    assert_eq!(world.broker.history, ["subscribe light Always"; 2]);
}
