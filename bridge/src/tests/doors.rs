//! The whole uplink over a real socket, from one door to another.

use std::net::SocketAddr;
use std::time::Duration;

use edge_site::{AckLevel, AppendRequest, CursorConfig, CursorKind, Record, Site, SiteConfig};
use mqtt_door::{Broker, BrokerConfig, ListenerConfig, RouteConfig};
use smol::block_on;
use tempfile::TempDir;
use test_support::mqtt::{Client, Hello};
use test_support::wait_until;

use crate::{Bridge, InConfig, OutConfig, UpstreamConfig, check};
use uplink::Client as _;

const TIMEOUT: Duration = Duration::from_secs(60);
const ROUNDS: i64 = 40;

/// A running broker with its site.
struct Door {
    site: Site,
    broker: Broker,
    folder: Option<TempDir>,
}

impl Door {
    fn open() -> Door {
        let folder = tempfile::tempdir().unwrap();
        Door::start(folder, SiteConfig::default(), Vec::new())
    }

    fn start(folder: TempDir, site_config: SiteConfig, routes: Vec<RouteConfig>) -> Door {
        let mut config = BrokerConfig {
            routes,
            ..BrokerConfig::default()
        };
        config.mqtt.listener = vec![ListenerConfig {
            address: "127.0.0.1:0".to_owned(),
            ..ListenerConfig::default()
        }];
        let (site, _) = Site::open(folder.path(), site_config).unwrap();
        Door {
            broker: block_on(mqtt_door::start(config, site.clone())).unwrap(),
            site,
            folder: Some(folder),
        }
    }

    /// Stops everything and gives the folder back.
    fn close(mut self) -> TempDir {
        self.folder.take().unwrap()
    }

    fn address(&self) -> SocketAddr {
        self.broker.addresses()[0].0
    }

    fn records(&self, topic: &str) -> Vec<Record> {
        let Some(partition) = self.site.topics().get(topic).map(|it| it.partition(0)) else {
            return Vec::new();
        };
        let end = self.site.marks(partition).unwrap().committed_end;
        let mut records = Vec::new();
        while (records.len() as i64) < end {
            let read = self.site.read(partition, records.len() as i64, 1 << 20);
            for batch in block_on(read).unwrap() {
                records.extend(batch.records(1 << 26).unwrap().map(|it| it.unwrap().1));
            }
        }
        records
    }
}

impl Drop for Door {
    fn drop(&mut self) {
        block_on(self.broker.stop());
        block_on(self.site.stop());
    }
}

/// A gateway whose messages under `private/` stay on the site.
fn gateway(folder: TempDir) -> Door {
    let config = SiteConfig {
        uplinks: vec![CursorConfig::new("up", CursorKind::Mqtt)],
        ..SiteConfig::default()
    };
    let private = RouteConfig {
        filter: "private/#".to_owned(),
        topic: "private".to_owned(),
        forward: Some(false),
        ..RouteConfig::default()
    };
    Door::start(folder, config, vec![private])
}

fn both_ways(broker: &Door) -> UpstreamConfig {
    UpstreamConfig {
        mqtt: vec![format!("mqtt://{}", broker.address())],
        client_id: "gateway".into(),
        out: vec![OutConfig::default()],
        r#in: vec![InConfig::default()],
        ..UpstreamConfig::default()
    }
}

fn connected(gateway: &Door, config: &UpstreamConfig) -> std::sync::Arc<Bridge> {
    let upstream = Bridge::start(config.clone(), &gateway.broker, gateway.site.cursor("up"));
    wait_until("the uplink connects", TIMEOUT, || {
        upstream.status().reachable
    });
    upstream
}

fn client(door: &Door) -> Client {
    Client::connect(door.address(), &Hello::v5("device"))
}

/// Waits for a number of records in the topic `mqtt`, and returns their values.
fn values(door: &Door, count: usize) -> Vec<String> {
    wait_until("the records arrive", TIMEOUT, || {
        door.records("mqtt").len() >= count
    });
    let values = door
        .records("mqtt")
        .into_iter()
        .map(|record| record.value.unwrap());
    let mut values: Vec<_> = values
        .map(|it| String::from_utf8(it.to_vec()).unwrap())
        .collect();
    values.sort();
    values
}

#[test]
fn messages_cross_once_in_each_direction_and_over_a_restart() {
    for version in ["5", "3.1.1"] {
        let (broker, here) = (Door::open(), gateway(tempfile::tempdir().unwrap()));
        let config = UpstreamConfig {
            version: version.parse().ok(),
            ..both_ways(&broker)
        };
        let (upstream, mut there) = (connected(&here, &config), client(&broker));
        client(&here).publish_acked("up", b"a");
        there.retain_acked("down", b"b");
        assert_eq!([values(&here, 2), values(&broker, 2)], [["a", "b"]; 2]);
        block_on(upstream.shell().stop());
        client(&here).publish_acked("up", b"c");
        there.publish_acked("down", b"d");
        let here = gateway(here.close());
        let upstream = connected(&here, &config);
        assert_eq!(
            [values(&here, 4), values(&broker, 4)],
            [["a", "b", "c", "d"]; 2]
        );
        client(&here).publish_acked("up", b"e");
        values(&broker, 5);
        there.publish_acked("down", b"f");
        assert_eq!(
            [values(&here, 6), values(&broker, 6)],
            [["a", "b", "c", "d", "e", "f"]; 2]
        );
        block_on(upstream.shell().stop());
    }
}

#[test]
fn messages_at_qos_0_cross_too_and_reach_subscribers() {
    let (broker, here) = (Door::open(), gateway(tempfile::tempdir().unwrap()));
    let mut config = both_ways(&broker);
    config.out[0].qos = 0;
    let upstream = connected(&here, &config);
    let (mut device, mut there) = (client(&here), client(&broker));
    device.subscribe(&[("down/#", 1)]);
    there.subscribe(&[("up", 1)]);
    for (topic, retain) in [("down/live", false), ("down/state", true)] {
        there.publish(topic, b"a", 0, retain);
        device.expect_message(topic, b"a", false);
    }
    device.publish("up", b"b", 0, false);
    there.expect_message("up", b"b", false);
    assert_eq!(values(&here, 3), ["a", "a", "b"]);
    block_on(upstream.shell().stop());
}

#[test]
fn a_broker_without_a_session_gets_the_retained_messages_that_may_leave_the_site() {
    let (first, here) = (Door::open(), gateway(tempfile::tempdir().unwrap()));
    let (upstream, mut device) = (connected(&here, &both_ways(&first)), client(&here));
    client(&first).retain_acked("a/theirs", b"theirs");
    device.retain_acked("private/x", b"private");
    // Together they are more than one page holds.
    let payloads: Vec<_> = (0..4).map(|n| n.to_string().repeat(200_000)).collect();
    for (number, payload) in payloads.iter().enumerate().rev() {
        device.retain_acked(&format!("z/{number}"), payload.as_bytes());
    }
    values(&here, 5);
    let is_idle = || {
        upstream
            .status()
            .topics
            .iter()
            .all(|it| it.waiting_records == 0)
    };
    values(&first, 5);
    wait_until("all is acknowledged", TIMEOUT, is_idle);
    block_on(upstream.shell().stop());
    let (second, here) = (Door::open(), gateway(here.close()));
    let upstream = connected(&here, &both_ways(&second));
    assert!(values(&second, 4) == payloads);
    block_on(upstream.shell().stop());
}

/// The bridge passes all up to the end when a read is empty. A new topic, such as that of the first
/// dead letter, makes the site publish its ends anew while frames are on their way to the readers.
#[test]
fn a_read_below_the_end_is_never_empty_while_topics_are_created() {
    let here = gateway(tempfile::tempdir().unwrap());
    let (site, none) = (&here.site, Default::default());
    let topic = block_on(site.create_topic("t", Some(1), &none)).unwrap();
    let tp = topic.partition(0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 0..ROUNDS {
                let items = vec![(tp, Record::default())];
                let ticket = site.try_append(AppendRequest::records(items, AckLevel::Disk));
                block_on(site.create_topic(&format!("t{number}"), Some(20), &none)).unwrap();
                block_on(ticket.ok().unwrap()).unwrap();
            }
        });
        let mut from = 0;
        while from < ROUNDS && !writer.is_finished() {
            if from < site.marks(tp).unwrap().stable_end {
                let reader = site.partition_reader(tp, edge_site::OnDamage::AwaitCopy);
                let next = block_on(reader.read(from..i64::MAX, 1))
                    .unwrap()
                    .offsets
                    .end;
                assert!(next > from, "nothing was read at {from}");
                from = next;
            }
            std::thread::yield_now();
        }
    });
}

#[test]
fn a_check_leaves_the_running_uplink_alone() {
    let (broker, here) = (Door::open(), gateway(tempfile::tempdir().unwrap()));
    let config = UpstreamConfig {
        state_topic: "state".into(),
        ..both_ways(&broker)
    };
    let upstream = connected(&here, &config);
    let checked = block_on(check(&config, "up", "north"));
    let names: Vec<_> = checked.steps.iter().map(|step| &*step.name).collect();
    assert_eq!(
        names,
        ["name", "TCP", "TLS", "login", "protocol", "limits", "in[0]"]
    );
    assert_eq!(
        checked.steps[5].detail,
        "64 messages in flight, 2000000 bytes in a packet"
    );
    assert!(checked.has_passed() && checked.guarantee.as_deref() == Some("at-least-once"));
    client(&here).publish_acked("up", b"a");
    assert_eq!(values(&broker, 2), ["1", "a"]);
    assert_eq!(broker.broker.stats().connections, 3);
    assert_eq!(broker.broker.stats().sessions, 1);
    block_on(upstream.shell().stop());
}
