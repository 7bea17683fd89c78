//! A message is given up only on evidence against it, and holds up no others for ever.

use super::*;
use crate::session::simulation::{Busy, for_each_seed};

fn padded(word: &str, bytes: usize) -> Vec<u8> {
    [word.as_bytes(), &vec![0; bytes]].concat()
}

fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("m{n}")).collect()
}

#[test]
fn a_broker_that_is_busy_for_a_while_gets_every_message_in_order() {
    for busy in [Busy::Answers(0x83), Busy::Answers(0x80), Busy::Closes] {
        for ms in [2000, 3000, 5000, 45_000] {
            let mut world = world();
            world.broker.busy = Some(busy);
            world.publish_many(9);
            world.run(ms);
            world.broker.busy = None;
            world.run(100_000);
            // After many closes, a probe may meet the end of the busy time, and arrive early.
            let got = world.broker.payloads();
            let early_max = usize::from(busy == Busy::Closes && ms > 5000);
            assert!(
                got.ends_with(&numbered(9)) && got.len() <= 9 + early_max,
                "{busy:?} {ms}"
            );
        }
    }
}

#[test]
fn a_broker_that_is_busy_twice_with_one_message_in_between_costs_no_message() {
    let ways = [
        Busy::Answers(0x83),
        Busy::Answers(0x80),
        Busy::Closes,
        Busy::Ignores,
    ];
    for busy in ways {
        for tries in 1..40 {
            let mut world = world();
            world.broker.busy = Some(busy);
            world.publish_many(4);
            while world.broker.history.len() < tries {
                world.run(50);
            }
            world.broker.exceptions = 1;
            world.run(400_000);
            world.broker.busy = None;
            world.run(400_000);
            assert!(
                world.is_drained() && world.letters.is_empty(),
                "{busy:?} {tries}"
            );
        }
    }
}

#[test]
fn a_rate_limit_is_met_with_few_connections() {
    for (busy, connections_max) in [(Busy::Answers(0x83), 1), (Busy::Closes, 40)] {
        let mut world = world();
        world.broker.busy = Some(busy);
        world.broker.busy_per_s = 3;
        world.publish_many(120);
        world.run(90_000);
        assert_eq!(world.broker.payloads(), numbered(120), "{busy:?}");
        assert!(
            world.dials.len() <= connections_max,
            "{}",
            world.dials.len()
        );
    }
}

#[test]
fn all_messages_from_a_postponed_one_on_are_repeated() {
    let mut world = world();
    world.broker.throttles = 1;
    world.retain(0, "door", "open");
    world.retain(0, "door", "shut");
    world.run(5000);
    assert_eq!(world.broker.payloads(), ["shut", "open", "shut"]);
    assert_eq!(world.retained_on_both_sides(), [["door shut"]; 2]);
}

#[test]
fn a_busy_code_counts_against_a_message_only_if_its_own_topic_passes() {
    let mut world = world();
    world.publish_all(&["full"]);
    for _ in 0..10 {
        world.publish(2, "other", "passes");
        world.run(100_000);
    }
    assert_eq!((world.letters.len(), world.broker.got.len()), (0, 10));
    world.publish_all(&["a", "b"]);
    world.run(300_000);
    assert_eq!(world.letter_payloads(), ["full"]);
    assert!(world.is_drained());
}

#[test]
fn a_link_that_flaps_faster_than_a_message_passes_does_not_cost_that_message() {
    for is_buffered in [false, true] {
        let mut world = world();
        world.bytes_per_s = Some(8000);
        world.is_buffered = is_buffered;
        world.publish(0, "t", padded("large", 60_000));
        world.publish_all(&["small"]);
        for _ in 0..200 {
            world.run(4000);
            world.cut();
        }
        world.run(60_000);
        assert_eq!(world.broker.payloads(), ["large", "small"]);
    }
}

#[test]
fn a_large_message_passes_a_slow_link_behind_a_proxy() {
    // At the lower rates it takes longer than the broker's keep-alive allows.
    for (bytes_per_s, within_s) in [(4000, 160), (1200, 600), (300, 3000)] {
        let mut world = world();
        world.bytes_per_s = Some(bytes_per_s);
        world.is_buffered = true;
        world.publish(0, "t", padded("large", 300_000));
        world.publish_all(&["small"]);
        world.run(within_s * 1000);
        assert_eq!(world.broker.payloads(), ["large", "small"], "{bytes_per_s}");
    }
}

#[test]
fn a_large_message_that_ends_connections_is_found_out_on_a_slow_link_too() {
    let mut world = world();
    world.bytes_per_s = Some(8000);
    world.publish(0, "t", padded("close", 60_000));
    world.publish_all(&["a", "b"]);
    world.run(300_000);
    assert_eq!(world.letter_payloads(), ["close"]);
    assert_eq!(world.broker.payloads(), ["a", "b"]);
}

#[test]
fn denied_messages_do_not_hold_up_those_of_other_mqtt_topics() {
    let cases = [
        ("deny", 150, 1),
        ("deny", 5000, 1),
        ("deny", 300, 300),
        ("close", 150, 1),
    ];
    for (word, count, topics) in cases {
        for pause_ms in [0, 10_000] {
            let mut world = world();
            for n in 0..count {
                world.publish(0, &format!("secret/{}", n % topics), format!("{word} {n}"));
            }
            world.run(pause_ms);
            world.publish_many(10);
            world.run(if word == "deny" { 9000 } else { 150_000 });
            // After closes, the newest message may also have arrived early, as a probe.
            let (got, early_max) = (world.broker.payloads(), usize::from(word == "close"));
            assert!(
                got.ends_with(&numbered(10)) && got.len() <= 10 + early_max,
                "{word} {count} {pause_ms}: {got:?}"
            );
            assert!(world.is_drained() && world.letters.len() == count);
        }
    }
}

#[test]
fn a_broker_that_delays_its_closes_more_and_more_does_not_hold_a_partition_for_ever() {
    for keep_alive_s in [5, 60] {
        let mut world = World::new(1, |config| config.keep_alive_s = keep_alive_s);
        world.close_delay_ms = 500;
        world.publish_all(&["close 1", "a", "b", "close 2", "c", "d"]);
        world.run(90_000);
        assert_eq!(world.letter_payloads(), ["close 1"]);
        world.run(2_000_000);
        assert!(world.is_drained() && world.broker.payloads() == ["a", "b", "c", "d"]);
    }
}

/// mosquitto#2176: with a window of one, a PUBACK that never comes stops the bridge.
#[test]
fn an_ignored_message_does_not_block_a_window_of_one() {
    let mut world = World::new(1, |config| config.in_flight_max = Some(1));
    world.publish_all(&["ignore", "a", "b"]);
    world.run(3_600_000);
    assert_eq!(world.letter_payloads(), ["ignore"]);
    assert_eq!(world.broker.payloads(), ["a", "b"]);
}

#[test]
fn a_keep_alive_that_the_broker_imposes_is_no_evidence_against_a_large_message() {
    let mut world = world();
    world.broker.keep_alive_s = Some(10);
    world.bytes_per_s = Some(2000);
    world.is_buffered = true;
    world.publish(0, "t", padded("large", 60_000));
    world.publish_all(&["small"]);
    world.run(1_000_000);
    world.bytes_per_s = None;
    world.run(100_000);
    assert_eq!(world.broker.payloads(), ["large", "small"]);
}

#[test]
fn cuts_at_random_times_do_not_add_up_to_evidence() {
    for_each_seed(|seed| {
        let mut world = World::new(seed, |_| {});
        world.bytes_per_s = Some(400);
        world.is_buffered = true;
        world.publish(0, "t", padded("large", 20_000));
        world.publish_many(3);
        let ms_max = world.random.u64(2000..45_000);
        for _ in 0..60 {
            let ms = world.random.u64(..ms_max);
            world.run(ms);
            world.cut();
        }
        assert!(world.letters.is_empty());
    });
}

#[test]
fn rare_messages_of_another_partition_count_against_a_suspect() {
    let mut world = world();
    world.publish_all(&["close"]);
    for payload in ["a", "b"] {
        world.run(60_000);
        world.publish(1, "t", payload);
    }
    world.run(60_000);
    assert_eq!(world.letter_payloads(), ["close"]);
}

#[test]
fn a_limit_that_disconnects_and_also_counts_logins_is_met_with_few_connections() {
    for_each_seed(|seed| {
        let mut world = World::new(seed, |_| {});
        world.broker.refilled_at = Some(0);
        world.publish_many(120);
        for _ in 0..90 {
            world.run(1000);
            assert!(!world.alarms().contains(&"uplink.taken"));
        }
        assert_eq!(world.broker.payloads(), numbered(120));
        assert!(world.dials.len() <= 20, "{}", world.dials.len());
    });
}

#[test]
fn closes_for_many_mqtt_topics_hold_up_the_others_only_for_a_short_time() {
    for (topics, between, within_s) in [(30, 0, 90), (150, 0, 180), (150, 1, 180)] {
        let mut world = world();
        for n in 0..topics {
            world.publish(0, &format!("presence/{n}"), format!("close {n}"));
            world.publish_many(between);
        }
        world.publish_many(150);
        world.run(within_s * 1000);
        assert_eq!(world.letters.len(), topics, "{between}");
        assert!(world.is_drained() && world.broker.payloads().ends_with(&numbered(150)));
    }
}

#[test]
fn skipping_gives_up_what_waits_and_fails_again_and_nothing_later() {
    for (word, count) in [("close", 5), ("ignore", 2), ("full", 3), ("deny", 250)] {
        let mut world = world();
        (0..count).for_each(|n| _ = world.publish(0, "bad/one", format!("{word} {n}")));
        while world.report().blocked.is_empty() {
            world.run(1000);
        }
        assert!(format!("{:?}", world.report()).contains("bad/one"));
        world.session.handle_skip("mqtt", 0, i64::MAX);
        world.session.handle_retry("mqtt", world.now);
        world.run(150_000);
        assert!(world.is_drained() && world.letters.len() == count, "{word}");
        world.publish_all(&["close later"]);
        world.run(150_000);
        assert_eq!(world.letters.len(), count);
    }
}

#[test]
fn a_lasting_refusal_costs_less_than_50_mb_a_day() {
    for busy in [
        None,
        Some(Busy::Answers(0x97)),
        Some(Busy::Answers(0x80)),
        Some(Busy::Closes),
    ] {
        let mut world = world();
        (world.broker.busy, world.broker.denies_all) = (busy, busy.is_none());
        for n in 0..150 {
            world.publish(0, &format!("t/{n}"), padded("m", 10_000));
        }
        world.run(86_400_000);
        world.broker.history.clear();
        world.dials.clear();
        world.run(86_400_000);
        let bytes = world.broker.history.len() * 10_000 + world.dials.len() * 6000;
        assert!(bytes < 50_000_000, "{busy:?}: {bytes}");
        (world.broker.busy, world.broker.denies_all) = (None, false);
        world.session.handle_retry("mqtt", world.now);
        world.run(20_000);
        assert!(
            !world.broker.got.is_empty() && world.letters.is_empty(),
            "{busy:?}"
        );
    }
}

#[test]
fn a_large_message_flows_soon_after_a_quota_ends_and_the_wait_is_shown() {
    for minutes in [3, 10, 100] {
        let mut world = world();
        world.broker.busy = Some(Busy::Answers(0x97));
        world.publish(0, "t", padded("large", 500_000));
        world.run(minutes * 60_000);
        assert_eq!(world.alarms(), ["central.quota"]);
        let wait_ms = world.report().next_try_ms.unwrap();
        assert!(wait_ms <= minutes.max(10) * 6000, "{wait_ms}");
        world.broker.busy = None;
        world.run(wait_ms + 1000);
        assert_eq!(world.broker.payloads(), ["large"]);
    }
}
