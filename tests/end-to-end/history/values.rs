//! What a last value is: the newest message, also before the log has it, until it expires.

use test_support::mqtt::End;

use super::*;

const MESSAGE_EXPIRY: u8 = 0x02;
const SESSION_EXPIRY: u8 = 0x11;
const NO_LOCAL: u8 = 0x04;
const ONLY_IF_NEW: u8 = 0x10;
const NOTHING_EARLIER: u8 = 0x20;

/// With this, no message at QoS 0 is committed during a test unless something asks for that.
const UNHURRIED: &str = "[storage]\ncommit_interval_ms_relaxed = 60000\n";

/// The lines of `edge-broker last`, without their times.
fn last(gateway: &Gateway, filter: &str) -> Vec<String> {
    let printed = gateway.ask(&["last", filter]);
    let lines = printed.lines().map(|it| it.split_once(' ').unwrap().1);
    lines.map(str::to_owned).collect()
}

/// The lines up to a marker, which shows that no other has come.
fn lines_up_to_end(gateway: &Gateway, client: &mut Client) -> Vec<String> {
    publish_all(gateway, &[("p/zz", "end")]);
    let all = std::iter::repeat_with(|| lines(client, 1).remove(0));
    all.take_while(|it| !it.ends_with("p/zz end")).collect()
}

#[test]
fn an_expired_message_is_no_last_value_and_no_older_one_returns() {
    let gateway = Gateway::fresh();
    let mut office = gateway.connect(&Hello::v5("office"));
    office.retain_acked("p/pass", b"old");
    for (topic, retain, expiry_s) in [
        ("p/pass", false, 1),
        ("p/permit", true, 1),
        ("p/key", true, 900),
    ] {
        let id = office.publish_expiring(topic, b"yes", retain, Some(expiry_s));
        assert_eq!(office.reason_of(id, SOON), Ok(0));
    }
    std::thread::sleep(Duration::from_millis(1100));
    assert_eq!(last(&gateway, "p/#"), ["p/key yes"]);
    let mut panel = gateway.subscriber(&Hello::v5("panel"), "$last/p/#", 0);
    let Packet::Publish { properties, .. } = panel.wait(Packet::is_publish) else {
        unreachable!()
    };
    let left_s = properties.number(MESSAGE_EXPIRY).unwrap();
    assert!((800..900).contains(&left_s), "{left_s}");
    assert_eq!(lines_up_to_end(&gateway, &mut panel), [""; 0]);
    let mut chart = gateway.subscriber(&Hello::v3("chart"), "$history/1h/p/#", 0);
    assert_eq!(
        lines_up_to_end(&gateway, &mut chart),
        ["$history/1h/p/pass old", "$history/1h/p/key yes"]
    );
    assert_eq!(gateway.values("mqtt")[..4], ["old", "yes", "yes", "yes"]);
}

#[test]
fn a_message_at_qos_0_is_the_last_value_at_once_and_no_read_commits_it() {
    let gateway = Setup::fresh().config(UNHURRIED).start();
    let mut viewer = gateway.subscriber(&Hello::v3("viewer"), "p/#", 0);
    let mut device = gateway.connect(&Hello::v3("device"));
    device.publish_acked("p/door", b"open");
    let mut early = gateway.subscriber(&Hello::v3("early"), "$last/p/#", 0);
    assert_eq!(lines(&mut early, 1), ["$last/p/door open"]);
    for payload in ["ajar", "closed"] {
        device.publish("p/door", payload.as_bytes(), 0, false);
    }
    assert_eq!(lines(&mut viewer, 3)[2], "p/door closed");
    assert_eq!(last(&gateway, "p/#"), ["p/door closed"]);
    assert_eq!(
        lines(&mut early, 2),
        ["$last/p/door ajar", "$last/p/door closed"]
    );
    let mut late = gateway.subscriber(&Hello::v3("late"), "$last/p/#", 0);
    assert_eq!(lines(&mut late, 1), ["$last/p/door closed"]);
    assert_eq!(gateway.log_now("mqtt").unwrap().len(), 1);

    // This commits the others, which come no second time.
    device.publish_acked("p/door", b"locked");
    assert_eq!(last(&gateway, "p/door"), ["p/door locked"]);
    for client in [&mut early, &mut late] {
        assert_eq!(lines(client, 1), ["$last/p/door locked"]);
    }
}

#[test]
fn a_picture_that_waits_for_the_log_holds_up_only_its_own_topic() {
    let gateway = Setup::fresh().config(UNHURRIED).start();
    let mut device = gateway.connect(&Hello::v3("device"));
    device.publish_acked("p/door", b"open");
    let mut panel = gateway.subscriber(&Hello::v3("panel"), "$last/p/#", 0);
    assert_eq!(lines(&mut panel, 1), ["$last/p/door open"]);
    device.publish("p/camera", &picture(60_000), 0, false);
    device.publish("p/camera", b"off", 0, false);
    device.publish("p/door", b"closed", 0, false);
    assert_eq!(lines(&mut panel, 1), ["$last/p/door closed"]);
    device.publish_acked("other", b"");
    assert_eq!(panel.receive().1.len(), 60_000);
    device.publish("p/camera", b"on", 0, false);
    assert_eq!(
        lines(&mut panel, 2),
        ["$last/p/camera off", "$last/p/camera on"]
    );
}

#[test]
fn a_stream_of_mixed_qos_comes_once_and_in_order() {
    const COUNT: usize = 3000;
    let gateway = Setup::fresh().config(UNHURRIED).start();
    let mut random = fastrand::Rng::with_seed(test_support::seed());
    publish_all(&gateway, &[("p/n", "start")]);
    let mut panel = gateway.subscriber(&Hello::v3("panel"), "$last/p/#", 0);
    assert_eq!(lines(&mut panel, 1), ["$last/p/n start"]);
    let (mut device, mut expected) = (gateway.connect(&Hello::v3("device")), Vec::new());
    for _ in 0..COUNT {
        let (payload, qos) = (random.u8(..3).to_string(), u8::from(random.u8(..40) == 0));
        device.publish("p/n", payload.as_bytes(), qos, false);
        expected.push(format!("$last/p/n {payload}"));
        if random.u8(..20) == 0 {
            // Those after the last message at QoS 1 come from memory, and later from the log too.
            assert_eq!(lines(&mut panel, expected.len()), expected);
            expected.clear();
        }
    }
    device.publish("p/n", b"done", 1, false);
    expected.push("$last/p/n done".to_owned());
    assert_eq!(lines(&mut panel, expected.len()), expected);
    assert_eq!(lines_up_to_end(&gateway, &mut panel), [""; 0]);
}

#[test]
fn a_client_that_subscribes_again_after_each_connect_gets_one_replay() {
    let (gateway, hello) = (Gateway::fresh(), Hello::v3("chart").persistent());
    publish_all(&gateway, &[("p/a", "1"), ("p/a", "2")]);
    let (filter, stored) = (
        "$history/1h/p/#",
        ["$history/1h/p/a 1", "$history/1h/p/a 2"],
    );
    gateway.subscriber(&hello, filter, 0).leave();
    let (mut chart, _) = Client::resume(gateway.mqtt(), &hello);
    assert_eq!(lines(&mut chart, 2), stored);
    chart.subscribe(&[(filter, 0)]);
    assert_eq!(lines_up_to_end(&gateway, &mut chart), [""; 0]);
    chart.subscribe(&[(filter, 0)]);
    assert_eq!(lines(&mut chart, 2), stored);
}

#[test]
fn no_local_and_retain_handling_hold_also_for_a_session_that_returns() {
    let folder = scratch();
    let (gateway, mut hello) = (Gateway::start(folder.path()), Hello::v5("app").persistent());
    hello.properties = vec![SESSION_EXPIRY, 0, 0, 1, 0];
    let mut app = gateway.connect(&hello);
    app.publish_acked("p/own", b"1");
    publish_all(&gateway, &[("p/other", "1")]);
    for prefix in ["$last", "$history/1h"] {
        let (filter, mut reader) = (format!("{prefix}/p/o/#"), gateway.connect(&Hello::v5("")));
        publish_all(&gateway, &[("p/o", prefix)]);
        reader.subscribe(&[(&filter, ONLY_IF_NEW)]);
        while !lines(&mut reader, 1)[0].ends_with(prefix) {}
        reader.subscribe(&[(&filter, ONLY_IF_NEW)]);
        assert!(matches!(
            reader.next(Duration::from_millis(200)),
            Err(End::Silent)
        ));
    }
    app.subscribe(&[("$last/p/own", NO_LOCAL), ("$last/p/other", NO_LOCAL)]);
    assert_eq!(lines(&mut app, 1), ["$last/p/other 1"]);
    app.publish("p/own", b"2", 0, false);
    app.subscribe(&[("$last/p/other", NOTHING_EARLIER), ("$last/p/zz", 0)]);
    app.subscribe(&[("$history/1h/p/other", NOTHING_EARLIER)]);
    assert_eq!(lines_up_to_end(&gateway, &mut app), [""; 0]);
    app.leave();
    gateway.stop();

    let gateway = Gateway::start(folder.path());
    let (mut app, _) = Client::resume(gateway.mqtt(), &hello);
    assert_eq!(lines(&mut app, 1), ["$last/p/zz end"]);
    assert!(matches!(
        app.next(Duration::from_millis(300)),
        Err(End::Silent)
    ));
    publish_all(&gateway, &[("p/other", "2")]);
    let mut new = lines(&mut app, 2);
    new.sort();
    assert_eq!(new, ["$history/1h/p/other 2", "$last/p/other 2"]);
}
