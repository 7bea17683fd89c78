//! Cases that the MQTT bridge must pass with any broker upstream. Each names the public reports
//! about other bridges that it comes from, and needs a broker that has seen no other case.

use std::time::Duration;

use super::{
    Bridged, IN, OUT, Seen, Upstream, dead_letters, numbered, publish_numbers, publisher, retained,
};
use crate::process::TIMEOUT;
use crate::wait_until;

/// The keep-alive after which a gateway notices a silent cut.
pub const SHORT_KEEP_ALIVE: &str = "keep_alive_s = 5\n";

/// nanomq#2432: the link falls silent while a backlog drains, and what was in flight is lost.
pub fn silent_cut_while_draining(upstream: Upstream) {
    let mut bridged = Bridged::start(upstream, &format!("{SHORT_KEEP_ALIVE}{OUT}"));
    bridged.begin_outage();
    publish_numbers(bridged.gateway.mqtt(), "plant/count", 0..600, 100);
    bridged.relay.cut_silently_after(20_000);
    bridged.relay.bring_up();
    bridged.there.expect_numbers("north/plant/count", 0..600);
    assert!(bridged.relay.has_cut());
    assert_eq!(dead_letters(&bridged.gateway, 0), []);
}

/// nanomq#2423 and #1980: a backlog moves only with new messages, or one message at a time.
/// mosquitto#3002: a backlog beyond the Receive Maximum ends each connection, and retained
/// messages come back.
pub fn backlog_drains_by_itself(upstream: Upstream) {
    let mut bridged = Bridged::start(upstream, &format!("{OUT}{IN}"));
    bridged.begin_outage();
    let mut device = publisher(bridged.gateway.mqtt());
    let topics = || (0..100).map(|number| format!("plant/state/{number}"));
    for topic in topics() {
        device.retain_acked(&topic, b"on");
    }
    let connections = bridged.relay.connections();
    bridged.relay.bring_up();
    let shown = |prefix| Vec::from_iter(topics().map(|it| format!("{prefix}{it} on (retained)")));
    // Nothing is published until all have arrived. The last marker may be sent again.
    let mut arrived = bridged.there.until("north/plant/state/99 on (retained)");
    arrived.retain(|message| !message.contains("marker"));
    assert_eq!(arrived, shown("north/")[..99]);
    let (here, there) = (shown(""), Vec::new());
    assert_eq!(bridged.settle(), Seen { here, there });
    assert_eq!(bridged.relay.connections(), connections + 1);
}

/// mosquitto#2248: each attempt to connect queues the retained messages once more.
pub fn outages_do_not_multiply_retained_messages(upstream: Upstream) {
    let mut bridged = Bridged::start(upstream, OUT);
    let mut device = publisher(bridged.gateway.mqtt());
    device.retain_acked("plant/interval", b"60");
    let expected = ["north/plant/interval 60 (retained)"];
    assert_eq!(bridged.settle().there, expected);
    for mode in ["eco", "full"] {
        bridged.begin_outage();
        device.retain_acked("plant/mode", mode.as_bytes());
        let attempts = bridged.relay.refusals() + 2;
        let has_tried = || bridged.relay.refusals() >= attempts;
        wait_until("two attempts to connect", TIMEOUT, has_tried);
        bridged.relay.bring_up();
        let expected = [format!("north/plant/mode {mode} (retained)")];
        assert_eq!(bridged.settle().there, expected);
        assert_eq!(bridged.settle(), Seen::default());
    }
}

/// mosquitto#2300: a retained message comes in without its flag. mosquitto#1040: a retained
/// message that is cleared during an outage stays on the other side.
pub fn retained_messages_are_set_and_cleared_both_ways(upstream: Upstream) {
    let mut bridged = Bridged::start(upstream, &format!("{OUT}{IN}"));
    let mut device = publisher(bridged.gateway.mqtt());
    let mut office = publisher(upstream.address);
    device.retain_acked("plant/door", b"open");
    office.retain_acked("north/plant/goal", b"21");
    bridged.settle();
    let both = ["plant/door open (retained)", "plant/goal 21 (retained)"];
    assert_eq!(retained_on_both_sides(&bridged), [both, both]);

    bridged.begin_outage();
    device.retain_acked("plant/door", b"");
    office.retain_acked("north/plant/goal", b"");
    bridged.relay.bring_up();
    bridged.settle();
    assert_eq!(retained_on_both_sides(&bridged), [[""; 0]; 2]);
}

/// A value changes upstream at QoS 0 during an outage, others change on both sides, and one is
/// published again and again.
pub fn retained_messages_from_upstream_are_not_missed(upstream: Upstream) {
    let mut bridged = Bridged::start(upstream, &format!("{OUT}{IN}"));
    let mut device = publisher(bridged.gateway.mqtt());
    let mut office = publisher(upstream.address);
    office.retain_acked("north/plant/goal", b"old");
    bridged.begin_outage();
    office.publish("north/plant/goal", b"new", 0, true);
    for (topic, own, other) in [("a", "own", "other"), ("b", "", "other"), ("c", "own", "")] {
        device.retain_acked(&format!("plant/{topic}"), own.as_bytes());
        office.retain_acked(&format!("north/plant/{topic}"), other.as_bytes());
    }
    bridged.relay.bring_up();
    let all = ["a own", "c own", "goal new"].map(|it| format!("plant/{it} (retained)"));
    wait_until("both sides retain the same", TIMEOUT, || {
        retained_on_both_sides(&bridged)
            .iter()
            .all(|side| *side == all)
    });
    bridged.settle();
    for _ in 0..3 {
        office.retain_acked("north/plant/light", b"ON");
        assert_eq!(bridged.settle().here, ["plant/light ON (retained)"]);
    }
}

/// A value is cleared upstream during an outage at QoS 0, which the gateway does not learn, and is
/// published again right after the uplink has connected. Another one is only replayed. It needs
/// MQTT 5.
pub fn unchanged_retained_message_is_no_replay(upstream: Upstream) {
    let mut bridged = Bridged::start(upstream, &format!("{OUT}{IN}"));
    let mut office = publisher(upstream.address);
    office.retain_acked("north/plant/light", b"ON");
    office.retain_acked("north/plant/goal", b"21");
    bridged.begin_outage();
    office.publish("north/plant/light", b"", 0, true);
    office.publish_acked("done", b"");
    bridged.relay.bring_up();
    assert_eq!(bridged.settle().here, [""; 0]);
    office.retain_acked("north/plant/light", b"ON");
    assert_eq!(bridged.settle().here, ["plant/light ON (retained)"]);
}

/// A new route puts the newer value into a topic that is sent before the one with the older value.
pub fn newer_retained_message_stays_after_a_new_route(upstream: Upstream) {
    let mut bridged = Bridged::start(upstream, OUT);
    bridged.begin_outage();
    publish_numbers(bridged.gateway.mqtt(), "plant/count", 0..300, 0);
    publisher(bridged.gateway.mqtt()).retain_acked("plant/light", b"off");
    bridged.reload_with("[[route]]\nfilter = 'plant/light'\ntopic = 'lights'");
    publisher(bridged.gateway.mqtt()).retain_acked("plant/light", b"ON");
    assert_eq!(bridged.gateway.values("lights"), ["ON"]);
    bridged.relay.bring_up();
    bridged.there.until("north/plant/light ON (retained)");
    bridged.settle();
    assert_eq!(
        retained_on_both_sides(&bridged),
        [["plant/light ON (retained)"]; 2]
    );
}

/// mosquitto#701: a retained message that exists before the bridge sends its topic never arrives.
pub fn new_out_line_sends_its_retained_messages(upstream: Upstream) {
    let mut bridged = Bridged::start(upstream, OUT);
    let mut device = publisher(bridged.gateway.mqtt());
    device.retain_acked("plant/door", b"open");
    device.retain_acked("yard/gate", b"shut");
    bridged.settle();
    let line = "[[uplink.out]]\nfilter = 'yard/#'\nremote_prefix = 'north/plant/'";
    bridged = bridged.restart_with(line);
    let before = bridged.there.until("north/plant/yard/gate shut (retained)");
    assert!(before.iter().all(|it| it.contains("marker")), "{before:?}");
}

/// The retained messages that a new subscriber gets here and there, by their local topics.
fn retained_on_both_sides(bridged: &Bridged) -> [Vec<String>; 2] {
    [(bridged.gateway.mqtt(), ""), (bridged.upstream, "north/")].map(|(broker, prefix)| {
        let messages = retained(broker, &format!("{prefix}plant/#")).into_iter();
        let mut messages: Vec<_> = messages.map(|it| it[prefix.len()..].to_owned()).collect();
        messages.sort();
        messages
    })
}

/// emqx-bridge-mqtt#63: with the same topics in both directions, bursts circle.
pub fn bursts_in_both_directions_do_not_circle(mut upstream: Upstream) {
    upstream.round_trip = Duration::from_millis(20);
    let mut bridged = Bridged::start(upstream, &format!("{OUT}{IN}"));
    // The second burst repeats the first exactly, and is no echo for that.
    for _ in 0..2 {
        publish_numbers(bridged.gateway.mqtt(), "plant/a", 0..100, 0);
        publish_numbers(upstream.address, "north/plant/b", 0..100, 0);
        let Seen { here, there } = bridged.settle();
        for (mut seen, prefix) in [(here, "plant"), (there, "north/plant")] {
            seen.sort_by_key(|message| message.contains("/b "));
            let expected = ["a", "b"].map(|it| numbered(&format!("{prefix}/{it}"), 0..100));
            assert_eq!(seen, expected.concat());
        }
    }
    assert_eq!(bridged.relay.connections(), 1);
}

/// thin-edge.io#3124: a message that is too large ends the connection, and comes again with the
/// next one.
pub fn too_large_message_comes_in(upstream: Upstream) -> Bridged {
    let rest = format!("{OUT}{IN}[mqtt]\npacket_bytes_max = 10000\n");
    let mut bridged = Bridged::start(upstream, &rest);
    let mut office = publisher(upstream.address);
    office.publish_acked("north/plant/recipe", b"before");
    office.publish_acked("north/plant/recipe", &[b'.'; 40_000]);
    office.publish_acked("north/plant/recipe", b"after");
    let expected = ["plant/recipe before", "plant/recipe after"];
    assert_eq!(bridged.settle().here, expected);
    assert_eq!(bridged.relay.connections(), 1);
    // It was acknowledged, so it does not come again.
    bridged.begin_outage();
    let bytes = bridged.relay.bytes();
    bridged.relay.bring_up();
    assert_eq!(bridged.settle(), Seen::default());
    assert!(bridged.relay.bytes() - bytes < 40_000);
    bridged
}

/// thin-edge.io#4216: a message that the broker never takes stops all that follow it. `keys` are
/// those of the uplink; the broker must refuse `bytes` on the topic `north/TOPIC`.
pub fn refused_message_is_one_dead_letter(
    upstream: Upstream,
    keys: &str,
    topic: &str,
    bytes: usize,
) -> Bridged {
    let mut bridged = Bridged::start(upstream, &format!("{keys}{OUT}"));
    bridged.begin_outage();
    let gateway = bridged.gateway.mqtt();
    publish_numbers(gateway, "plant/count", 0..20, 0);
    publish_numbers(gateway, topic, 0..1, bytes);
    publish_numbers(gateway, "plant/count", 20..40, 0);
    bridged.relay.bring_up();
    bridged.there.expect_numbers("north/plant/count", 0..40);
    let letters = dead_letters(&bridged.gateway, 1);
    let letters = letters.iter().map(|it| (it.key.as_str(), it.value.len()));
    assert_eq!(Vec::from_iter(letters), [(topic, bytes)]);
    bridged
}

/// vernemq#2098 and thin-edge.io#3083: a long outage fills the memory, and a kill then loses the
/// backlog. Here the gateway is killed before the link returns and again while it drains, and
/// then the link falls silent. Returns how many messages arrived twice, and by how many bytes the
/// gateway's memory grew at most while it drained.
pub fn backlog_survives_kills(upstream: Upstream, count: usize, bytes: usize) -> (usize, u64) {
    let mut bridged = Bridged::start(upstream, &format!("{SHORT_KEEP_ALIVE}{OUT}"));
    bridged.begin_outage();
    publish_numbers(bridged.gateway.mqtt(), "plant/count", 0..count, bytes);
    // The cut holds the drain up, so that the second kill comes before its end.
    let quarter = (count * bytes / 4) as u64;
    bridged = bridged.kill_and_restart();
    bridged.relay.cut_silently_after(quarter);
    bridged.relay.bring_up();
    let topic = "north/plant/count";
    let mut repeats = bridged.there.expect_numbers(topic, 0..count / 8);
    wait_until("the first cut", TIMEOUT, || bridged.relay.has_cut());

    bridged.relay.take_down();
    bridged = bridged.kill_and_restart();
    let heap = |it: &Bridged| it.gateway.figure("status", "RssAnon:").unwrap() * 1024;
    let (idle, mut most) = (heap(&bridged), 0);
    bridged.relay.cut_silently_after(quarter);
    bridged.relay.bring_up();
    for eighth in 1..8 {
        let numbers = count * eighth / 8..count * (eighth + 1) / 8;
        repeats += bridged.there.expect_numbers(topic, numbers);
        most = most.max(heap(&bridged));
    }
    assert!(bridged.relay.has_cut());
    assert_eq!(dead_letters(&bridged.gateway, 0), []);
    (repeats, most.saturating_sub(idle))
}
