//! The demo's live picture, drawn into a string.

use std::time::Duration;

use admin::report::{Forward, Log, Partition, Report, Topic};

use super::{Head, Locations, State, Watch, draw, line};
use crate::metrics::Metrics;
use crate::watch::Counters;

/// A gateway that was killed once; its uplink has just come back.
fn watch() -> Watch {
    let marks = Partition {
        start: 2,
        committed_end: 29_943,
        forwarded: Some(23_603),
        ..Partition::default()
    };
    let topic = Topic {
        name: "mqtt".into(),
        partitions: vec![marks],
        ..Topic::default()
    };
    let report = Report {
        log: Log {
            bytes_used: 4_100_000,
            commits: 410,
            records: 1_640,
            ..Log::default()
        },
        forward: Some(Forward {
            oldest_age_ms: Some(3_100),
            ..Forward::default()
        }),
        topics: vec![topic],
        ..Report::default()
    };
    let counters = |published, acked, central| Counters {
        published,
        acked,
        central,
    };
    let mut watch = Watch {
        gateway: Metrics {
            pid: Some(48_260),
            commits_before: 7_000,
            committed_before: 28_000,
            ..Metrics::default()
        },
        uplink: State::Up,
        ack_us: (1_900, 4_600),
        history: [0, 1_000, 7_000].into(),
        ..Watch::default()
    };
    watch.handle_report(report, 29_941);
    watch
        .rates
        .handle_sample(Duration::from_millis(14_100), counters(0, 0, 0));
    watch.rates.handle_sample(
        Duration::from_millis(14_300),
        counters(27_911, 27_901, 1_121),
    );
    watch.rates.handle_sample(
        Duration::from_millis(15_300),
        counters(29_914, 29_902, 23_601),
    );
    watch
}

#[test]
fn the_picture_is_as_documented() {
    let head = Head {
        devices: 20,
        rate: 2_000,
        seconds: 30,
        seed: 0x4f2a91,
    };
    let locations = Locations {
        mqtt: ([127, 0, 0, 1], 41_883).into(),
        central: "a second gateway, kafka 127.0.0.1:49092".into(),
    };
    let expected = "\
edge-broker demo   20 devices, 2 000 msg/s, QoS 1, 30 s, seed 4f2a91
  gateway  pid 48260  mqtt 127.0.0.1:41883     central  a second gateway, kafka 127.0.0.1:49092
  ━━━━━━━━━━━━━━━━━━━━━━━━━━━╸━━━━━━━━━━━━━━━━━━━━━━━━━━  15 s of 30    uplink UP, draining

              total        now
  published    29 914     2 003/s
  acked        29 902     2 001/s   p50 1.9 ms   p99 4.6 ms
  on disk      29 941              4.1 MB   7 410 fdatasync, 4.0 messages each
  backlog       6 340   ▁▂█▇  oldest 3.1 s
  central      23 601    22 480/s
";
    let drawn = draw(&head, &locations, &watch())
        .replace("\x1b[2m", "")
        .replace("\x1b[0m", "");
    assert_eq!(drawn, expected);
}

#[test]
fn the_line_has_a_name_for_every_number() {
    let expected = "t=15s uplink=up published=29914 acked=29902 disk=29941 backlog=6340 \
                    central=23601 lost=0\n";
    assert_eq!(line(&watch()), expected);
}

#[test]
fn what_was_acked_and_is_not_in_the_log_is_lost() {
    let mut watch = watch();
    let report = std::mem::take(&mut watch.gateway.report);
    watch.handle_report(report, 29_944);
    assert_eq!(watch.lost, 3);
}
