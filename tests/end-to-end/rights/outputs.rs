//! A rule reveals no more of its input than it was told to.

use serde_json::json;

use super::*;
use test_support::gateway::Setup;
use test_support::mqtt::{frame, string, with_length};
use test_support::page::Tab;
use test_support::wait_until;

const SAFE: &str = "private/safe/temp";
const HALL: &str = "hall/temp";
const NOTHING_PRIVATE: &str = "--subscribe # --subscribe $last/# --subscribe $admin/messages \
                               --subscribe $admin/view --deny private/#";

const ALARM: &str = r#"
[[rule]]
name = "hot"
where = "topic LIKE '%/temp'"
alarm = "payload > 80"
"#;

/// A timer, a window, a chain with a timer, and a command to a fixed topic.
const OTHERS: &str = r#"
[[rule]]
name = "silent"
where = "topic LIKE '%/temp'"
silence_s = 1
alarm = "silent"

[[rule]]
name = "peak"
where = "topic LIKE '%/temp'"
window_s = 1
payload = "max(payload)"
publish = "'peak/' || topic"
retain = true

[[rule]]
name = "renamed"
where = "topic LIKE '%/temp'"
to = "renamed"
key = "topic_level(1)"
mqtt_topic = "'room/' || key"

[[rule]]
name = "held"
from = "renamed"
hold_s = 1
alarm = "payload > 80"
publish = "'held/' || topic"

[[rule]]
name = "fan"
where = "topic = 'private/safe/temp'"
publish = "'cmnd/fan/POWER'"
payload = "'ON'"
retain = true
"#;

/// The retained messages of the rules, once all are there. Those that name `private` come last.
const OUTPUTS: [&str; 9] = [
    "alarm/hot/hall/temp true",
    "alarm/silent/hall/temp true",
    "cmnd/fan/POWER ON",
    "held/room/hall true",
    "peak/hall/temp 91",
    "alarm/hot/private/safe/temp true",
    "alarm/silent/private/safe/temp true",
    "held/room/private true",
    "peak/private/safe/temp 91",
];

fn next_line(client: &mut Client) -> String {
    let (topic, payload, _) = client.receive();
    format!("{topic} {}", String::from_utf8(payload).unwrap())
}

/// Receives until the client has had all of these lines, and returns all that it has had.
fn receive_all(client: &mut Client, wanted: &[&str]) -> Vec<String> {
    let mut lines = Vec::new();
    while !wanted.iter().all(|line| lines.iter().any(|it| it == line)) {
        lines.push(next_line(client));
    }
    lines
}

#[track_caller]
fn assert_nothing_private(text: &impl std::fmt::Debug) {
    assert!(!format!("{text:?}").contains("private"), "{text:?}");
}

#[test]
fn a_denial_covers_the_output_that_names_its_input_and_no_command_to_a_fixed_topic() {
    let setup = Setup::fresh().config(&format!("{ALARM}{OTHERS}"));
    let gateway = setup.start();
    let owner = User::add(&gateway, "owner", "--publish # --subscribe #");
    let anna = User::add(&gateway, "anna", NOTHING_PRIVATE);
    let mut watcher = gateway.subscriber(&owner.hello("watcher"), "#", 1);
    let mut live = gateway.subscriber(&anna.hello("live"), "#", 1);
    gateway.subscriber(&anna.returning("away"), "#", 1).leave();
    let mut sensor = owner.mqtt(&gateway, "sensor");
    sensor.publish_acked(SAFE, b"91");
    sensor.publish_acked(HALL, b"91");
    receive_all(&mut watcher, &OUTPUTS);
    sensor.publish_acked("end", b"1");
    let allowed = [&OUTPUTS[..5], &["end 1"]].concat();
    assert_nothing_private(&receive_all(&mut live, &allowed));

    gateway.kill9();
    let gateway = setup.start();
    let mut back = gateway.connect(&anna.returning("away"));
    assert_nothing_private(&receive_all(&mut back, &allowed));
    // Retained messages and last values come in the order of their topics.
    gateway.command("publish --retain zone/end 1");
    let mut late = gateway.subscriber(&anna.hello("late"), "#", 1);
    assert_nothing_private(&receive_all(
        &mut late,
        &["cmnd/fan/POWER ON", "zone/end 1"],
    ));
    let mut late = gateway.subscriber(&anna.hello("last"), "$last/#", 0);
    assert_nothing_private(&receive_all(&mut late, &["$last/zone/end 1"]));

    let login = json!({ "user": "anna", "password": anna.password });
    let tab = Tab::at(gateway.http()).log_in(&login);
    let listed = tab.ok("messages/retained", &json!({ "filter": "alarm/#" }));
    assert_eq!(listed["total"], 2);
    assert_nothing_private(&listed);
    let tree = tab.ok("messages/tree", &json!({ "words": "alarm" }));
    assert_eq!(tree["total"], 2);
    assert_nothing_private(&tree);
    let place = json!({ "retained": "peak/private/safe/temp" });
    assert_eq!(tab.ask("messages/outline", &place).0, 404);
}

#[test]
fn a_denied_output_goes_to_the_worker_that_may_read_it_and_to_no_consumer() {
    let route = "[[route]]\nfilter = 'alarm/#'\ntopic = 'alarms'\n";
    let gateway = Setup::fresh().config(&format!("{route}{ALARM}")).start();
    let owner = User::add(&gateway, "owner", "--publish # --subscribe #");
    let anna = User::add(&gateway, "anna", NOTHING_PRIVATE);
    let group = "$share/staff/alarm/#";
    gateway
        .subscriber(&owner.returning("owner"), group, 1)
        .leave();
    let mut worker = gateway.subscriber(&anna.hello("anna"), group, 1);
    let mut sensor = owner.mqtt(&gateway, "sensor");
    sensor.publish_acked(SAFE, b"91");
    sensor.publish_acked(HALL, b"91");
    assert_eq!(next_line(&mut worker), OUTPUTS[0]);
    let mut back = gateway.connect(&owner.returning("owner"));
    assert_eq!(next_line(&mut back), OUTPUTS[5]);
    let fetched = fetch(&mut anna.kafka(&gateway, "consumer"), "alarms").unwrap();
    let keys = Vec::from_iter(fetched.into_iter().flat_map(|it| it.key));
    assert_eq!(keys, ["alarm/hot/hall/temp"]);
}

#[test]
fn a_denial_covers_what_a_rule_has_read_of_a_guarded_output_by_latest() {
    let summary = "[[rule]]\nname = 'summary'\nwhere = \"topic = 'tick'\"\nto = 'summary'\n\
                   key = 'payload'\nplain_text = true\n\
                   select = \"latest('alarm/hot/' || payload) AS is_hot\"\n";
    let gateway = Setup::fresh().config(&format!("{ALARM}{summary}")).start();
    let owner = User::add(&gateway, "owner", "--publish # --subscribe #");
    let anna = User::add(&gateway, "anna", NOTHING_PRIVATE);
    let mut sensor = gateway.subscriber(&owner.hello("sensor"), "alarm/#", 0);
    let mut clock = owner.mqtt(&gateway, "clock");
    for topic in [SAFE, HALL] {
        clock.publish_acked(topic, b"91");
        sensor.receive();
        clock.publish_acked("tick", topic.as_bytes());
    }
    wait_until("both outputs", SOON, || {
        gateway.log_now("summary").is_some_and(|it| it.len() == 2)
    });
    let fetched = fetch(&mut anna.kafka(&gateway, "consumer"), "summary").unwrap();
    let keys = Vec::from_iter(fetched.into_iter().flat_map(|it| it.key));
    assert_eq!(keys, [HALL]);
}

#[test]
fn a_denial_covers_an_output_that_names_a_topic_that_was_read_by_latest() {
    let value = "latest('private/safe/' || payload)";
    let rule = |name: &str, publish: &str, rest: &str| {
        format!(
            "[[rule]]\nname = '{name}'\nwhere = \"topic = 'ask'\"\nplain_text = true\n\
             key = 'payload'\npayload = \"{value}\"\npublish = \"{publish}\"\n{rest}\n"
        )
    };
    let rules = [
        rule("now", "'now/private/safe/' || payload", ""),
        rule(
            "held",
            "'held/private/safe/' || payload",
            "hold_s = 1\ndeadband = { payload = 0 }",
        ),
        rule("fan", "'cmnd/fan'", ""),
    ];
    let gateway = Setup::fresh().config(&rules.concat()).start();
    let owner = User::add(&gateway, "owner", "--publish # --subscribe #");
    let anna = User::add(&gateway, "anna", NOTHING_PRIVATE);
    let mut watcher = gateway.subscriber(&owner.hello("watcher"), "#", 1);
    let mut live = gateway.subscriber(&anna.hello("live"), "#", 1);
    let mut sensor = owner.mqtt(&gateway, "sensor");
    sensor.publish_acked(SAFE, b"91");
    sensor.publish_acked("ask", b"temp");
    let allowed = ["cmnd/fan 91"];
    let denied = ["now/private/safe/temp 91", "held/private/safe/temp 91"];
    receive_all(&mut watcher, &[&allowed[..], &denied].concat());
    sensor.publish_acked("end", b"1");
    assert_nothing_private(&receive_all(&mut live, &[allowed[0], "end 1"]));
}

#[test]
fn select_keeps_the_properties_of_its_input_on_the_site() {
    let rules = "[[rule]]\nname = 'few'\nto = 'few'\nselect = 'payload.temp'\n\
                 [[rule]]\nname = 'mean'\nto = 'mean'\nwindow_s = 1\n\
                 select = 'avg(payload.temp) AS t'\n\
                 [[rule]]\nname = 'all'\nto = 'all'\nwhere = 'payload.temp > 0'\n";
    let gateway = Setup::fresh().config(rules).start();
    let user = |name, value| [vec![0x26], string(name), string(value)].concat();
    let properties = [
        [vec![0x03], string("text/secret")].concat(),
        [vec![0x08], string("answers/secret")].concat(),
        [vec![0x09], string("secret")].concat(),
        vec![0x02, 0, 0, 0x0e, 0x10],
        user("apikey", "secret"),
        user("edge-partial", "secret"),
        user("edge-via", "south"),
    ];
    let properties = with_length(&properties.concat());
    let mut sender = gateway.connect(&Hello::v5("press"));
    // An empty message passes unchanged, so that it clears the retained output.
    for payload in [&br#"{"temp":21,"recipe":"secret"}"#[..], b""] {
        let body = [&string(HALL)[..], &[0, 1], &properties, payload].concat();
        sender.send(&frame(0x33, &body));
        sender.wait(Packet::is_taken);
    }
    let has_both = |topic| gateway.log_now(topic).is_some_and(|it| it.len() == 2);
    wait_until("the outputs", SOON, || {
        ["few", "mean", "all"].into_iter().all(has_both)
    });
    let names = |record: Record| Vec::from_iter(record.headers.into_iter().map(|it| it.key));
    for output in fetch(&mut gateway.kafka(), "few").unwrap() {
        let own = "edge-rule mqtt.topic mqtt.expiry_s mqtt.retain mqtt.client_id edge-via";
        assert_eq!(names(output), Vec::from_iter(own.split(' ')));
    }
    let of_window = fetch(&mut gateway.kafka(), "mean").unwrap();
    assert!(
        !format!("{of_window:?}").contains("apikey"),
        "{of_window:?}"
    );
    let whole = fetch(&mut gateway.kafka(), "all").unwrap().remove(0);
    assert!(names(whole).iter().any(|name| name == "apikey"));
}
