//! The settings of topics after a reload or a trial: they follow the file, or that is said.

use test_support::wait_until;

use super::*;

const LOCAL: &str = "forward = false\n";

fn setting(gateway: &Gateway, topic: &str, name: &str) -> Value {
    gateway.json(&format!("topic describe {topic}"))["settings"][name].take()
}

#[test]
fn a_key_that_is_deleted_from_a_route_leaves_its_topic() {
    let (plant, central) = (Plant::new(), Gateway::fresh());
    let server = central.kafka_address();
    let plain =
        format!("[central]\nbootstrap = ['{server}']\ndrain_jitter_s = 0\n") + &route("a/#", "a");
    let keys = "forward = false\npriority = 'high'\nwhen_full = 'refuse'";
    let gateway = plant.start(&(plain.clone() + keys));
    let mut device = gateway.connect(&Hello::v5("device"));
    device.publish_acked("a/1", b"before");
    plant.write(&plain);
    let announced = gateway.command("reload --dry-run");
    assert_eq!(setting(&gateway, "a", "edge.forward"), "false");
    gateway.command("reload");
    wait_until("the defaults", SOON, || {
        let names = ["edge.forward", "edge.priority", "edge.when_full"];
        names.map(|name| setting(&gateway, "a", name)) == ["true", "normal", "inherit"]
    });
    assert_contains(&announced, "topic a goes back to edge.forward=true");
    device.publish_acked("a/1", b"after");
    wait_until("the message at central", SOON, || {
        let mut stored = central.log_now("a").into_iter().flatten();
        stored.any(|it| it.value == "after")
    });
    assert_eq!(central.values("a"), ["before", "after"]);
}

#[test]
fn a_topic_that_does_not_follow_the_file_is_named_with_its_command() {
    let plant = Plant::new();
    let template = route("p/+", "p.{1}");
    let gateway = plant.start(&(route("a/#", "a") + LOCAL + &template));
    assert_eq!(topic_of(&gateway, "p/1"), "p.1");
    let keys = "priority = 'high'\n[topics]\npartitions = 2";
    let said = plant.reload(&gateway, &(template + keys));
    assert_contains(&said, "[topics] counts for new topics");
    for (topic, key, wanted) in [
        ("a", "edge.forward", "true"),
        ("p.1", "edge.priority", "high"),
    ] {
        assert_ne!(setting(&gateway, topic, key), wanted);
        let command = format!("topic set {topic} {key}={wanted}");
        assert_contains(&said, &command);
        gateway.command(&command);
    }
}

#[test]
fn a_route_with_a_placeholder_that_becomes_local_keeps_its_messages_on_the_site() {
    let plant = Plant::new();
    let rule = "[[rule]]\nname = 'copy'\nfrom = 'mqtt'\nto = 'p.copy'\nselect = 'payload.t'\n";
    let open = rule.to_owned() + &route("p/+", "p.{1}");
    let gateway = plant.start(&open);
    assert_eq!(topic_of(&gateway, "p/1"), "p.1");
    gateway.command("topic create p.2");
    wait_until("the rule's topic", SOON, || {
        gateway.command("topic list").contains("p.copy")
    });
    let forwarded = || ["p.1", "p.2", "p.copy"].map(|it| setting(&gateway, it, "edge.forward"));

    plant.write(&(open.clone() + LOCAL));
    gateway.command("reload --try 1s");
    gateway.wait_for_line("topic p.1 is not forwarded any more", SOON);
    wait_until("the end of the trial", SOON, || forwarded() == ["true"; 3]);

    plant.reload(&gateway, &(open + LOCAL + "# for good"));
    assert_eq!(forwarded(), ["false", "false", "true"]);
    assert_eq!(topic_of(&gateway, "p/1"), "p.1");
    assert_eq!(topic_of(&gateway, "p/copy"), "p.unnamed-1");
    assert_eq!(setting(&gateway, "p.unnamed-1", "edge.forward"), "false");
}

#[test]
fn a_start_names_a_setting_whose_key_was_deleted() {
    let plant = Plant::new();
    plant.write(&(route("a/#", "a") + LOCAL));
    let gateway = plant.setup().env("EDGE_BROKER_GOOD_AFTER_MS", "0").start();
    let copy = plant.path("data/last-good.toml");
    wait_until("the last good file", SOON, || copy.exists());
    gateway.stop();
    let gateway = plant.start(&route("a/#", "a"));
    gateway.wait_for_line("topic a keeps edge.forward=false", SOON);
}

#[test]
fn a_trial_that_goes_back_leaves_no_setting_in_old_or_new_topics() {
    for is_killed in [false, true] {
        let plant = Plant::new();
        let template = route("p/+", "p.{1}");
        let before = route("a/#", "a") + LOCAL + &template;
        let mut gateway = plant.start(&before);
        gateway.kafka().create("orders", 1, &[]);
        let routes = route("a/#", "a") + &route("o", "orders") + "forward = true\n" + &template;
        let defaults = "[topics]\n'retention.ms' = 3600000\n";
        plant.write(&(routes + LOCAL + &route("n", "new") + LOCAL + defaults));
        gateway.command("reload --try 1h");
        assert_eq!(topic_of(&gateway, "p/1"), "p.1");
        gateway.command("topic set p.1 edge.priority=high");
        if is_killed {
            gateway.kill9();
            gateway = plant.setup().start();
        } else {
            gateway.command("reload --try 1s");
        }
        wait_until("the settings from before", SOON, || {
            let topics = ["p.1", "a", "orders"];
            topics.map(|it| setting(&gateway, it, "edge.forward")) == ["true", "false", "false"]
        });
        gateway.wait_for_line("topic new keeps edge.forward=false", SOON);
        assert_eq!(setting(&gateway, "p.1", "retention.ms"), "604800000");
        assert_eq!(setting(&gateway, "p.1", "edge.priority"), "high");
        plant.reload(&gateway, &(before + "[central]\ninclude = ['orders']"));
        wait_until("the effect of central.include", SOON, || {
            setting(&gateway, "orders", "edge.forward") == "true"
        });
    }
}
