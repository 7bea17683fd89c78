//! Routes with `store_qos0 = false`.

use test_support::bridged::{IN, Upstream};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Hello, SOON, publish};
use test_support::{assert_contains, scratch, wait_until};

const ROUTE: &str = "[[route]]\nfilter = 'plant/#'\nstore_qos0 = false\n";

#[test]
fn after_a_reload_only_connected_subscribers_get_a_picture_and_the_old_one_is_cleared() {
    let dir = scratch();
    let file = dir.path().join("edge-broker.toml");
    std::fs::write(&file, "").unwrap();
    let gateway = Setup::fresh()
        .file(&file)
        .args(&["--admin", "127.0.0.1:0"])
        .start();
    let mut camera = gateway.connect(&Hello::v3("camera"));
    camera.retain_acked("plant/door", b"old");
    std::fs::write(&file, ROUTE).unwrap();
    gateway.command("reload");
    let mut viewer = gateway.subscriber(&Hello::v3("viewer").persistent(), "plant/#", 1);
    viewer.expect_message("plant/door", b"old", true);
    let mut worker = gateway.subscriber(&Hello::v5("worker"), "$share/w/plant/#", 1);
    camera.publish("plant/door", b"stored", 1, false);
    camera.publish("plant/door", b"new", 0, true);
    for client in [&mut viewer, &mut worker] {
        client.expect_message("plant/door", b"stored", false);
        client.expect_message("plant/door", b"new", false);
    }
    gateway.wait_for_line("stored despite store_qos0 = false", SOON);
    camera.puback();
    camera.retain_acked("plant/yard", b"last");
    let mut late = gateway.subscriber(&Hello::v3("late"), "plant/#", 1);
    late.expect_message("plant/yard", b"last", true);
    assert_eq!(gateway.values("mqtt"), ["old", "stored", "last"]);
    assert_contains(&gateway.get("/metrics").1, "edge_mqtt_unstored_total 1\n");
}

#[test]
fn a_stream_from_a_bridged_broker_is_only_delivered() {
    let upstream = Gateway::fresh();
    let (_relay, uplink) = Upstream::at(upstream.mqtt(), "5").relay();
    let gateway = Setup::fresh()
        .config(&format!("{ROUTE}{uplink}{IN}"))
        .start();
    let mut viewer = gateway.subscriber(&Hello::v3("viewer"), "plant/#", 0);
    let mut camera = upstream.connect(&Hello::v3("camera"));
    camera.retain_acked("north/plant/goal", b"first");
    assert_eq!(viewer.receive().1, b"first");
    camera.publish("north/plant/goal", b"frame", 0, false);
    assert_eq!(viewer.receive().1, b"frame");
    camera.publish_acked("north/plant/goal", b"last");
    wait_until("it is stored", SOON, || gateway.values("mqtt").len() > 1);
    assert_eq!(gateway.values("mqtt"), ["first", "last"]);
}

#[test]
fn a_burst_of_several_topics_arrives_whole_and_in_order() {
    let gateway = Setup::fresh().config(ROUTE).start();
    let mut speaker = gateway.subscriber(&Hello::v3("speaker"), "#", 0);
    let topic = |number: u8| ["plant/left", "plant/right", "stored"][usize::from(number / 7 % 3)];
    let packets = (0..200).flat_map(|it| publish(4, topic(it), &[it], 0, false, 0));
    gateway
        .connect(&Hello::v3("microphone"))
        .send(&packets.collect::<Vec<_>>());
    (0..200).for_each(|it| speaker.expect_message(topic(it), &[it], false));
}

#[test]
fn a_snapshot_is_retained_in_memory_and_never_written() {
    let dir = scratch();
    let setup = Setup::on(dir.path()).config(&format!("{ROUTE}retain_in_memory = true\n"));
    let gateway = setup.start();
    let mut viewer = gateway.subscriber(&Hello::v3("viewer"), "plant/#", 1);
    let mut camera = gateway.connect(&Hello::v3("camera"));
    camera.retain_acked("plant/door", b"stored");
    viewer.expect_message("plant/door", b"stored", false);
    for (topic, payload) in [
        ("plant/cleared", "one"),
        ("plant/cleared", ""),
        ("plant/door", "two"),
        ("plant/door", "three"),
    ] {
        camera.publish(topic, payload.as_bytes(), 0, true);
        viewer.expect_message(topic, payload.as_bytes(), false);
    }
    camera.publish_acked("flush", b"");
    let mut late = gateway.subscriber(&Hello::v3("late"), "plant/#", 1);
    late.expect_message("plant/door", b"three", true);
    camera.publish("plant/yard", b"four", 0, true);
    late.expect_message("plant/yard", b"four", false);
    camera.retain_acked("plant/yard", b"stored");
    let mut later = gateway.subscriber(&Hello::v3("later"), "plant/yard", 1);
    later.expect_message("plant/yard", b"stored", true);
    let mut written = gateway.values("mqtt");
    written.extend(gateway.values("_retained"));
    assert!(written.iter().all(|it| it == "stored" || it.is_empty()));

    gateway.stop();
    let gateway = setup.start();
    let mut viewer = gateway.subscriber(&Hello::v3("viewer"), "plant/#", 1);
    viewer.expect_message("plant/yard", b"stored", true);
    let mut camera = gateway.connect(&Hello::v3("camera"));
    camera.publish_acked("plant/end", b"end");
    viewer.expect_message("plant/end", b"end", false);
}
